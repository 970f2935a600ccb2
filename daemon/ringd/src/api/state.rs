//! What the handlers share beside the node: limits on what clients do at once, and the results of surveys.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::extract::FromRef;
use ringd_node::{SharedNode, keys::MemberKeyring};
use ringd_replication::watch::Watches;
use ringmaster_shared::api::figures::FiguresResponse;
use tokio::sync::Semaphore;

use super::{
    body::{BodyBudget, ORDER_BYTES_MAX},
    routes::{observations::assemble::Survey, survey_cache::SurveyCache},
};
use crate::exec::Program;

/// How long the result of a survey of observations or figures is reused.
const SURVEY_MAX_AGE: Duration = Duration::from_millis(500);
/// Reports of load, sizes and locks in progress; a dashboard requests up to three at once.
const REPORTS_MAX: usize = 64;
/// Pages that backups read at once, so that one is encoded while the replicas scan the next.
const BACKUP_PAGES_MAX: usize = 2;
/// Memory for the bodies of orders.
const ORDERS_BYTES_TOTAL: usize = 64 * ORDER_BYTES_MAX;

/// The state of the router. Handlers extract the part that they need.
#[derive(Clone)]
pub struct ApiState {
    pub node: SharedNode,
    pub shared: SharedApi,
}

pub type SharedApi = Arc<Api>;

pub struct Api {
    pub bodies: BodyBudget,
    /// Apart from the bodies of clients, so that an operator can drain a node whose memory they have filled.
    pub orders: BodyBudget,
    /// Of values on their way to clients.
    pub answers: BodyBudget,
    pub backup_turns: Semaphore,
    pub feeds: Arc<Semaphore>,
    pub reports: Semaphore,
    /// Started by the first watcher.
    pub watches: OnceLock<Watches>,
    pub observations: SurveyCache<Survey>,
    pub figures: SurveyCache<FiguresResponse>,
    pub keyrings: SurveyCache<Vec<MemberKeyring>>,
    /// What this node becomes when it restarts.
    pub program: Program,
}

impl ApiState {
    pub fn new(node: SharedNode, program: Program) -> Self {
        let limits = &node.config.limits;
        let bodies = || BodyBudget::new(limits.body_bytes_total, limits.body_timeout);
        let shared = Arc::new(Api {
            bodies: bodies(),
            orders: BodyBudget::new(ORDERS_BYTES_TOTAL, limits.body_timeout),
            answers: bodies(),
            backup_turns: Semaphore::new(BACKUP_PAGES_MAX),
            feeds: Arc::new(Semaphore::new(limits.feeds)),
            reports: Semaphore::new(REPORTS_MAX),
            watches: OnceLock::new(),
            observations: SurveyCache::new(SURVEY_MAX_AGE),
            figures: SurveyCache::new(SURVEY_MAX_AGE),
            keyrings: SurveyCache::new(Duration::ZERO),
            program,
        });
        Self { node, shared }
    }
}

impl FromRef<ApiState> for SharedNode {
    fn from_ref(state: &ApiState) -> Self {
        state.node.clone()
    }
}

impl FromRef<ApiState> for SharedApi {
    fn from_ref(state: &ApiState) -> Self {
        state.shared.clone()
    }
}
