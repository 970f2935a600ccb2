//! Beside the sequences, each client registers a healthy instance, and follows all instances in a lingering map.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually, holds};
use tokio::time::sleep;

use super::{Invariant, World};
use crate::{cases::open, driver::Handle};

const PREFIX: &str = "instances/";
const DEAD: &str = "instances/dead";
const TTL: u64 = 6;

pub struct Registry<'a> {
    world: &'a World,
    healthy: Vec<String>,
    maps: Vec<Handle>,
}

impl<'a> Registry<'a> {
    pub async fn open(world: &'a World, drivers: &[Handle]) -> Self {
        let clients = drivers
            .iter()
            .map(|driver| open(driver, &world.nodes, json!({})));
        let (clients, mut healthy, mut maps) = (join_all(clients).await, Vec::new(), Vec::new());
        world.operator.put(DEAD, &1).await.expect("written");
        for client in &clients {
            healthy.push(format!("{PREFIX}{}", client.name()));
            client
                .create(
                    "register",
                    json!({"key": healthy.last(), "value": 1, "ttl": TTL}),
                )
                .await;
        }
        for client in &clients {
            maps.push(
                client
                    .create("live_map", json!({"key": PREFIX, "linger": TTL}))
                    .await,
            );
        }
        // as if all had expired; the healthy ones are written again
        for key in healthy.iter().map(String::as_str).chain([DEAD]) {
            world.operator.delete(key).await.expect("deleted");
        }
        Self {
            world,
            healthy,
            maps,
        }
    }

    pub async fn follow(&self) {
        join_all(self.maps.iter().map(|map| self.follow_one(map))).await;
    }

    async fn follow_one(&self, map: &Handle) {
        let values = async || -> Value { map.ask("state").await["values"].take() };
        while !self.world.is_over.get() {
            let values = values().await;
            self.world.count("checks of Registry");
            if let Some(missing) = self.healthy.iter().find(|key| values[key].is_null()) {
                return self.world.report(
                    Invariant::Registry,
                    format!("{} lacks {missing}", map.name()),
                );
            }
            sleep(Duration::from_millis(200)).await;
        }
        eventually("the map drops the dead instance", GENEROUS, async || {
            holds(values().await[DEAD].is_null(), map.name())
        })
        .await;
    }
}
