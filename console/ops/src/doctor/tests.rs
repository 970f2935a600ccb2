//! What the doctor finds in small clusters, and what it prints about it.

mod acceptors;
mod access;
mod candidates;
mod change_sets;
mod commands;
mod containers;
mod culprits;
mod foreign;
mod prerequisites;
mod progress;
mod proposals;
mod quorum;
mod redis;
mod releases;
mod report;
mod split_brain;
mod transitions;
mod troubles;
mod uniform;
mod way_out;

use std::ops::Deref;

use ringmaster_client::admin::NO_ANSWER;
use ringmaster_shared::{
    api::health::{Problem, ProcessInfo, StatusResponse, WaitingCause},
    event::{EventCode, Severity},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    topology::{ChangeKind, Step},
};

use super::{
    Finding,
    code::Code,
    diagnose,
    fix::{Fix, Operation},
};
use crate::{
    cluster::{Latency, Trouble},
    fixture::{self, Scene, before, id, known},
};

/// Ends most commands.
const AT_FIRST_NODE: &str = " --endpoint localhost:8081";

/// A finding with its steps as they are in JSON, but without [`AT_FIRST_NODE`].
#[derive(Debug, PartialEq)]
struct Printed {
    finding: Finding,
    fix: Vec<String>,
}

impl Deref for Printed {
    type Target = Finding;

    fn deref(&self) -> &Finding {
        &self.finding
    }
}

fn codes(scene: &Scene) -> Vec<Code> {
    findings(scene).iter().map(|f| f.code).collect()
}

/// All findings. Each command of the console must be a complete [`Operation`], because the binary tests only those.
fn findings(scene: &Scene) -> Vec<Printed> {
    let print = |finding: Finding| {
        let json = serde_json::to_value(&finding.fix).expect("JSON");
        let fix: Vec<String> = serde_json::from_value(json).expect("strings");
        for (step, line) in finding.fix.iter().zip(&fix) {
            let is_own = line.starts_with("$ ringmaster");
            assert_eq!(is_own, matches!(step, Fix::Run(..)), "{line}");
            assert!(!is_own || line.contains(" --endpoint"), "{line}");
            assert!(
                !is_own || !line.split([' ', ',']).any(str::is_empty),
                "{line}"
            );
        }
        let fix = fix.iter().map(|line| line.trim_end_matches(AT_FIRST_NODE));
        let fix = fix.map(str::to_owned).collect();
        Printed { finding, fix }
    };
    let found = diagnose(&scene.cluster, &scene.link, scene.now_ms, scene.utc);
    found.into_iter().map(print).collect()
}

/// Changes the status that one node reports.
fn change_status(scene: &mut Scene, node: &str, change: impl FnOnce(&mut StatusResponse)) {
    let node = scene.cluster.nodes.get_mut(&id(node)).expect("a node");
    change(&mut node.status.as_mut().expect("answered").value);
}

fn upgrade(scene: &mut Scene, node: &str) {
    change_status(scene, node, |s| s.node.commit = "77aa4bd".to_owned());
}

fn lose_acceptor_state(scene: &mut Scene, nodes: &[&str]) {
    report_problem(scene, nodes, "VOTES_FORGOTTEN");
}

fn report_problem(scene: &mut Scene, nodes: &[&str], code: &str) {
    for node in nodes {
        change_status(scene, node, |s| {
            s.cluster.problems.push(Problem {
                code: code.to_owned(),
                severity: Severity::Warning,
                subject: None,
                message: "it lost its data directory".to_owned(),
                since: before(40),
            });
        });
    }
}

fn acceptor_finding(scene: &Scene) -> Printed {
    let found = findings(scene).into_iter();
    let mut votes = found.filter(|f| f.code == Code::VotesForgotten);
    votes.next().expect("a finding")
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(codes(&fixture::healthy()), []);
}

/// Gossip lists it as stopped until its store is open.
#[test]
fn a_stopped_member_that_answers_is_starting() {
    let mut scene = fixture::healthy();
    fixture::stop_gossip(&mut scene.cluster, &[("node-2", Lifecycle::Joining)]);
    let found = findings(&scene);
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].title, "node-2 is starting again; quorum holds");
    assert_eq!(
        found[0].fix,
        ["node-2 runs and is joining: do not start it again."]
    );
}

