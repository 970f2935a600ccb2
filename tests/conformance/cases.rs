//! Runs the scripted cases side by side, each with its own relays, client and keys.

mod batches;
mod blocks;
mod bursts;
mod closing;
mod failures;
mod keys;
mod linger;
mod locks;
mod proxies;
mod silence;
mod turns;
mod waits;
mod watches;

use std::panic::AssertUnwindSafe;

use futures_util::{
    FutureExt,
    future::{LocalBoxFuture, join_all},
};
use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
    command::endpoints,
    wait::{GENEROUS, eventually, holds, same},
};

use crate::{
    driver::{Handle, Language},
    relay::Relays,
};

pub struct Case {
    name: &'static str,
    run: for<'a> fn(&'a Scene) -> LocalBoxFuture<'a, ()>,
    /// The clients to which it does not apply.
    except: &'static [Language],
}

macro_rules! cases {
    ($($case:ident $(except $($language:ident)&+)?),+ $(,)?) => {
        pub(super) const CASES: &[super::Case] = &[$(super::Case {
            name: stringify!($case),
            run: |scene| Box::pin($case(scene)),
            except: &[$($($crate::driver::Language::$language),+)?],
        }),+];
    };
}
use cases;

/// A TTL that no test outlasts.
const LONG: u64 = 600;

/// Waits until a field of an object's `state` has this value.
async fn reaches(object: &Handle, field: &str, wanted: impl Into<Value>) {
    let wanted = wanted.into();
    eventually(field, GENEROUS, async || {
        same(field, &object.ask("state").await[field], &wanted)
    })
    .await;
}

struct Scene {
    driver: Handle,
    /// Reaches the nodes through the relays.
    client: Handle,
    relays: Relays,
    /// The nodes without the relays.
    nodes: Vec<String>,
    api: Api,
    /// The name of the case, which is also the prefix of its other keys.
    key: &'static str,
}

/// These also run with the clients and with the nodes of the latest release.
pub const OF_CLUSTER: &[&[Case]] = &[failures::CASES, keys::CASES, locks::CASES, watches::CASES];
pub const OF_APPLICATION: &[&[Case]] = &[
    batches::CASES,
    blocks::CASES,
    closing::CASES,
    linger::CASES,
    proxies::CASES,
    silence::CASES,
    turns::CASES,
    waits::CASES,
];
/// Their load would disturb the others.
pub const OF_BURSTS: &[&[Case]] = &[bursts::CASES];

pub async fn run(driver: &Handle, cluster: &Cluster, groups: &[&[Case]]) {
    let language = driver.language;
    let cases = groups.iter().copied().flatten();
    let cases = cases.filter(|case| !case.except.contains(&language));
    let results = join_all(cases.map(async |case| {
        let relays = Relays::start(&endpoints(cluster)).await;
        let scene = Scene {
            driver: driver.clone(),
            client: open(driver, &relays.endpoints, json!({})).await,
            relays,
            nodes: endpoints(cluster),
            api: cluster.api(0),
            key: case.name,
        };
        let result = AssertUnwindSafe((case.run)(&scene)).catch_unwind().await;
        result.err().map(|_| case.name)
    }));
    let results = results.await;
    eprintln!("{}: {} cases", driver.name(), results.len());
    let failed: Vec<_> = results.into_iter().flatten().collect();
    assert!(failed.is_empty(), "{} failed in {failed:#?}", driver.name());
}

/// A client that by default retries long enough for a busy machine.
pub async fn open(driver: &Handle, endpoints: &[String], mut settings: Value) -> Handle {
    let fields = settings.as_object_mut().expect("an object");
    fields.entry("endpoints").or_insert(json!(endpoints));
    fields.entry("retry_for").or_insert(json!(60));
    driver.create("open", settings).await
}

impl Scene {
    /// Another client of the relays.
    async fn open(&self, settings: Value) -> Handle {
        open(&self.driver, &self.relays.endpoints, settings).await
    }

    /// Holds the lock of the case in another client, which does not use the relays.
    async fn rival(&self) -> Handle {
        let client = open(&self.driver, &self.nodes, json!({})).await;
        client.create("lock", self.lock()).await
    }

    /// The arguments for the lock of the case, without a timeout.
    fn lock(&self) -> Value {
        json!({"key": self.key, "ttl": LONG})
    }

    /// A request without the client, for the key of the case. It is repeated while the node is too busy.
    async fn request(&self, method: Method, body: String) -> Reply {
        eventually("the node admits a request", GENEROUS, async || {
            let request = self.api.request(method.clone(), &self.path());
            let reply = Reply::read(request.body(body.clone()).send().await?).await?;
            holds(reply.status != 429, "it is busy").map(|()| reply)
        })
        .await
    }

    async fn read(&self) -> Value {
        let reply = self.request(Method::GET, String::new()).await;
        assert!(matches!(reply.status, 200 | 404), "{}", reply.text());
        serde_json::from_str(&reply.text()).expect("JSON")
    }

    /// The key of the case, as a node has it.
    async fn stored(&self) -> Option<Value> {
        self.read().await.get("value").cloned()
    }

    async fn becomes(&self, value: Option<Value>) {
        eventually(self.key, GENEROUS, async || {
            same("the value", &self.api.value(self.key).await?, &value)
        })
        .await;
    }

    /// Writes the key of the case without the client. `body` is sent as it is, so its numbers stay exact.
    async fn store(&self, body: impl ToString) {
        assert_eq!(
            self.request(Method::PUT, body.to_string()).await.status,
            200
        );
    }

    /// Of the key of the case, also if it is absent.
    async fn context(&self) -> String {
        let read = self.read().await;
        let context = read["context"]
            .as_str()
            .or(read["details"]["context"].as_str());
        context.expect("a context").to_owned()
    }

    async fn remove(&self) {
        assert_eq!(
            self.request(Method::DELETE, String::new()).await.status,
            200
        );
    }

    fn path(&self) -> String {
        format!("/api/v1/data/{}", self.key)
    }
}
