//! Keys whose histories begin in another cluster, and continue in the tested one after a merge.
//!
//! The tested cluster has only a part of their state during the merge, so they are outside the watched prefix.

use std::{ops::Range, sync::Arc, time::Duration};

use futures_util::future::join_all;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{Kind, Mixed, Request, Store, Target, locked};
use crate::{
    client::Api,
    wait::{GENEROUS, eventually, holds},
};

const KEYS: usize = 12;
/// These keys begin with random requests.
const RANDOM: Range<usize> = 0..8;
const REQUESTS: usize = 6;
/// These then get a short deadline.
const SESSIONS: Range<usize> = 4..KEYS;
const RENEWED_BEFORE_MERGE: Range<usize> = SESSIONS.start..RANDOM.end;
/// They have had no other value, so each copy that the first node brings expires.
const RENEWED_DURING_MERGE: Range<usize> = RANDOM.end..KEYS;
const SHORT_TTL: Duration = Duration::from_secs(2);
const LONG_TTL: Duration = Duration::from_secs(3600);

pub struct MergedKeys {
    store: Arc<Store>,
    keys: Vec<String>,
    random: StdRng,
}

impl Mixed {
    /// Writes new keys through these nodes of another cluster.
    pub async fn write_other_cluster(&self, nodes: &[Target]) -> MergedKeys {
        let (store, number) = (&self.store, self.store.next_number());
        let name = |n| format!("merged.{}.{number}.{n}", store.crowd.prefix);
        let mut merged = MergedKeys {
            store: store.clone(),
            keys: (0..KEYS).map(name).collect(),
            random: StdRng::seed_from_u64(number),
        };
        let begin = async |key| {
            let random = &mut StdRng::seed_from_u64(store.next_number());
            for _ in 0..REQUESTS {
                let (node, kind) = (
                    nodes.choose(random).expect("a node"),
                    store.any_kind(random),
                );
                store.send_random(node, kind, key, random).await;
            }
        };
        join_all(merged.keys[RANDOM].chunks(1).map(begin)).await;
        merged.send_to(nodes, SESSIONS, Kind::Put, SHORT_TTL).await;
        merged
            .send_to(nodes, RENEWED_BEFORE_MERGE, Kind::Renew, LONG_TTL)
            .await;
        merged
    }
}

impl MergedKeys {
    /// Renews the remaining sessions through the nodes that have not moved yet.
    pub async fn renew(&mut self, nodes: &[Target]) {
        self.send_to(nodes, RENEWED_DURING_MERGE, Kind::Renew, LONG_TTL)
            .await;
    }

    /// Waits until the tested cluster has expired its copies of these sessions.
    pub async fn wait_for_old_deadlines(&self, api: &Api) {
        eventually("the old deadlines have passed", GENEROUS, async || {
            let values = api.values(&self.keys[RENEWED_DURING_MERGE]).await?;
            holds(values.iter().all(Option::is_none), format!("{values:?}"))
        })
        .await;
    }

    /// Call it after the merge. Reads the keys, and passes them to the clients.
    pub async fn hand_over(self) {
        for key in &self.keys {
            locked(&self.store.pool).forget_tags(key);
        }
        self.store.read_all(&self.keys).await;
        for key in &self.keys {
            locked(&self.store.pool).add_first(key);
            self.store.count("keys of a merged cluster");
        }
    }

    async fn send_to(&mut self, nodes: &[Target], keys: Range<usize>, kind: Kind, ttl: Duration) {
        let request =
            |key: &String| Request::unconditional(kind, key, self.store.next_number(), Some(ttl));
        let requests: Vec<_> = self.keys[keys].iter().map(request).collect();
        let sent = requests.iter().map(|request| {
            let node = nodes.choose(&mut self.random).expect("a node");
            self.store.send(node, request)
        });
        join_all(sent).await;
    }
}