#[test]
fn a_restart_replaces_the_findings_that_it_causes() {
    let mut scene = fixture::clean_restart();
    assert_eq!(codes(&scene), [Code::RestartUnderWay]);
    let found = &findings(&scene)[0];
    assert!(found.title.contains("alice@laptop"), "{found:?}");
    for verb in ["--finish", "--abort"] {
        assert!(found.fix.iter().any(|f| f.contains(verb)), "{found:?}");
    }
    // but no others
    change_status(&mut scene, "node-1", |s| {
        s.storage.hints_owed.insert(id("node-3"), 4_200);
    });
    assert_eq!(codes(&scene).len(), 2);
}

#[test]
fn a_node_that_does_not_join() {
    let mut scene = fixture::healthy();
    let mut lonely = scene.cluster.nodes[&id("node-3")].clone();
    let status = &mut lonely.status.as_mut().expect("answered").value;
    status.node.id = id("node-4");
    status.node.address = "localhost:8084".to_owned();
    status.node.lifecycle = Lifecycle::Joining;
    status.node.waiting_for = Some("a seed: localhost:9999 refuses".to_owned());
    status.replication.total_nodes = 1;
    status.replication.alive_nodes = 1;
    status.cluster.cluster_id = String::new();
    scene.cluster.nodes.insert(id("node-4"), lonely);
    let found = findings(&scene);
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].code, Code::NodeWontJoin);
    assert!(found[0].evidence[1].contains("localhost:9999 refuses"));
    assert!(
        found[0].fix[1].contains("start node-4 --seed localhost:8081 --endpoint localhost:8084")
    );
    let start = &found[0].fix[3];
    assert!(start.contains("--node-id=node-4 --port=8084"), "{start}");
    assert!(start.ends_with("--seed-node=localhost:8081"), "{start}");
}

#[test]
fn inconsistent_views_get_time_to_converge() {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-2", |s| {
        s.replication.alive_nodes = 2;
        s.cluster.membership_digest = "ffff".to_owned();
    });
    let found = findings(&scene);
    assert_eq!(
        (found[0].code, found[0].severity),
        (Code::InconsistentViews, Severity::Warning)
    );
    assert!(
        found[0]
            .evidence
            .iter()
            .any(|e| e.starts_with("node-2: alive_members 2"))
    );

    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let recent = members
        .cluster_members
        .get_mut(&id("node-3"))
        .expect("a member");
    recent.status_since = before(5);
    let found = findings(&scene);
    assert_eq!(
        (found[0].code, found[0].severity),
        (Code::ViewsConverging, Severity::Info)
    );
}

#[test]
fn a_console_without_a_feed() {
    let found = findings(&fixture::fallback());
    assert_eq!(found[0].code, Code::ConsoleFallback);
    assert_eq!(found[0].fix[0], "$ curl -i http://localhost:8081/ws");
    assert_eq!(found[0].evidence.len(), 3);
    assert!(found[0].evidence[0].contains("/ws fails, REST answers"));

    let found = findings(&fixture::disconnected());
    assert_eq!(found[0].code, Code::ConsoleDisconnected);
    assert!(found[0].title.contains("lost the connection"));
    assert!(
        found[0]
            .fix
            .iter()
            .any(|f| f.starts_with("$ ringd --node-id=node-1 --port=8081"))
    );

    let found = findings(&fixture::never_connected());
    assert_eq!(found[0].title, "No node answers yet");
    assert!(
        found[0]
            .fix
            .iter()
            .any(|f| f.starts_with("$ ringmaster --endpoint"))
    );
    assert_eq!(found.len(), 1);
}

