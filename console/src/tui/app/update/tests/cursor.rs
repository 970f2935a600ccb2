//! Keys act on the node under the cursor of the member table.

use ringmaster_shared::member::MemberStatus;

use super::*;

/// The node in the row with the cursor, or in the title of the open node.
fn marked(app: &App) -> String {
    let screen = screen(app);
    let row = screen.lines().find_map(|row| row.split_once("│▸"));
    let row = row.or_else(|| screen.split_once("╭─"));
    let mut words = row.expect("a cursor").1.split_whitespace();
    words.next().expect("a node").to_owned()
}

fn assert_keys_act_on(app: &App, node: &str) {
    assert_eq!(marked(app), node);
    // on Overview, the key copies the command of a finding; for a dead node, its start command
    let effects = typed(&mut app.clone(), "2y");
    let is_dead = app.cluster.member(&id(node)).expect("a member").status == MemberStatus::Dead;
    let starts = |text: &str| text.starts_with(&format!("ringd --node-id={node} "));
    assert!(
        matches!(&effects[..], [Effect::Yank(text)] if if is_dead { starts(text) } else { text == node }),
        "{effects:?}"
    );
    for (keys, text) in [
        ("l", format!("Log of {node}")),
        ("\nl", format!("Log of {node}")),
    ] {
        let mut app = app.clone();
        typed(&mut app, keys);
        assert!(screen(&app).contains(&text), "{keys:?}: {}", screen(&app));
    }
    let effects = typed(&mut app.clone(), "X");
    assert!(format!("{effects:?}").contains(node), "{effects:?}");
}

#[test]
fn keys_act_on_a_dead_node_that_moved_under_the_cursor() {
    assert_keys_act_on(&fixture::one_dead(), "node-3");
}

#[test]
fn keys_do_not_act_on_a_selected_node_that_the_filter_hides() {
    let mut app = app();
    typed(&mut app, "j/node-3\n");
    assert_keys_act_on(&app, "node-3");
}

#[test]
fn a_node_that_is_opened_by_name_gets_the_cursor_despite_a_filter() {
    let mut app = app();
    typed(&mut app, "/node-3\n:node node-2\n");
    assert_keys_act_on(&app, "node-2");
}

#[test]
fn the_open_log_stays_with_its_node() {
    for (dead, connected) in [("node-1", "node-2"), ("node-3", "node-1")] {
        let mut app = app();
        typed(&mut app, "l");
        let death = polled(&app, |members| {
            members.current_node = id(connected);
            let member = members.cluster_members.get_mut(&id(dead));
            member.expect("a member").status = MemberStatus::Dead;
        });
        update(&mut app, death);
        assert!(screen(&app).contains("Log of node-1"), "{}", screen(&app));
        typed(&mut app, "1l");
        assert!(screen(&app).contains(&format!("Log of {dead}")));
    }
}

#[test]
fn another_node_at_the_address_gets_no_order_and_gives_no_log() {
    let mut app = app();
    // the answers from its address are filed under the other node's ID
    let node = app.cluster.nodes.get_mut(&id("node-2")).expect("a node");
    node.status.as_mut().expect("it answered").received_ms = 0;
    typed(&mut app, "jD");
    assert!(app.confirm.is_none());
    assert!(toast(&app).contains("node-2 does not answer"));
    let log = ringmaster_shared::api::log::LogResponse {
        node_id: id("node-9"),
        generation: 1,
        lines: Vec::new(),
    };
    typed(&mut app, "l");
    update(&mut app, Msg::Report(Report::Log(id("node-2"), Ok(log))));
    assert!(screen(&app).contains("node-9 answers at its address"));
}

#[test]
fn the_ring_the_tiles_and_the_table_have_one_selection() {
    for (screen_key, code) in [
        ("1", KeyCode::Tab),
        ("4", KeyCode::Tab),
        ("3", KeyCode::Right),
    ] {
        let mut app = app();
        typed(&mut app, screen_key);
        for _ in 0..if code == KeyCode::Tab { 2 } else { 1 } {
            press(&mut app, code);
        }
        let mut log = app.clone();
        typed(&mut log, "l");
        assert!(screen(&log).contains("Log of node-2"), "{screen_key}");
        typed(&mut app, "1");
        assert_keys_act_on(&app, "node-2");
    }
}

#[test]
fn the_overview_copies_the_start_command_of_the_selected_node() {
    for node in ["node-2", "node-3"] {
        let mut app = fixture::two_dead();
        app.select_node(&id(node));
        let effects = typed(&mut app, "y");
        let start = format!("ringd --node-id={node} ");
        assert!(
            matches!(&effects[..], [Effect::Yank(text)] if text.starts_with(&start)),
            "{effects:?}"
        );
    }
}
