//! Replacing, confirming and expiring data.

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::{
    api::{health::StatusResponse, history::HistoryResponse, ring::ClusterResponse},
    event::{Event, EventCode, Severity},
    feed::{Delta, Frame, FrameBody, HEARTBEAT_MS, Snapshot},
    id::NodeId,
    load_history::{HintHistory, LoadSample, STEP_S},
};
use serde_json::Value;

use super::*;
use crate::{
    cluster::{EVENTS_MAX, HISTORY_SAMPLES, STALE_INTERVALS},
    fixture,
};

fn at(now_ms: u64) -> Arrival {
    let utc = fixture::utc() + SignedDuration::from_millis(now_ms.cast_signed());
    Arrival { now_ms, utc }
}

fn picture() -> ClusterResponse {
    let known = fixture::healthy().cluster;
    ClusterResponse {
        status: known.status.expect("known").value,
        members: known.members.expect("known").value,
        ring: known.ring.expect("known").value,
    }
}

fn frame(now_ms: u64, body: FrameBody) -> Report {
    Report::Frame(Box::new(Frame {
        seq: 1,
        time: at(now_ms).utc,
        body,
    }))
}

fn snapshot(now_ms: u64, picture: ClusterResponse) -> Report {
    let ClusterResponse {
        status,
        members,
        ring,
    } = picture;
    let snapshot = Snapshot {
        status,
        members,
        ring,
        events: vec![],
    };
    frame(now_ms, FrameBody::Snapshot(Box::new(snapshot)))
}

fn heartbeat(now_ms: u64) -> Report {
    let node_id = NodeId::new("node-1").expect("valid");
    frame(now_ms, FrameBody::Heartbeat { node_id })
}

fn asked(address: &str, result: Result<StatusResponse, String>) -> Report {
    Report::Node(Box::new(NodeReport {
        address: address.to_owned(),
        cause: None,
        result,
        rtt_ms: 2,
        interval_ms: 2_000,
    }))
}

fn event(seq: u64, reporter: &str, second: i64) -> Event {
    Event {
        seq,
        time: Timestamp::from_second(1_700_000_000 + second).expect("a time"),
        code: EventCode::MemberDead,
        severity: Severity::Error,
        reporter: NodeId::new(reporter).expect("valid"),
        subject: None,
        message: String::new(),
        procedure: None,
        token: None,
        details: Value::Null,
    }
}

#[test]
fn heartbeats_keep_data_fresh_and_silence_makes_it_stale() {
    let mut cluster = Cluster::default();
    assert!(cluster.is_stale(0), "nothing known is not fresh");
    cluster.apply(snapshot(0, picture()), at(0));
    assert!(!cluster.is_stale(STALE_INTERVALS * HEARTBEAT_MS));
    assert!(cluster.is_stale(STALE_INTERVALS * HEARTBEAT_MS + 1));
    cluster.apply(heartbeat(3_000), at(3_000));
    assert!(!cluster.is_stale(6_000));
    assert_eq!(cluster.age_ms(3_500), Some(500));
    let gap = frame(6_000, FrameBody::Gap { dropped: 7 });
    cluster.apply(gap, at(6_000));
    assert!(cluster.is_stale(6_001), "a gap confirms nothing");
    let polled = Report::ClusterState {
        picture: Box::new(picture()),
        interval_ms: 2_000,
    };
    cluster.apply(polled, at(6_001));
    assert!(!cluster.is_stale(12_001) && cluster.is_stale(12_002));
}

#[test]
fn a_snapshot_replaces_and_a_delta_replaces_its_parts() {
    let mut cluster = Cluster::default();
    cluster.apply(snapshot(0, picture()), at(0));
    let mut members = picture().members;
    members.cluster_members.pop_last();
    members.total_members = 2;
    let delta = Delta {
        members: Some(members),
        ..Delta::default()
    };
    cluster.apply(frame(500, FrameBody::Delta(Box::new(delta))), at(500));
    let shown = |c: &Cluster| c.members.is_some().then(|| c.available().len());
    assert_eq!(shown(&cluster), Some(2));
    assert_eq!(cluster.status.as_ref().map(|s| s.received_ms), Some(500));
    cluster.apply(snapshot(900, picture()), at(900));
    assert_eq!(shown(&cluster), Some(3));
}

#[test]
fn a_ring_without_its_table_keeps_the_table_of_the_same_ring() {
    let mut cluster = Cluster::default();
    cluster.apply(snapshot(0, picture()), at(0));
    assert!(cluster.topology.is_some());
    let mut bare = picture();
    bare.ring.table.clear();
    bare.ring.ring.ring.clear();
    cluster.apply(snapshot(100, bare.clone()), at(100));
    assert!(cluster.topology.is_some());
    bare.ring.epoch += 1;
    bare.ring.digest = "another".into();
    cluster.apply(snapshot(200, bare), at(200));
    assert!(cluster.topology.is_none());
    let mut whole = picture().ring;
    whole.epoch += 1;
    whole.digest = "another".into();
    cluster.apply(Report::Ring(Box::new(whole)), at(300));
    assert!(cluster.topology.is_some());
}

