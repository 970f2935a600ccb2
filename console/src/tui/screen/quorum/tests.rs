//! What the screen answers, and its keys and clicks.

use ringmaster_shared::key::Key;

use super::{partitions, *};
use crate::tui::{
    app::App,
    fixture::{self, id, operator::Operator, with_dead},
};

const SMALL: (u16, u16) = (80, 24);
const NORMAL: (u16, u16) = (120, 36);

fn at_quorum(app: App, size: (u16, u16)) -> Operator {
    let mut operator = Operator::new(app, size);
    operator.types("3");
    operator
}

#[test]
fn the_first_line_says_what_may_stop() {
    let cases = vec![
        (fixture::healthy(), "Any one node may stop."),
        (with_dead(9, &[]), "So may one whole zone"),
        (
            with_dead(9, &["node-5"]),
            "Only node-2 and node-8 may stop.",
        ),
        (with_dead(48, &["node-5"]), " of 47 nodes may stop."),
        (fixture::one_dead(), "No node may stop."),
        (with_dead(1, &[]), "No node may stop."),
        (fixture::disconnected(), "That is the last known state."),
    ];
    for (app, answer) in cases {
        at_quorum(app, NORMAL).sees(&[answer]);
    }
}

#[test]
fn no_stop_is_called_safe_without_a_quorum_or_without_a_view_of_the_others() {
    let lost = at_quorum(fixture::two_dead(), NORMAL);
    lost.sees(&["Nodes have to return", "no key works"]);
    lost.sees_no("may stop");
    let alone = at_quorum(fixture::connected_to_standby(), NORMAL);
    alone.sees(&["Not known.", "does not see the other nodes"]);
    alone.sees_no("may stop");
    alone.sees_no("no quorum");
}

#[test]
fn a_read_only_replica_makes_the_others_needed_for_writes() {
    let mut app = fixture::healthy();
    let node = app.cluster.nodes.get_mut(&id("node-2")).expect("a node");
    node.status
        .as_mut()
        .expect("answered")
        .value
        .storage
        .read_only = true;
    let answers = [
        "Only node-2 may stop.",
        "100% of writes need it",
        "▲ read-only",
        "lose writes",
    ];
    at_quorum(app, NORMAL).sees(&answers);
    at_quorum(fixture::changes::read_only_node(), NORMAL).sees(&["✖ no writes"]);
}

#[test]
fn the_keys_after_a_stop_are_those_that_the_nodes_would_report() {
    let counts = |text: String, title: &str| -> Vec<String> {
        let rows = text
            .lines()
            .skip_while(|line| !line.contains(title))
            .skip(1)
            .take(3);
        rows.map(|row| row.chars().take(KEYS_WIDTH.into()).collect())
            .collect()
    };
    let mut before = at_quorum(with_dead(5, &["node-3"]), NORMAL);
    let after = at_quorum(with_dead(5, &["node-1", "node-3"]), NORMAL);
    let expected = counts(after.screen(), "│ Now");
    assert_eq!(expected.len(), 3);
    assert_eq!(counts(before.screen(), "If node-1 stops too"), expected);
    before.clicks_on(&Target::Node(id("node-3")));
    let healthy = counts(at_quorum(with_dead(5, &[]), NORMAL).screen(), "│ Now");
    assert_eq!(counts(before.screen(), "When node-3 counts again"), healthy);
}

#[test]
fn every_node_has_a_tile_in_every_size() {
    for nodes in [1, 3, 5, 9, 12, 48, 50] {
        for size in [(60, 16), SMALL, (110, 32), NORMAL, (200, 60)] {
            let mut operator = at_quorum(with_dead(nodes, &[]), size);
            let ring = RingView::of(&operator.app.cluster);
            operator.screen();
            let drawn = operator.app.targets.all();
            for member in &ring.members {
                let tile = Target::Node(member.id.clone());
                let is_drawn = drawn
                    .iter()
                    .any(|(place, target)| *target == tile && !place.is_empty());
                assert!(is_drawn, "{tile:?} in\n{}", operator.screen());
            }
            operator.types("G");
            let last = ring.members.last().map(|member| member.id.to_string());
            assert_eq!(Some(operator.copies()), last);
        }
    }
}

#[test]
fn the_arrows_move_among_the_tiles_and_enter_opens_the_node() {
    let mut operator = at_quorum(with_dead(9, &[]), NORMAL);
    for (keys, node) in [
        ("→", "node-4"),
        ("↓", "node-5"),
        ("↓↓→→", "node-9"),
        ("↑↑↑", "node-7"),
    ] {
        operator.types(keys);
        operator.sees(&[&format!("▸ {node}"), &format!("If {node} stops")]);
    }
    operator.types("\n");
    assert_eq!(operator.app.screen, ScreenId::Members);
    assert_eq!(operator.app.table.selected, Some(id("node-7")));
}

#[test]
fn tab_shows_the_partitions_on_a_small_screen() {
    let mut operator = at_quorum(with_dead(9, &["node-5"]), SMALL);
    operator.sees_no("fewest copies first");
    operator.types("\t");
    operator.sees(&["fewest copies first", "✖ node-5", "without node-5"]);
    operator.types("G");
    operator.sees_no("without node-5");
    operator.types("\x1b");
    operator.sees(&["If node-1 stops too"]);
}

#[test]
fn a_click_selects_a_partition_and_a_search_finds_that_of_a_key() {
    let mut operator = at_quorum(fixture::five_one_dead(), NORMAL);
    operator.clicks_on(&Target::Item(partitions::NAME, 200));
    operator.sees(&["Partition 200"]);
    assert_eq!(operator.copies(), "200");
    operator.types("/user:42\n");
    let partition = Key::new("user:42").expect("a key").partition(256);
    operator.sees(&[&format!("user:42 in {partition} ")]);
    assert_eq!(operator.app.screen, ScreenId::Quorum);
    operator.types("←");
    operator.sees_no("user:42");
}
