//! Each family of operations in each standing state of a cluster, through two nodes. `states/operations` has the rows.
//!
//! A cell has the result of a calm cluster, or a refusal that the manual states and that changes nothing.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;
use test_support::{
    access::AccessFiles,
    binaries::workspace,
    cluster::Cluster,
    command::{Ended, bash, endpoints, succeeds, wait},
    disk::{MIB, SmallDisk},
    process::{self, require},
    released::LATEST,
    wait::{GENEROUS, eventually, holds},
};

use super::real::RealRedis;

/// The keys are prepared through node 0.
const THROUGH: [usize; 2] = [1, 2];

/// The rows whose names begin with one of `rows` get an error with one of the `texts`.
#[derive(Default)]
struct Refusals {
    rows: &'static [&'static str],
    texts: &'static [&'static str],
}

struct Table {
    cluster: Cluster,
    source: RealRedis,
    rows: Vec<String>,
    environment: Vec<(&'static str, String)>,
    /// With TLS.
    token: Option<String>,
    /// Other clients write the hash of the running cell. A refusal is then possible, but not certain.
    is_busy: bool,
}

impl Table {
    async fn calm() -> Self {
        Self::of(formed().await).await.prepared().await
    }

    async fn of(cluster: Cluster) -> Self {
        Self {
            cluster,
            source: RealRedis::start(&[]).await,
            rows: Vec::new(),
            environment: Vec::new(),
            token: None,
            is_busy: false,
        }
    }

    async fn prepared(mut self) -> Self {
        self.rows = self
            .call("rows", "", 0)
            .await
            .out
            .lines()
            .map(str::to_owned)
            .collect();
        assert!(self.rows.len() > 20, "{:?}", self.rows);
        for (_, key, _) in self.cells() {
            let prepared = self.call("prepare", &key, 0).await;
            assert_eq!(prepared.code, Some(0), "{prepared:?}");
        }
        self
    }

    /// The row, the prefix of its keys, and the node.
    fn cells(&self) -> impl Iterator<Item = (&str, String, usize)> {
        self.rows
            .iter()
            .flat_map(|row| THROUGH.map(|node| (row.as_str(), format!("t:{row}:{node}"), node)))
    }

    async fn call(&self, function: &str, key: &str, node: usize) -> Ended {
        let (http, redis) = match &self.token {
            Some(token) => ("https://", format!("rediss://default:{token}@")),
            None => ("http://", "redis://".to_owned()),
        };
        let url = |node: usize| format!("{http}{}", self.cluster.nodes[node].address());
        let mut shell = bash(
            &self.cluster,
            &format!("tests/process/redis/states/operations {function}"),
        );
        shell
            .current_dir(workspace())
            .envs(self.environment.clone())
            .envs([
                ("K", key.to_owned()),
                ("REDIS", redis + &self.cluster.nodes[node].redis_address()),
                ("HTTP", url(node)),
                ("ALL_HTTP", THROUGH.map(url).join(" ")),
                ("RINGMASTER_ENDPOINTS", url(node)),
                ("SOURCE", format!("redis://{}", self.source.address)),
            ]);
        shell.envs(self.token.as_ref().map(|token| ("TOKEN", token)));
        wait(shell.spawn().expect("bash starts")).await
    }

    async fn keep_writing(&self, key: &str, node: usize) {
        let mut redis = self.cluster.redis(node).await;
        loop {
            redis.call(&format!("HINCRBY {key}:h hits 1")).await;
        }
    }