#[test]
fn each_problem_has_one_finding() {
    type Change = fn(&mut Scene);
    let cases: [(Code, Change); 40] = [
        (Code::MemberSuspected, |scene| {
            status_of(scene, "node-2", MemberStatus::Suspected);
        }),
        (Code::MemberStopped, |scene| {
            status_of(scene, "node-2", MemberStatus::Stopped);
        }),
        (Code::NodeStandby, |scene| {
            fixture::stop_gossip(&mut scene.cluster, &[("node-2", Lifecycle::Standby)]);
        }),
        (Code::NodeUnreachable, |scene| {
            let node = scene.cluster.nodes.get_mut(&id("node-2")).expect("a node");
            node.error = Some(crate::fixture::node_error("timed out", 0));
        }),
        (Code::EpochsDiffer, |scene| {
            let members = &mut scene.cluster.members.as_mut().expect("members").value;
            let m = members
                .cluster_members
                .get_mut(&id("node-2"))
                .expect("a member");
            m.ring_epoch = 4;
            m.ring_digest = "old".to_owned();
            change_status(scene, "node-2", |own| own.cluster.ring_epoch = 4);
        }),
        (Code::DataIncomplete, |scene| {
            change_status(scene, "node-2", |s| {
                s.storage.loss = Some("its store lacks the end of its commit log".into());
            });
        }),
        (Code::DataSetAside, |scene| {
            let store = "/var/lib/ringd/store/set-aside/1".to_owned();
            change_status(scene, "node-2", |s| {
                s.storage.set_aside = Some(store.clone());
            });
        }),
        (Code::RingFork, |scene| {
            let members = &mut scene.cluster.members.as_mut().expect("members").value;
            let m = members
                .cluster_members
                .get_mut(&id("node-2"))
                .expect("a member");
            m.ring_digest = "other".to_owned();
        }),
        (Code::HintsPilingUp, |scene| {
            change_status(scene, "node-2", |s| {
                s.storage.hints_owed.insert(id("node-3"), 4_200);
            });
        }),
        (Code::ClockSkew, |scene| {
            scene.cluster.clock_skew_ms = Some(-1_500);
        }),
        (Code::UdpBlocked, |scene| {
            change_status(scene, "node-2", |s| {
                let gossip = s.gossip.as_mut().expect("gossip health");
                gossip.udp_blocked = vec![id("node-3")];
            });
        }),
        // UDP_BLOCKED is not reported for its pairs as well
        (Code::OwnUdpBlocked, |scene| {
            fixture::without_udp(&mut scene.cluster, "node-2");
        }),
        (Code::LocalHealth, |scene| {
            change_status(scene, "node-2", |s| {
                let gossip = s.gossip.as_mut().expect("gossip health");
                gossip.health_score = 5;
                gossip.health_reasons = vec!["the process was paused".to_owned()];
            });
        }),
        (Code::SeedUnreachable, |scene| {
            change_status(scene, "node-2", |s| {
                let gossip = s.gossip.as_mut().expect("gossip health");
                gossip.seeds_unreachable = vec!["elsewhere:8081".to_owned()];
            });
        }),
        (Code::InconsistentViews, |scene| {
            let dead = (MemberStatus::Dead, 95);
            fixture::set_view(&mut scene.cluster, "node-2", "node-3", dead);
        }),
        (Code::StoragePoisoned, |scene| {
            add_event(scene, EventCode::StoragePoisoned);
        }),
        (Code::StorageReadOnly, |scene| {
            change_status(scene, "node-2", |s| s.storage.read_only = true);
        }),
        (Code::RingFork, |scene| {
            add_event(scene, EventCode::RingFork);
        }),
        (Code::DiskStuck, |scene| {
            change_status(scene, "node-2", |s| {
                (s.storage.read_only, s.storage.stuck) = (true, true);
            });
        }),
        (Code::DiskSlow, |scene| {
            // not five times as slow as the others
            for (node, us) in [
                ("node-1", 200_000),
                ("node-2", 300_000),
                ("node-3", 200_000),
            ] {
                change_status(scene, node, |s| s.storage.sync_us = Some(us));
            }
        }),
        (Code::DiskNearlyFull, |scene| {
            change_status(scene, "node-2", |s| {
                s.storage.disk_free_bytes = Some(400_000_000);
            });
        }),
        (Code::PartitionsDirty, |scene| {
            change_status(scene, "node-2", |s| {
                s.storage.dirty_partitions.insert(id("node-3"), 41);
            });
        }),
        (Code::TombstonesBlocked, |scene| {
            add_event(scene, EventCode::TombstonesBlocked);
            change_status(scene, "node-2", |s| {
                s.storage.tombstones_wait_for = vec![id("node-3")];
            });
        }),
        (Code::RefillBlocked, |scene| {
            add_event(scene, EventCode::RefillBlocked);
            report_problem(scene, &["node-2"], "REFILL_BLOCKED");
            change_status(scene, "node-2", |s| {
                s.node.lifecycle = Lifecycle::Recovering;
            });
        }),
        (Code::NextStartFails, |scene| {
            change_status(scene, "node-2", |s| {
                s.node.start_obstacle = Some("the keyring /etc/keyring cannot be read".into());
            });
        }),
        (Code::VotesForgotten, |scene| {
            lose_acceptor_state(scene, &["node-2"]);
        }),
        (Code::ConnectionsFull, |scene| {
            report_problem(scene, &["node-2"], "CONNECTIONS_FULL");
        }),
        (Code::SiblingsMany, |scene| {
            add_event(scene, EventCode::SiblingsMany);
        }),
        (Code::Overloaded, |scene| {
            add_event(scene, EventCode::Overloaded);
            change_status(scene, "node-2", |s| s.replication.refused_per_s = 1);
        }),
        (Code::RingChangeStalled, |scene| {
            let kind = ChangeKind::Leave;
            let step = Step::Filling;
            fixture::changes::begin(&mut scene.cluster, kind, "node-3", step);
            add_event(scene, EventCode::RingChangeStalled);
        }),
        (Code::CandidateWaiting, |scene| {
            let waiting = fixture::candidate().cluster.members.expect("members");
            let node = waiting.value.cluster_members[&id("node-4")].clone();
            let members = &mut scene.cluster.members.as_mut().expect("members").value;
            members.cluster_members.insert(id("node-4"), node);
        }),
        (Code::VersionsMixed, |scene| {
            upgrade(scene, "node-2");
        }),
        (Code::UpgradeUnfinished, |scene| {
            upgrade(scene, "node-2");
            change_status(scene, "node-3", |s| s.node.program_replaced = true);
        }),
        (Code::SettingsNotApplied, |scene| {
            change_status(scene, "node-2", |s| {
                s.node.config_file.get_or_insert_default().changed = vec!["zone".into()];
            });
        }),
        (Code::PathCut, |scene| {
            fixture::cut(&mut scene.cluster, "node-2", "node-3", 40);
        }),
        (Code::DiskSlow, |scene| {
            for (node, us) in [("node-1", 900), ("node-2", 250_000), ("node-3", 1_100)] {
                change_status(scene, node, |s| s.storage.sync_us = Some(us));
            }
        }),
        (Code::HintsPending, |scene| {
            change_status(scene, "node-2", |s| {
                s.storage.hints_owed.insert(id("node-3"), 12);
            });
        }),
        (Code::NodeDrained, |scene| {
            change_status(scene, "node-2", |s| {
                s.node.lifecycle = Lifecycle::Draining;
                s.node.waiting_for = Some("drained by an operator".to_owned());
            });
        }),
        (Code::RequestsRefused, |scene| {
            change_status(scene, "node-2", |s| s.replication.refused_per_s = 400);
        }),
        (Code::ClockSkew, |scene| {
            let node = scene.cluster.nodes.get_mut(&id("node-3")).expect("a node");
            node.status.as_mut().expect("answered").stamped = before(-420);
        }),
    ];
    for (code, change) in cases {
        let mut scene = fixture::healthy();
        change(&mut scene);
        let found = findings(&scene);
        let codes: Vec<_> = found.iter().map(|f| f.code).collect();
        assert_eq!(codes, [code]);
        let f = &found[0];
        assert!(
            !f.title.is_empty() && !f.explanation.is_empty() && !f.fix.is_empty(),
            "{f:?}"
        );
        assert!(!f.title.ends_with('.'), "{}", f.title);
    }
}

