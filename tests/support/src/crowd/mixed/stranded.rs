//! Keys on which a plain write stays on one replica, while only elections follow it.
//!
//! The other clients would hide such a write by their plain writes, so they get these keys only after it has returned.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use reqwest::Method;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{Kind, Mixed, Request, Store, Target, locked, redis::Command};
use crate::checks::mixed::LIFE;

const KEYS: usize = 24;
const PLAIN: [Kind; 6] = [
    Kind::Put,
    Kind::PutWithContext,
    Kind::Delete,
    Kind::BatchPut,
    Kind::BatchDelete,
    Kind::Redis(Command::Set),
];
const ELECTED: [Kind; 7] = [
    Kind::PutIfAbsent,
    Kind::PutIfTag,
    Kind::DeleteIfTag,
    Kind::Redis(Command::IncrBy),
    Kind::Redis(Command::SetGet),
    Kind::Redis(Command::GetDel),
    Kind::Redis(Command::Del),
];
const ELECTIONS: usize = 3;
/// A client waits so long for a plain write, and then closes its connection.
const PATIENCE: Duration = Duration::from_secs(1);
/// Some keys may keep a quorum on the side of their coordinator.
const WRITING_MAX: Duration = Duration::from_secs(3);
/// After larger clock faults, failed writes live too long to wait for their end.
const SKEW_MAX: Duration = Duration::from_secs(4);

pub struct StrandedKeys {
    store: Arc<Store>,
    keys: Vec<String>,
}

impl Mixed {
    pub fn keys_to_strand(&self) -> StrandedKeys {
        let (store, number) = (self.store.clone(), self.store.next_number());
        let name = |n| format!("mixed.{}.stranded.{number}.{n}", store.crowd.prefix);
        let keys = (0..KEYS).map(name).collect();
        StrandedKeys { store, keys }
    }
}

impl StrandedKeys {
    /// Begins to write each key through this node, until a write fails.
    pub fn write_until_failure(&self, (id, api): &Target) -> JoinSet<()> {
        let of_key = |key: &String| {
            let (store, key) = (self.store.clone(), key.clone());
            let node = (id.clone(), api.clone().impatient(PATIENCE));
            async move {
                let (random, key) = (&mut StdRng::seed_from_u64(store.next_number()), [key]);
                let until = Instant::now() + WRITING_MAX;
                while Instant::now() < until && store.send_one_of(&node, &PLAIN, &key, random).await
                {
                }
            }
        };
        self.keys.iter().map(of_key).collect()
    }

    /// For a node that is cut off.
    pub async fn write_to_one_replica(&self, (id, api): &Target) {
        let node = (id.clone(), api.clone().impatient(PATIENCE));
        self.for_each(async |key, random| {
            self.store
                .send_one_of(&node, &[Kind::PutToOne, Kind::DeleteToOne], key, random)
                .await;
        })
        .await;
    }

    /// Waits until the failed writes are old, and then holds elections through these nodes.
    pub async fn elect(&self, nodes: &[Target]) {
        let skew = self.store.crowd.recorder.skew().min(SKEW_MAX);
        sleep(Duration::from_nanos(LIFE.longest) + skew).await;
        self.for_each(async |key, random| {
            for _ in 0..ELECTIONS {
                let node = nodes.choose(random).expect("a node");
                self.store.send(node, &Request::read(&key[0])).await;
                self.store.send_one_of(node, &ELECTED, key, random).await;
            }
        })
        .await;
    }

    /// Call it when all nodes are back. Spreads the failed writes, reads the keys, and passes them to the clients.
    pub async fn hand_over(self, (_, api): &Target) {
        for key in &self.keys {
            let path = format!("/api/v1/data/{key}?consistency=all");
            let reply = api.send(Method::GET, &path, None).await;
            if reply.is_ok_and(|reply| reply.text().contains("\"siblings\":[")) {
                self.store.count("failed writes that returned");
            }
        }
        self.store.read_all(&self.keys).await;
        for key in &self.keys {
            locked(&self.store.pool).add_first(key);
        }
    }

    async fn for_each(&self, work: impl AsyncFn(&[String], &mut StdRng)) {
        let of_key =
            async |key| work(key, &mut StdRng::seed_from_u64(self.store.next_number())).await;
        join_all(self.keys.chunks(1).map(of_key)).await;
    }
}

impl Store {
    async fn send_one_of(
        &self,
        node: &Target,
        kinds: &[Kind],
        key: &[String],
        random: &mut StdRng,
    ) -> bool {
        let kind = *kinds.choose(random).expect("a kind");
        self.send_random(node, kind, key, random).await
    }
}
