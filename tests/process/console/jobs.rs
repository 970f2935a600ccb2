//! Background jobs as an operator sees and steers them.

use ringmaster_shared::api::{background::JobState, health::ProblemCode};
use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    wait::{GENEROUS, eventually, holds},
};

#[tokio::test]
async fn a_repair_is_awaited_and_the_share_changes_at_run_time() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    succeeds(&all, &["wait"]).await;
    succeeds(&all, &["repair", "--wait"]).await;
    let set = succeeds(&all, &["jobs", "--share=50", "--output=json"]).await;
    assert_eq!(set.json()["nodes"][2]["share"], json!(50), "{set:?}");
    for api in cluster.apis() {
        let background = api.status().await.expect("a status").background;
        assert!(background.expect("jobs").jobs["anti_entropy"].runs > 0);
        let share = api.metric_sum("ringd_background_share_percent").await;
        assert_eq!(share.ok(), Some(50.0));
    }

    cluster.nodes[2].kill9();
    let incomplete = ringmaster(&all, &["repair", "--wait"]).await;
    assert_eq!(incomplete.code, Some(1), "{incomplete:?}");
    assert!(incomplete.out.contains("incomplete"), "{incomplete:?}");
}

#[tokio::test]
async fn a_job_that_panics_is_a_problem_of_a_node_that_serves_on() {
    let cluster = Cluster::start_with(1, &[("RINGD_BREAK", "hint-replay-panics")]).await;
    let (api, all) = (cluster.api(0), endpoints(&cluster));
    let status = eventually("the panic is a problem", GENEROUS, async || {
        let status = api.status().await?;
        let mut problems = status.cluster.problems.iter();
        let is_reported =
            problems.any(|problem| problem.known_code() == Some(ProblemCode::JobFailed));
        holds(is_reported, "not reported")?;
        Ok(status)
    })
    .await;
    let jobs = status.background.expect("jobs").jobs;
    assert_eq!(jobs["hint_replay"].state, JobState::Failed);
    assert_eq!(api.metric_sum("ringd_job_failed").await.ok(), Some(1.0));
    let doctor = ringmaster(&all, &["doctor"]).await;
    assert!(doctor.out.contains("restart node-1"), "{doctor:?}");
    cluster.write(0, "k", &json!(1), GENEROUS).await;
}