fn status_of(scene: &mut Scene, node: &str, status: MemberStatus) {
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let m = members
        .cluster_members
        .get_mut(&id(node))
        .expect("a member");
    m.status = status;
    m.status_since = before(3);
    fixture::settle(&mut scene.cluster);
}

fn add_event(scene: &mut Scene, code: EventCode) {
    let event = fixture::event(60, code, Severity::Warning, "node-2", "a message");
    scene.cluster.events.push_back(event);
}

#[test]
fn old_events_and_those_of_an_earlier_process_are_ignored() {
    let mut scene = fixture::healthy();
    let old = fixture::event(
        900,
        EventCode::UdpBlocked,
        Severity::Warning,
        "node-2",
        "past",
    );
    let earlier_process = fixture::event(
        9_000,
        EventCode::StoragePoisoned,
        Severity::Error,
        "node-2",
        "past",
    );
    scene.cluster.events.extend([earlier_process, old]);
    assert_eq!(codes(&scene), []);
}

#[test]
fn new_seeds_need_no_restart_and_replace_those_that_are_gone() {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-2", |s| {
        s.gossip.as_mut().expect("gossip health").seeds_unreachable = vec!["old:8081".to_owned()];
        s.node.config_file.get_or_insert_default().changed = vec!["seed_nodes".into()];
    });
    assert_eq!(codes(&scene), []);
}

#[test]
fn other_problems_reported_by_the_daemon_are_shown() {
    let mut scene = fixture::healthy();
    let mut status = scene.cluster.status.clone().expect("a status").value;
    status.cluster.problems = vec![Problem {
        code: "RING_CHANGE_STALLED".to_owned(),
        severity: Severity::Warning,
        subject: None,
        message: "The ring change of epoch 6 is waiting for node-3.".to_owned(),
        since: before(80),
    }];
    scene.cluster.status = Some(known(status));
    let found = findings(&scene);
    assert_eq!(found[0].code, Code::Reported);
    assert!(found[0].explanation.contains("RING_CHANGE_STALLED"));
}

