//! Reads and writes of keys, the same for every path: admission, the coordinator, context tokens
//! and errors.
//!
//! All waits of a write end by one deadline, which counts from the arrival of its request.

use std::{iter::repeat_n, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use ringd_base::{
    jobs::{Job, Step},
    large::LARGE_BYTES,
    time,
};
use ringd_node::{Node, admission::AdmissionSlot, stage::Running, status::metrics::rates::Kind};
use ringd_replication::change_sets::ChangeSets;
use ringd_replication::coordinator::{
    Abandonment, Condition, Coordinator, ListRequest, Listing, ReadOutcome, ReadResult,
    ReplicationError, Update, Updated, WriteOutcome, WriteRequest, WriteResult,
};
use ringmaster_shared::{
    api::data::{BATCH_MAX, Consistency},
    clock::Now,
    context,
    error::ErrorCode,
    id::ClusterId,
    key::Key,
    member::Lifecycle,
    version::{Value, VersionVector},
};
use tokio::time::Instant;

use super::lifetime::TimeLeft;
use crate::api::{
    body::busy,
    error::{ApiError, ApiResult, not_serving},
    server::client_connection::{SENDING_HALF, arrival},
};

/// Suffix of the `ETag` of raw bytes: to a cache the two forms of a value are different responses. No
/// context contains a dot.
pub const RAW_SUFFIX: &str = ".raw";
/// Smaller pages are for people, and cost little.
const BULK_PAGE_KEYS: usize = 1000;

/// Whether this node accepts client requests.
pub fn serves(node: &Node) -> bool {
    let open = matches!(
        node.lifecycle.get(),
        Lifecycle::Serving | Lifecycle::Recovering
    );
    open && node.running().is_some()
}

/// Refuses a write that has waited for so long that its client may have written the key through another node.
pub fn abandoned() -> ApiError {
    busy("the node was delayed, and the client has closed its side of the connection")
        .because("the client did not wait for the node")
}

/// For an HTTP write that is about to begin. A client may close its sending half and still wait, so that counts only after
/// a delay: in this request (`has_waited`), in one before it, or of the whole process.
pub fn refuse_if_abandoned(node: &Node, has_waited: bool) -> ApiResult<()> {
    let is_abandoned = SENDING_HALF.try_with(|client| {
        if has_waited {
            client.mark_delayed();
        }
        let is_late = client.is_delayed() || node.was_paused();
        is_late && client.has_closed()
    });
    match is_abandoned {
        Ok(true) => Err(abandoned()),
        _ => Ok(()),
    }
}

/// Access to the data through a node that serves clients.
pub struct DataService<'a> {
    node: &'a Node,
    running: Arc<Running>,
    cluster: ClusterId,
    arrived: Instant,
}

impl<'a> DataService<'a> {
    /// Whether the node serves was decided when the request arrived (`forwarding.rs`). A second check
    /// would refuse requests that a drain has to finish.
    pub fn open(node: &'a Node) -> ApiResult<Self> {
        Self::open_since(node, arrival())
    }

    /// For an HTTP request that writes, after its body was read.
    pub fn open_to_write(node: &'a Node) -> ApiResult<Self> {
        let service = Self::open(node)?;
        refuse_if_abandoned(node, false)?;
        Ok(service)
    }

    pub fn open_since(node: &'a Node, arrived: Instant) -> ApiResult<Self> {
        let parts = node.running().zip(node.identity.cluster_id());
        let (running, cluster) = parts.ok_or_else(|| not_serving(node))?;
        Ok(Self {
            node,
            running,
            cluster,
            arrived,
        })
    }

    /// Gives the next part of a request with many keys its own timeout, unless the last one has run out.
    pub fn begin_next_part(&mut self) {
        let now = Instant::now();
        if now < self.deadline() {
            self.arrived = now;
        }
    }

    fn deadline(&self) -> Instant {
        self.arrived + self.timeout()
    }

