//! Each procedure together with each fault, on simulated reports. The test knows the truth, and judges the doctor,
//! `check` and the frames of all screens against it. `tests/process/console/pairs.rs` runs some pairs on real nodes.

use std::collections::BTreeSet;

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use ringmaster_ops::{
    cluster::Cluster,
    doctor::{
        Finding, check,
        code::{Check, Code},
        diagnose,
        fix::Fix,
        impact::impact,
        text,
        verdict::Verdict,
    },
    operations::progress::{MERGE_TITLE, Procedure, ProcedureKind, Progress},
};
use ringmaster_shared::{
    api::{
        health::{AccessStatus, CopyProgress, StatusResponse},
        procedure::ProcedureStatus,
    },
    event::Severity,
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    quorum::partition_counts,
    rights::Rights,
    topology::{ChangeKind, Step},
};
use strum::{EnumIter, IntoEnumIterator};

use crate::{
    ops_fixture::{self as fixture, NOW_MS, before, changes, id},
    tui::{action::ScreenId, app::App, fixture::operator::Operator},
};

/// In three zones. The console is connected to the first, which has no fault.
const NODES: usize = 6;
const SEEDS: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumIter)]
enum Work {
    Nothing,
    /// A node of a rolling restart is starting.
    Rolling,
    /// A rolling restart is between two nodes.
    Paused,
    Cancelled,
    /// The nodes of a clean restart have started again.
    Clean,
    Join,
    Leave,
    /// A leave has ended, and a status from before still reports copies.
    Left,
    Merge,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumIter)]
enum Fault {
    Nothing,
    /// Gossip has not noticed yet.
    JustKilled,
    Killed,
    Paused,
    CutOff,
    FullDisk,
    DeadZone,
    LostQuorum,
}

struct Pair {
    app: App,
    name: String,
    work: Work,
    fault: Fault,
    victims: Vec<NodeId>,
    /// The members of the ring whose replicas count.
    up: BTreeSet<NodeId>,
}

fn node(index: usize) -> NodeId {
    id(&format!("node-{}", index + 1))
}

fn own<'a>(cluster: &'a mut Cluster, node: &NodeId) -> &'a mut StatusResponse {
    let record = cluster.nodes.get_mut(node).expect("a node");
    &mut record.status.as_mut().expect("it has answered").value
}

fn each_status(cluster: &mut Cluster, change: impl Fn(&mut StatusResponse)) {
    let records = cluster.nodes.values_mut().flat_map(|node| &mut node.status);
    for known in records.chain(&mut cluster.status) {
        change(&mut known.value);
    }
}

