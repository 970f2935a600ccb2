//! Updates with the real driver and real stores.

use std::sync::Arc;

use futures_util::future::join_all;
use ringd_rpc::frames::Request;
use ringmaster_shared::clock::Now;
use ringmaster_shared::version::Value;
use tokio::time::Instant;

use crate::{
    coordinator::{ReplicationError, Scope, Update},
    testing::{
        head, key,
        lab::{PATIENCE, TestCluster, Wire, settled, until},
        number,
    },
};

const THREE: [&str; 3] = ["a", "b", "c"];

#[derive(Debug)]
pub(super) struct Add(pub u64);

fn count(value: Option<&Value>) -> u64 {
    let parse = |value: &Value| String::from_utf8_lossy(value.bytes()).parse();
    value.map_or(0, |value| parse(value).expect("a number"))
}

impl Update for Add {
    fn apply(&self, held: Option<&Value>, _: Now) -> (Option<Value>, bool) {
        (Some(number(count(held) + self.0)), false)
    }

    fn scope(&self) -> Scope {
        Scope::Store
    }

    fn may_set_deadline(&self) -> bool {
        false
    }
}

fn three() -> TestCluster {
    TestCluster::start(&settled(1, &THREE), &THREE)
}

/// Returns the count before.
async fn add(lab: &TestCluster, at: &str, amount: u64) -> Result<u64, ReplicationError> {
    let coordinator = &lab.node(at).coordinator;
    let updating = coordinator.update(
        key("k"),
        Arc::new(Add(amount)),
        crate::coordinator::Abandonment::default(),
        Instant::now(),
        PATIENCE,
    );
    Ok(count(updating.await?.found.as_ref()))
}

#[tokio::test]
async fn updates_that_wait_together_share_an_election() {
    let lab = three();
    let found = join_all((0..600).map(|_| add(&lab, "a", 1))).await;
    assert!(found.into_iter().flatten().eq(0..600));
    assert!(lab.carried() < 100, "{} messages", lab.carried());
    assert_eq!(head(&lab.get("b", "k").await.expect("read").record), 600);
}

#[tokio::test]
async fn competing_coordinators_count_each_update_once() {
    let lab = three();
    let client = async |at| {
        let mut found = Vec::new();
        for _ in 0..10 {
            found.push(add(&lab, at, 1).await.expect("counted"));
        }
        found
    };
    let clients = THREE.into_iter().cycle().take(12).map(client);
    let mut found = join_all(clients).await.concat();
    found.sort_unstable();
    assert!(found.into_iter().eq(0..120));
}

/// Admission control would take that time for load, and one busy key would lower the limit for all.
#[tokio::test]
async fn an_outbid_update_reports_the_time_that_it_lost_as_waiting() {
    let lab = three();
    lab.wire("c", Wire::Cut);
    lab.hold(|to, request| to == "b" && matches!(request, Request::Prepare { .. }));
    let coordinator = &lab.node("a").coordinator;
    let outbid = coordinator.update(
        key("k"),
        Arc::new(Add(1)),
        crate::coordinator::Abandonment::default(),
        Instant::now(),
        PATIENCE,
    );
    let overtake = async {
        until("a has sent its ballot", || lab.held() > 0).await;
        let began = Instant::now();
        for _ in 0..3 {
            add(&lab, "b", 1).await.expect("counted");
        }
        let lost = began.elapsed();
        lab.hold(|_, _| false);
        lost
    };
    let (updated, lost) = tokio::join!(outbid, overtake);
    let updated = updated.expect("counted");
    assert_eq!(count(updated.found.as_ref()), 3);
    assert!(updated.waited >= lost, "{updated:?}, {lost:?}");
}

#[tokio::test]
async fn an_update_that_changes_nothing_keeps_the_version() {
    let lab = three();
    let written = lab.put("a", "k", 7).await.expect("written");
    assert_eq!(add(&lab, "b", 0).await.expect("read"), 7);
    assert_eq!(
        lab.get("c", "k").await.expect("read").record,
        written.record
    );
}

#[tokio::test]
async fn an_update_expires_a_due_value_first() {
    let lab = three();
    let due = Some(number(7).until(1));
    lab.write("a", "k", due, None).await.expect("written");
    assert_eq!(add(&lab, "b", 1).await.expect("counted"), 0);
}
