use tokio::{sync::oneshot, time::advance};

use super::*;

fn state(jobs: &Jobs, name: &str) -> JobState {
    jobs.status().jobs[name].state
}

/// The time of a thousand steps of 5 ms, beside a client that sends one request after the other.
async fn time_of_steps(jobs: &Jobs, has_client: bool) -> u64 {
    const STEP: Duration = Duration::from_millis(5);
    let client = async {
        loop {
            sleep(STEP).await;
            jobs.clients().served(STEP * u32::from(has_client));
        }
    };
    let work = async {
        for left in (0..1000).rev() {
            let _step = jobs.step(Job::Transfer).await;
            sleep(STEP).await;
            jobs.advance(Job::Transfer, 1, Some(left));
        }
    };
    let began = Instant::now();
    tokio::select! {
        () = client => {}
        () = work => {}
    }
    began.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_job_yields_to_a_client_by_the_share_in_force() {
    let jobs = Jobs::new(10);
    assert_eq!(time_of_steps(&jobs, false).await, 5);
    assert_eq!(state(&jobs, "transfer"), JobState::Running);
    assert_eq!(jobs.step_bytes(), STEP_BYTES_IDLE);

    assert!((44..=50).contains(&time_of_steps(&jobs, true).await));
    assert_eq!(state(&jobs, "transfer"), JobState::Throttled);
    assert_eq!(jobs.step_bytes(), STEP_BYTES_BUSY);

    jobs.set_share(100);
    assert_eq!(time_of_steps(&jobs, true).await, 5);
    jobs.finish(Job::Transfer, None);
    assert_eq!(state(&jobs, "transfer"), JobState::Idle);
}

#[tokio::test(start_paused = true)]
async fn bulk_requests_give_way_to_single_ones_and_not_to_each_other() {
    const STEP: Duration = Duration::from_millis(5);
    for has_single in [false, true] {
        let jobs = Jobs::new(10);
        for _ in 0..200 {
            let _steps = [jobs.begin_step(Job::Bulk), jobs.begin_step(Job::Backup)];
            advance(STEP).await;
            jobs.clients().served_in_bulk(STEP);
            jobs.clients().served(STEP * u32::from(has_single));
        }
        assert!(!jobs.pause(Job::Backup).is_zero());
        assert_eq!(jobs.pause(Job::Bulk).is_zero(), !has_single);
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_wait_for_dead_replicas_are_no_load() {
    let jobs = Jobs::default();
    advance(Duration::from_secs(5)).await;
    jobs.clients().served(Duration::from_secs(5));
    assert_eq!(jobs.step_bytes(), STEP_BYTES_IDLE);
}

#[tokio::test(start_paused = true)]
async fn a_job_without_runs_is_running_while_it_takes_steps() {
    let jobs = Jobs::default();
    jobs.step(Job::Backup).await.was_trivial();
    assert_eq!(state(&jobs, "backup"), JobState::Idle);
    drop(jobs.step(Job::Backup).await);
    assert_eq!(state(&jobs, "backup"), JobState::Running);
    advance(Duration::from_secs(2)).await;
    assert_eq!(state(&jobs, "backup"), JobState::Idle);
}

#[tokio::test]
async fn a_panic_is_a_failure_and_an_end_is_none() {
    let (jobs, (ended, has_ended)) = (Jobs::default(), oneshot::channel::<()>());
    jobs.spawn_worker("seeds", async {});
    jobs.spawn_worker(Job::HintReplay.name(), async { panic!("at hint {}", 7) });
    jobs.spawn_worker("poller", async move {
        let _ended = ended;
        panic!("no member");
    });
    // one thread runs the tasks in order
    has_ended.await.expect_err("dropped");
    let status = jobs.status();
    let failed = status
        .jobs
        .iter()
        .filter(|(_, job)| job.state == JobState::Failed);
    let failed: Vec<_> = failed
        .map(|(name, job)| (&**name, job.error.as_deref()))
        .collect();
    let expected = [
        ("hint_replay", Some("panicked: at hint 7")),
        ("poller", Some("panicked: no member")),
    ];
    assert_eq!(failed, expected);
    assert!(!status.jobs.contains_key("seeds"));
}
