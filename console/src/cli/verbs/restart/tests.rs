use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use crate::ops_fixture::{
    fakes::accepted,
    procedure::{id, snapshot, status},
};
use fake_node::{FakeNode, ok};
use futures_util::stream;
use ringmaster_shared::{api::ring::ClusterResponse, error::ErrorCode, member::Lifecycle};

use super::*;

/// A node that never reaches standby. Each time it reports its status, the operator interrupts.
async fn never_down(interrupt: mpsc::Sender<()>) -> FakeNode {
    let told = AtomicBool::new(false);
    let view = Arc::new(OnceLock::<ClusterResponse>::new());
    let own = Arc::clone(&view);
    let node = FakeNode::start(move |request, _| match request {
        "POST /api/v1/admin/standby" => {
            told.store(true, Ordering::SeqCst);
            accepted("a", "holds")
        }
        "GET /api/v1/status" if told.load(Ordering::SeqCst) => {
            // further interrupts than the channel holds are not needed
            let _ = interrupt.try_send(());
            ok(&status("a", Lifecycle::Draining, 5))
        }
        "GET /api/v1/status" => ok(&own.wait().status),
        "GET /api/v1/cluster" => ok(own.wait()),
        "GET /gossip/members" => ok(&own.wait().members),
        "POST /api/v1/admin/procedure" => ok(&json!({"node_id": "a"})),
        "POST /api/v1/admin/restart" => accepted("a", "it can restart"),
        _ => fake_node::refused(ErrorCode::NotFound, "unknown"),
    })
    .await;
    let mut alone = snapshot(&["a"], &[5])
        .answers
        .remove(0)
        .view
        .expect("a view");
    let member = alone.members.cluster_members.get_mut(&id("a"));
    member.expect("listed").address.clone_from(&node.address);
    view.get_or_init(|| alone);
    node
}

#[tokio::test]
async fn a_second_interrupt_does_not_wait_for_the_nodes() {
    let (interrupt, heard) = mpsc::channel::<()>(2);
    let node = never_down(interrupt).await;
    let heard = stream::unfold(heard, |mut heard| async move {
        heard.recv().await.map(|()| ((), heard))
    });
    let job = Job::begin(ProcedureKind::CleanRestart);
    let client = crate::ops_fixture::client(std::slice::from_ref(&node.address));
    let run = carry_out(&client, Vec::new(), job, PAUSE, Output::Json, heard);
    let run = tokio::time::timeout(Duration::from_secs(30), run).await;
    let (end, interrupted) = run.expect("it does not wait");
    assert!(interrupted);
    let why = end.outcome.expect("an end").expect_err("cut short");
    assert!(
        why.starts_with("interrupted again while waiting for a"),
        "{why}"
    );
    assert_eq!(end.log[0], "a: holds");
}

fn progress(log: &[&str]) -> Progress {
    Progress {
        log: log.iter().map(ToString::to_string).collect(),
        ..crate::tui::fixture::clean_restart()
            .ctx
            .progress
            .expect("one runs")
    }
}

#[test]
fn each_logged_line_is_printed_once() {
    let mut printer = Printer::default();
    assert_eq!(printer.new_lines(&progress(&["a"])), ["a"]);
    assert_eq!(printer.new_lines(&progress(&["a"])), Vec::<String>::new());
    assert_eq!(printer.new_lines(&progress(&["a", "b", "c"])), ["b", "c"]);
    let mut long = progress(&["c", "d"]);
    long.log_dropped = 2;
    assert_eq!(printer.new_lines(&long), ["d"], "the oldest were dropped");
    assert_eq!(printer.new_lines(&long), Vec::<String>::new());
    long.log_dropped = 7;
    assert_eq!(
        printer.new_lines(&long),
        ["c", "d"],
        "more were dropped than were seen"
    );
}

#[test]
fn the_report_contains_the_answers_of_the_nodes() {
    let progress = progress(&["a: holds", "a: starts from memory"]);
    let report = document(ProcedureKind::CleanRestart, &progress, false, "failed");
    assert_eq!(report["log"], json!(["a: holds", "a: starts from memory"]));
}
