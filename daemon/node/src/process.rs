//! The parts of a node that last as long as its process, and so outlive a clean restart.

use std::{path::PathBuf, sync::Arc};

use ringd_base::jobs::Jobs;
use ringd_redis::Scripts;

use crate::{
    Build,
    config::Config,
    lifecycle::{binary::BinaryFile, hold::Hold, judge::Expected},
    status::metrics::Metrics,
    usage::Recorder,
};

/// What is known of the restart that began this process.
#[derive(Debug, Clone, Default)]
pub struct Restarted {
    /// The addresses of some other members, if the node had a cluster before.
    pub members: Option<Vec<String>>,
    /// The seeds of the command that has ended a standby.
    pub seeds: Option<Vec<String>>,
    /// Of the store that the previous process has used.
    pub expected: Expected,
    /// The restart was approved because the other replicas can replace this store.
    pub re_replicates: bool,
    /// What the restart could not apply, and why.
    pub failure: Option<String>,
}

impl Restarted {
    /// Whether its cluster exists, even if its data directory is empty.
    pub fn was_member(&self) -> bool {
        self.members.is_some()
    }
}

/// None of them may refer to a generation.
pub struct ProcessParts {
    pub build: Build,
    pub(crate) restarted: Restarted,
    pub hold: Arc<Hold>,
    pub metrics: Arc<Metrics>,
    pub scripts: Arc<Scripts>,
    /// Has the operators' limits.
    pub(crate) recorder: Arc<Recorder>,
    /// The open store paces its compaction with them.
    pub(crate) jobs: Jobs,
    pub(crate) program: Arc<BinaryFile>,
}

impl ProcessParts {
    /// `binary` is the path that a restart executes.
    pub fn new(config: &Config, build: Build, binary: PathBuf, restarted: Restarted) -> Self {
        Self {
            build,
            restarted,
            hold: Arc::new(Hold::new(config.limits.request_timeout)),
            metrics: Arc::default(),
            scripts: Arc::default(),
            recorder: Arc::default(),
            jobs: Jobs::default(),
            program: Arc::new(BinaryFile::at(binary)),
        }
    }
}
