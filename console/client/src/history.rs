//! The history of keys, and reverts. The cluster keeps it for the prefixes in its setting `history.prefixes`.
//!
//! A revert has two steps, so that it never overwrites a change that its preview did not show:
//!
//! ```no_run
//! # async fn example(client: ringmaster_client::Client, time: jiff::Timestamp) -> ringmaster_client::Result<()> {
//! use ringmaster_client::history::{Keys, Planned, Step};
//!
//! let mut query = Step::query(Keys::Prefix("config/".into()), time);
//! loop {
//!     let page = client.history(&query).await?;
//!     assert!(page.coverage.complete_since.is_some_and(|since| since <= time));
//!     for key in page.keys {
//!         if let Planned::Restore(step) = Step::plan(key, time, &page.coverage) {
//!             println!("{}: {:?}", step.key(), client.revert(&step).await?);
//!         }
//!     }
//!     query.after = page.next;
//!     if query.after.is_none() {
//!         return Ok(());
//!     }
//! }
//! # }
//! ```

use jiff::{SignedDuration, Timestamp};
pub use ringmaster_shared::api::versions::{
    ChangeKind, Coverage, Gap, KeyHistory, KeyVersion, Keys, PastState, PurgeResponse,
    VersionsQuery, VersionsResponse,
};
use ringmaster_shared::{
    api::change_sets::{PlannedValue, PlannedWrite},
    json_text::JsonText,
    version::ValueType,
};
use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::{
    Client, Error, ErrorCode, Result,
    call::Call,
    lock::is_lock_value,
    node::{Condition, Mutation, PAGE_MAX},
    retry::Effect,
    value::Content,
};

/// Each further one means that tombstone GC has changed the context again.
const ATTEMPTS: usize = 4;
/// So many versions of a key reach behind the failed attempts of its revert.
const RECENT_VERSIONS: usize = 16;

/// The write that puts one key back. It can be stored, and applied later.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    key: String,
    /// The context that the preview read.
    context: String,
    /// For a key that had no value at the preview: the time of its last change. Its context does not show later ones,
    /// because tombstone GC resets it.
    deleted_at: Option<Timestamp>,
    /// The time of the preview. `None` if its history was complete for no time, which the caller has accepted.
    seen_at: Option<Timestamp>,
    /// `None` deletes the key.
    target: Option<Target>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Target {
    value: JsonText,
    raw: ValueType,
}

/// What a revert has to do with one key.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Planned {
    /// It is as it was.
    Equal,
    /// It had another value.
    Restore(Step),
    /// It had no value, and has one now.
    Delete(Step),
    /// It cannot be reverted.
    Skip(Skip),
}

/// Why a key cannot be reverted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Skip {
    /// It is a lock, which belongs to a running process.
    Lock,
    /// Its value had a TTL.
    Expiring,
    /// A purge has removed its value.
    Purged,
    /// Its value came from a write that failed, and may never have taken effect.
    OutcomeUnknown,
    /// The history does not reach back to its value of that time.
    Unknown,
    /// No quorum of its replicas has answered.
    Unreadable,
    /// It was changed again after the changes that the revert undoes.
    ChangedLater,
}

/// How the revert of a key has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reverted {
    /// The step has written the key.
    Done,
    /// The key was as the step leaves it, as after an earlier attempt.
    Already,
    /// The key has changed since the preview, or the history cannot rule that out any more. It stays as it is.
    Changed,
}

impl Target {
    fn of(version: &KeyVersion) -> Option<Self> {
        Some(Self {
            value: version.value.clone()?,
            raw: version.raw.unwrap_or_default(),
        })
    }
}

/// The versions that the key has, the winner first.
fn current(history: &KeyHistory) -> impl Iterator<Item = &KeyVersion> {
    let all = history.versions.iter().chain(&history.before);
    all.filter(|version| version.current && history.exists)
}

fn holds(history: &KeyHistory, target: Option<&Target>) -> bool {
    match current(history).collect::<Vec<_>>()[..] {
        [only] => {
            target.is_some() && only.expires_at.is_none() && Target::of(only).as_ref() == target
        }
        _ => !history.exists && target.is_none(),
    }
}

