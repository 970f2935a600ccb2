//! Each control makes a correct client behave like a faulty one, and the check for that fault must fail.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::json;
use test_support::{cluster::Cluster, command::endpoints, wait::GENEROUS};
use tokio::time::sleep;

use crate::{
    cases::open,
    driver::{self, Language},
    history::{Broken, Run, Violations, locks::Locks, maps::Maps, registers::Registers},
    outages::calls_after_a_kill,
    relay::{Action, Relays, Request, Then, error, lines, response},
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Control {
    RepeatedWrite,
    UnknownReportedAsNone,
    RemovedCondition,
    FakedRenewals,
    ConstantFence,
    DroppedReset,
    OldState,
}

impl Control {
    /// `is_turn` holds for a part of the requests.
    fn apply(self, request: &mut Request, is_turn: bool) -> Action {
        match self {
            Self::RepeatedWrite if request.is_write() && is_turn => Action::Repeat,
            Self::UnknownReportedAsNone if request.is_write() => {
                Action::Replace(error(400, "BAD_REQUEST", "none"))
            }
            Self::RemovedCondition => {
                request.head = request.head.replace("\nif-match:", "\nx-removed:");
                // a node refuses the POST form without a condition
                if request.is_post_form() && !request.is_delete() {
                    let head = request.head.replacen("POST ", "PUT ", 1);
                    request.head = head.replacen("/put ", " ", 1);
                }
                Action::Pass
            }
            Self::FakedRenewals if request.is_renewal() => {
                let expires_at = "2099-01-01T00:00:00Z";
                let renewed = json!({"key": "", "context": "", "ttl": 1, "expires_at": expires_at, "fence": 1});
                Action::Respond(response(200, "", &renewed.to_string()))
            }
            Self::ConstantFence if request.is_write() => {
                Action::Replace(response(200, "", r#"{"context": "", "fence": 1}"#))
            }
            Self::DroppedReset => Action::DropResets,
            Self::OldState if request.is_watch() && is_turn => {
                let empty = json!([{"type": "reset"}, {"type": "synced", "age_ms": 0}]);
                Action::Stream(lines(&empty), Then::Close)
            }
            _ => Action::Pass,
        }
    }

    /// One history with the load that the control concerns.
    async fn history(self, cluster: &Cluster, attempt: u64) -> Violations {
        let nodes = endpoints(cluster);
        let relays = Relays::start(&nodes).await;
        let mut random = StdRng::seed_from_u64(attempt);
        relays.rule(move |request| self.apply(request, random.random_bool(0.4)));
        let driver = driver::start(Language::Rust);
        let client = open(&driver, &relays.endpoints, json!({})).await;
        let run = Run::new(&format!("{self:?}-{attempt}"), 1);
        let end = async {
            for _ in 0..10 * attempt {
                sleep(Duration::from_millis(300)).await;
                if matches!(self, Self::DroppedReset | Self::OldState) {
                    relays.disconnect();
                }
            }
            run.is_over.set(true);
        };
        match self {
            Self::FakedRenewals | Self::ConstantFence => {
                let locks = Locks::new(&run, attempt, 1);
                // the callers of one client take turns
                let rival = open(&driver, &relays.endpoints, json!({})).await;
                tokio::join!(end, locks.work(&client), locks.work(&rival));
                locks.check()
            }
            Self::DroppedReset | Self::OldState => {
                let maps = Maps::open(&run, &[client]).await;
                tokio::join!(end, maps.work(&nodes));
                maps.check(Duration::from_secs(1)).await
            }
            _ => {
                let registers = Registers::new(&run);
                let kinds = match self {
                    Self::RemovedCondition => &["compare-and-set", "update"][..],
                    _ => &["put"],
                };
                // the updates of one client take turns
                let work = async |_| {
                    let client = open(&driver, &relays.endpoints, json!({})).await;
                    registers.work(&client, kinds).await;
                };
                tokio::join!(end, join_all((0..4).map(work)));
                registers.check(&cluster.api(0)).await
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_check_catches_its_faulty_client() {
    let mut cluster = Cluster::start(3).await;
    let controls = [
        (Control::RepeatedWrite, &[Broken::Linearizability][..]),
        (Control::UnknownReportedAsNone, &[Broken::Outcome]),
        (
            Control::RemovedCondition,
            &[Broken::Linearizability, Broken::Updates],
        ),
        (Control::FakedRenewals, &[Broken::Exclusion]),
        (Control::ConstantFence, &[Broken::Fencing]),
        (Control::DroppedReset, &[Broken::Convergence]),
        (Control::OldState, &[Broken::Monotonicity]),
    ];
    // a fault shows only if operations interleave, so the histories get longer until it does
    join_all(controls.map(async |(control, expected)| {
        let (began, mut missing) = (Instant::now(), expected.to_vec());
        for attempt in 1.. {
            let violations = control.history(&cluster, attempt).await;
            missing.retain(|wanted| violations.iter().all(|(broken, _)| broken != wanted));
            if missing.is_empty() {
                eprintln!("{control:?} fails in history {attempt}");
                break;
            }
            assert!(began.elapsed() < GENEROUS, "{control:?} passes {missing:?}");
        }
    }))
    .await;

    let (drivers, single) = (
        [driver::start(Language::Rust)],
        [cluster.nodes[0].address()],
    );
    assert_ne!(
        calls_after_a_kill(&mut cluster, &drivers, &single).await,
        []
    );
}
