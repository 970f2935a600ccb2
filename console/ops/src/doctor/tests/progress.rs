//! Failing clients are never healthy or settling, and nothing is settling without progress.

use ringmaster_shared::api::health::{
    AccessStatus, BacklogKind, CopyProgress, FailedRequests, StalledBacklog,
};

use super::*;
use crate::doctor::{check, code::Check, verdict::Verdict};

fn verdict(scene: &Scene) -> Verdict {
    let found = diagnose(&scene.cluster, &scene.link, scene.now_ms, scene.utc);
    Verdict::of(&scene.cluster, &found, scene.now_ms).expect("a verdict")
}

fn passes(scene: &Scene, check: Check) -> bool {
    let found = diagnose(&scene.cluster, &scene.link, scene.now_ms, scene.utc);
    check::result(check, &scene.cluster, &found).ok
}

/// One request of many failed at node-2.
fn failed(code: &str, seconds_ago: i64) -> Scene {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-2", |s| {
        s.replication.failures = Some(FailedRequests {
            by_code: [(code.to_owned(), 1)].into(),
            served: 900,
            seconds: 30,
            last: before(seconds_ago),
        });
    });
    scene
}

fn returned(scene: &mut Scene, node: &str, seconds_ago: i64) {
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let member = members.cluster_members.get_mut(&id(node));
    member.expect("a member").status_since = before(seconds_ago);
}

fn log(scene: &mut Scene, seconds_ago: i64, code: EventCode, (by, about): (&str, &str)) {
    let mut event = fixture::event(seconds_ago, code, Severity::Info, by, "it is serving");
    event.subject = Some(id(about));
    event.details = serde_json::json!({"lifecycle": "serving"});
    scene.cluster.events.push_back(event);
}

fn report(scene: &mut Scene, code: &str, message: &str, seconds_ago: i64) {
    change_status(scene, "node-2", |s| {
        s.cluster.problems = vec![Problem {
            code: code.to_owned(),
            severity: Severity::Info,
            subject: None,
            message: message.to_owned(),
            since: before(seconds_ago),
        }];
    });
}

#[test]
fn a_single_failed_request_names_its_node_and_code() {
    let scene = failed("DEADLINE_EXCEEDED", 7);
    let found = &findings(&scene)[0];
    assert_eq!(found.title, "Requests fail at node-2");
    let seen = "node-2: 1 DEADLINE_EXCEEDED in 30 s, the last 7.0 s ago; 900 served";
    assert_eq!(found.evidence, [seen]);
    assert!(found.fix[0].starts_with("Replicas answer too late"));
    assert_eq!(verdict(&scene), Verdict::Degraded);
    assert_eq!(
        codes(&failed("OF_A_LATER_RELEASE", 7)),
        [Code::RequestsRefused]
    );
}

#[test]
fn failures_end_with_their_cause_unless_they_go_on() {
    let cases = [
        ("QUORUM_NOT_MET", 12, true),
        ("QUORUM_NOT_MET", 9, true),
        ("QUORUM_NOT_MET", 6, false),
        ("DEADLINE_EXCEEDED", 6, true),
        ("DEADLINE_EXCEEDED", 2, false),
    ];
    for (code, seconds_ago, has_ended) in cases {
        let mut scene = failed(code, seconds_ago);
        returned(&mut scene, "node-3", 10);
        assert_eq!(codes(&scene).is_empty(), has_ended, "{code} {seconds_ago}");
    }
    for (code, by, has_ended) in [
        (EventCode::QuorumRegained, "node-2", true),
        (EventCode::QuorumRegained, "node-1", false),
        (EventCode::DiskWritable, "node-3", true),
        (EventCode::LifecycleChanged, "node-3", true),
        (EventCode::RepairFinished, "node-3", false),
    ] {
        let mut scene = failed("QUORUM_NOT_MET", 12);
        log(&mut scene, 10, code, (by, by));
        assert_eq!(codes(&scene).is_empty(), has_ended, "{code:?} of {by}");
    }
}

#[test]
fn a_member_that_returns_again_and_again_hides_no_failures() {
    let mut scene = failed("DEADLINE_EXCEEDED", 4);
    returned(&mut scene, "node-3", 2);
    for seconds_ago in [22, 12, 2] {
        assert_eq!(codes(&scene), []);
        let code = EventCode::MemberReturned;
        log(&mut scene, seconds_ago, code, ("node-1", "node-3"));
    }
    assert_eq!(codes(&scene), [Code::RequestsRefused]);
}

