//! Finds the change sets of which a read of all keys may have seen a part.

use std::{collections::HashSet, time::Duration};

use ringmaster_client::Error as ClientError;
use ringmaster_shared::api::{
    change_sets::{ChangeSet, ChangeSetState, ChangeSetsQuery},
    data::LIST_PAGE_MAX,
};
use tokio::time::{Instant, sleep};

use super::Cluster;

/// Longer than the nodes need to take a change set over from a dead one.
const STALLED_AFTER: Duration = Duration::from_secs(15);
const ASK_EVERY: Duration = Duration::from_millis(500);

/// The IDs of the change sets that had ended before a read began.
pub struct Earlier(HashSet<String>);

impl Cluster {
    /// The committed change sets that can change keys with this prefix.
    async fn committed(&self, prefix: &str) -> Result<Vec<ChangeSet>, ClientError> {
        let query = ChangeSetsQuery {
            prefix: prefix.to_owned(),
            limit: Some(LIST_PAGE_MAX),
            ..ChangeSetsQuery::default()
        };
        let listed = self.patient.read(|node| node.change_sets(&query)).await?;
        let mut sets = listed.change_sets;
        sets.retain(|set| set.keys > 0);
        Ok(sets)
    }

    /// If the cluster cannot list them, all change sets count as later ones.
    pub async fn earlier_change_sets(&self) -> Earlier {
        let sets = self.committed("").await.into_iter().flatten();
        let ended = sets.filter(|set| set.state != ChangeSetState::Applying);
        Earlier(ended.map(|set| set.id).collect())
    }

    /// Those that may have written a key since `earlier` was taken.
    pub async fn change_sets_since(
        &self,
        earlier: &Earlier,
    ) -> Result<Vec<ChangeSet>, ClientError> {
        let mut sets = self.committed("").await?;
        sets.retain(|set| !earlier.0.contains(&set.id));
        Ok(sets)
    }

    /// Waits for the change sets that are writing keys with this prefix. Returns one that has stalled instead of ending.
    pub async fn await_change_sets(&self, prefix: &str) -> Result<Option<ChangeSet>, ClientError> {
        let mut awaited = self.committed(prefix).await?;
        awaited.retain(|set| set.state == ChangeSetState::Applying);
        let mut progressed = Instant::now();
        while !awaited.is_empty() && progressed.elapsed() < STALLED_AFTER {
            sleep(ASK_EVERY).await;
            let mut sets = self.committed(prefix).await?;
            sets.retain(|set| {
                set.state == ChangeSetState::Applying && awaited.iter().any(|old| old.id == set.id)
            });
            if sets != awaited {
                (awaited, progressed) = (sets, Instant::now());
            }
        }
        Ok(awaited.pop())
    }
}
