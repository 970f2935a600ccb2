//! A finding names a client, key or prefix only if that dominates.

use ringmaster_shared::{
    api::top::{LoggedRequest, Operation as Request, TopResponse},
    error::ErrorCode,
};

use super::*;
use crate::{
    cluster::{Arrival, Report},
    doctor::culprits::Inquiry,
    fixture::usage,
};

/// The evidence that `report` adds to the only finding with this code. Nothing else may change.
fn added(mut scene: Scene, code: Code, report: Report) -> Vec<String> {
    let before = findings(&scene);
    let (now_ms, utc) = (scene.now_ms, scene.utc);
    scene.cluster.apply(report, Arrival { now_ms, utc });
    let mut after = findings(&scene);
    let at = after.iter().position(|f| f.code == code).expect("found");
    let evidence = &mut after[at].finding.evidence;
    let added = evidence.extract_if(.., |line| !before[at].evidence.contains(line));
    let added = added.collect();
    assert_eq!(after, before);
    added
}

fn overload(rows: &[(&str, &str, f64)], change: fn(&mut TopResponse)) -> Vec<String> {
    let mut scene = fixture::healthy();
    let event = fixture::event(5, EventCode::Overloaded, Severity::Warning, "node-1", "429");
    scene.cluster.events.push_back(event);
    let mut top = usage::top(rows);
    top.keys[0].load.refused = 1.0;
    top.prefixes[0].load.refused = 1.0;
    top.requests.push(LoggedRequest {
        error: Some(ErrorCode::TooBusy),
        ..usage::request(rows[0].0, rows[0].1)
    });
    change(&mut top);
    added(scene, Code::Overloaded, Report::Top(Box::new(top)))
}

const ONE_DOMINATES: [(&str, &str, f64); 2] = [("web", "limit:a", 900.0), ("cron", "b:1", 100.0)];

#[test]
fn an_overload_names_its_client_and_its_key_or_prefix() {
    let figures = "causes 90% of the load: 900 requests/s, 0 B/s";
    assert_eq!(
        overload(&ONE_DOMINATES, |_| {}),
        [
            format!("client web at 10.0.1.11 {figures}"),
            format!("key limit:a {figures}")
        ]
    );
    let spread = overload(&ONE_DOMINATES, |top| top.keys.clear());
    assert_eq!(spread[1], format!("prefix limit: {figures}"));
}

#[test]
fn an_even_load_or_one_of_another_time_or_node_has_no_culprit() {
    let even = [("web", "a:1", 550.0), ("cron", "b:1", 450.0)];
    assert!(overload(&even, |_| {}).is_empty());
    assert!(overload(&ONE_DOMINATES, |top| top.requests[0].at = before(60)).is_empty());
    assert!(overload(&ONE_DOMINATES, |top| top.requests[0].node = id("node-2")).is_empty());
    let not_refused = overload(&ONE_DOMINATES, |top| {
        top.requests[0].client = usage::client("cron");
        top.keys[0].load.refused = 0.0;
    });
    assert!(not_refused.is_empty(), "{not_refused:?}");
}

#[test]
fn a_slow_node_names_costly_requests_but_not_its_victims() {
    let slow = |requests: &[&LoggedRequest]| {
        let mut scene = fixture::healthy();
        let trouble = Trouble::Slow {
            what: Latency::Requests,
            ms: 400,
            others_ms: 2,
        };
        scene.cluster.troubles.insert(id("node-1"), trouble);
        let top = TopResponse {
            requests: requests.iter().copied().cloned().collect(),
            ..TopResponse::default()
        };
        added(scene, Code::NodeSlow, Report::Top(Box::new(top)))
    };
    let small = &usage::request("web", "user:1");
    let listing = &LoggedRequest {
        operation: Request::List,
        keys: 1000,
        repeats: 3,
        ..usage::request("cron", "session:")
    };
    assert_eq!(
        slow(&[small, listing]),
        [
            "client cron at 10.0.1.11 sent 4 of the last 5 slow requests, such as LIST session: (340 ms: 1,000 keys)"
        ]
    );
    assert!(slow(&[small, small, small]).is_empty());
    assert!(slow(&[small, small, small, listing]).is_empty());
}

#[test]
fn a_full_disk_names_a_prefix_that_matters_for_it() {
    let full = |rows: &[(&str, u64)]| {
        let mut scene = fixture::healthy();
        change_status(&mut scene, "node-1", |s| {
            (s.storage.key_count, s.storage.disk_free_bytes) = (20, Some(500_000_000));
            s.storage.bytes_on_disk = usage::sizes(rows).total.bytes;
        });
        let sizes = Box::new(usage::sizes(rows));
        added(scene, Code::DiskNearlyFull, Report::Sizes(sizes))
    };
    assert_eq!(
        full(&[("thumb:", 900), ("user:", 100)]),
        ["prefix thumb: has 90% of the data: 900 MB in 10 keys, 0% with a TTL"]
    );
    assert!(full(&[("thumb:", 900), ("user:", 800)]).is_empty());
    assert!(full(&[("thumb:", 90), ("user:", 10)]).is_empty());
}

#[test]
fn other_findings_need_no_report() {
    let scene = fixture::one_dead();
    let found = diagnose(&scene.cluster, &scene.link, scene.now_ms, scene.utc);
    let inquiry = Inquiry::of(&scene.cluster, &found);
    assert!(!inquiry.top && !inquiry.sizes, "{inquiry:?}");
}

#[test]
fn a_lock_without_a_ttl_is_named_sooner_if_a_process_waits() {
    use crate::cluster::locks::{Held, Locks};

    for (held_s, ttl, waiters, is_named) in [
        (590, None, 0, false),
        (600, None, 0, true),
        (50, None, 1, false),
        (60, None, 1, true),
        (9_000, Some(20.0), 1, false),
    ] {
        let mut claim = ringmaster_client::Claim::new("deploy".to_owned(), "migrate".to_owned());
        claim.since = before(held_s);
        let (key, context) = ("nightly".to_owned(), String::new());
        let locks = Locks {
            waiters: Some([(key.clone(), waiters)].into()),
            held: vec![Held {
                key,
                claim,
                ttl,
                context,
            }],
            is_partial: false,
        };
        let mut scene = fixture::healthy();
        let (now_ms, utc) = (scene.now_ms, scene.utc);
        scene
            .cluster
            .apply(Report::Locks(locks), Arrival { now_ms, utc });
        let expected = Vec::from_iter(is_named.then_some(Code::LockHeldLong));
        assert_eq!(codes(&scene), expected, "{held_s} s, {waiters} waiters");
    }
}