impl Pair {
    fn draw(work: Work, fault: Fault, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed * 100 + work as u64 * 10 + fault as u64);
        // the node that a rolling restart works on
        let current = random.random_range(1..NODES);
        let is_away = |index: &usize| work == Work::Rolling && *index == current;
        // a restart may explain a silent node for some seconds, but not one that is marked dead
        let is_spared = |index: &usize| match (work, fault) {
            (Work::Rolling | Work::Paused, Fault::JustKilled) => {
                (current - 1..=current).contains(index)
            }
            _ => is_away(index),
        };
        let candidates: Vec<usize> = (1..NODES).filter(|index| !is_spared(index)).collect();
        let victim = *candidates.choose(&mut random).expect("several");
        let zone = if current % 3 == 1 { 2 } else { 1 };
        let victims: Vec<NodeId> = match fault {
            Fault::Nothing => Vec::new(),
            Fault::DeadZone => vec![node(zone), node(zone + 3)],
            Fault::LostQuorum => candidates.iter().map(|index| node(*index)).collect(),
            _ => vec![node(victim)],
        };
        let mut scene = fixture::scene(fixture::link(), fixture::cluster(NODES));
        let cluster = &mut scene.cluster;
        change_ring(cluster, work);
        let is_dead = !matches!(fault, Fault::JustKilled | Fault::FullDisk);
        let members = &mut cluster
            .members
            .as_mut()
            .expect("members")
            .value
            .cluster_members;
        for victim in victims.iter().filter(|_| is_dead) {
            let member = members.get_mut(victim).expect("a member");
            (member.status, member.status_since) = (MemberStatus::Dead, before(14));
        }
        let away: Vec<NodeId> = (0..NODES).filter(is_away).map(node).collect();
        let starting: Vec<_> = away
            .iter()
            .map(|id| (id.as_str(), Lifecycle::Joining))
            .collect();
        fixture::stop_gossip(cluster, &starting);
        for victim in &victims {
            report_fault(cluster, fault, victim, work);
        }
        report_work(cluster, work, current);
        let ring = cluster.topology.iter().flat_map(|ring| &ring.members);
        let is_up = |id: &NodeId| !(away.contains(id) || is_dead && victims.contains(id));
        let up = ring.map(|member| member.id.clone()).filter(is_up).collect();
        let mut app = App::from(scene);
        app.read_only = false;
        if work == Work::Merge {
            app.progress = Some(Progress::new(MERGE_TITLE, vec![node(NODES)], before(6)));
        }
        Self {
            app,
            name: format!(
                "{work:?} at {} with {fault:?} of {victims:?}",
                node(current)
            ),
            work,
            fault,
            victims,
            up,
        }
    }

    fn findings(&self) -> Vec<Finding> {
        diagnose(&self.app.cluster, &self.app.link, NOW_MS, self.app.utc)
    }

    fn frame(&self, screen: ScreenId) -> String {
        let mut app = self.app.clone();
        app.screen = screen;
        Operator::new(app, (160, 40)).screen()
    }

    fn judge_doctor_and_check(&self) {
        let (name, cluster, findings) = (&self.name, &self.app.cluster, self.findings());
        let is_problem =
            |f: &&Finding| f.severity > Severity::Info && f.code != Code::RestartUnderWay;
        let problems: Vec<&Finding> = findings.iter().filter(is_problem).collect();
        let verdict = Verdict::of(cluster, &findings, NOW_MS).expect("a ring");
        let report = text::report(impact(cluster, &findings, NOW_MS), &findings);
        let commands = findings
            .iter()
            .flat_map(|f| &f.fix)
            .filter_map(Fix::command);
        for command in commands {
            let count = report
                .iter()
                .filter(|line| line.ends_with(&command))
                .count();
            assert!(count <= 1, "{name}: {command}: {report:#?}");
        }
        let is_outage = verdict == Verdict::Unavailable || self.fault == Fault::CutOff;
        assert!(
            !is_outage || !report[0].starts_with("Every key"),
            "{name}: {report:#?}"
        );
        if self.fault == Fault::Nothing {
            assert!(problems.is_empty(), "{name}: {problems:#?}");
            let is_calm = matches!(self.work, Work::Nothing | Work::Cancelled | Work::Left);
            assert_eq!(verdict == Verdict::Healthy, is_calm, "{name}: {verdict}");
            return;
        }
        assert!(!verdict.is_well(), "{name}: {verdict}");
        let told: Vec<_> = problems
            .iter()
            .map(|f| format!("{} {:?}", f.title, f.evidence))
            .collect();
        let told = told.concat();
        for victim in &self.victims {
            assert!(told.contains(victim.as_str()), "{name}: {findings:#?}");
        }
        let check = match self.fault {
            Fault::CutOff => Check::PathsOpen,
            Fault::FullDisk => Check::DisksWritable,
            Fault::LostQuorum => Check::Quorum,
            _ => Check::MembersAnswer,
        };
        assert!(!check::result(check, cluster, &findings).ok, "{name}");
        // a joining node may keep its zone alive
        let is_whole =
            self.fault == Fault::DeadZone && !matches!(self.work, Work::Join | Work::Merge);
        if is_whole && verdict != Verdict::Unavailable {
            assert!(
                matches!(problems[..], [one] if one.title.starts_with("Zone ")),
                "{name}: {told}"
            );
        }
    }

    fn judge_frame(&self, frame: &str) {
        let ring = self.app.cluster.topology.as_ref().expect("a ring");
        let counts = partition_counts(ring, &self.up);
        let is_faulty = self.fault != Fault::Nothing;
        let has_all_copies = counts.all_replicas == counts.total && self.fault != Fault::FullDisk;
        let all_work = counts.unavailable == 0 && self.fault != Fault::CutOff;
        let claims = [
            (" 3 live copies", has_all_copies),
            ("No problems found", !is_faulty),
            ("nothing to do", !is_faulty),
            ("HEALTHY", !is_faulty),
            ("Every node serves", self.up.len() == ring.members.len()),
            ("All keys have 3 copies", has_all_copies),
            ("Every key can", all_work),
            ("all keys still work", all_work),
            ("All keys are available", all_work),
            ("quorum holds", counts.unavailable == 0),
            ("% copied", ring.transition.is_some()),
        ];
        for (claim, is_true) in claims {
            assert!(
                is_true || !frame.contains(claim),
                "{}: {claim}\n{frame}",
                self.name
            );
        }
        let headline = frame.lines().nth(1).expect("a headline");
        // during a clean restart, the footer has room for what does not stop it
        let says_so = !headline.contains("RESTARTING") && !headline.contains("SETTLING");
        assert!(
            says_so || !is_faulty || self.work == Work::Clean,
            "{}:\n{frame}",
            self.name
        );
    }
}

fn change_ring(cluster: &mut Cluster, work: Work) {
    match work {
        Work::Leave => changes::begin(cluster, ChangeKind::Leave, "node-4", Step::Filling),
        Work::Join | Work::Merge => {
            let list = &mut cluster.members.as_mut().expect("members").value;
            let mut new = list.cluster_members[&node(0)].clone();
            (new.node_id, new.address) = (node(NODES), fixture::address(NODES));
            list.cluster_members.insert(node(NODES), new);
            list.total_members += 1;
            changes::begin(
                cluster,
                ChangeKind::Join,
                node(NODES).as_str(),
                Step::Filling,
            );
        }
        _ => {}
    }
}

