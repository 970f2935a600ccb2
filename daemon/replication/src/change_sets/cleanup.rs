//! Deletes records and plans: those that [`retention`] does not keep, and those that an operator purges.
//!
//! It also works while disks are full.

use std::{collections::BTreeSet, time::Duration};

use ringmaster_shared::{
    api::{change_sets::ChangeSetState, versions::Keys},
    key::{HIDDEN_PREFIX, Key},
};
use tokio::time::{sleep, timeout};

use super::{
    ChangeSetError, ChangeSets, Result,
    ledger::{PARTS, PLAN_KEYS, RECORDS},
    register::{Standing, overlap},
    retention::{self, Keep},
};
use crate::coordinator::ListRequest;

/// One cleanup serves all change sets of this time.
const DELAY: Duration = Duration::from_secs(10);

/// A smaller budget for plans would help no disk.
const BUDGET_MIN: u64 = 1 << 20;

impl ChangeSets {
    /// A node cleans up after the change sets that it has served. While its disk is nearly full, it halves the budget for
    /// plans each time.
    pub(super) async fn keep_clean(self) {
        let mut budget = self.0.settings.plan_bytes;
        loop {
            let is_wanted = timeout(DELAY, self.0.cleanup_wanted.notified())
                .await
                .is_ok();
            let is_full = self.ledger().context().replica.store.is_read_only();
            let shrinks = is_full && budget > BUDGET_MIN;
            if shrinks {
                budget /= 2;
            } else if !is_full {
                budget = self.0.settings.plan_bytes;
            }
            if is_wanted {
                sleep(DELAY).await;
            } else if !shrinks {
                continue;
            }
            if let Err(error) = self.clean_up(budget).await {
                tracing::debug!(%error, "cannot delete old change sets; retrying");
                self.0.cleanup_wanted.notify_one();
            }
        }
    }

    pub(crate) async fn clean_up(&self, budget: u64) -> Result<()> {
        let ledger = self.ledger();
        // first, because a record is older than its plan
        let mut plans = self.stored_plans().await?;
        let (register, records) = ledger.records().await?;
        let now = ledger.coordinator.time_to_show();
        let mut dropped = Vec::new();
        for (record, keep) in records
            .iter()
            .zip(retention::verdicts(&records, &register, budget, now))
        {
            match keep {
                Keep::RecordAndPlan => drop(plans.remove(record.id())),
                Keep::Record => {}
                Keep::Nothing => dropped.push(ledger.key(RECORDS, record.id())?),
            }
        }
        plans.retain(|id| register.applying_with_id(id).is_none());
        // first, because a plan vouches for the later records
        for id in plans {
            self.delete_plan(&id).await?;
        }
        ledger.delete(&dropped).await?;
        self.delete_merged().await
    }

    /// The IDs of the change sets of which some part of the plan is stored.
    async fn stored_plans(&self) -> Result<BTreeSet<String>> {
        let (ledger, mut ids) = (self.ledger(), BTreeSet::new());
        for folder in [PARTS, PLAN_KEYS] {
            let request = ledger.listing_of(folder);
            let start = request.prefix.len();
            let keys = ledger.list(request).await?.keys;
            let id = |key: &Key| Some(key.as_str()[start..].split('/').next()?.to_owned());
            ids.extend(keys.iter().filter_map(id));
        }
        Ok(ids)
    }

    /// Its keys go first, because they stand for a plan that is complete.
    pub(super) async fn delete_plan(&self, id: &str) -> Result<()> {
        let ledger = self.ledger();
        let (keys, parts) = (
            [ledger.key(PLAN_KEYS, id)?],
            ledger.listing_of(&format!("{PARTS}{id}/")),
        );
        let ((), parts) = tokio::try_join!(ledger.delete(&keys), ledger.list(parts))?;
        ledger.delete(&parts.keys).await
    }

    /// Deletes the change sets of clusters that were merged into this one.
    async fn delete_merged(&self) -> Result<()> {
        let ledger = self.ledger();
        let of = |prefix: &str, delimiters| ListRequest {
            prefix: prefix.to_owned(),
            delimiters,
            ..ledger.listing_of("")
        };
        for cluster in ledger
            .list(of(HIDDEN_PREFIX, vec!["/".to_owned()]))
            .await?
            .folders
        {
            if *cluster.prefix != *ledger.root {
                let keys = ledger.list(of(&cluster.prefix, Vec::new())).await?.keys;
                ledger.delete(&keys).await?;
            }
        }
        Ok(())
    }

    /// Deletes every plan that may have a value of these keys, and returns their number.
    pub async fn purge(&self, keys: &Keys) -> Result<u64> {
        let (ledger, mut purged, mut applying) = (self.ledger(), 0, None);
        let plans = self.stored_plans().await?;
        let (register, records) = ledger.records().await?;
        for id in &plans {
            let record = records.iter().find(|record| record.id() == id);
            if record.is_some_and(|record| !overlap(record.prefix(), keys.prefix())) {
                continue;
            }
            if let Keys::Key(key) = keys
                && let (Ok(key), Some(planned)) = (Key::new(key), ledger.plan_keys(id).await?)
                && !planned.contains(&key)
            {
                continue;
            }
            let open =
                record.filter(|r| r.end.is_none() && register.standing(&r.claim) == Standing::Open);
            let is_applying = match open {
                Some(record) => self.abort(record, false).await?.state == ChangeSetState::Applying,
                None => register.applying_with_id(id).is_some(),
            };
            if is_applying {
                applying = Some(id);
            } else {
                self.delete_plan(id).await?;
                purged += 1;
            }
        }
        self.delete_merged().await?;
        applying.map_or(Ok(purged), |id| {
            Err(ChangeSetError::Busy(format!(
                "change set {id} is being applied, and needs its plan until it ends"
            )))
        })
    }
}
