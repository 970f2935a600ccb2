//! Findings on the doctor's screen and in the panel of the overview.

use crate::{ops_fixture::changes::read_only_node, tui::message::Op};

use crate::tui::{
    action::ScreenId,
    app::{App, update},
    fixture::{self, operator::Operator},
    message::Msg,
};

/// Every node is a service on its own machine.
fn on_machines(mut app: App) -> App {
    let cluster = &mut app.ctx.cluster;
    let members = &mut cluster.members.as_mut().expect("known").value;
    for (n, member) in (1..).zip(members.cluster_members.values_mut()) {
        member.address = format!("10.0.0.{n}:8081");
    }
    for status in cluster
        .nodes
        .values_mut()
        .filter_map(|node| node.status.as_mut())
    {
        status.value.node.unit = Some("ringd".to_owned());
    }
    app
}

#[test]
fn the_overview_has_the_command_and_its_machine() {
    let mut operator = Operator::new(on_machines(fixture::five_one_dead()), (120, 36));
    operator.sees(&[
        "It has been dead for",
        "Start it on its machine, and it will catch up:",
        " 10.0.0.3 $ systemctl start ringd ",
        "If it will not come back: X plans to remove it.",
    ]);
    assert_eq!(operator.copies(), "systemctl start ringd");
    operator.types("j");
    operator.sees_no("X plans");
}

#[test]
fn a_small_overview_has_the_command_of_each_dead_node() {
    Operator::new(on_machines(fixture::two_dead()), (80, 24)).sees(&[
        "✖ No quorum: no key can be read or written",
        "Start one of the two on its machine, and every key works again:",
        " node-2  10.0.0.2 $ systemctl start ringd ",
        " node-3  10.0.0.3 $ systemctl start ringd ",
    ]);
}

#[test]
fn every_command_can_be_copied() {
    let mut operator = Operator::new(on_machines(fixture::five_one_dead()), (80, 24));
    operator.types("8");
    operator.clicks("10.0.0.3 $ journalctl");
    assert_eq!(operator.copies(), "journalctl -u ringd -n 50");
    operator.types("\t\t\t");
    operator.sees(&["▸$ ringmaster remove node-3"]);
    assert_eq!(
        operator.copies(),
        "ringmaster remove node-3 --endpoint localhost:8081"
    );
    operator.types("\t");
    assert_eq!(operator.copies(), "systemctl start ringd");
}

#[test]
fn a_click_selects_a_finding_and_a_double_click_only_asks() {
    let mut operator = Operator::new(fixture::trouble(), (120, 36));
    operator.app.read_only = false;
    operator.types("8");
    assert_eq!(operator.clicks("NODE_SLOW"), []);
    operator.sees(&["Enter drain node-2"]);
    assert_eq!(operator.clicks("NODE_SLOW"), []);
    assert!(operator.app.confirm.is_some());
}

#[test]
fn only_a_current_view_passes_checks() {
    let doctor = |app| {
        let mut operator = Operator::new(app, (120, 36));
        operator.types("8");
        operator
    };
    doctor(fixture::healthy()).sees(&["No problems found", "15 of 15 checks pass"]);
    doctor(fixture::one_dead()).sees(&["▲ A member does not respond"]);
    doctor(fixture::one_dead()).sees_no("Keys have a quorum");
    doctor(fixture::disconnected()).sees_no("checks pass");
    doctor(fixture::connected_to_standby()).sees_no("checks pass");
}

#[test]
fn sizes_are_requested_rarely_and_only_for_a_full_disk_on_this_screen() {
    let requests = |mut app: App, screen| {
        app.ctx.screen = screen;
        let effects = (0..3).flat_map(|_| update(&mut app, Msg::Second));
        effects
            .filter(|e| matches!(e.op(), Some(Op::Inquire(_))))
            .count()
    };
    assert_eq!(requests(read_only_node().into(), ScreenId::Doctor), 1);
    assert_eq!(requests(read_only_node().into(), ScreenId::Overview), 0);
    assert_eq!(requests(fixture::two_dead(), ScreenId::Doctor), 0);
}
