//! Durations, counts and marks on the screens mean what their labels say.

use ringmaster_shared::member::MemberStatus;

use super::*;

fn assert_shows(app: &App, text: &str) {
    assert!(screen(app).contains(text), "no {text:?}:\n{}", screen(app));
}

#[test]
fn the_time_that_a_member_is_alive_is_not_that_of_its_lifecycle() {
    let mut app = app();
    let drain = polled(&app, |members| {
        let member = members.cluster_members.get_mut(&id("node-2"));
        member.expect("a member").lifecycle = Lifecycle::Draining;
    });
    update(&mut app, drain);
    typed(&mut app, "2");
    assert!(!screen(&app).contains("serving, for"), "{}", screen(&app));
    typed(&mut app, "7jjj\n");
    assert_shows(&app, "node-2: draining, holds");
}

#[test]
fn the_menu_offers_no_ring_change_that_the_nodes_would_refuse() {
    let menu = |mut app: App| {
        typed(&mut app, "7");
        app
    };
    let one_dead = menu(fixture::one_dead());
    assert_shows(&one_dead, "node-3 can be removed");
    assert_shows(&one_dead, "2 of 3 members are alive");
    let two_dead = menu(fixture::two_dead());
    assert!(
        !screen(&two_dead).contains("can be removed"),
        "{}",
        screen(&two_dead)
    );
    assert_shows(&two_dead, "not now: a ring change needs 2 of 3 voters");

    let mut five = fixture::five_one_dead();
    let death = polled(&five, |members| {
        let member = members.cluster_members.get_mut(&id("node-2"));
        member.expect("a member").status = MemberStatus::Dead;
    });
    update(&mut five, death);
    assert_shows(&menu(five), "not now: no quorum for ");

    let mut alone = app();
    alone.cluster = fixture::cluster(1);
    assert_shows(&menu(alone), "the only member cannot leave");
}

#[test]
fn too_few_copies_have_the_same_mark_everywhere() {
    let mut app = app();
    app.cluster = fixture::cluster(1);
    assert_shows(&app, "▲ FEW COPIES   All keys have 1 of 3 copies.");
    assert_shows(&app, "▲ Each key has 1 of 3 copies");
    typed(&mut app, "8");
    assert_shows(&app, "▲ Each key has 1 of 3 copies");
}

#[test]
fn one_of_a_kind_is_singular_on_every_screen() {
    let mut alone = app();
    alone.cluster = fixture::cluster(1);
    let mut hinted = fixture::one_dead();
    let node = hinted.cluster.nodes.get_mut(&id("node-1"));
    let status = node.and_then(|node| node.status.as_mut());
    status.expect("it answers").value.storage.hints_owed = [(id("node-3"), 1)].into();
    let nouns = [
        "hints",
        "keys",
        "members",
        "nodes",
        "partitions",
        "replicas",
    ];
    for app in [&alone, &hinted] {
        for keys in ["1", "2", "2w", "3", "4", "5", "7", "7j\n\n", "8"] {
            let mut app = app.clone();
            typed(&mut app, keys);
            let screen = screen(&app);
            let wrong = nouns
                .iter()
                .find(|noun| screen.contains(&format!(" 1 {noun}")));
            assert_eq!(wrong, None, "after {keys:?}:\n{screen}");
        }
    }
}
