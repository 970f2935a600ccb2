//! The events of real nodes on their screen, and in the panels of others.

use crossterm::event::{KeyCode, MouseEventKind};

use crate::tui::{
    action::ScreenId,
    fixture::{self, operator::Operator, recorded},
};

fn operator(size: (u16, u16)) -> Operator {
    let mut app = fixture::healthy();
    app.cluster.events = recorded::events(&[]).into();
    Operator::new(app, size)
}

fn selected(operator: &Operator) -> String {
    let screen = operator.screen();
    let row = screen.lines().find(|line| line.starts_with("│▸"));
    row.expect("a selected row").split("││").take(1).collect()
}

#[test]
fn a_day_in_three_sizes() {
    let screens = [(80, 24), (120, 36), (200, 48)].map(|size| {
        let mut operator = operator(size);
        operator.types("6jjjj\n");
        operator.screen()
    });
    insta::assert_snapshot!(screens.join("\n\n"));
}

#[test]
fn enter_opens_a_line_and_its_steps_have_their_own_details() {
    let mut operator = operator((120, 36));
    operator.types("6Gkk");
    assert!(selected(&operator).contains("node-3 is back after 11 s"));
    operator.sees(&["Code      MEMBER_DEAD", "▸ 14"]);
    operator.sees_no("├ 30 hints delivered");
    operator.types("\nj");
    assert!(selected(&operator).contains("├ 30 hints delivered"));
    operator.sees(&["Code      HINTS_REPLAYED", "Reporters node-1 ", "▾ 14"]);
    assert!(
        operator
            .copies()
            .ends_with("node-1  HINTS_REPLAYED  replayed 30 hints to node-3")
    );
    operator.press(KeyCode::Left);
    assert!(selected(&operator).contains("▸ 14"));
}

#[test]
fn the_selection_follows_new_events_only_from_the_top() {
    let mut operator = operator((120, 36));
    let arrives = |operator: &mut Operator, line| {
        operator
            .app
            .cluster
            .events
            .push_back(recorded::parse(1, line));
    };
    operator.types("6");
    arrives(
        &mut operator,
        "300000 node-1 info CERTIFICATE_LOADED - - loaded",
    );
    assert!(selected(&operator).contains("New certificate on node-1"));
    operator.types("j");
    arrives(
        &mut operator,
        "400000 node-2 info CERTIFICATE_LOADED - - loaded",
    );
    assert!(selected(&operator).contains("node-2 was drained"));
}

#[test]
fn filters_reach_the_reports_inside_a_line() {
    let mut operator = operator((120, 36));
    operator.types("6/code:member_suspected node:node-3 !dead\n");
    operator.sees(&["0 of 13 events", "No event matches."]);
    operator.types("\x1b/code:self_refuted\n");
    operator.sees(&["1 of 13 events", "node-3 was suspected"]);
    operator.types("\x1bss");
    operator.sees(&["4 of 13 events · errors only", "Quorum was lost"]);
    operator.sees_no("Rolling restart");
}

#[test]
fn a_click_on_the_overview_opens_the_event_whatever_the_filter() {
    let mut operator = operator((120, 36));
    operator.types("6ss1");
    operator.clicks("Rolling restart");
    assert!(selected(&operator).contains("Rolling restart of 3 nodes"));
    operator.clicks("node-2 restarted in 0.2 s");
    assert!(selected(&operator).contains("node-2 restarted in 0.2 s"));
    operator.clicks("▾ 48");
    operator.sees_no("node-2 restarted in");
    operator.types("\x1b");
    assert_eq!(operator.app.screen, ScreenId::Overview);
}

#[test]
fn the_wheel_scrolls_the_panel_under_the_pointer() {
    let mut operator = operator((80, 24));
    operator.types("6");
    operator.points("node-4 joined", MouseEventKind::ScrollDown);
    operator.points("Code  ", MouseEventKind::ScrollDown);
    assert!(selected(&operator).contains("node-4 left"));
    operator.sees_no("Code  ");
}
