use std::sync::{Arc, Mutex};

use fake_node::{Reply, ok, refused};
use ringmaster_shared::{
    api::data::{ReadResponse, ReadResult},
    error::ErrorCode,
    member::Lifecycle,
};
use serde_json::Value;

use super::*;
use crate::{
    fixture::{
        client,
        fakes::{Fakes, accepted},
        procedure::{id, status},
    },
    operations::siblings::uncounted,
};

fn runner(
    kind: ProcedureKind,
    client: Client,
) -> (Runner, mpsc::Receiver<Progress>, watch::Sender<bool>) {
    let (progress, reports) = mpsc::channel(10_000);
    let (cancel, cancelled) = watch::channel(false);
    let runner = Runner::new(
        client,
        Vec::new(),
        Job::begin(kind),
        progress,
        cancelled,
        uncounted,
    );
    (runner, reports, cancel)
}

fn read_of(value: &Value) -> Reply {
    ok(&ReadResponse {
        key: canary::KEY.to_owned(),
        value: value.into(),
        raw: None,
        siblings: None,
        context: "c".to_owned(),
        responsible_node: id("a"),
        replication_nodes: vec![id("a")],
        read_result: ReadResult {
            nodes_responded: vec![id("a")],
            quorum_achieved: true,
            repaired: vec![],
        },
        timestamp: 0,
        ttl: None,
        expires_at: None,
    })
}

fn written() -> Reply {
    ok(&serde_json::json!({
        "key": canary::KEY, "context": "c", "responsible_node": "a", "replication_nodes": ["a"],
        "replication_result": {"successful_nodes": ["a"], "failed_nodes": [], "quorum_achieved": true},
        "timestamp": 0
    }))
}

/// The canary key on one node. The first `stale` reads return an old value.
#[derive(Default)]
struct Kept {
    value: Value,
    stale: usize,
    reads: usize,
    deleted: usize,
}

async fn keeping(
    kept: &Arc<Mutex<Kept>>,
    on_read: impl Fn(usize) + Send + Sync + 'static,
) -> Fakes {
    let kept = kept.clone();
    Fakes::start(&["a"], move |_, request, body| {
        let mut kept = kept.lock().expect("unpoisoned");
        match request.split_once(' ')? {
            ("PUT", _) => {
                kept.value = body["value"].clone();
                Some(written())
            }
            ("DELETE", _) => {
                kept.deleted += 1;
                Some(written())
            }
            ("GET", path) if path.starts_with("/api/v1/data/") => {
                kept.reads += 1;
                on_read(kept.reads);
                let old = kept.reads <= kept.stale;
                Some(read_of(if old { &Value::Null } else { &kept.value }))
            }
            _ => None,
        }
    })
    .await
}

#[tokio::test]
async fn the_canary_passes_only_when_the_written_value_is_read() {
    let kept = Arc::new(Mutex::new(Kept {
        stale: 2,
        ..Kept::default()
    }));
    let node = keeping(&kept, |_| {}).await;
    let (mut runner, _reports, _cancel) = runner(ProcedureKind::RollingRestart, client(&[]));
    let passed = runner.pass_canary(&node.target(0, "a")).await;
    assert!(passed.is_ok(), "in the end");
    assert_eq!(kept.lock().expect("unpoisoned").reads, 3);
    assert_eq!(runner.progress().waiting_for, None, "it has passed");
}

#[tokio::test]
async fn a_run_that_ends_early_deletes_its_canary() {
    let kept = Arc::new(Mutex::new(Kept {
        stale: usize::MAX,
        ..Kept::default()
    }));
    let (mut runner, _reports, cancel) = runner(ProcedureKind::RollingRestart, client(&[]));
    let node = keeping(&kept, move |reads| {
        if reads == 2 {
            let _ = cancel.send(true);
        }
    });
    let node = node.await;
    let stopped = runner.pass_canary(&node.target(0, "a")).await;
    let Err(stop) = stopped else {
        panic!("it never read what it wrote");
    };
    let end = runner.end(Err(stop)).await;
    assert_eq!(
        end.outcome,
        Some(Err("cancelled by the operator".to_owned()))
    );
    assert_eq!(kept.lock().expect("unpoisoned").deleted, 1);
    assert_eq!(end.log, Vec::<String>::new());
}

#[tokio::test]
async fn a_canary_that_remains_is_logged() {
    let node = Fakes::start(&["a"], |_, request, _| {
        request.starts_with("PUT").then(written)
    })
    .await;
    let (mut runner, _reports, _cancel) = runner(ProcedureKind::RollingRestart, client(&[]));
    let target = node.target(0, "a");
    let client = runner.client.clone();
    runner.canary.write(&client, &target).await.expect("put");
    let end = runner
        .end(Err(Stop::Failed("for a reason".to_owned())))
        .await;
    assert_eq!(end.log.len(), 1, "{:?}", end.log);
    assert!(
        end.log[0].contains("ringmaster del ringmaster:canary"),
        "{:?}",
        end.log
    );
}

