//! The hidden keys of change sets, and their reads and writes. They are replicated like any other key.
//!
//! | key below `HIDDEN_PREFIX/CLUSTER_ID/` | value |
//! |---|---|
//! | `register` | the [`Register`] |
//! | `records/ID` | a [`Record`] |
//! | `keys/ID` | the [`PlanKeys`] of a plan that is complete |
//! | `parts/ID/NUMBER` | a part of the plan |
//!
//! The cluster's ID keeps the keys of a merged cluster apart.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use ringmaster_shared::{
    api::data::{BATCH_MAX, Consistency::Quorum, LIST_PAGE_MAX},
    clock::Now,
    id::ClusterId,
    key::{HIDDEN_PREFIX, Key},
    version::{self, Value, ValueType},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;

use super::{
    ChangeSetError, Line, Record, Result,
    plan::PlanKeys,
    register::{Register, overlap},
};
use crate::{
    context::ReplicationContext,
    coordinator::{
        Abandonment, Condition, Coordinator, ListRequest, Listing, ReplicationError, Scope, Update,
        WriteRequest, value_of,
    },
};

pub(super) const RECORDS: &str = "records/";
pub(super) const PLAN_KEYS: &str = "keys/";
pub(super) const PARTS: &str = "parts/";

/// Cheap to clone.
#[derive(Clone)]
pub struct Ledger {
    pub(crate) coordinator: Coordinator,
    /// Of each read and write.
    pub(super) timeout: Duration,
    pub(super) root: Arc<str>,
    known: Arc<Mutex<Known>>,
}

/// The latest results, so that they are decoded only once.
#[derive(Default)]
struct Known {
    text: Bytes,
    register: Arc<Register>,
    plans: Plans,
}

/// The keys of change sets that are being applied, by their IDs.
pub(crate) type Plans = HashMap<String, Arc<PlanKeys>>;

fn damaged(why: impl fmt::Display) -> ChangeSetError {
    ChangeSetError::Damaged(why.to_string())
}

fn decode<T: DeserializeOwned>(value: Option<&Value>) -> Result<Option<T>> {
    let decoded = value.map(|value| serde_json::from_slice(value.bytes()));
    decoded.transpose().map_err(damaged)
}

fn encode(document: &impl Serialize, deadline: Option<u64>) -> Result<Value> {
    let text = serde_json::to_vec(document).map_err(damaged)?;
    Ok(Value::new(ValueType::Json, text.into(), deadline))
}

/// An update by a pure function of the old value.
struct Edit<F>(F);

impl<F> fmt::Debug for Edit<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Edit")
    }
}

impl<F: Fn(Option<&Value>) -> Option<Value> + Send + Sync> Update for Edit<F> {
    fn apply(&self, held: Option<&Value>, _: Now) -> (Option<Value>, bool) {
        (self.0(held), false)
    }

    fn scope(&self) -> Scope {
        Scope::Store
    }

    fn may_set_deadline(&self) -> bool {
        false
    }
}

impl Ledger {
    pub fn new(coordinator: Coordinator, cluster: &ClusterId, timeout: Duration) -> Self {
        Self {
            coordinator,
            timeout,
            root: format!("{HIDDEN_PREFIX}{cluster}/").into(),
            known: Arc::default(),
        }
    }

    pub(super) fn context(&self) -> &ReplicationContext {
        self.coordinator.context()
    }

    pub(super) fn key(&self, folder: &str, name: impl fmt::Display) -> Result<Key> {
        Key::new(&format!("{}{folder}{name}", self.root)).map_err(|_| ChangeSetError::Unknown)
    }

    fn register_key(&self) -> Result<Key> {
        self.key("", "register")
    }

    async fn read(&self, key: &Key) -> Result<Option<Value>> {
        let read = self.coordinator.read_in_background(key, self.timeout);
        Ok(value_of(&read.await?.record).cloned())
    }

    async fn write(&self, key: Key, value: Value, condition: Condition) -> Result<()> {
        let request = WriteRequest {
            condition,
            ..WriteRequest::plain(key, Some(value), self.timeout)
        };
        self.coordinator.write(request).await?;
        Ok(())
    }

