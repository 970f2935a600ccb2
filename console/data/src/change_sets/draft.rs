//! Makes a change set: begins it, uploads its plan, commits it, and waits for its end.
//!
//! If the work ends early, for an error or a signal, it reports what has become of the change set.

use std::{
    cell::Cell,
    pin::pin,
    time::{Duration, Instant},
};

use anyhow::{bail, ensure};
use futures_util::{Stream, TryStreamExt};
use ringmaster_client::Client;
use ringmaster_ops::format;
use ringmaster_shared::api::change_sets::{
    BeginRequest, ChangeSet, ChangeSetState, KEYS_MAX, PART_BYTES, PlannedWrite, UploadRequest,
};

use super::{is_aborted, refusal, title};
use crate::{
    bulk::{AT_ONCE, Cluster, Observer, Refused},
    pipeline::cut,
};

/// After so long without progress, the console leaves a committed change set to the nodes.
const STALL: Duration = Duration::from_secs(60);

/// What the console knows of the outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Known {
    Uncommitted,
    Unknown,
    Committed,
    /// The caller has the result.
    Reported,
}

pub struct Draft {
    /// It repeats each request at any node, which the routes allow.
    client: Client,
    set: ChangeSet,
    parts: Cell<u32>,
    known: Known,
    /// Reported once the change set may have taken effect.
    undo_advice: Option<String>,
    observer: Observer,
}

impl Draft {
    /// Waits while another change set is being applied to the prefix. Only later reads may go into the plan.
    pub async fn begin(
        cluster: &Cluster,
        request: &BeginRequest,
        observer: Observer,
    ) -> anyhow::Result<Self> {
        let client = cluster.patient().clone();
        let nonce = rand::random::<u64>() >> 16;
        // nodes of 0.10.0 keep the plan only if it has a name, so the default name is the ID
        let unnamed = (!request.no_undo).then(|| format!("{nonce:012x}"));
        let request = BeginRequest {
            nonce: Some(nonce),
            name: request.name.clone().or(unnamed),
            ..request.clone()
        };
        let set = client.read(|node| node.begin_change_set(&request)).await;
        Ok(Self {
            set: set.map_err(refusal)?,
            client,
            parts: Cell::new(0),
            known: Known::Uncommitted,
            undo_advice: None,
            observer,
        })
    }

    pub fn set(&self) -> &ChangeSet {
        &self.set
    }

    /// It is reported if the work ends early, after the change set may have taken effect.
    pub fn set_undo_advice(&mut self, advice: String) {
        self.undo_advice = Some(advice);
    }

    /// Ends without a commit, and without a report.
    pub fn discard(mut self) {
        self.known = Known::Reported;
    }

    fn report_undo_advice(&mut self) {
        if let Some(advice) = self.undo_advice.take() {
            (self.observer.notice)(&advice);
        }
    }

    /// Each key may be in the plan once. This changes none of them.
    pub async fn upload(
        &self,
        writes: impl Stream<Item = anyhow::Result<PlannedWrite>>,
    ) -> anyhow::Result<()> {
        let (mut meter, mut keys) = ((self.observer.begin)("uploaded"), 0);
        let size = |write: &PlannedWrite| {
            let new = write.new.as_ref();
            (1, new.map_or(0, |new| new.value.as_str().len()))
        };
        let parts = cut(writes, PART_BYTES, size);
        let mut uploads = pin!(
            parts
                .map_ok(|part| self.upload_part(part))
                .try_buffered(AT_ONCE)
        );
        while let Some(uploaded) = uploads.try_next().await? {
            keys += uploaded;
            Self::ensure_room(keys)?;
            meter(keys, None);
        }
        Ok(())
    }

    pub fn ensure_room(keys: u64) -> anyhow::Result<()> {
        let most = format::count(KEYS_MAX);
        ensure!(
            keys <= KEYS_MAX,
            Refused(format!(
                "a change set may change {most} keys; divide the work by longer prefixes"
            ))
        );
        Ok(())
    }

    /// The node takes fewer entries if their old values are large.
    async fn upload_part(&self, entries: Vec<PlannedWrite>) -> anyhow::Result<u64> {
        let (keys, mut request) = (entries.len() as u64, UploadRequest { entries });
        while !request.entries.is_empty() {
            let part = self.parts.replace(self.parts.get() + 1);
            let upload = self
                .client
                .read(|node| node.upload_plan(&self.set.id, part, &request));
            let taken = upload.await.map_err(refusal)?.taken;
            ensure!(
                (1..=request.entries.len()).contains(&taken),
                "the node has taken {taken} keys of a part"
            );
            request.entries.drain(..taken);
        }
        Ok(keys)
    }

    /// Returns the change set when each key is written or skipped.
    pub async fn commit(mut self) -> anyhow::Result<ChangeSet> {
        let (mut meter, mut progressed) = ((self.observer.begin)("applied"), (0, Instant::now()));
        self.known = Known::Unknown;
        loop {
            let (id, parts) = (&self.set.id, self.parts.get());
            let set = match self
                .client
                .read(|node| node.commit_change_set(id, parts))
                .await
            {
                Err(error) if matches!(error.status(), Some(409 | 413)) => {
                    self.known = Known::Reported;
                    return Err(refusal(error));
                }
                // not as the client's error, whose exit code may claim that nothing was done
                Err(error) => bail!("{error}"),
                Ok(set) => set,
            };
            self.known = Known::Committed;
            let done = set.counts.written() + set.counts.skipped;
            if set.state != ChangeSetState::Applying {
                self.known = Known::Reported;
                if is_aborted(&set) {
                    self.report_undo_advice();
                    bail!(
                        "{} has ended incomplete, after at least {}: it was aborted, or its plan was lost",
                        title(&set),
                        format::plural(done as usize, "key")
                    );
                }
                return Ok(set);
            }
            if done > progressed.0 {
                progressed = (done, Instant::now());
            }
            ensure!(
                progressed.1.elapsed() < STALL,
                "the change set has made no progress for {} s; run `ringmaster doctor`",
                STALL.as_secs()
            );
            meter(done, Some(done as f64 / set.keys as f64));
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if matches!(self.known, Known::Unknown | Known::Committed) {
            self.report_undo_advice();
        }
        let title = title(&self.set);
        let look = format!(
            "`ringmaster history --change-set {}` shows its state",
            self.set.id
        );
        (self.observer.notice)(&match self.known {
            Known::Uncommitted => format!("{title} was not committed, so it changes no key"),
            Known::Unknown => {
                format!("{title} may have been committed, and the nodes complete it if so; {look}")
            }
            Known::Committed => format!("{title} is committed, and the nodes complete it; {look}"),
            Known::Reported => return,
        });
    }
}
