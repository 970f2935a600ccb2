//! What the background tasks of a node have observed, for its status.

use std::sync::{Arc, atomic::AtomicBool};

use parking_lot::Mutex;

use crate::{
    membership::{LocalMember, former_address::Duplicate, processes::Processes},
    status::{
        backlog::Backlogs, disk_trend::DiskTrend, health::history::HealthHistory,
        known_figures::KnownFigures, load_log::LoadLog, paths::Paths, pauses::PauseLog,
        reached::Reached, usage::UsageMeter,
    },
};

pub(crate) struct Observations {
    pub history: Mutex<HealthHistory>,
    pub backlogs: Mutex<Backlogs>,
    pub disk_trend: Mutex<DiskTrend>,
    pub load_log: Mutex<LoadLog>,
    pub usage: Mutex<UsageMeter>,
    pub figures: Mutex<KnownFigures>,
    pub paths: Mutex<Paths>,
    pub pauses: Arc<Mutex<PauseLog>>,
    pub duplicate: Duplicate,
    pub reached: Mutex<Reached>,
    /// From a first start with seeds until [`super::formed::wait`] ends.
    pub is_forming: AtomicBool,
    /// The store is stuck, and load balancers should prefer other nodes.
    pub is_avoided: AtomicBool,
    /// How the other members were started, as far as this node knows.
    pub processes: Processes,
    /// Why the next start would fail.
    pub start_obstacle: Mutex<Option<String>>,
}

impl Observations {
    pub fn at_start(node: &LocalMember, history: HealthHistory) -> Self {
        let config = &node.config;
        let has_seeds = !config.other_seeds().is_empty() || config.discovery.is_some();
        Self {
            history: Mutex::new(history),
            backlogs: Mutex::default(),
            disk_trend: Mutex::default(),
            load_log: Mutex::new(LoadLog::open(&config.data_dir, &config.node_id)),
            usage: Mutex::default(),
            figures: Mutex::default(),
            paths: Mutex::default(),
            pauses: Arc::default(),
            duplicate: Duplicate::default(),
            reached: Mutex::new(Reached::at_start(&node.facts.address)),
            is_forming: AtomicBool::new(has_seeds && node.topology.current().is_none()),
            is_avoided: AtomicBool::new(false),
            processes: Processes::new(Arc::new(node.identity.processes())),
            start_obstacle: Mutex::default(),
        }
    }
}