impl Step {
    /// The query for the first page of the preview of a revert to the time `to`.
    pub fn query(keys: Keys, to: Timestamp) -> VersionsQuery {
        VersionsQuery {
            since: Some(to),
            limit: Some(PAGE_MAX as usize),
            // the second one reveals siblings
            versions: Some(2),
            values: true,
            ..VersionsQuery::of(keys)
        }
    }

    /// For a key in the response to [`Step::query`].
    pub fn plan(history: KeyHistory, to: Timestamp, coverage: &Coverage) -> Planned {
        let Some(newest) = history.versions.first() else {
            return history
                .context
                .map_or(Planned::Skip(Skip::Unreadable), |_| Planned::Equal);
        };
        let then = history.before.as_ref();
        let state = history.state_before.unwrap_or(PastState::Unknown);
        let then = then.filter(|version| version.expires_at.is_none());
        let target = then.and_then(Target::of);
        let mut values = current(&history)
            .chain(then)
            .filter_map(|version| version.value.as_ref());
        let skip = match then {
            _ if history.context.is_none() => Some(Skip::Unreadable),
            _ if values.any(is_lock_value) => Some(Skip::Lock),
            Some(then) if then.purged => Some(Skip::Purged),
            _ if state == PastState::Expiring => Some(Skip::Expiring),
            _ if state == PastState::Unknown => Some(Skip::Unknown),
            _ if holds(&history, target.as_ref()) => return Planned::Equal,
            // unless the time names this very version
            Some(then) if then.outcome_unknown && to.duration_since(then.at).as_millis() > 0 => {
                Some(Skip::OutcomeUnknown)
            }
            _ => None,
        };
        drop(values);
        if let Some(skip) = skip {
            return Planned::Skip(skip);
        }
        let step = Self {
            deleted_at: (!history.exists).then_some(newest.at),
            seen_at: coverage
                .complete_since
                .map(|since| since.max(coverage.read_at)),
            context: history.context.unwrap_or_default(),
            key: history.key,
            target,
        };
        if step.deletes() {
            Planned::Delete(step)
        } else {
            Planned::Restore(step)
        }
    }

    /// Whether the key had no value at the preview, and has certainly not been written since.
    fn is_still_deleted(&self, now: &KeyHistory, coverage: &Coverage) -> bool {
        // an attempt of this step that has failed or still runs; writing the same value again overwrites nothing
        let is_attempt = |version: &&KeyVersion| {
            !version.current
                && version.expires_at.is_none()
                && self.target.is_some()
                && Target::of(version) == self.target
        };
        let last = now.versions.iter().find(|version| !is_attempt(version));
        let has_same_tombstone =
            last.is_some_and(|last| last.current) && now.context.as_ref() == Some(&self.context);
        let is_complete = self
            .seen_at
            .is_none_or(|seen| coverage.complete_since.is_some_and(|since| since <= seen));
        let is_unchanged = |deleted_at| {
            has_same_tombstone
                || (is_complete && last.map_or(!now.more, |last| last.at <= deleted_at))
        };
        !now.exists && self.deleted_at.is_some_and(is_unchanged)
    }

    fn recent_versions(&self) -> VersionsQuery {
        VersionsQuery {
            versions: Some(RECENT_VERSIONS),
            values: true,
            ..VersionsQuery::of(Keys::Key(self.key.clone()))
        }
    }

    /// The key that it writes.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// See [`crate::admin`].
    #[doc(hidden)]
    pub fn content(&self) -> Option<Content> {
        self.target.clone().map(|to| Content::of(to.value, to.raw))
    }

    /// Whether it deletes its key.
    pub fn deletes(&self) -> bool {
        self.target.is_none()
    }

    /// Whether its key had no value at the preview.
    #[doc(hidden)]
    pub fn was_absent(&self) -> bool {
        self.deleted_at.is_some()
    }
}

impl Client {
    /// A page of the history of a key or prefix.
    pub async fn history(&self, query: &VersionsQuery) -> Result<VersionsResponse> {
        // a second node would have all members read their journals again
        let call = Call::new(self);
        let round = || self.hold(&call, call.order(), |node| node.key_history(query));
        call.run(Effect::Reads, round).await
    }

