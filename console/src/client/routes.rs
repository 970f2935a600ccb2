//! The routes of the daemon, one method each.

use std::time::Duration;

use hyper::Method;
use ringmaster_shared::{
    api::{
        admin::{EventsResponse, PathsResponse},
        data::{DeleteRequest, ListResponse, PutRequest, ReplicasResponse},
        feature::Feature,
        health::StatusResponse,
        history::HistoryResponse,
        log::LogResponse,
        membership::ObservationsResponse,
        ring::{
            ApplyRequest, ApplyResponse, Change, ClusterResponse, PlanRequest, PlanResponse,
            RingResponse,
        },
    },
    context,
    event::Event,
    id::{ClusterId, Generation},
    key::Key,
    version::VersionVector,
};
use serde_json::{Value, json};

use super::{Client, ClientError, PATIENT_TIMEOUT, data_path, encode};
use crate::message::{DataFailure, DataOp, DataOutcome};

/// Longer than a node tries to connect.
const PATHS_TIMEOUT: Duration = Duration::from_secs(5);
/// Events per request.
const EVENTS_PAGE: usize = 200;
/// Log lines per request: the most that a node sends.
const LOG_PAGE: usize = 1000;

/// Where to continue in the event log of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventMark {
    generation: Generation,
    next: u64,
}

/// The condition of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The key is unchanged since the read that returned this context.
    Match(String),
    /// The key has no value.
    Absent,
}

impl Condition {
    /// The header and its value.
    pub fn header(&self) -> (&'static str, String) {
        match self {
            Self::Match(context) => ("if-match", format!("\"{context}\"")),
            Self::Absent => ("if-none-match", "*".to_owned()),
        }
    }
}

/// Which members to include in the observations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObservationScope {
    All,
    /// Only members with problems.
    Trouble,
}

impl Client {
    /// Status, members and ring.
    pub async fn cluster_state(&self, endpoint: &str) -> Result<ClusterResponse, ClientError> {
        self.get(endpoint, "/api/v1/cluster").await
    }

    pub async fn status(&self, endpoint: &str) -> Result<StatusResponse, ClientError> {
        self.get(endpoint, "/api/v1/status").await
    }

    pub async fn history(&self, endpoint: &str) -> Result<HistoryResponse, ClientError> {
        let request = self.get(endpoint, "/api/v1/history");
        self.using(Feature::HISTORY, endpoint, request).await
    }

    /// The latest log lines of a node, or those after the line with this number.
    pub async fn log(
        &self,
        endpoint: &str,
        after: Option<u64>,
    ) -> Result<LogResponse, ClientError> {
        let after = after.map_or_else(String::new, |number| format!("&after={number}"));
        let path = format!("/api/v1/log?limit={LOG_PAGE}{after}");
        self.using(Feature::LOG, endpoint, self.get(endpoint, &path))
            .await
    }

    pub async fn ring(&self, endpoint: &str) -> Result<RingResponse, ClientError> {
        self.get(endpoint, "/api/v1/ring").await
    }

    pub async fn observations(
        &self,
        endpoint: &str,
        which: ObservationScope,
    ) -> Result<ObservationsResponse, ClientError> {
        let path = match which {
            ObservationScope::All => "/api/v1/observations",
            ObservationScope::Trouble => "/api/v1/observations?only=trouble",
        };
        self.get(endpoint, path).await
    }

    /// The events of a node in this generation after `mark`, and the mark for the next call.
    pub async fn events(
        &self,
        endpoint: &str,
        generation: Generation,
        mark: EventMark,
    ) -> Result<(Vec<Event>, EventMark), ClientError> {
        // event numbers restart with each generation
        let same = mark.generation == generation;
        let mut next = if same { mark.next } else { 0 };
        let mut events = Vec::new();
        loop {
            let path = format!("/api/v1/events?since={next}&limit={EVENTS_PAGE}");
            let page: EventsResponse = self.get(endpoint, &path).await?;
            let is_last = page.events.len() < EVENTS_PAGE;
            next = page.next;
            events.extend(page.events);
            if is_last {
                return Ok((events, EventMark { generation, next }));
            }
        }
    }

