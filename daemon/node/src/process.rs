//! The parts of a node that last as long as its process, and so outlive a clean restart.

use std::{path::PathBuf, sync::Arc};

use ringd_base::jobs::Jobs;
use ringd_redis::Scripts;

use crate::{
    Build, Restarted,
    config::Config,
    lifecycle::{binary::BinaryFile, hold::Hold},
    status::metrics::Metrics,
    usage::Recorder,
};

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