#[test]
fn another_finding_explains_only_the_failures_that_it_causes() {
    for (code, is_explained) in [("TOO_BUSY", true), ("DEADLINE_EXCEEDED", false)] {
        let mut scene = failed(code, 1);
        add_event(&mut scene, EventCode::Overloaded);
        let is_named = codes(&scene).contains(&Code::RequestsRefused);
        assert_eq!(is_named, !is_explained, "{code}");
    }
    for (from, is_explained) in [("node-2", true), ("node-1", false)] {
        let mut scene = failed("DEADLINE_EXCEEDED", 1);
        fixture::cut(&mut scene.cluster, from, "node-3", 40);
        let is_named = codes(&scene).contains(&Code::RequestsRefused);
        assert_eq!(is_named, !is_explained, "{from}");
    }
}

#[test]
fn requests_that_a_drained_node_refuses_are_a_consequence() {
    for (code, cause) in [("NOT_SERVING", Some(Code::NodeDrained)), ("INTERNAL", None)] {
        let mut scene = failed(code, 7);
        change_status(&mut scene, "node-2", |s| {
            s.node.lifecycle = Lifecycle::Draining;
        });
        let found = findings(&scene);
        let refused = found.iter().find(|f| f.code == Code::RequestsRefused);
        assert_eq!(refused.expect("a finding").consequence_of, cause);
    }
}

#[test]
fn an_overload_is_a_warning_only_while_it_lasts() {
    for (mut scene, logged_ago, lasts) in [
        (Box::new(fixture::healthy()), 20, true),
        (Box::new(failed("TOO_BUSY", 20)), 50, true),
        (Box::new(failed("DEADLINE_EXCEEDED", 20)), 50, false),
        (Box::new(fixture::healthy()), 50, false),
    ] {
        log(
            &mut scene,
            logged_ago,
            EventCode::Overloaded,
            ("node-2", "node-2"),
        );
        let found = findings(&scene);
        let overload = found
            .iter()
            .find(|f| f.code == Code::Overloaded)
            .expect("found");
        assert_eq!(
            overload.severity == Severity::Warning,
            lasts,
            "{}",
            overload.title
        );
        assert_eq!(format!("{:?}", overload.fix).contains("add a node"), lasts);
    }
}

#[test]
fn a_node_of_an_earlier_release_is_named_by_its_rate() {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-2", |s| s.replication.refused_per_s = 1);
    assert_eq!(findings(&scene)[0].evidence, ["node-2: up to 1 a second"]);
    returned(&mut scene, "node-3", 5);
    assert_eq!(codes(&scene), []);
}

fn stall(scene: &mut Scene, kind: BacklogKind, target: Option<&str>) {
    change_status(scene, "node-2", |s| {
        s.storage.stalled.push(StalledBacklog {
            kind,
            node_id: target.map(id),
            count: 12,
            was: 9,
            seconds: 20,
        });
    });
}

fn pending_hints() -> Scene {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-2", |s| {
        s.storage.hints_owed.insert(id("node-3"), 12);
    });
    scene
}

#[test]
fn stalled_hints_are_a_warning_whose_advice_follows_the_cause() {
    let mut scene = pending_hints();
    assert_eq!(verdict(&scene), Verdict::Settling);
    stall(&mut scene, BacklogKind::Hints, Some("node-3"));
    assert_eq!(codes(&scene), [Code::BacklogStalled]);
    assert_eq!(verdict(&scene), Verdict::Degraded);
    let stalled = |scene: &Scene| {
        let mut found = findings(scene).into_iter();
        let found = found.find(|f| f.code == Code::BacklogStalled);
        let found = found.expect("a finding");
        let way_out = found.fix.last().expect("a way out");
        assert!(way_out.contains("ringmaster remove node-3"), "{way_out}");
        assert_eq!(found.operations().count(), 0, "it is the last resort");
        found
    };
    let found = stalled(&scene);
    assert_eq!(found.title, "Hints for node-3 are not being delivered");
    let seen = "node-2 has 12 hints for node-3, 20 s ago it was 9";
    assert_eq!(found.evidence, [seen]);
    assert!(found.fix[0].contains("MTU"));
    fixture::cut(&mut scene.cluster, "node-2", "node-3", 40);
    assert!(stalled(&scene).fix[0].contains("network path to node-3"));
    change_status(&mut scene, "node-3", |s| s.storage.read_only = true);
    assert!(stalled(&scene).fix[0].contains("free some space"));
}