#[test]
fn a_node_that_stops_answering_keeps_its_last_status() {
    let mut cluster = Cluster::default();
    cluster.apply(snapshot(0, picture()), at(0));
    let status = picture().status;
    let id = status.node.id.clone();
    let address = status.node.address.clone();
    cluster.apply(asked(&address, Ok(status)), at(1_000));
    for now in [3_000, 5_000] {
        cluster.apply(asked(&address, Err("connection refused".into())), at(now));
    }
    let node = &cluster.nodes[&id];
    assert_eq!(node.error.as_ref().map(|e| e.since_ms), Some(3_000));
    assert_eq!(node.status.as_ref().map(|s| s.received_ms), Some(1_000));
    cluster.apply(asked("nowhere:1", Err("refused".into())), at(5_000));
    assert!(cluster.unidentified.contains_key("nowhere:1"));
}

#[test]
fn an_address_of_two_nodes_fails_for_the_live_one() {
    for (dead, live) in [("node-2", "node-3"), ("node-3", "node-2")] {
        let (dead, live) = (fixture::id(dead), fixture::id(live));
        let mut picture = picture();
        let members = &mut picture.members.cluster_members;
        let address = members[&live].address.clone();
        let old = members.get_mut(&dead).expect("a member");
        (old.address, old.status) = (address.clone(), MemberStatus::Dead);
        let mut cluster = Cluster::default();
        cluster.apply(snapshot(0, picture), at(0));
        let report = NodeReport {
            address,
            cause: None,
            result: Err("no answer in time".into()),
            rtt_ms: 2,
            interval_ms: 2_000,
        };
        cluster.apply(Report::Node(Box::new(report)), at(1_000));
        assert!(cluster.error_of(&live).is_some(), "{live}");
    }
}

#[test]
fn a_node_behind_a_forwarded_port_fails_only_with_that_port() {
    let mut cluster = Cluster::default();
    cluster.apply(snapshot(0, picture()), at(0));
    let status = picture().status;
    let (id, advertised) = (status.node.id.clone(), status.node.address.clone());
    let mut asked = |address: &str, answers: bool| {
        let report = NodeReport {
            address: address.to_owned(),
            cause: None,
            result: answers.then(|| status.clone()).ok_or("refused".into()),
            rtt_ms: 2,
            interval_ms: 2_000,
        };
        cluster.apply(Report::Node(Box::new(report)), at(1_000));
        let node = &cluster.nodes[&id];
        (
            node.error.is_none(),
            cluster.target(&id).expect("known").address,
        )
    };
    let forwarded = "gateway:9001".to_owned();
    assert_eq!(asked(&forwarded, true), (true, forwarded.clone()));
    assert_eq!(asked(&advertised, false), (true, forwarded.clone()));
    assert_eq!(asked(&advertised, true), (true, advertised.clone()));
    assert_eq!(asked(&advertised, false), (true, forwarded.clone()));
    assert_eq!(asked(&forwarded, false), (false, advertised.clone()));
}

#[test]
fn an_answer_at_a_forwarded_port_outlasts_the_first_list_of_members() {
    let status = picture().status;
    let (id, advertised) = (status.node.id.clone(), status.node.address.clone());
    let mut cluster = Cluster::default();
    cluster.apply(asked("gateway:9001", Ok(status)), at(0));
    cluster.apply(snapshot(0, picture()), at(0));
    cluster.apply(asked(&advertised, Err("unknown name".into())), at(0));
    assert!(cluster.own_status(&id).is_some());
    assert_eq!(cluster.target(&id).expect("known").address, "gateway:9001");
}

#[test]
fn what_a_node_answered_before_it_died_is_outdated() {
    let mut cluster = Cluster::default();
    cluster.apply(snapshot(0, picture()), at(0));
    let status = picture().status;
    let id = status.node.id.clone();
    let answer = || {
        Report::Node(Box::new(NodeReport {
            address: status.node.address.clone(),
            cause: None,
            result: Ok(status.clone()),
            rtt_ms: 2,
            interval_ms: 2_000,
        }))
    };
    cluster.apply(answer(), at(1_000));
    let mut dead = picture();
    let member = dead.members.cluster_members.get_mut(&id);
    member.expect("a member").status = MemberStatus::Dead;
    for at_ms in [1_500, 1_800] {
        cluster.apply(snapshot(at_ms, dead.clone()), at(at_ms));
        assert_eq!(cluster.nodes[&id].answer(at_ms), None);
    }
    cluster.apply(answer(), at(2_500));
    assert!(
        cluster.nodes[&id].answer(2_500).is_some(),
        "it runs, and the others do not reach it"
    );
}