    /// Returns the keys of the refused cells.
    async fn run(&self, refusals: Refusals) -> Vec<String> {
        let (mut wrong, mut refused) = (Vec::new(), Vec::new());
        for (row, key, node) in self.cells() {
            let ended = tokio::select! {
                ended = self.call(row, &key, node) => ended,
                _ = join_all((0..6).map(|n| self.keep_writing(&key, n % 3))), if self.is_busy => unreachable!(),
            };
            let is_refusable = refusals.rows.iter().any(|start| row.starts_with(start));
            if is_refusable && refusals.texts.iter().any(|text| ended.out.contains(text)) {
                refused.push(key);
            } else if ended.code != Some(0) || (is_refusable && !self.is_busy) {
                wrong.push(format!(
                    "{key}: exit {:?}: {}{}",
                    ended.code,
                    ended.out.trim(),
                    ended.err
                ));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        refused
    }

    async fn are_unchanged(&self, keys: Vec<String>) {
        for key in keys {
            let compared = self.call("is_unchanged", &key, THROUGH[0]).await;
            assert_eq!(compared.code, Some(0), "{key}: {compared:?}");
        }
    }

    async fn passes(&self, refusals: Refusals) {
        self.are_unchanged(self.run(refusals).await).await;
    }

    async fn with_clock(mut self, offset: &str) -> Self {
        require("faketime");
        // faketime itself would stay as the parent of the node
        let library = process::command("faketime")
            .args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"])
            .output()
            .expect("it runs");
        let node = &mut self.cluster.nodes[2];
        node.stop().await;
        node.set_env(
            "LD_PRELOAD",
            String::from_utf8_lossy(&library.stdout).trim(),
        );
        node.set_env("FAKETIME", offset);
        node.set_env("DONT_FAKE_MONOTONIC", "1");
        node.set_env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
        node.start(&[]);
        self.cluster.agree().await;
        self
    }

    async fn with_node_down(mut self) -> Self {
        self.cluster.nodes[0].stop().await;
        self
    }

    async fn with_replicas(self, count: &str) -> Self {
        succeeds(&endpoints(&self.cluster), &["replicas", count, "--yes"]).await;
        self
    }

    fn with_console_clock(mut self, offset: &str) -> Self {
        require("faketime");
        self.environment.push(("CONSOLE_CLOCK", offset.to_owned()));
        self
    }
}

macro_rules! refuses_nothing {
    ($($state:ident: $table:expr;)+) => {$(
        #[tokio::test]
        #[ignore = "needs redis-server, faketime and the released binaries"]
        async fn $state() {
            $table.passes(Refusals::default()).await;
        }
    )+};
}

refuses_nothing! {
    calm: Table::calm().await;
    one_clock_fast: Table::calm().await.with_clock("+45s").await;
    one_clock_slow: Table::calm().await.with_clock("-45s").await;
    a_node_down: Table::calm().await.with_node_down().await;
    one_clock_fast_and_a_node_down: Table::calm().await.with_clock("+45s").await.with_node_down().await;
    console_clock_fast: Table::calm().await.with_console_clock("+2h");
    console_clock_slow: Table::calm().await.with_console_clock("-2h");
    after_a_rolling_restart: restarted().await;
    five_replicas_and_two_nodes_down: raised().await.with_node_down().await;
    lowered_to_one_replica: Table::calm().await.with_replicas("1").await;
    a_large_neighbouring_database: with_neighbour().await;
}

async fn restarted() -> Table {
    let table = Table::calm().await;
    succeeds(
        &endpoints(&table.cluster),
        &["restart", "--rolling", "--yes"],
    )
    .await;
    table
}

/// With one of its five nodes down.
async fn raised() -> Table {
    let mut cluster = empty();
    cluster.form(5).await;
    let mut table = Table::of(cluster)
        .await
        .prepared()
        .await
        .with_replicas("5")
        .await;
    table.cluster.nodes[4].stop().await;
    table
}

async fn with_neighbour() -> Table {
    let table = Table::calm().await;
    let api = table.cluster.api(0);
    for batch in 0..1010 {
        let entries =
            (0..100).map(|n| json!({"key": format!("redis-db:1:{batch}-{n}"), "value": 1}));
        let body = json!({"entries": entries.collect::<Vec<_>>()});
        let reply = api
            .send(Method::POST, "/api/v1/batch/put", Some(&body))
            .await;
        assert_eq!(reply.expect("a response").status, 200);
    }
    table
}

fn empty() -> Cluster {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "*");
    cluster
}

async fn formed() -> Cluster {
    let mut cluster = empty();
    cluster.form(3).await;
    cluster
}

async fn mixed() -> Table {
    let mut cluster = formed().await;
    cluster.nodes[0].stop().await;
    cluster.nodes[0].set_program(LATEST.programs().ringd);
    cluster.run(0, &[]).await;
    cluster.agree().await;
    Table::of(cluster).await.prepared().await
}

#[tokio::test]
#[ignore = "needs redis-server and the released binaries"]
async fn a_node_of_the_latest_release() {
    mixed().await.passes(Refusals::default()).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_busy_key() {
    let table = Table {
        is_busy: true,
        ..Table::calm().await
    };
    table
        .passes(Refusals {
            rows: &["stores_redis_rename"],
            texts: &["TRYAGAIN"],
        })
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_limit() {
    let table = Table::calm().await;
    let all = endpoints(&table.cluster);
    succeeds(&all, &["limit", "add", "--prefix=t:", "--rate=0"]).await;
    let refused = table
        .run(Refusals {
            rows: &["reads", "stores", "deletes"],
            texts: &["an operator has limited"],
        })
        .await;
    succeeds(&all, &["limit", "remove", "--prefix=t:"]).await;
    table.are_unchanged(refused).await;
}

#[tokio::test]
#[ignore = "needs root and redis-server"]
async fn full_disks() {
    const REQUIRED_MIB: u64 = 2_000;
    let mut cluster = empty();
    for (name, mib) in [("SEGMENT", 1), ("RESERVE", 8), ("MIN_FREE", REQUIRED_MIB)] {
        cluster.set_env(
            &format!("RINGD_STORAGE_{name}_BYTES"),
            &(mib * MIB).to_string(),
        );
    }
    let disks = [0, 1, 2].map(|node| SmallDisk::mount(cluster.data_dir(node), 4 * REQUIRED_MIB));
    cluster.form(3).await;
    let table = Table::of(cluster).await.prepared().await;
    for (disk, api) in disks.iter().zip(table.cluster.apis()) {
        disk.resize(REQUIRED_MIB);
        eventually("the disk is full", GENEROUS, async || {
            holds(api.status().await?.storage.read_only, "not yet")
        })
        .await;
    }
    table
        .passes(Refusals {
            rows: &["stores", "renews"],
            texts: &["nearly full"],
        })
        .await;
    drop(disks);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_narrow_token() {
    let files = AccessFiles::create(3);
    files.add_token("app", &["--write", "t:"]);
    let path = |name| files.path(name).display().to_string();
    let mut cluster = empty();
    cluster.form_secure(3, &files).await;
    let table = Table {
        token: Some(
            std::fs::read_to_string(path("app.token"))
                .expect("a token")
                .trim()
                .to_owned(),
        ),
        environment: vec![
            ("RINGMASTER_CA_FILE", path("certs/ca.crt")),
            ("RINGMASTER_TOKEN_FILE", path("app.token")),
        ],
        ..Table::of(cluster).await
    };
    let table = table.prepared().await;
    table
        .passes(Refusals {
            rows: &["lists", "operates"],
            texts: &["the token of app lacks"],
        })
        .await;

    let limit = json!({"selector": {"prefix": "shop:"}, "rate": 0, "seconds": 600});
    let set = table
        .cluster
        .api(0)
        .send(Method::POST, "/api/v1/limits", Some(&limit))
        .await;
    assert_eq!(set.expect("a response").status, 200);
    let forbidden = table.call("meets_no_limit_of_others", "shop:", 1).await;
    assert_eq!(forbidden.code, Some(0), "{forbidden:?}");
}