    /// Changes a document atomically, and returns the result of `change`. A value that cannot be decoded stays.
    async fn edit<T: Serialize + DeserializeOwned + Clone + PartialEq, R>(
        &self,
        key: Key,
        change: impl Fn(&mut Option<T>) -> R + Send + Sync + 'static,
    ) -> Result<R> {
        let edited = Arc::new(move |held: Option<&Value>| {
            let old = decode::<T>(held)?;
            let mut new = old.clone();
            let result = change(&mut new);
            let new = new.filter(|new| Some(new) != old.as_ref());
            let value = new.map(|new| encode(&new, held.and_then(Value::deadline)));
            Result::Ok((value.transpose()?, result))
        });
        let next = edited.clone();
        let update = Arc::new(Edit(move |held: Option<&Value>| {
            let new = next(held).ok().and_then(|(value, _)| value);
            new.or_else(|| held.cloned())
        }));
        let (stays, now) = (Abandonment::default(), Instant::now());
        let updating = self
            .coordinator
            .update(key, update, stays, now, self.timeout);
        Ok(edited(updating.await?.found.as_ref())?.1)
    }

    pub(crate) async fn register(&self) -> Result<Arc<Register>> {
        let value = self.read(&self.register_key()?).await?;
        let text = value
            .as_ref()
            .map(Value::bytes)
            .cloned()
            .unwrap_or_default();
        let mut known = self.known.lock();
        if known.text != text {
            let register: Register = decode(value.as_ref())?.unwrap_or_default();
            let is_needed = |id: &String| register.applying_with_id(id).is_some();
            known.plans.retain(|id, _| is_needed(id));
            (known.text, known.register) = (text, Arc::new(register));
        }
        Ok(known.register.clone())
    }

    /// The result of some earlier [`Self::register`], or an empty one.
    pub(super) fn earlier_register(&self) -> Arc<Register> {
        self.known.lock().register.clone()
    }

    /// This node's copy, if it is a replica. It may be behind.
    pub(super) async fn local_register(&self) -> Option<Register> {
        let (store, key) = (
            self.context().replica.store.clone(),
            self.register_key().ok()?,
        );
        let stored = tokio::task::spawn_blocking(move || store.get(&key));
        decode(value_of(&stored.await.ok()?.ok()??)).ok()?
    }

    /// The register, and the keys of the plans that are being applied to these prefixes, as far as they can be read.
    pub(crate) async fn register_with_plans(
        &self,
        prefixes: &[String],
    ) -> Result<(Arc<Register>, Plans)> {
        let (register, mut plans) = (self.register().await?, Plans::new());
        for (entry, commit) in register.applying() {
            if !prefixes.iter().any(|own| overlap(own, &entry.prefix)) {
                continue;
            }
            let mut keys = self.known.lock().plans.get(&commit.id).cloned();
            if keys.is_none() {
                keys = self
                    .plan_keys(&commit.id)
                    .await
                    .ok()
                    .flatten()
                    .map(Arc::new);
            }
            if let Some(keys) = keys {
                plans.insert(commit.id.clone(), keys.clone());
                self.known.lock().plans.insert(commit.id.clone(), keys);
            }
        }
        Ok((register, plans))
    }

    pub(super) async fn edit_register<R>(
        &self,
        change: impl Fn(&mut Register) -> R + Send + Sync + 'static,
    ) -> Result<R> {
        let change = move |held: &mut Option<Register>| change(held.get_or_insert_default());
        self.edit(self.register_key()?, change).await
    }

    pub async fn record(&self, id: &str) -> Result<Option<Record>> {
        decode(self.read(&self.key(RECORDS, id)?).await?.as_ref())
    }

    /// Returns `false` if a record has its ID.
    pub(super) async fn create_record(&self, record: &Record) -> Result<bool> {
        let value = encode(record, Some(record.expires_at))?;
        self.create(self.key(RECORDS, record.id())?, value).await
    }

    async fn create(&self, key: Key, value: Value) -> Result<bool> {
        match self.write(key, value, Condition::Absent).await {
            Err(ChangeSetError::Replication(ReplicationError::Precondition { .. })) => Ok(false),
            written => written.map(|()| true),
        }
    }