fn report_fault(cluster: &mut Cluster, fault: Fault, victim: &NodeId, work: Work) {
    // all nodes of a clean restart may be silent for some seconds
    let since_ms = NOW_MS - if work == Work::Clean { 11_000 } else { 500 };
    let record = cluster.nodes.get_mut(victim).expect("a node");
    match fault {
        Fault::JustKilled => {
            record.error = Some(fixture::node_error("connection refused", since_ms));
        }
        Fault::Paused => record.error = Some(fixture::node_error("no answer in time", since_ms)),
        Fault::FullDisk => own(cluster, victim).storage.read_only = true,
        Fault::CutOff => {
            record.error = None;
            let others = cluster.available();
            for other in &others {
                fixture::cut(cluster, other.as_str(), victim.as_str(), 20);
                fixture::cut(cluster, victim.as_str(), other.as_str(), 20);
            }
        }
        _ => {}
    }
}

fn report_work(cluster: &mut Cluster, work: Work, current: usize) {
    let restart = |kind, step| ProcedureStatus {
        procedure: Procedure {
            id: "5f0c".to_owned(),
            kind,
            operator: "root@desk".to_owned(),
            step,
            title: "a step".to_owned(),
            nodes: (0..NODES).map(node).collect(),
        },
        since: before(20),
        lease_ms: 9_000,
    };
    each_status(cluster, |status| match work {
        Work::Rolling | Work::Paused => {
            status.node.procedure = Some(restart(ProcedureKind::RollingRestart, current + 1));
        }
        Work::Clean => {
            status.node.procedure = Some(restart(ProcedureKind::CleanRestart, NODES + 3));
        }
        Work::Cancelled => {
            status.node.restart_missed = status.node.id >= node(current);
            status.node.restart_cancelled = status.node.restart_missed;
        }
        Work::Join | Work::Leave | Work::Left | Work::Merge => {
            status.replication.copying = Some(CopyProgress {
                partitions: 40,
                copied: 4,
                since: before(7),
            });
        }
        Work::Nothing => {}
    });
}

fn narrow_token(cluster: &mut Cluster) {
    each_status(cluster, |status| {
        status.access = Some(AccessStatus {
            tls: true,
            login: true,
            enforced: true,
            token: Some("shop".to_owned()),
            rights: Some(Rights {
                read: vec!["shop:".to_owned()],
                ..Rights::default()
            }),
            ..AccessStatus::default()
        });
    });
}

/// No gossip runs then, and a console that has just started has seen no silence.
#[test]
fn a_node_that_dies_while_the_others_wait_in_standby_is_found() {
    for (waited_s, is_found) in [(2, false), (15, true)] {
        let mut pair = Pair::draw(Work::Nothing, Fault::Nothing, 0);
        let (cluster, victim) = (&mut pair.app.cluster, node(2));
        let names: Vec<NodeId> = (0..NODES).map(node).collect();
        let all: Vec<_> = names
            .iter()
            .map(|id| (id.as_str(), Lifecycle::Standby))
            .collect();
        fixture::stop_gossip(cluster, &all);
        report_work(cluster, Work::Clean, 0);
        each_status(cluster, |status| status.node.uptime_seconds = waited_s);
        let record = cluster.nodes.get_mut(&victim).expect("a node");
        record.error = Some(fixture::node_error("connection refused", NOW_MS));
        let is_its =
            |f: &Finding| f.severity > Severity::Info && f.title.starts_with(victim.as_str());
        assert_eq!(
            pair.findings().iter().any(is_its),
            is_found,
            "{:#?}",
            pair.findings()
        );
        // its steps would end each standby, which the restart refuses
        let is_cause = |f: &Finding| f.code == Code::QuorumLost && f.consequence_of.is_none();
        assert!(!pair.findings().iter().any(is_cause));
    }
}

#[test]
fn a_procedure_hides_no_fault_and_no_frame_claims_what_is_false() {
    for seed in 0..SEEDS {
        for (work, fault) in Work::iter().flat_map(|work| Fault::iter().map(move |f| (work, f))) {
            let mut pair = Pair::draw(work, fault, seed);
            let is_narrow = seed == 0;
            if is_narrow {
                narrow_token(&mut pair.app.cluster);
                assert!(pair.app.may_start().is_err(), "{}", pair.name);
            }
            pair.judge_doctor_and_check();
            // drawing takes the time, so each seed has a part of the screens
            for screen in ScreenId::ALL
                .into_iter()
                .skip(seed as usize)
                .step_by(SEEDS as usize)
            {
                let frame = pair.frame(screen);
                if screen != ScreenId::Help {
                    pair.judge_frame(&frame);
                }
                assert_eq!(
                    frame.contains(" RO shop: "),
                    is_narrow,
                    "{}:\n{frame}",
                    pair.name
                );
            }
        }
    }
}
