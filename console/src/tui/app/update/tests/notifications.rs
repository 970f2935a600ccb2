//! A notification ends with its cause.

use ringmaster_ops::operations::merge::{self, Sides};

use super::*;

/// The connection enters `state` after `ms`.
fn link_becomes(app: &mut App, state: LinkState, ms: u64) {
    later(app, ms);
    let view = LinkView {
        state,
        since_ms: app.now_ms,
        ..app.link.clone()
    };
    update(app, Msg::Link(Box::new(view)));
}

#[test]
fn a_notification_of_the_connection_names_its_current_state() {
    let mut app = app();
    link_becomes(&mut app, LinkState::Fallback, 0);
    assert!(toast(&app).starts_with("Fallback Mode"));
    link_becomes(&mut app, LinkState::Connected, 10);
    assert_eq!(toast(&app), "Connected to localhost:8081");
    link_becomes(&mut app, LinkState::Fallback, 1_500);
    link_becomes(&mut app, LinkState::Disconnected, 10);
    assert_eq!(toast(&app), "");
    typed(&mut app, "r");
    link_becomes(&mut app, LinkState::Fallback, 2_000);
    link_becomes(&mut app, LinkState::Connected, 10);
    let back = "Connected to localhost:8081 after 2.0 s of Disconnected";
    assert_eq!(toast(&app), back);
}

#[test]
fn a_refusal_ends_when_the_console_may_write_again() {
    let mut app = app();
    typed(&mut app, " D");
    update(&mut app, Msg::Second);
    assert!(toast(&app).contains("frozen"), "{}", toast(&app));
    typed(&mut app, " ");
    assert_eq!(toast(&app), "");

    link_becomes(&mut app, LinkState::Disconnected, 0);
    typed(&mut app, "D");
    assert!(toast(&app).starts_with("refused: disconnected"));
    link_becomes(&mut app, LinkState::Connected, 10);
    assert!(toast(&app).starts_with("Connected"), "{}", toast(&app));

    later(&mut app, 60_000);
    typed(&mut app, "D");
    assert!(toast(&app).ends_with("s old"), "{}", toast(&app));
    let fresh = polled(&app, |_| {});
    update(&mut app, fresh);
    assert_eq!(toast(&app), "");
}

#[test]
fn a_second_q_quits_for_as_long_as_the_notification_says_so() {
    let mut app = fixture::clean_restart();
    assert_eq!(typed(&mut app, "Q"), []);
    for _ in 0..7 {
        later(&mut app, 1_000);
        update(&mut app, Msg::Second);
        assert!(toast(&app).contains("Q again"));
        assert_eq!(typed(&mut app.clone(), "Q"), [Effect::Quit]);
    }
    later(&mut app, 1_000);
    update(&mut app, Msg::Second);
    assert_eq!(typed(&mut app, "Q"), []);
}

#[test]
fn the_plan_of_a_merge_ends_the_notification_of_its_request() {
    let mut app = App::from(crate::ops_fixture::changes::two_clusters());
    app.read_only = false;
    let asked = typed(&mut app, "8\n");
    let [Effect::PlanMerge(sides)] = &asked[..] else {
        panic!("{asked:?}");
    };
    assert!(toast(&app).starts_with("asking"));
    let plan = merge::plan(&crate::ops_fixture::merge::survey_of(&["x"])).expect("a plan");
    update(&mut app, Msg::MergePlanned(Sides::clone(sides), Ok(plan)));
    assert!(app.confirm.is_some());
    assert_eq!(toast(&app), "");
}

#[test]
fn a_preview_without_obstacles_ends_the_notification_of_one() {
    let mut app = fixture::one_dead();
    app.read_only = false;
    typed(&mut app, "7\n\n");
    assert!(toast(&app).starts_with("not now"), "{}", toast(&app));
    app.cluster = fixture::healthy().ctx.cluster;
    typed(&mut app, "\n");
    assert_eq!(toast(&app), "");
}