    /// The process may be paused after [`refuse_if_abandoned`] too, so the coordinator checks again.
    fn abandonment(&self) -> Abandonment {
        let check = SENDING_HALF.try_with(|client| {
            let (was_paused, has_closed) = (self.node.pause_check(), client.close_check());
            Abandonment::when(move || was_paused() && has_closed())
        });
        check.unwrap_or_default()
    }

    pub fn node(&self) -> &'a Node {
        self.node
    }

    pub fn cluster(&self) -> &ClusterId {
        &self.cluster
    }

    pub fn coordinator(&self) -> &Coordinator {
        &self.running.coordinator
    }

    pub fn change_sets(&self) -> &ChangeSets {
        &self.running.change_sets
    }

    /// An admission slot for a read.
    pub fn admission_slot(&self) -> ApiResult<AdmissionSlot> {
        Ok(self.node.admission.enter(0)?)
    }

    pub async fn read(&self, key: &Key, level: Consistency) -> ApiResult<ReadOutcome> {
        let slot = self.admission_slot()?;
        let began = Instant::now();
        let timeout = self.node.config.limits.request_timeout;
        let outcome = self.coordinator().read(key.clone(), level, timeout).await;
        self.count(Kind::Get, began, outcome.as_ref().err());
        // larger values take longer on an idle node too
        let took = began.elapsed();
        let excused = |done: &ReadOutcome| {
            let own = took.saturating_sub(done.waited) / size_factor(&done.record.siblings);
            took.saturating_sub(own)
        };
        release(slot, took, [&outcome], excused);
        outcome.map_err(|error| self.refusal(key, error))
    }

    pub async fn write(&self, mut request: WriteRequest) -> ApiResult<WriteOutcome> {
        request.abandonment = self.abandonment();
        let conditional = request.condition != Condition::Always;
        if conditional && request.consistency == Consistency::One {
            return Err(ApiError::bad_request(
                "a condition needs consistency=quorum or all: one replica cannot tell whether it holds",
            ));
        }
        let bytes = request.value.as_ref().map_or(0, Value::len);
        let slot = self.node.admission.enter(bytes)?;
        let began = Instant::now();
        let key = request.key.clone();
        // the slot is taken until the write has ended, even if the client disconnects before
        let ended = move |result: &WriteResult| release(slot, began.elapsed(), [result], waited);
        let outcome = self
            .coordinator()
            .write_then(request, self.arrived, ended)
            .await;
        self.count(Kind::Put, began, outcome.as_ref().err());
        outcome.map_err(|error| self.refusal(&key, error))
    }

    /// `bytes` are those of the request. The caller must wait for the end, or the admission slot is free too early.
    pub async fn update(
        &self,
        key: &Key,
        update: Arc<dyn Update>,
        bytes: usize,
    ) -> ApiResult<Updated> {
        let (slot, began) = (self.node.admission.enter(bytes)?, Instant::now());
        let outcome = self.update_admitted(key, update).await;
        // the chain of a large value is slow on an idle node too
        let is_large =
            |done: &Updated| done.found.as_ref().map_or(0, Value::len) > bytes.max(LARGE_BYTES);
        if !outcome.as_ref().is_ok_and(is_large) {
            release(slot, began.elapsed(), [&outcome], |done| done.waited);
        }
        Ok(outcome?)
    }

    /// As [`Self::update`], for one of several keys that share an admission slot.
    pub async fn update_admitted(
        &self,
        key: &Key,
        update: Arc<dyn Update>,
    ) -> Result<Updated, ReplicationError> {
        let began = Instant::now();
        let updating = self.coordinator().update(
            key.clone(),
            update,
            self.abandonment(),
            self.arrived,
            self.timeout(),
        );
        let outcome = updating.await;
        self.count(Kind::Put, began, outcome.as_ref().err());
        outcome
    }

    /// For the commands of a client that have shared an update with its first.
    pub fn count_further_writes(&self, began: Instant, writes: usize) {
        self.node.jobs.clients().served(began.elapsed());
        self.count_all(Kind::Put, began, repeat_n(None, writes));
    }

    pub async fn list(&self, request: &ListRequest) -> ApiResult<Listing> {
        let clients = self.node.jobs.clients();
        let is_bulk = request.after.is_some() && request.limit >= BULK_PAGE_KEYS;
        let _step = self.step_if(is_bulk).await;
        let (_slot, began) = (self.admission_slot()?, Instant::now());
        let found = self.coordinator().list(request, self.timeout()).await?;
        if is_bulk {
            clients.served_in_bulk(began.elapsed());
        } else {
            clients.served(began.elapsed());
        }
        Ok(found)
    }

    /// Bulk work waits for its turn while single requests keep the node busy.
    async fn step_if(&self, is_bulk: bool) -> Option<Step<'a>> {
        OptionFuture::from(is_bulk.then(|| self.node.jobs.step(Job::Bulk))).await
    }

    /// For a request that needs the time before its write begins.
    pub async fn time_for_deadlines(&self) -> ApiResult<Now> {
        let _slot = self.admission_slot()?;
        Ok(self
            .coordinator()
            .time_for_deadlines(self.deadline())
            .await?)
    }

    pub async fn renew(
        &self,
        key: &Key,
        condition: Condition,
        ttl: u64,
    ) -> ApiResult<WriteOutcome> {
        let (slot, began) = (self.admission_slot()?, Instant::now());
        let renewing = self
            .coordinator()
            .renew(key.clone(), condition, ttl, self.deadline());
        let outcome = renewing.await;
        release(slot, began.elapsed(), [&outcome], waited);
        self.count(Kind::Put, began, outcome.as_ref().err());
        outcome.map_err(|error| match error {
            ReplicationError::Precondition { present: false, .. } => {
                ApiError::new(ErrorCode::KeyNotFound, "key not found").detail("key", key.as_str())
            }
            error => self.refusal(key, error),
        })
    }

    /// Reads the keys together. `None` for a key that has to be read alone.
    pub async fn read_batch(
        &self,
        keys: &[Key],
        level: Consistency,
    ) -> ApiResult<Vec<Option<ApiResult<ReadOutcome>>>> {
        let slot = self.node.admission.enter_batch(keys.len(), 0)?;
        let began = Instant::now();
        let reading = self.coordinator().read_batch(keys, level, self.timeout());
        let results = reading.await?;
        release(slot, began.elapsed(), results.iter().flatten(), |done| {
            done.waited
        });
        let answered = results.iter().flatten();
        self.node.jobs.clients().served_in_bulk(began.elapsed());
        self.count_all(Kind::Get, began, answered.map(|r| r.as_ref().err()));
        let judge = |(result, key): (Option<ReadResult>, &Key)| {
            Some(result?.map_err(|error| self.refusal(key, error)))
        };
        Ok(results.into_iter().zip(keys).map(judge).collect())
    }

    /// Writes small values of different keys together, or deletes them.
    pub async fn write_batch(
        &self,
        mut requests: Vec<WriteRequest>,
    ) -> ApiResult<Vec<ApiResult<WriteOutcome>>> {
        let deletes = requests.iter().filter(|request| request.value.is_none());
        let _step = self.step_if(deletes.count() == BATCH_MAX).await;
        let abandonment = self.abandonment();
        for request in &mut requests {
            request.abandonment = abandonment.clone();
        }
        let values = requests.iter().filter_map(|request| request.value.as_ref());
        let bytes = values.map(Value::len).sum();
        let slot = self.node.admission.enter_batch(requests.len(), bytes)?;
        let began = Instant::now();
        let keys: Vec<Key> = requests.iter().map(|request| request.key.clone()).collect();
        let ended = move |results: &[WriteResult]| release(slot, began.elapsed(), results, waited);
        let results = self
            .coordinator()
            .write_batch_then(requests, self.arrived, ended)
            .await?;
        self.node.jobs.clients().served_in_bulk(began.elapsed());
        self.count_all(Kind::Put, began, results.iter().map(|r| r.as_ref().err()));
        let judge = |(result, key): (WriteResult, &Key)| result.map_err(|e| self.refusal(key, e));
        Ok(results.into_iter().zip(&keys).map(judge).collect())
    }

    pub fn timeout(&self) -> Duration {
        self.node.config.limits.request_timeout
    }

    /// Failures are counted where they become a response: in `framing`, or for the key of a batch.
    fn count(&self, kind: Kind, began: Instant, error: Option<&ReplicationError>) {
        self.node.jobs.clients().served(began.elapsed());
        self.count_all(kind, began, [error].into_iter());
    }

    fn count_all<'e>(
        &self,
        kind: Kind,
        began: Instant,
        errors: impl Iterator<Item = Option<&'e ReplicationError>>,
    ) {
        let (now_s, took) = (time::unix_ms() / 1000, began.elapsed());
        self.node
            .admission
            .set_distance(self.coordinator().distance());
        for _ in errors.filter(|error| error.is_none_or(is_answer)) {
            self.node.metrics.rates.record(now_s, kind, took);
        }
    }

    pub fn time_left(&self, value: &Value) -> Option<TimeLeft> {
        Some(TimeLeft::until(self.coordinator(), value.deadline()?))
    }

    /// Encodes a clock as a context token.
    pub fn token(&self, key: &Key, seen: &VersionVector) -> String {
        token(&self.cluster, key, seen)
    }

    /// Decodes a context token. Clients may take it from an `ETag`, with the suffix of raw bytes.
    pub fn seen(&self, key: &Key, token: &str) -> ApiResult<VersionVector> {
        let token = token.strip_suffix(RAW_SUFFIX).unwrap_or(token);
        context::decode(&self.cluster, key, token)
            .map_err(|e| ApiError::new(ErrorCode::BadContext, e.to_string()))
    }

    /// The error, with the current context of the key if it is known.
    fn refusal(&self, key: &Key, error: ReplicationError) -> ApiError {
        let clock = match &error {
            ReplicationError::Precondition { clock, .. }
            | ReplicationError::Siblings { clock, .. } => Some(clock.clone()),
            _ => None,
        };
        let answer = ApiError::from(error);
        match clock.filter(|clock| !clock.is_empty()) {
            Some(clock) => answer.detail("context", self.token(key, &clock)),
            None => answer,
        }
    }
}