#[test]
fn events_are_merged_in_order_once_and_bounded() {
    let mut cluster = Cluster::default();
    let page = vec![event(1, "node-1", 10), event(2, "node-1", 30)];
    cluster.apply(Report::Events(page.clone()), at(0));
    cluster.apply(Report::Events(page), at(1));
    cluster.apply(
        Report::Events(vec![event(1, "node-2", 20), event(9, "node-2", 30)]),
        at(2),
    );
    // The same sequence number of another process is another event.
    cluster.apply(Report::Events(vec![event(1, "node-1", 40)]), at(3));
    let order: Vec<(String, u64)> = cluster
        .events
        .iter()
        .map(|e| (e.reporter.to_string(), e.seq))
        .collect();
    let want = [
        ("node-1", 1),
        ("node-2", 1),
        ("node-1", 2),
        ("node-2", 9),
        ("node-1", 1),
    ];
    assert_eq!(order, want.map(|(n, s)| (n.to_owned(), s)));
    let many = (0..3 * EVENTS_MAX as u64).map(|n| event(n, "node-3", 100 + n.cast_signed()));
    cluster.apply(Report::Events(many.collect()), at(4));
    assert_eq!(cluster.events.len(), EVENTS_MAX);
    cluster.apply(Report::Events(vec![event(5, "node-4", 0)]), at(5));
    assert_eq!(
        cluster.events.len(),
        EVENTS_MAX,
        "older than all that is kept"
    );
}

#[test]
fn sparklines_show_a_minute_with_gaps() {
    let mut cluster = Cluster::default();
    cluster.apply(snapshot(0, picture()), at(0));
    for second in 0..100u64 {
        cluster.sample(at(second * 1_000));
    }
    let samples = |cluster: &Cluster| {
        let node = cluster.nodes.values().next().expect("a node");
        node.last_minute.clone()
    };
    assert_eq!(samples(&cluster).len(), HISTORY_SAMPLES);
    assert!(
        samples(&cluster).iter().all(Option::is_none),
        "nothing fresh, nothing drawn"
    );
    cluster.apply(heartbeat(100_000), at(100_000));
    cluster.sample(at(100_000));
    assert!(samples(&cluster).back().is_some_and(Option::is_some));
}

#[test]
fn the_load_before_the_console_began_is_on_its_clock() {
    let mut cluster = Cluster::default();
    cluster.apply(snapshot(0, picture()), at(0));
    let id = cluster.nodes.keys().next().expect("a node").clone();
    let now_s = at(0).utc.as_second();
    // the clock of the node is a minute ahead
    let since = Timestamp::from_second(now_s + 60 - 10).expect("valid");
    let sample = |hints| {
        Some(LoadSample {
            hints,
            ..LoadSample::default()
        })
    };
    let history = HistoryResponse {
        node_id: id.clone(),
        timestamp: now_s + 60,
        since,
        step_seconds: STEP_S,
        samples: vec![sample(1), None, sample(3)],
        seconds: None,
        hints_by_target: HintHistory::default(),
    };
    let wrong = HistoryResponse {
        timestamp: i64::MIN,
        ..history.clone()
    };
    for history in [wrong, history] {
        cluster.apply(Report::History(Box::new(history)), at(0));
    }
    let known = &cluster.nodes[&id].load_history;
    let latest = now_s.cast_unsigned() / STEP_S;
    let hints = [latest - 2, latest - 1, latest].map(|step| known.at(step).map(|s| s.hints));
    assert_eq!(hints, [Some(1), None, Some(3)]);
}

#[test]
fn a_silent_node_is_kept_only_while_the_cluster_lists_it() {
    let mut cluster = fixture::healthy().cluster;
    let stranger = NodeId::new("node-9").expect("valid");
    let known = cluster.nodes.values().next().expect("a node").clone();
    cluster.nodes.insert(stranger.clone(), known);
    let interval = cluster.nodes[&stranger].status.as_ref().expect("answered");
    let silent = interval.received_ms + STALE_INTERVALS * interval.interval_ms;
    cluster.sample(at(silent));
    assert!(cluster.nodes.contains_key(&stranger));
    cluster.sample(at(silent + 1));
    assert!(!cluster.nodes.contains_key(&stranger));
    assert_eq!(cluster.nodes.len(), 3, "members stay");
}

#[test]
fn a_node_in_standby_does_not_take_the_first_badge() {
    let mut picture = picture();
    let own = NodeId::new("node-3").expect("valid");
    picture.members.cluster_members.retain(|id, _| *id == own);
    let mut cluster = Cluster::default();
    cluster.apply(snapshot(0, picture), at(0));
    assert_eq!(cluster.badges.of(&own).0, 2);
}
