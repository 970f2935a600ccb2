//! A client that creates, overwrites and deletes keys through all nodes, and knows what each key may hold.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use reqwest::Method;
use serde_json::{Value, json};
use test_support::client::{Api, Reply};

const REQUEST_PAUSE: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Key {
    /// What a read may return: the last acknowledged state, and a later write that has failed.
    allowed: Vec<Option<Value>>,
    /// Each write with its time and response, for the transcript.
    writes: Vec<String>,
    is_busy: bool,
    /// Its writes fall under an exception of the guarantees.
    is_excused: bool,
}

#[derive(Default)]
struct State {
    keys: Vec<Key>,
    nodes: Vec<Api>,
}

#[derive(Clone, Default)]
pub struct Client(Arc<Mutex<State>>);

fn name(key: usize) -> String {
    format!("key-{key}")
}

impl Client {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no task panics")
    }

    /// Sends its requests to these nodes from now on.
    pub fn use_nodes(&self, nodes: Vec<Api>) {
        self.state().nodes = nodes;
    }

    /// Never returns. No request waits for an earlier one, because a node may hang.
    pub async fn run(self) {
        let mut rng = StdRng::seed_from_u64(1);
        loop {
            tokio::time::sleep(REQUEST_PAUSE).await;
            let Some(node) = self.state().nodes.choose(&mut rng).cloned() else {
                continue;
            };
            let key = rng.random_range(0..2 * self.state().keys.len().max(1));
            let (client, value) = (
                self.clone(),
                rng.random_bool(0.5).then(|| json!(rng.random::<u32>())),
            );
            tokio::spawn(async move {
                if key < client.state().keys.len() {
                    client.change(&node, key, value).await;
                } else {
                    client.create(&node).await;
                }
            });
        }
    }

    /// Returns the number of the key.
    pub async fn create(&self, node: &Api) -> usize {
        let key = {
            let keys = &mut self.state().keys;
            keys.push(Key {
                allowed: vec![None],
                is_busy: true,
                ..Key::default()
            });
            keys.len() - 1
        };
        self.write(node, key, Some(json!(key))).await;
        key
    }

    /// Changes a key only in the cluster that has its value, so that a merge makes no siblings.
    pub async fn change(&self, node: &Api, key: usize, value: Option<Value>) {
        let known = match &mut self.state().keys[key] {
            Key {
                allowed,
                is_busy: is_busy @ false,
                is_excused: false,
                ..
            } if matches!(allowed[..], [Some(_)]) => {
                *is_busy = true;
                allowed[0].clone()
            }
            _ => return,
        };
        if node
            .value(&name(key))
            .await
            .is_ok_and(|found| found == known)
        {
            self.write(node, key, value).await;
        } else {
            self.state().keys[key].is_busy = false;
        }
    }

    async fn write(&self, node: &Api, key: usize, value: Option<Value>) {
        self.state().keys[key].allowed.push(value.clone());
        let reply = match &value {
            Some(value) => node.put(&name(key), value).await,
            None => {
                node.send(Method::DELETE, &format!("/api/v1/data/{}", name(key)), None)
                    .await
            }
        };
        let key = &mut self.state().keys[key];
        let response = reply.as_ref().map(Reply::text).map_err(ToString::to_string);
        key.writes.push(format!(
            "{} {value:?}: {response:?}",
            jiff::Timestamp::now()
        ));
        if reply.is_ok_and(|reply| reply.status == 200) {
            key.allowed = vec![value];
        }
        key.is_busy = false;
    }

    /// The keys that exist by now may have any value.
    pub fn excuse_all(&self) {
        self.state()
            .keys
            .iter_mut()
            .for_each(|key| key.is_excused = true);
    }

    /// Stops writing. Returns when no request is on its way.
    pub async fn stop(&self) {
        self.use_nodes(Vec::new());
        while self.state().keys.iter().any(|key| key.is_busy) {
            tokio::time::sleep(REQUEST_PAUSE).await;
        }
    }

    /// The number of keys that were checked, or the keys with a wrong value. `None` if they cannot be read.
    pub async fn verify(&self, node: &Api) -> Option<Result<usize, String>> {
        let names: Vec<String> = (0..self.state().keys.len()).map(name).collect();
        let found = node.values(&names).await.ok()?;
        let state = self.state();
        let checked = || {
            state
                .keys
                .iter()
                .zip(&found)
                .zip(&names)
                .filter(|((key, _), _)| !key.is_excused)
        };
        let wrong = checked().filter(|((key, found), _)| !key.allowed.contains(found));
        let wrong: Vec<_> = wrong
            .map(|((key, found), name)| {
                eprintln!("writes of {name}: {:#?}", key.writes);
                format!("{name} is {found:?}, not {:?}", key.allowed)
            })
            .collect();
        Some(match wrong.first() {
            None => Ok(checked().count()),
            Some(first) => Err(format!("{} keys are wrong: {first}", wrong.len())),
        })
    }
}