    /// Removes the values of these keys from the journals of all members. It fails if a member may still have them.
    pub async fn purge_history(&self, keys: &Keys) -> Result<PurgeResponse> {
        self.write(|node| node.purge_history(keys)).await
    }

    /// Puts one key back, unless it has changed since the preview. After any error, the call can be repeated.
    pub async fn revert(&self, step: &Step) -> Result<Reverted> {
        let mut context = step.deleted_at.is_none().then(|| step.context.clone());
        for _ in 0..ATTEMPTS {
            if let Some(context) = context.take() {
                let mutation = Mutation {
                    value: step.content(),
                    ..Mutation::default()
                }
                .with_condition(Some(Condition::Match(context)));
                match self
                    .write(|node| node.write::<IgnoredAny>(&step.key, &mutation))
                    .await
                {
                    Err(error) if error.is(ErrorCode::PreconditionFailed) => {}
                    written => return written.map(|_| Reverted::Done),
                }
            }
            let mut found = self.history(&step.recent_versions()).await?;
            let Some(now) = found.keys.pop().filter(|now| now.context.is_some()) else {
                // for the reason
                self.read(|node| node.versions(&step.key)).await?;
                continue;
            };
            if holds(&now, step.target.as_ref()) {
                return Ok(Reverted::Already);
            }
            if !step.is_still_deleted(&now, &found.coverage) {
                return Ok(Reverted::Changed);
            }
            context = now.context;
        }
        Err(Error::invalid(format!(
            "{:?} kept changing, or no quorum responded; try again",
            step.key
        )))
    }
}

/// See [`crate::admin`].
#[doc(hidden)]
impl Client {
    /// For each step whose key is still deleted, its present context. One query serves all.
    async fn contexts_of_deleted(
        &self,
        prefix: &str,
        after: Option<&str>,
        steps: &[Step],
    ) -> Result<Vec<Option<String>>> {
        let mut contexts = vec![None; steps.len()];
        let deleted = || {
            steps
                .iter()
                .filter_map(|step| Some((step.deleted_at?, &step.key)))
        };
        let (Some((first, _)), Some((_, last))) = (deleted().min(), deleted().next_back()) else {
            return Ok(contexts);
        };
        let mut query = VersionsQuery {
            since: first.checked_sub(SignedDuration::from_nanos(1)).ok(),
            after: after.map(str::to_owned),
            limit: Some(steps.len().min(PAGE_MAX as usize)),
            versions: Some(RECENT_VERSIONS),
            values: true,
            ..VersionsQuery::of(Keys::Prefix(prefix.to_owned()))
        };
        loop {
            let page = self.history(&query).await?;
            for now in page.keys {
                if let Ok(at) = steps.binary_search_by(|step| step.key.cmp(&now.key))
                    && steps[at].is_still_deleted(&now, &page.coverage)
                {
                    contexts[at] = now.context;
                }
            }
            query.after = page.next.filter(|next| next < last);
            if query.after.is_none() {
                return Ok(contexts);
            }
        }
    }

    /// The steps as writes of a change set, each with whether its key may be as the preview saw it. The keys begin with
    /// `prefix`, and follow `after` in byte order.
    pub async fn planned_writes(
        &self,
        prefix: &str,
        after: Option<&str>,
        steps: &[Step],
    ) -> Result<Vec<(PlannedWrite, bool)>> {
        let mut writes = Vec::with_capacity(steps.len());
        for (step, mut context) in steps
            .iter()
            .zip(self.contexts_of_deleted(prefix, after, steps).await?)
        {
            if step.deleted_at.is_none() {
                context = Some(step.context.clone());
            } else if context.is_none() {
                let mut found = self.history(&step.recent_versions()).await?;
                let now = found
                    .keys
                    .pop()
                    .filter(|now| step.is_still_deleted(now, &found.coverage));
                context = now.and_then(|now| now.context);
            }
            let new = step
                .target
                .clone()
                .map(|Target { value, raw }| PlannedValue {
                    value,
                    raw,
                    expires_at: None,
                });
            let (key, may_be_unchanged) = (step.key.clone(), context.is_some());
            let context = context.unwrap_or_default();
            writes.push((PlannedWrite { key, context, new }, may_be_unchanged));
        }
        Ok(writes)
    }
}