    /// [`Self::events`] of a node whose generation is unknown.
    pub async fn new_events(
        &self,
        endpoint: &str,
        mark: EventMark,
    ) -> Result<(Vec<Event>, EventMark), ClientError> {
        let generation = self.status(endpoint).await?.node.generation;
        self.events(endpoint, generation, mark).await
    }

    /// The state of each replica of a key.
    pub async fn replicas(
        &self,
        endpoint: &str,
        key: &str,
    ) -> Result<ReplicasResponse, ClientError> {
        let path = format!("{}/replicas", data_path(key));
        self.get(endpoint, &path).await
    }

    /// One operation on data.
    pub async fn data(&self, endpoint: &str, op: &DataOp) -> Result<DataOutcome, ClientError> {
        let client = self.within(PATIENT_TIMEOUT);
        let path = data_path(op.key());
        let written = match op {
            DataOp::Get { .. } => {
                return client.get(endpoint, &path).await.map(DataOutcome::Read);
            }
            DataOp::Put { value, expects, .. } => {
                let body = PutRequest {
                    value: value.clone(),
                    context: None,
                };
                let tag = expects.as_ref().map(Condition::header);
                let tag = tag.as_ref().map(|(name, tag)| (*name, tag.as_str()));
                client
                    .call_if(Method::PUT, endpoint, &path, tag, &body)
                    .await
            }
            DataOp::Delete { expects, .. } => {
                let tag = expects.as_ref().map(Condition::header);
                let tag = tag.as_ref().map(|(name, tag)| (*name, tag.as_str()));
                let body = DeleteRequest::default();
                client
                    .call_if(Method::DELETE, endpoint, &path, tag, &body)
                    .await
            }
        };
        written.map(DataOutcome::Written)
    }

    /// A page of the keys with a prefix.
    pub async fn keys(
        &self,
        endpoint: &str,
        prefix: &str,
        limit: u64,
        cursor: Option<&str>,
    ) -> Result<ListResponse, ClientError> {
        let path = keys_path(prefix, limit, cursor);
        self.within(PATIENT_TIMEOUT).get(endpoint, &path).await
    }

    /// Has a node connect to all other members.
    pub async fn try_paths(&self, endpoint: &str) -> Result<PathsResponse, ClientError> {
        let client = self.within(PATHS_TIMEOUT);
        let body = json!({});
        let request = client.post(endpoint, "/api/v1/admin/paths", &body);
        self.using(Feature::PATHS, endpoint, request).await
    }

    /// Plans a ring change without applying it.
    pub async fn plan(&self, endpoint: &str, change: &Change) -> Result<PlanResponse, ClientError> {
        let body = PlanRequest {
            change: change.clone(),
        };
        let client = self.within(PATIENT_TIMEOUT);
        client.post(endpoint, "/api/v1/ring/plan", &body).await
    }

    /// Applies a plan; 409 if the ring has moved on since it was made.
    pub async fn apply(&self, endpoint: &str, plan_id: &str) -> Result<ApplyResponse, ClientError> {
        let body = ApplyRequest {
            plan_id: plan_id.to_owned(),
        };
        let client = self.within(PATIENT_TIMEOUT);
        client.post(endpoint, "/api/v1/ring/apply", &body).await
    }
}

/// The context of a read that found nothing: the write replaces no version.
pub fn nothing_read(id: &ClusterId, key: &str) -> String {
    let key = Key::new(key);
    key.map_or_else(
        |_| String::new(),
        |key| context::encode(id, &key, &VersionVector::default()),
    )
}

/// The path of a page of keys.
pub fn keys_path(prefix: &str, limit: u64, cursor: Option<&str>) -> String {
    let cursor = cursor.map_or(String::new(), |cursor| format!("&cursor={cursor}"));
    let prefix = encode(prefix);
    format!("/api/v1/data?prefix={prefix}&limit={limit}{cursor}")
}

impl From<ClientError> for DataFailure {
    fn from(error: ClientError) -> Self {
        let message = error.why().to_owned();
        let left = error.side_effect();
        let (status, code, details) = match error {
            ClientError::Unreachable { .. } | ClientError::Unsupported { .. } => {
                (None, None, Value::Null)
            }
            ClientError::Protocol { status, .. } => (Some(status), None, Value::Null),
            ClientError::Refused { status, body, .. } => {
                (Some(status), Some(body.code), body.details)
            }
        };
        Self {
            status,
            code,
            message,
            details,
            left,
        }
    }
}