#[test]
fn unconfirmed_tombstones_are_normal_until_the_node_reports_them() {
    let mut scene = fixture::healthy();
    change_status(&mut scene, "node-2", |s| {
        s.storage.tombstones_wait_for = vec![id("node-3")];
    });
    assert_eq!(codes(&scene), []);
    // nor is a stall that is over reported
    add_event(&mut scene, EventCode::RingChangeStalled);
    assert_eq!(codes(&scene), []);
}

#[test]
fn a_full_disk_is_reported_with_its_reason_and_effects() {
    let scene = fixture::changes::read_only_node();
    let found = findings(&scene);
    let of = |code| found.iter().find(|f| f.code == code).expect("found");
    let full = of(Code::StorageReadOnly);
    assert!(full.evidence[0].contains("64 MB are kept in reserve"));
    assert_eq!(full.since, Some(before(120)));
    let blocked = of(Code::TombstonesBlocked);
    assert!(blocked.title.contains("node-3 does not confirm"));
    let remove = "$ ringmaster remove node-3".to_owned();
    assert!(blocked.fix.contains(&remove), "{blocked:?}");
    assert_eq!(of(Code::PartitionsDirty).evidence.len(), 2);
}

#[test]
fn a_candidate_can_replace_a_dead_node() {
    let found = findings(&fixture::candidate());
    let waiting = found.iter().find(|f| f.code == Code::CandidateWaiting);
    let fix = &waiting.expect("a finding").fix;
    assert_eq!(fix[1], "$ ringmaster replace node-3 node-4");
    assert_eq!(fix[3], "$ ringmaster join node-4");
}

#[test]
fn a_candidate_that_died_is_no_lost_replica() {
    let mut scene = fixture::candidate();
    let members = scene.cluster.members.as_mut().expect("known");
    let candidate = members.value.cluster_members.get_mut(&id("node-4"));
    candidate.expect("the candidate").status = MemberStatus::Dead;
    let found = findings(&scene);
    let about = |id: &str| found.iter().find(|f| f.title.starts_with(id));
    let dead = about("node-4 is dead").expect("a finding");
    assert_eq!(dead.title, "node-4 is dead; it was not in the ring");
    assert_eq!(dead.severity, Severity::Info);
    assert!(!dead.fix.iter().any(|f| f.contains("ringmaster remove")));
    let checks_process = dead.fix.iter().any(|f| f.starts_with("$ ps "));
    assert!(checks_process, "nothing shows that it has ended");
    let member = about("node-3 is dead").expect("a finding");
    assert!(member.explanation.contains("one replica fewer"));
}

#[test]
fn epochs_may_differ_right_after_a_ring_change() {
    let mut scene = fixture::healthy();
    let members = &mut scene.cluster.members.as_mut().expect("members").value;
    let behind = members.cluster_members.get_mut(&id("node-2"));
    behind.expect("a member").ring_epoch = 4;
    assert_eq!(codes(&scene), [], "only gossip is behind");
    change_status(&mut scene, "node-2", |own| own.cluster.ring_epoch = 4);
    for (seconds_ago, severity) in [(60, Severity::Warning), (5, Severity::Info)] {
        let code = EventCode::RingChanged;
        let event = fixture::event(seconds_ago, code, Severity::Info, "node-1", "done");
        scene.cluster.events.push_back(event);
        let found = findings(&scene);
        assert_eq!(
            (found[0].code, found[0].severity),
            (Code::EpochsDiffer, severity)
        );
    }
}

#[test]
fn a_ring_with_fewer_members_than_replicas_is_reported() {
    let mut scene = fixture::healthy();
    scene.cluster = fixture::cluster(2);
    let found = findings(&scene);
    let [few] = &found[..] else {
        panic!("one finding: {found:?}");
    };
    assert_eq!((few.code, few.severity), (Code::FewCopies, Severity::Info));
    assert_eq!(few.title, "Each key has 2 of 3 copies");
    assert!(
        few.explanation
            .ends_with("None may fail without an interruption.")
    );

    // the missing nodes may be there
    let mut event = fixture::event(
        20,
        EventCode::ForeignMessages,
        Severity::Warning,
        "node-2",
        "",
    );
    event.details = serde_json::json!({"sender": {"node_id": "node-9"}});
    scene.cluster.events.push_back(event);
    assert_eq!(codes(&scene), [Code::OtherCluster]);
}
