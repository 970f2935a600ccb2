//! The routes that show and change the cluster.

use std::time::Duration;

use ringmaster_shared::{
    api::{
        admin::{
            AdoptOrder, ClearGossipResponse, DatabasesResponse, DrainOrder, EventsResponse,
            OrderResponse, PathsResponse, RefillOrder, RepairResponse, RestartOrder, StandbyOrder,
            StartOrder,
        },
        background::{BackgroundOrder, BackgroundStatus},
        figures::FiguresResponse,
        health::StatusResponse,
        history::HistoryResponse,
        keys::{KeysChanged, KeysOrder, KeysResponse},
        log::LogResponse,
        membership::{MembersResponse, ObservationsResponse},
        procedure::{LeaseOrder, LeaseResponse},
        ring::{
            ApplyRequest, ApplyResponse, Change, ClusterResponse, LocateResponse, PlanRequest,
            PlanResponse, RingResponse,
        },
    },
    event::Event,
    id::{Generation, NodeId},
};
use serde_json::json;

use super::{Node, PATIENT_TIMEOUT, encode, get};
use crate::Result;

/// Longer than the probes of a node take.
const PATHS_TIMEOUT: Duration = Duration::from_secs(8);
/// Events per request.
const EVENTS_PAGE: usize = 200;
/// Log lines per request: the most that a node sends.
const LOG_PAGE: usize = 1000;
const KEYRING: &str = "/api/v1/gossip/keys";

/// Where to continue in the event log of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventMark {
    generation: Generation,
    next: u64,
}

/// Which members to include in the observations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObservationScope {
    All,
    /// Only members with problems.
    Trouble,
}

/// An order that changes the lifecycle of one node.
#[derive(Debug, Clone, PartialEq)]
pub enum Order {
    Drain(DrainOrder),
    Resume(DrainOrder),
    Restart(RestartOrder),
    Standby(StandbyOrder),
    Start(StartOrder),
    Adopt(AdoptOrder),
    Refill(RefillOrder),
}

fn names(status: &StatusResponse) -> (&NodeId, &str) {
    (&status.node.id, &status.cluster.cluster_id)
}

