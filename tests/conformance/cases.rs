//! Runs the scripted cases side by side, each with its own relays, client and keys.

mod failures;
mod keys;
mod locks;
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
    wait::{GENEROUS, eventually, same},
};

use crate::{
    driver::{self, Handle, Language},
    relay::Relays,
};

struct Case {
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

pub async fn run(language: Language, cluster: &Cluster) {
    let driver = driver::start(language);
    let all = [failures::CASES, keys::CASES, locks::CASES, watches::CASES];
    let cases = all.into_iter().flatten();
    let cases = cases.filter(|case| !case.except.contains(&language));
    let results = join_all(cases.map(async |case| {
        let relays = Relays::start(&endpoints(cluster)).await;
        let scene = Scene {
            driver: driver.clone(),
            client: open(&driver, &relays.endpoints, json!({})).await,
            relays,
            nodes: endpoints(cluster),
            api: cluster.api(0),
            key: case.name,
        };
        let result = AssertUnwindSafe((case.run)(&scene)).catch_unwind().await;
        result.err().map(|_| case.name)
    }));
    let results = results.await;
    eprintln!("{language:?}: {} cases", results.len());
    let failed: Vec<_> = results.into_iter().flatten().collect();
    assert!(failed.is_empty(), "{language:?} failed in {failed:#?}");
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

    /// The key of the case, as a node has it.
    async fn stored(&self) -> Option<Value> {
        self.api.value(self.key).await.expect("a response")
    }

    async fn becomes(&self, value: Option<Value>) {
        eventually(self.key, GENEROUS, async || {
            same("the value", &self.api.value(self.key).await?, &value)
        })
        .await;
    }

    /// Writes the key of the case without the client. `body` is sent as it is, so its numbers stay exact.
    async fn store(&self, body: impl ToString) {
        let put = self.api.request(Method::PUT, &self.path());
        let sent = put.body(body.to_string()).send().await;
        let reply = Reply::read(sent.expect("a response")).await;
        assert_eq!(reply.expect("a body").status, 200);
    }

    async fn remove(&self) {
        let reply = self.api.send(Method::DELETE, &self.path(), None).await;
        assert_eq!(reply.expect("a response").status, 200);
    }

    fn path(&self) -> String {
        format!("/api/v1/data/{}", self.key)
    }
}