#[test]
fn hints_without_a_trend_are_stalled_after_a_minute() {
    for (target, seconds, returned_ago, want) in [
        ("node-3", 90, 900, Verdict::Degraded),
        ("node-3", 30, 900, Verdict::Settling),
        ("node-3", 90, 30, Verdict::Settling),
        ("node-30", 90, 900, Verdict::Settling),
    ] {
        let mut scene = pending_hints();
        report(&mut scene, "HINTS_OWED", "12 hints pending", seconds);
        change_status(&mut scene, "node-2", |s| {
            s.cluster.problems[0].subject = Some(id(target));
        });
        returned(&mut scene, "node-3", returned_ago);
        assert_eq!(verdict(&scene), want, "{target} {seconds} {returned_ago}");
    }
}

#[test]
fn every_other_stalled_backlog_is_a_warning_that_names_a_node() {
    use BacklogKind::{DirtyPartitions, Tombstones, Unknown};
    for (kind, target, title) in [
        (
            DirtyPartitions,
            Some("node-3"),
            "Anti-entropy with node-3 makes no progress",
        ),
        (Tombstones, None, "Tombstones pile up on node-2"),
        (Unknown, None, "Background work is stalled on node-2"),
    ] {
        let mut scene = fixture::healthy();
        change_status(&mut scene, "node-2", |s| {
            s.storage
                .dirty_partitions
                .extend(target.map(|to| (id(to), 12)));
        });
        stall(&mut scene, kind, target);
        assert_eq!(codes(&scene), [Code::BacklogStalled]);
        assert_eq!(findings(&scene)[0].title, title);
        assert_eq!(verdict(&scene), Verdict::Degraded);
    }
}

#[test]
fn a_long_ring_change_is_settling_only_while_a_node_copies() {
    for (seconds, copied, want) in [
        (200, None, Code::RingChange),
        (1_000, None, Code::RingChangeStalled),
        (1_000, Some(40), Code::RingChange),
        (1_000, Some(1), Code::RingChangeStalled),
    ] {
        let mut scene = fixture::healthy();
        let (kind, step) = (ChangeKind::Leave, Step::Filling);
        fixture::changes::begin(&mut scene.cluster, kind, "node-3", step);
        report(&mut scene, "RING_CHANGE", "it is under way", seconds);
        change_status(&mut scene, "node-2", |s| {
            s.replication.copying = copied.map(|copied| CopyProgress {
                partitions: 64,
                copied,
                since: before(seconds),
            });
        });
        assert_eq!(codes(&scene), [want], "{seconds} s, {copied:?}");
    }
}

#[test]
fn a_step_that_waits_for_the_operator_fails_its_check_and_is_not_settling() {
    type Change = fn(&mut StatusResponse);
    let cases: [(Check, Change); 2] = [
        (Check::NoRestart, |s| s.node.program_replaced = true),
        (Check::AccessEnforced, |s| {
            s.access = Some(AccessStatus {
                tls: true,
                ..AccessStatus::default()
            });
        }),
    ];
    for (check, change) in cases {
        let mut scene = fixture::healthy();
        for node in ["node-1", "node-2", "node-3"] {
            change_status(&mut scene, node, change);
        }
        assert_eq!(verdict(&scene), Verdict::Healthy, "{check}");
        assert!(!passes(&scene, check), "{check}");
    }
}

#[test]
fn a_dead_node_outside_the_ring_leaves_the_cluster_healthy() {
    let mut scene = fixture::healthy();
    let others = fixture::candidate().cluster.members.expect("members");
    let mut node = others.value.cluster_members[&id("node-4")].clone();
    node.status = MemberStatus::Dead;
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    members.cluster_members.insert(id("node-4"), node);
    assert_eq!(codes(&scene), [Code::MemberDead]);
    assert_eq!(verdict(&scene), Verdict::Healthy);
    assert!(passes(&scene, Check::MembersAnswer));
}

#[test]
fn restarts_before_this_process_do_not_keep_its_first_failures_alive() {
    let mut scene = failed("NOT_SERVING", 2);
    change_status(&mut scene, "node-2", |s| s.node.start_time = before(3));
    for node in ["node-1", "node-2", "node-3"] {
        for seconds_ago in [20, 10, 2] {
            log(
                &mut scene,
                seconds_ago,
                EventCode::LifecycleChanged,
                (node, node),
            );
        }
    }
    assert_eq!(verdict(&scene), Verdict::Healthy);
}
