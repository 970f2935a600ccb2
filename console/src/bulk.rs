//! Reads and writes many keys, through any node.
//!
//! - A request that fails is repeated, at the next node, until [`PATIENCE`] has passed. So the end of one node
//!   is not noticed.
//! - Few requests are in flight, and a busy node is left alone for a moment: clients come first.

mod reading;
mod restoring;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::Context;
use ringmaster_shared::{error::ErrorCode, id::ClusterId};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep};

use crate::{
    client::{Client, ClientError, Content, PATIENT_TIMEOUT, data_path},
    output::report,
};

pub use reading::{Extent, Found, Page};
pub use restoring::{Saved, Tally, is_same};

/// Requests in flight.
pub const AT_ONCE: usize = 4;
/// How long a request is repeated, and after one has timed out, each further one.
const PATIENCE: Duration = Duration::from_secs(60);
const PATIENCE_AFTERWARDS: Duration = Duration::from_secs(1);
/// After this time the reason for the wait is reported.
const SILENT: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A cluster whose keys are read or written. Clones share what they learn.
#[derive(Debug, Clone)]
pub struct Cluster {
    client: Client,
    endpoints: Arc<[String]>,
    /// Index of the endpoint that answered last.
    current: Arc<AtomicUsize>,
    /// Whether a request was repeated in vain.
    is_hopeless: Arc<AtomicBool>,
}

impl Cluster {
    pub fn new(client: &Client, endpoints: &[String]) -> Self {
        Self {
            client: client.within(PATIENT_TIMEOUT),
            endpoints: endpoints.into(),
            current: Arc::default(),
            is_hopeless: Arc::default(),
        }
    }

    pub async fn id(&self) -> anyhow::Result<ClusterId> {
        let status = self.client.first(&self.endpoints, |endpoint| async move {
            self.client.status(&endpoint).await
        });
        let id = status.await?.cluster.cluster_id;
        ClusterId::new(&id).context("the node is in no cluster")
    }

    /// Reads a path, at whichever node answers.
    async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        let mut attempts = Attempts::of(self);
        loop {
            let answer = self.client.get(attempts.endpoint(), path).await;
            if let Some(answer) = attempts.judge(answer).await {
                return answer;
            }
        }
    }

    /// The same for a POST that changes nothing.
    async fn query<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, ClientError> {
        let mut attempts = Attempts::of(self);
        loop {
            let answer = self.client.post(attempts.endpoint(), path, body).await;
            if let Some(answer) = attempts.judge(answer).await {
                return answer;
            }
        }
    }

    /// The same for a value whose form matters.
    async fn content(&self, key: &str) -> Result<Content, ClientError> {
        let path = data_path(key);
        let mut attempts = Attempts::of(self);
        loop {
            let answer = self.client.content(attempts.endpoint(), &path).await;
            if let Some(answer) = attempts.judge(answer).await {
                return answer;
            }
        }
    }

    /// Sends a request that must not be repeated blindly, to the node that answered last.
    async fn once<T>(
        &self,
        send: impl AsyncFn(&Client, &str) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let at = self.current.load(Ordering::Relaxed);
        let answer = send(&self.client, self.endpoint(at)).await;
        if answer.as_ref().is_err_and(may_pass) {
            self.leave(at);
        }
        answer
    }

    fn pauses(&self) -> Pauses {
        let patience = if self.is_hopeless.load(Ordering::Relaxed) {
            PATIENCE_AFTERWARDS
        } else {
            PATIENCE
        };
        Pauses {
            began: Instant::now(),
            next: PAUSE_MIN,
            patience,
            is_reported: false,
            is_hopeless: self.is_hopeless.clone(),
        }
    }

    fn endpoint(&self, at: usize) -> &str {
        &self.endpoints[at % self.endpoints.len()]
    }

    /// Has the next request go to another node, unless one has moved on already.
    fn leave(&self, at: usize) {
        let order = Ordering::Relaxed;
        let next = at.wrapping_add(1);
        let _ = self.current.compare_exchange(at, next, order, order);
    }
}

/// One request that is repeated, each time at another node.
struct Attempts<'a> {
    cluster: &'a Cluster,
    at: usize,
    pauses: Pauses,
    /// The most informative one.
    error: ClientError,
}

impl<'a> Attempts<'a> {
    fn of(cluster: &'a Cluster) -> Self {
        Self {
            cluster,
            at: cluster.current.load(Ordering::Relaxed),
            pauses: cluster.pauses(),
            error: ClientError::no_endpoint(),
        }
    }

    fn endpoint(&self) -> &'a str {
        self.cluster.endpoint(self.at)
    }

    /// The final answer; `None` after a pause if the request is to be repeated.
    async fn judge<T>(&mut self, answer: Result<T, ClientError>) -> Option<Result<T, ClientError>> {
        match answer {
            Err(error) if may_pass(&error) => self.error.keep_more_informative(error),
            answer => return Some(answer),
        }
        if self.pauses.is_over() {
            return Some(Err(self.error.clone()));
        }
        self.cluster.leave(self.at);
        self.pauses.pause(&self.error.to_string()).await;
        self.at = self.cluster.current.load(Ordering::Relaxed);
        None
    }
}

/// Whether the same request may succeed later, or at another node.
fn may_pass(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable { .. } => true,
        ClientError::Unsupported { .. } => false,
        ClientError::Protocol { status, .. } => *status >= 500,
        ClientError::Refused { body, .. } => {
            is_temporary(body.code.http_status()) && body.code != ErrorCode::ReadOnly
        }
    }
}

fn is_temporary(status: u16) -> bool {
    matches!(status, 408 | 429 | 500..)
}

/// Pauses between attempts, each twice as long as the one before.
struct Pauses {
    began: Instant,
    next: Duration,
    patience: Duration,
    is_reported: bool,
    is_hopeless: Arc<AtomicBool>,
}

impl Pauses {
    fn is_over(&self) -> bool {
        let is_over = self.began.elapsed() >= self.patience;
        self.is_hopeless.fetch_or(is_over, Ordering::Relaxed);
        is_over
    }

    async fn pause(&mut self, why: &str) {
        if self.began.elapsed() >= SILENT && !std::mem::replace(&mut self.is_reported, true) {
            report!("trying again for {} s: {why}", self.patience.as_secs());
        }
        sleep(self.next).await;
        self.next = (self.next * 2).min(PAUSE_MAX);
    }
}
