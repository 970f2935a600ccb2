//! Predicts the next start of a node by opening what a start opens. `--check` and the running node use the same trial.

use std::time::Duration;

use ringd_base::{failure::Failure, identity::Recorded};
use ringd_storage::Store;
use ringmaster_shared::{api::health::ProblemCode, settings::TakesEffect};
use tokio::{task::spawn_blocking, time::sleep};

use super::inspect;
use crate::{
    Node, SharedNode,
    access::Access,
    config::Config,
    data_dir::STORE_DIR,
    discovery::Discovery,
    lifecycle::{next_step::Step, state::State},
};

/// Between two trials.
const INTERVAL: Duration = Duration::from_secs(10);
/// The same after a failed one, so that a warning ends soon after its cause.
const INTERVAL_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// What a start would find.
pub struct Trial {
    pub recorded: Recorded,
    pub step: Step,
    pub access: Access,
}

/// Opens everything that these settings name, apart from the ports and the records of the store. Changes nothing.
pub fn try_start(config: &Config) -> Result<Trial, Failure> {
    let (recorded, step) = inspect::first_step(config, config.other_seeds(), false)?;
    Store::check_permissions(&config.data_dir.join(STORE_DIR))
        .map_err(|e| Failure::Failed(e.to_string()))?;
    if let Some(service) = &config.discovery {
        Discovery::new(service, config.bind)?;
    }
    let access = inspect::try_settings(config, recorded.access_enforced)?;
    Ok(Trial {
        recorded,
        step,
        access,
    })
}

/// Keeps `node.start_obstacle` of the status current.
pub(crate) async fn watch(node: SharedNode) {
    let mut has_failed = false;
    loop {
        sleep(if has_failed {
            INTERVAL_AFTER_FAILURE
        } else {
            INTERVAL
        })
        .await;
        let tried = node.clone();
        let found = spawn_blocking(move || obstacle(&tried)).await;
        let found = found.ok().flatten();
        // one trial may fall between two files that are replaced together
        let is_confirmed = std::mem::replace(&mut has_failed, found.is_some());
        *node.observed.start_obstacle.lock() = found.filter(|_| is_confirmed);
    }
}

/// Why a new process would exit. `None` also if another part of the status names the reason. Blocking.
fn obstacle(node: &Node) -> Option<String> {
    // the operator may be moving the data directory, and `start` tests the result
    if matches!(node.state.get(), State::Standby { .. }) {
        return None;
    }
    let file = inspect::config_file(node).unwrap_or_default();
    let views = node.published_views.borrow().clone();
    let mut problems = views.status.cluster.problems.iter();
    let is_reported = (file.error.is_some() && !file.absent && !file.needs_root)
        || file.has_change(TakesEffect::ColdStart)
        || file.has_change(TakesEffect::WithData)
        || problems.any(|problem| problem.known_code() == Some(ProblemCode::FileNotLoaded));
    if is_reported {
        return None;
    }
    let config = match node.config.reloaded() {
        Ok(config) => config,
        Err(_) if file.absent || node.config.file_needs_root() => node.config.clone(),
        Err(why) => return Some(why.to_string()),
    };
    // a pipe can be read only once, and the next process gets a new one
    let keyring = config.encryption.keyring_file.as_deref();
    if keyring.is_some_and(|path| path.exists() && !path.is_file() && !path.is_dir()) {
        return None;
    }
    let failure = try_start(&config).err().map(|why| why.to_string());
    failure.or_else(|| node.program.obstacle())
}
