//! What the screen shows of a node in each size, and its keys and clicks.

use super::*;
use crate::tui::{
    app::App,
    fixture::{self, id, operator::Operator, with_dead},
};

const SMALL: (u16, u16) = (80, 24);
const NORMAL: (u16, u16) = (120, 36);

fn at_members(app: App, size: (u16, u16)) -> Operator {
    let mut operator = Operator::new(app, size);
    operator.types("2");
    operator
}

#[test]
fn a_dead_node_comes_with_its_reason_its_hints_and_its_start_command() {
    let mut app = fixture::five_one_dead();
    at_members(app.clone(), NORMAL).sees_no("X remove");
    app.read_only = false;
    let mut operator = at_members(app, NORMAL);
    operator.sees(&[
        "4 of 5 serve · as node-1 sees them",
        "✖ dead since",
        "marked dead after no answer",
        "partitions, shared with",
        "╭─ Hints for it",
        "All 4 that answer agree.",
        "y copy the start command",
    ]);
    operator.sees_no("R restart");
    let command = operator.copies();
    assert!(
        command.starts_with("ringd ") && command.contains("node-3"),
        "{command}"
    );
    operator.types("↓");
    operator.sees(&["R restart", "╭─ Latency"]);
    assert_eq!(operator.copies(), "node-1");
}

#[test]
fn the_pages_of_an_open_node_have_all_facts_in_every_size() {
    let facts = [
        "Why",
        "Address",
        "Generation",
        "Ring ",
        "Own view",
        "Process",
        "Storage",
        "Its hints",
        "─ Requests",
        "Hints for it",
        "─ Events",
    ];
    for size in [(60, 16), SMALL, NORMAL, (200, 60)] {
        let mut operator = at_members(fixture::five_one_dead(), size);
        operator.types("\n");
        let first = operator.screen();
        let mut pages = String::new();
        for _ in 0..operator.app.screens.members.pages.get() {
            pages += &operator.screen();
            operator.types("\t");
        }
        assert_eq!(operator.screen(), first);
        for fact in facts {
            assert!(pages.contains(fact), "no {fact:?} in\n{pages}");
        }
    }
}

#[test]
fn the_cursor_in_time_brings_the_graphs_onto_a_small_screen() {
    for keys in ["", "\n"] {
        let mut operator = at_members(fixture::healthy(), SMALL);
        operator.types(keys);
        let live = operator.screen();
        operator.sees_no("─ Requests");
        operator.types(",");
        operator.sees(&["─ Requests", "Esc now"]);
        operator.types("\x1b");
        assert_eq!(operator.screen(), live);
    }
}

#[test]
fn a_click_selects_a_node_that_the_filter_hides_and_a_second_one_opens_it() {
    let mut operator = at_members(with_dead(5, &[]), NORMAL);
    operator.types("/node-2\n");
    operator.clicks_on(&Target::Node(id("node-4")));
    operator.sees(&["╭─ node-4 "]);
    operator.sees_no("Generation");
    operator.clicks_on(&Target::Node(id("node-4")));
    operator.sees(&["╭─ node-4 ", "Generation"]);
}

#[test]
fn fifty_views_fit_across_the_screen_and_scroll_down() {
    for size in [SMALL, NORMAL] {
        let mut operator = at_members(with_dead(50, &["node-7"]), size);
        operator.types("w");
        let screen = operator.screen();
        let first = screen.lines().find(|line| line.starts_with("│ node-1 "));
        assert_eq!(
            first.map(|row| row.matches('●').count()),
            Some(48),
            "{screen}"
        );
        operator.sees(&["rows 1 to ", "All 49 that answer agree."]);
        operator.types("G");
        operator.sees(&["│ node-50 ", " to 50 of 50"]);
    }
}

#[test]
fn beside_the_node_a_large_matrix_has_only_the_problems() {
    let operator = at_members(with_dead(50, &["node-7"]), NORMAL);
    operator.sees(&["✖ dead"]);
}
