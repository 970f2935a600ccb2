//! The dashboard folds what the nodes really report. It reads some of their messages, so their wording counts here.

use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{endpoints, ringmaster},
    dashboard::{open, quits},
    wait::GENEROUS,
};

#[tokio::test]
async fn restarts_and_a_death_are_one_line_each() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    for kind in ["--clean", "--rolling"] {
        let ended = ringmaster(&all, &["restart", kind, "--yes"]).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let mut console = open(&all);
    console.press("6");
    let lines = [
        "partitions copied",
        "Clean restart of 3 nodes, ",
        "Rolling restart of 3 nodes, ",
    ];
    console.wait_for("the procedures", GENEROUS, |s| {
        lines.iter().all(|line| s.contains(line))
    });
    cluster.nodes[2].kill9();
    console.wait_for("the death", GENEROUS, |s| s.contains("node-3 died"));
    let seed = cluster.seed(0);
    cluster.nodes[2].start(&seed);
    console.wait_for("the return in its place", GENEROUS, |s| {
        s.contains("node-3 is back after") && !s.contains("node-3 died")
    });
    quits(&mut console);
}
