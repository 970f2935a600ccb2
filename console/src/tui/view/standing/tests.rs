use super::*;
use crate::tui::{
    app::App,
    context::Context,
    fixture::{self, shapes},
    panel::member_table,
};

fn headline(app: &App, room: usize) -> String {
    let standing = View::new(app).standing;
    format!("{}: {}", standing.level.word(), standing.sentence(room))
}

#[test]
fn the_headline_names_the_node_and_the_share_of_the_keys() {
    let says = |app: &App, expected: &str| assert_eq!(headline(app, 100), expected);
    says(
        &fixture::healthy(),
        "healthy: All keys have 3 copies. Any one node may fail.",
    );
    says(
        &fixture::one_dead(),
        "degraded: node-3 is dead. All keys have only 2 copies.",
    );
    says(
        &fixture::five_one_dead(),
        "degraded: node-3 is dead. 59% of keys have only 2 copies.",
    );
    says(
        &fixture::two_dead(),
        "unavailable: node-2 and node-3 are dead. No key has a quorum.",
    );
    let mut nine = shapes::cluster(9, 3, 3, "node");
    says(
        &nine,
        "healthy: All keys have 3 copies. Any one node, or one whole zone, may fail.",
    );
    shapes::kill(&mut nine, &[0, 1]);
    says(
        &nine,
        "partly down: node-1 and node-2 are dead. 11% of keys cannot be read or written.",
    );
    let mut five = shapes::cluster(5, 1, 5, "node");
    says(
        &five,
        "healthy: All keys have 5 copies. Any 2 nodes may fail.",
    );
    shapes::kill(&mut five, &[0]);
    says(
        &five,
        "degraded: node-1 is dead. All keys have only 4 copies.",
    );
    assert_eq!(View::new(&five).ring.may_fail(), "any one other node");
    says(
        &shapes::cluster(2, 1, 1, "node"),
        "healthy: All keys have 1 copy. No node may fail.",
    );
}

fn drain_two(app: &mut App) {
    for node in app.ctx.cluster.nodes.values_mut().take(2) {
        node.status.as_mut().expect("answered").value.node.lifecycle = Lifecycle::Draining;
    }
}

#[test]
fn a_quorum_of_drained_nodes_answers_no_client() {
    let mut app = fixture::healthy();
    drain_two(&mut app);
    let may_stop = |n: usize| View::new(&app).ring.members[n].may_stop();
    assert_eq!([0, 1, 2].map(may_stop), [true, true, false]);
    let mut app = fixture::one_dead();
    drain_two(&mut app);
    assert_eq!(headline(&app, 30), "unavailable: No node answers clients.");
}

#[test]
fn an_outage_names_a_recovering_node_and_counts_it_as_up() {
    let (mut app, wiped) = (fixture::one_dead(), fixture::id("node-2"));
    let cluster = &mut app.ctx.cluster;
    let members = &mut cluster
        .members
        .as_mut()
        .expect("members")
        .value
        .cluster_members;
    members.get_mut(&wiped).expect("a member").lifecycle = Lifecycle::Recovering;
    let node = cluster.nodes.get_mut(&wiped).expect("a node");
    node.status.as_mut().expect("answered").value.node.lifecycle = Lifecycle::Recovering;
    assert!(headline(&app, 100).contains("node-2 is recovering"));
    assert_eq!(member_table::serving(&View::new(&app)), "2 of 3 up");
}

#[test]
fn a_short_headline_keeps_the_effect_on_the_keys() {
    let app = fixture::two_dead();
    assert_eq!(
        headline(&app, 40),
        "unavailable: 2 nodes are dead. No key has a quorum."
    );
    assert_eq!(headline(&app, 24), "unavailable: No key has a quorum.");
    let mut long = shapes::cluster(6, 3, 3, "ringd-production-storage");
    shapes::kill(&mut long, &[0, 1]);
    assert_eq!(
        headline(&long, 60),
        "partly down: …storage-1 and …storage-2 are dead. 25% of keys are down."
    );
    for (name, app) in fixture::all() {
        let standing = View::new(&app).standing;
        for room in 0..100 {
            assert!(
                format::width(&standing.sentence(room)) <= room,
                "{name} in {room}"
            );
        }
    }
}

#[test]
fn a_frozen_picture_keeps_its_verdict() {
    let mut app = fixture::one_dead();
    let before = headline(&app, 100);
    app.toggle_freeze();
    let (now_ms, utc) = (app.now_ms + 60_000, app.utc + Duration::from_secs(60));
    app.set_time(now_ms, utc);
    assert_eq!(headline(&app, 100), before);
    app.toggle_freeze();
    assert!(headline(&app, 100).starts_with("stale: "));
}

#[test]
fn the_headline_stays_live_above_a_frozen_screen() {
    let mut app = fixture::healthy();
    app.toggle_freeze();
    app.cluster = fixture::two_dead().ctx.cluster;
    let area = ratatui::layout::Rect::new(0, 0, 120, 36);
    let mut buf = ratatui::buffer::Buffer::empty(area);
    crate::tui::frame::draw(&mut buf, area, &app);
    let drawn: String = buf
        .content
        .iter()
        .map(ratatui::buffer::Cell::symbol)
        .collect();
    for part in ["UNAVAILABLE", "frozen below", "3 of 3 serve"] {
        assert!(drawn.contains(part), "no {part}: {drawn}");
    }
    assert!(!drawn.contains("no problems"), "{drawn}");
}

#[test]
fn there_is_no_alarm_until_every_endpoint_has_failed() {
    let mut app = fixture::never_connected();
    assert_eq!(View::new(&app).standing.level, Level::Disconnected);
    app.link.endpoints[0].last_error = None;
    for app in [&app, &App::new(Context::default())] {
        let view = View::new(app);
        assert_eq!(view.standing.level, Level::Connecting);
        assert_eq!(view.findings, []);
    }
}

#[test]
fn a_settling_cluster_promises_no_copies() {
    for (name, app) in fixture::all() {
        let view = View::new(&app);
        assert!(!effect(&view, Level::Settling).contains("cop"), "{name}");
    }
}

#[test]
fn no_node_may_fail_without_a_quorum() {
    assert_eq!(View::new(&fixture::two_dead()).ring.may_fail(), "no node");
}

#[test]
fn a_clean_restart_is_one_state_with_and_without_a_connection() {
    let mut app = fixture::clean_restart();
    for state in [
        LinkState::Connected,
        LinkState::Fallback,
        LinkState::Disconnected,
    ] {
        app.link.state = state;
        assert_eq!(View::new(&app).standing.level, Level::CleanRestart);
    }
}

#[test]
fn a_restart_explains_stopped_nodes_but_no_dead_one() {
    let mut app = fixture::clean_restart();
    assert!(
        headline(&app, 100).contains(": Clean restart: "),
        "{}",
        headline(&app, 100)
    );
    app.cluster = fixture::one_dead().ctx.cluster;
    assert!(
        headline(&app, 100).contains(": node-3 is dead."),
        "{}",
        headline(&app, 100)
    );
}