/// `a` enters standby and starts, `b` refuses, `c` gets no order.
#[tokio::test]
async fn nodes_that_got_no_order_are_not_waited_for() {
    let stands = Arc::new(Mutex::new(false));
    let node_a = stands.clone();
    let nodes = Fakes::start(&["a", "b", "c"], move |name, request, _| {
        let mut stands = node_a.lock().expect("unpoisoned");
        match (name, request) {
            ("a", "POST /api/v1/admin/standby") => {
                *stands = true;
                Some(accepted("a", "holds"))
            }
            (_, "POST /api/v1/admin/standby") => Some(refused(ErrorCode::Conflict, "not now")),
            ("a", "POST /api/v1/admin/start") => Some(accepted("a", "starts from memory")),
            ("a", "GET /api/v1/status") if *stands => Some(ok(&status("a", Lifecycle::Standby, 5))),
            _ => None,
        }
    })
    .await;
    let (runner, mut reports, _cancel) = runner(ProcedureKind::CleanRestart, nodes.client());
    let end = runner.run().await;
    let why = end.outcome.expect("ended").expect_err("failed");
    assert!(why.contains("not now"), "{why}");
    let told = "starting every node in standby from the state on its disk";
    assert_eq!(end.log, ["a: holds", told, "a: starts from memory"]);
    // the step is reported as failed before the nodes are started
    let mut seen = 0;
    while let Ok(progress) = reports.try_recv() {
        if progress.log.last().is_some_and(|line| line == told) {
            seen += 1;
            assert_eq!(progress.steps[1].state, StepState::Failed, "{progress:?}");
        }
    }
    assert!(seen > 0, "the start of the nodes is reported");
}

/// No node ever opens its store, so a runner that waits for one would never send the last order.
#[tokio::test]
async fn all_nodes_are_started_before_any_has_opened_its_store() {
    let (progress, _reports) = mpsc::channel(10_000);
    let (cancel, cancelled) = watch::channel(false);
    let starts = Arc::new(Mutex::new(Vec::new()));
    let (started, standing) = (starts.clone(), Mutex::new(BTreeSet::new()));
    let nodes = Fakes::start(&["a", "b", "c"], move |name, request, body| {
        let mut started = started.lock().expect("unpoisoned");
        let mut standing = standing.lock().expect("unpoisoned");
        match request {
            "POST /api/v1/admin/standby" => {
                standing.insert(name.to_owned());
                Some(accepted(name, "holds"))
            }
            "POST /api/v1/admin/clear-gossip" => {
                Some(ok(&serde_json::json!({"node_id": name, "forgotten": 2})))
            }
            "POST /api/v1/admin/start" => {
                started.push((name.to_owned(), body["seeds"].clone()));
                cancel.send_replace(started.len() == 3);
                Some(accepted(name, "starts"))
            }
            "GET /api/v1/status" if started.iter().any(|(node, _)| node == name) => {
                let mut opens = status(name, Lifecycle::Joining, 5);
                opens.node.generation += 1;
                Some(ok(&opens))
            }
            "GET /api/v1/status" if standing.contains(name) => {
                Some(ok(&status(name, Lifecycle::Standby, 5)))
            }
            _ => None,
        }
    })
    .await;
    let job = Job::begin(ProcedureKind::CleanRestart);
    let runner = Runner::new(
        nodes.client(),
        Vec::new(),
        job,
        progress,
        cancelled,
        uncounted,
    );
    let end = runner.run().await;
    let cancelled = Err("cancelled by the operator".to_owned());
    assert_eq!(end.outcome, Some(cancelled));
    let mut starts = starts.lock().expect("unpoisoned").clone();
    starts.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(starts.remove(0), ("a".to_owned(), serde_json::json!([])));
    let seed = serde_json::json!([nodes.target(0, "a").advertised]);
    let seeds: Vec<Value> = starts.into_iter().map(|(_, seeds)| seeds).collect();
    assert_eq!(seeds, [seed.clone(), seed]);
}

/// Clients wait for each round trip, so the node refuses all others once it has cleared its gossip state.
#[tokio::test]
async fn no_other_request_delays_the_start() {
    let (progress, _reports) = mpsc::channel(10_000);
    let (cancel, cancelled) = watch::channel(false);
    let last_order = Mutex::new(String::new());
    let nodes = Fakes::start(&["a"], move |name, request, _| {
        let mut last = last_order.lock().expect("unpoisoned");
        let verb = request.rsplit('/').next()?;
        let reply = match (last.as_str(), verb) {
            ("clear-gossip", "status" | "procedure") => return Some(Reply::text(503, "")),
            ("standby", "status") => return Some(ok(&status(name, Lifecycle::Standby, 5))),
            (_, "clear-gossip") => ok(&serde_json::json!({"node_id": name, "forgotten": 0})),
            (_, "standby") => accepted(name, "holds"),
            (_, "start") => {
                cancel.send_replace(true);
                accepted(name, "starts")
            }
            ("start", "status") => {
                let mut started = status(name, Lifecycle::Joining, 5);
                started.node.generation += 1;
                return Some(ok(&started));
            }
            _ => return None,
        };
        verb.clone_into(&mut last);
        Some(reply)
    })
    .await;
    let job = Job::begin(ProcedureKind::CleanRestart);
    let runner = Runner::new(
        nodes.client(),
        Vec::new(),
        job,
        progress,
        cancelled,
        uncounted,
    );
    assert_eq!(runner.run().await.outcome, Some(Err(CANCELLED.to_owned())));
}