    /// Returns the changed record, or `None` if it does not exist.
    pub(super) async fn edit_record(
        &self,
        id: &str,
        change: impl Fn(&mut Record) + Send + Sync + 'static,
    ) -> Result<Option<Record>> {
        let change = move |held: &mut Option<Record>| {
            held.iter_mut().for_each(&change);
            held.clone()
        };
        self.edit(self.key(RECORDS, id)?, change).await
    }

    /// The register, and then all records, the latest first.
    pub(super) async fn records(&self) -> Result<(Arc<Register>, Vec<Record>)> {
        let (register, mut records) = (self.register().await?, Vec::<Record>::new());
        let request = ListRequest {
            values: true,
            ..self.listing_of(RECORDS)
        };
        for stored in self.list(request).await?.records {
            records.extend(decode(value_of(&stored))?);
        }
        records.sort_by_cached_key(|record| std::cmp::Reverse(record.position(&register)));
        Ok((register, records))
    }

    pub async fn part(&self, id: &str, part: u32) -> Result<Option<Vec<Line>>> {
        let value = self.read(&self.key(PARTS, format!("{id}/{part}"))?).await?;
        let lines = value.map(|value| postcard::from_bytes(value.bytes()));
        lines.transpose().map_err(damaged)
    }

    /// Returns `false` if the part exists. A late repetition of an upload would otherwise replace the old values.
    pub(super) async fn create_part(
        &self,
        record: &Record,
        part: u32,
        lines: &[Line],
    ) -> Result<bool> {
        let key = self.key(PARTS, format!("{}/{part}", record.id()))?;
        let bytes = postcard::to_stdvec(lines).map_err(damaged)?;
        let value = Value::Raw(bytes.into()).until(record.plan_expires_at());
        self.create(key, value).await
    }

    pub(super) async fn plan_keys(&self, id: &str) -> Result<Option<PlanKeys>> {
        let value = self.read(&self.key(PLAN_KEYS, id)?).await?;
        Ok(value.map(|value| PlanKeys::decode(value.bytes())))
    }

    pub(super) async fn create_plan_keys(&self, record: &Record, keys: &PlanKeys) -> Result<()> {
        let value = Value::Raw(keys.encode()).until(record.plan_expires_at());
        self.write(self.key(PLAN_KEYS, record.id())?, value, Condition::Always)
            .await
    }

    pub(super) fn listing_of(&self, folder: &str) -> ListRequest {
        ListRequest {
            prefix: format!("{}{folder}", self.root),
            limit: LIST_PAGE_MAX,
            shows_hidden: true,
            ..ListRequest::default()
        }
    }

    /// All pages as one.
    pub(super) async fn list(&self, mut request: ListRequest) -> Result<Listing> {
        let mut all = Listing::default();
        loop {
            let page = self.coordinator.list(&request, self.timeout).await?;
            all.keys.extend(page.keys);
            all.records.extend(page.records);
            all.folders.extend(page.folders);
            request.after = page.after;
            if request.after.is_none() {
                return Ok(all);
            }
        }
    }

    pub(super) async fn delete(&self, keys: &[Key]) -> Result<()> {
        for keys in keys.chunks(BATCH_MAX) {
            let delete = |key: &Key| WriteRequest::plain(key.clone(), None, self.timeout);
            let deletes = keys.iter().map(delete).collect();
            let deleting = self
                .coordinator
                .write_batch_then(deletes, Instant::now(), |_| {});
            for result in deleting.await? {
                result?;
            }
        }
        Ok(())
    }

    /// Passes the record of each of these users' keys to `each`, in their order, until that returns `false`.
    pub(super) async fn read_each(
        &self,
        keys: &[Key],
        mut each: impl FnMut(&version::Record) -> bool,
    ) -> Result<()> {
        let reads = self.coordinator.read_batch(keys, Quorum, self.timeout);
        for (key, read) in keys.iter().zip(reads.await?) {
            let read = match read {
                Some(read) => read,
                None => {
                    self.coordinator
                        .read(key.clone(), Quorum, self.timeout)
                        .await
                }
            };
            if !each(&read?.record) {
                break;
            }
        }
        Ok(())
    }
}
