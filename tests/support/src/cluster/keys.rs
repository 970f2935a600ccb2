//! Writes and reads of keys that wait until the cluster can serve them.
//!
//! Only seeding uses `ringmaster-client`. Checks use plain HTTP, so that a bug of the client cannot hide one of a node.

use std::time::Duration;

use anyhow::{Context, ensure};
use ringmaster_client::Client;
use ringmaster_shared::api::data::ReplicasResponse;
use serde_json::{Value, json};

use super::Cluster;
use crate::{
    node::Node,
    wait::{GENEROUS, eventually, same},
};

impl Cluster {
    /// Deletes a key through this node, and waits for tombstone GC. The grace period must be short.
    pub async fn collects_a_tombstone(&self, index: usize) {
        let (api, path) = (self.api(index), "/api/v1/data/collected");
        self.write(index, "collected", &Value::from(1), GENEROUS)
            .await;
        eventually("the key is deleted", GENEROUS, async || {
            let status = api.send(reqwest::Method::DELETE, path, None).await?.status;
            crate::wait::holds(status == 200, status)
        })
        .await;
        eventually("its tombstone is collected", GENEROUS, async || {
            let found: Value = api.get(&format!("{path}/replicas")).await?;
            let mut replicas = found["replicas"].as_array().expect("a list").iter();
            crate::wait::holds(
                replicas.all(|replica| replica["fingerprint"].is_null()),
                &found,
            )
        })
        .await;
    }

    /// Writes through node `index`, with retries until the write is acknowledged.
    pub async fn write(&self, index: usize, key: &str, value: &Value, limit: Duration) {
        let api = self.api(index);
        let what = format!("a write of {key} through {}", self.nodes[index].id);
        eventually(&what, limit, async || {
            let reply = api.put(key, value).await?;
            same("status", &reply.status, &200).with_context(|| reply.text())
        })
        .await;
    }

    /// Waits until a read through node `index` returns `value`.
    pub async fn reads(&self, index: usize, key: &str, value: &Value) {
        let api = self.api(index);
        let what = format!("a read of {key} through {}", self.nodes[index].id);
        eventually(&what, GENEROUS, async || {
            let found = api.value(key).await?;
            same("the value", &found.as_ref(), &Some(value))
        })
        .await;
    }

    /// Waits until node `index` finds the same record of each key on all its replicas. It repairs nothing.
    pub async fn replicas_converge(&self, index: usize, keys: &[String]) {
        let api = self.api(index);
        eventually("all replicas are equal", GENEROUS, async || {
            for key in keys {
                let path = format!("/api/v1/data/{key}/replicas");
                let replicas = api.get::<ReplicasResponse>(&path).await?.replicas;
                let first = replicas.first().and_then(|r| r.fingerprint.as_ref());
                let are_equal = replicas
                    .iter()
                    .all(|r| r.error.is_none() && r.fingerprint.as_ref() == first);
                ensure!(first.is_some() && are_equal, "{key}: {replicas:?}");
            }
            Ok(())
        })
        .await;
    }

    /// Writes the keys `kept-0` and so on as an application does, through all nodes in turn.
    pub async fn seed_keys(&mut self, count: usize) {
        self.seeded = count;
        let connect = |node: &Node| Client::new([node.address()]).expect("a client");
        let clients: Vec<Client> = self.nodes.iter().map(connect).collect();
        for ((key, value), client) in self.seeded_keys().iter().zip(clients.iter().cycle()) {
            // the client does not repeat a write whose outcome is unknown
            eventually(&format!("a write of {key}"), GENEROUS, async || {
                Ok(client.put(key, value).await?)
            })
            .await;
        }
    }

    /// Like [`Self::seed_keys`] through [`Self::api`], which also works with nodes that enforce access.
    pub async fn seed_keys_by_api(&mut self, count: usize) {
        self.seeded = count;
        for (n, (key, value)) in self.seeded_keys().iter().enumerate() {
            self.write(n % self.nodes.len(), key, value, GENEROUS).await;
        }
    }

    /// The keys and values that [`Self::seed_keys`] wrote.
    pub fn seeded_keys(&self) -> Vec<(String, Value)> {
        assert!(self.seeded > 0, "no keys were seeded");
        let entry = |n| (format!("kept-{n}"), json!({ "n": n }));
        (0..self.seeded).map(entry).collect()
    }

    /// Waits until reads through node `index` return all seeded keys.
    pub async fn reads_seeded_keys(&self, index: usize) {
        for (key, value) in self.seeded_keys() {
            self.reads(index, &key, &value).await;
        }
    }
}