pub fn token(cluster: &ClusterId, key: &Key, seen: &VersionVector) -> String {
    context::encode(cluster, key, &seen.clone().without_decision())
}

/// Frees the slot of a request, and reports its time to admission control, without the part that is `excused`. A quick
/// refusal says nothing about the load, and is not reported.
fn release<'r, T: 'r>(
    slot: AdmissionSlot,
    took: Duration,
    results: impl IntoIterator<Item = &'r Result<T, ReplicationError>>,
    excused: impl Fn(&T) -> Duration,
) {
    let excused = results.into_iter().filter_map(|result| match result {
        Ok(done) => Some(excused(done)),
        Err(error @ ReplicationError::Deadline { .. }) if !error.is_contention() => {
            Some(Duration::ZERO)
        }
        Err(_) => None,
    });
    if let Some(excused) = excused.max() {
        slot.ended(took.saturating_sub(excused));
    }
}

/// Waiting for other writes of the same key says nothing about the load.
fn waited(done: &WriteOutcome) -> Duration {
    done.waited
}

/// Whether the client asked for something that the key does not allow, which another node would say as well.
fn is_answer(error: &ReplicationError) -> bool {
    use ReplicationError::{NoDeadline, Precondition, Siblings};
    matches!(error, Precondition { .. } | Siblings { .. } | NoDeadline)
}

/// How many times as long as a small read one of these values may take.
fn size_factor(siblings: &[ringmaster_shared::version::Sibling]) -> u32 {
    let values = siblings.iter().filter_map(|s| s.value.as_ref());
    let bytes: usize = values.map(Value::len).sum();
    1 + u32::try_from(bytes / (256 * 1024)).unwrap_or(u32::MAX - 1)
}