#[tokio::test]
async fn while_no_node_is_stopped_no_write_is_refused() {
    let nodes = Fakes::start(&["a", "b", "c"], |_, request, _| {
        (request == "POST /api/v1/admin/standby").then(|| {
            // long enough to be counted
            std::thread::sleep(Duration::from_millis(5));
            refused(ErrorCode::Conflict, "not now")
        })
    })
    .await;
    let (runner, _reports, _cancel) = runner(ProcedureKind::CleanRestart, nodes.client());
    let end = runner.run().await;
    assert!(end.outcome.is_some_and(|o| o.is_err()));
    assert_eq!(
        end.log,
        ["no node was sent to standby: all continue as before"]
    );
    assert_eq!(end.writes_refused_ms, 0);
}

#[test]
fn the_advice_for_a_node_without_an_order_depends_on_its_state() {
    assert!(
        back::no_order_advice(Some(Lifecycle::Draining))
            .starts_with("it starts automatically 10 s")
    );
    assert!(back::no_order_advice(Some(Lifecycle::Serving)).starts_with("it continues as before"));
    assert!(back::no_order_advice(None).ends_with("if not, start it"));
}

/// The node grants the lease, but refuses its orders and renewals once it is in standby; `holder` has taken it over.
async fn losing_the_lease(holder: Option<&'static str>) -> (Progress, usize) {
    let told = Arc::new(Mutex::new(false));
    let starts = Arc::new(Mutex::new(0));
    let (is_told, started) = (told.clone(), starts.clone());
    let nodes = Fakes::start(&["a"], move |name, request, body| {
        let mut told = is_told.lock().expect("unpoisoned");
        match request {
            "POST /api/v1/admin/procedure" | "POST /api/v1/admin/clear-gossip"
                if *told && body["action"] != "end" =>
            {
                let details = holder.map_or(Value::Null, |by| serde_json::json!({"operator": by}));
                let details = serde_json::json!({ "procedure": details });
                Some(Reply::refusal(409, "CONFLICT", &details))
            }
            "POST /api/v1/admin/standby" => {
                *told = true;
                Some(accepted(name, "holds"))
            }
            "POST /api/v1/admin/start" => {
                *started.lock().expect("unpoisoned") += 1;
                Some(accepted(name, "starts from memory"))
            }
            "GET /api/v1/status" if *told => Some(ok(&status(name, Lifecycle::Standby, 5))),
            _ => None,
        }
    })
    .await;
    let (runner, _reports, _cancel) = runner(ProcedureKind::CleanRestart, nodes.client());
    let end = runner.run().await;
    let starts = *starts.lock().expect("unpoisoned");
    (end, starts)
}

#[tokio::test]
async fn after_a_takeover_no_order_is_given() {
    let (end, starts) = losing_the_lease(Some("bob@desk")).await;
    let why = end.outcome.expect("ended").expect_err("taken over");
    assert!(why.starts_with("taken over by another operator"), "{why}");
    assert_eq!(starts, 0, "it would break the other's barrier");
}

#[tokio::test]
async fn an_expired_lease_ends_the_run_and_the_nodes_are_started() {
    let (end, starts) = losing_the_lease(None).await;
    assert!(end.outcome.is_some_and(|o| o.is_err()));
    assert_eq!(starts, 1);
}

#[tokio::test]
async fn a_lease_is_renewed_only_while_its_runner_is_polled() {
    let nodes = Fakes::start(&["a"], |_, _, _| None).await;
    let (mut runner, _reports, _cancel) = runner(ProcedureKind::CleanRestart, nodes.client());
    let (sender, renewals) = oneshot::channel();
    runner.renewals = Some(sender);
    assert!(runner.take_lease(&[nodes.target(0, "a")]).await.is_ok());
    let renewals = renewals.await.expect("no other task has them");
    drop(runner);
    assert!(renewals.await.is_err(), "they end with the lease");
}

#[tokio::test]
async fn a_cancel_ends_the_pause_between_two_nodes() {
    let (runner, mut reports, cancel) = runner(ProcedureKind::RollingRestart, client(&[]));
    let mut runner = runner.with_pause(Duration::MAX);
    let operator = async {
        let waits = reports.recv().await.and_then(|now| now.waiting_for);
        assert!(waits.is_some_and(|why| why.contains("pause")));
        cancel.send_replace(true);
    };
    let previous = id("a");
    let (paused, ()) = tokio::join!(runner.pause_after(&previous), operator);
    assert!(matches!(paused, Err(Stop::Cancelled)));
}