impl Node<'_> {
    /// Status, members and ring.
    pub async fn cluster(self) -> Result<ClusterResponse> {
        self.identified("/api/v1/cluster", |view: &ClusterResponse| {
            names(&view.status)
        })
        .await
    }

    pub async fn status(self) -> Result<StatusResponse> {
        self.identified("/api/v1/status", names).await
    }

    pub async fn members(self) -> Result<MembersResponse> {
        self.identified("/gossip/members", |list: &MembersResponse| {
            (&list.current_node, &list.cluster_id)
        })
        .await
    }

    pub async fn ring(self) -> Result<RingResponse> {
        self.call(get("/api/v1/ring")).await
    }

    pub async fn locate(self, key: &str) -> Result<LocateResponse> {
        self.call(get(format!("/api/v1/ring/locate?key={}", encode(key))))
            .await
    }

    pub async fn observations(self, scope: ObservationScope) -> Result<ObservationsResponse> {
        let path = match scope {
            ObservationScope::All => "/api/v1/observations",
            ObservationScope::Trouble => "/api/v1/observations?only=trouble",
        };
        self.call(get(path)).await
    }

    pub async fn history(self) -> Result<HistoryResponse> {
        self.call(get("/api/v1/history")).await
    }

    /// The figures of all members.
    pub async fn figures(self) -> Result<FiguresResponse> {
        self.call(get("/api/v1/figures")).await
    }

    /// The latest log lines, or those after the line with this number.
    pub async fn log(self, after: Option<u64>) -> Result<LogResponse> {
        let after = after.map_or_else(String::new, |number| format!("&after={number}"));
        self.call(get(format!("/api/v1/log?limit={LOG_PAGE}{after}")))
            .await
    }

    /// The events of this generation after `mark`, and the mark for the next call.
    pub async fn events(
        self,
        generation: Generation,
        mark: EventMark,
    ) -> Result<(Vec<Event>, EventMark)> {
        // event numbers restart with each generation
        let mut next = if mark.generation == generation {
            mark.next
        } else {
            0
        };
        let mut events = Vec::new();
        loop {
            let path = format!("/api/v1/events?since={next}&limit={EVENTS_PAGE}");
            let page: EventsResponse = self.call(get(path)).await?;
            let is_last = page.events.len() < EVENTS_PAGE;
            next = page.next;
            events.extend(page.events);
            if is_last {
                return Ok((events, EventMark { generation, next }));
            }
        }
    }

    /// [`Self::events`] of a node whose generation is unknown.
    pub async fn new_events(self, mark: EventMark) -> Result<(Vec<Event>, EventMark)> {
        let generation = self.status().await?.node.generation;
        self.events(generation, mark).await
    }

    /// Has the node probe the paths to all other members.
    pub async fn try_paths(self) -> Result<PathsResponse> {
        let node = self.with_timeout(PATHS_TIMEOUT);
        node.post("/api/v1/admin/paths", &json!({})).await
    }

    /// Plans a ring change without applying it.
    pub async fn plan(self, change: &Change) -> Result<PlanResponse> {
        let body = PlanRequest {
            change: change.clone(),
        };
        let patient = self.with_timeout(PATIENT_TIMEOUT);
        patient.post("/api/v1/ring/plan", &body).await
    }

    /// Applies a plan; 409 if the ring has changed since it was made. `force` overrides missing disk space.
    pub async fn apply(self, plan_id: &str, force: bool) -> Result<ApplyResponse> {
        let body = ApplyRequest {
            plan_id: plan_id.to_owned(),
            force,
        };
        self.with_timeout(PATIENT_TIMEOUT)
            .post("/api/v1/ring/apply", &body)
            .await
    }

    pub async fn order(self, order: &Order) -> Result<OrderResponse> {
        let (verb, body) = match order {
            Order::Drain(body) => ("drain", json!(body)),
            Order::Resume(body) => ("resume", json!(body)),
            Order::Restart(body) => ("restart", json!(body)),
            Order::Standby(body) => ("standby", json!(body)),
            Order::Start(body) => ("start", json!(body)),
            Order::Adopt(body) => ("adopt", json!(body)),
            Order::Refill(body) => ("refill", json!(body)),
        };
        self.post(&format!("/api/v1/admin/{verb}"), &body).await
    }

    /// Has the node hold new requests for keys; returns when those in flight have ended. Needs a lease.
    pub async fn quiesce(self) -> Result<OrderResponse> {
        let node = self.with_timeout(PATIENT_TIMEOUT);
        node.post("/api/v1/admin/quiesce", &json!({})).await
    }

    pub async fn clear_gossip(self) -> Result<ClearGossipResponse> {
        self.post("/api/v1/admin/clear-gossip", &json!({})).await
    }

    /// Takes, renews or releases the lease of a procedure.
    pub async fn lease(self, order: &LeaseOrder) -> Result<LeaseResponse> {
        self.post("/api/v1/admin/procedure", order).await
    }

    /// Starts anti-entropy for all partitions of the node.
    pub async fn repair(self) -> Result<RepairResponse> {
        self.post("/api/v1/repair", &json!({})).await
    }

    /// Sets the percentage of the time that background jobs get beside clients, until the node restarts.
    pub async fn set_background_share(self, share: u8) -> Result<BackgroundStatus> {
        let order = BackgroundOrder { share };
        self.post("/api/v1/admin/background", &order).await
    }

    /// Succeeds also if the cluster has them already.
    pub async fn enable_redis_databases(self) -> Result<DatabasesResponse> {
        let node = self.with_timeout(PATIENT_TIMEOUT);
        node.post("/api/v1/admin/redis-databases", &json!({})).await
    }

    pub async fn keyring(self) -> Result<KeysResponse> {
        self.call(get(KEYRING)).await
    }

    pub async fn change_keyring(self, order: &KeysOrder) -> Result<KeysChanged> {
        self.post(KEYRING, order).await
    }
}
