//! What each everyday job does with `ringd`, and what a user of the peer would do instead.

use std::{
    fmt::Write,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{bail, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::TryStreamExt;
use http_body_util::Full;
use hyper::Request;
use serde::{Deserialize, de::IgnoredAny};
use test_support::redis::{Redis, Resp};
use tokio::process::Command;

use super::rig::{LARGE, Rig, SMALL, SMALL_KEYS, key, timed};
use crate::{client, etcd::grpc};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Ringd,
    Peer,
}

/// In this order, so that the jobs that read find only the first two prefixes.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Row {
    Get,
    Put,
    Status,
    Lock,
    SmallHttp,
    SmallList,
    LargeHttp,
    LargeKeys,
    LargeList,
    Rust,
    Python,
    Node,
    Scan,
    Backup,
    FirstWatch,
    Import,
    Restore,
    Sync,
    DelPrefix,
    Tombstones,
}

impl Row {
    pub fn has_peer(self, rig: &Rig) -> bool {
        match self {
            Self::Scan => rig.has_valkey(),
            _ => rig.has_etcd(),
        }
    }

    pub fn is_large(self) -> bool {
        use Row::{Backup, DelPrefix, LargeKeys, LargeList};
        matches!(self, LargeKeys | LargeList | Backup | DelPrefix)
    }

    /// `true` if the job can then run only once.
    pub async fn prepare(self, rig: &Rig, side: Side) -> anyhow::Result<bool> {
        if matches!(self, Self::Get) {
            Self::Put.run(rig, side).await?;
        }
        if (self, side) == (Self::FirstWatch, Side::Ringd) {
            rig.write(&rig.target(side)?, &rig.next_prefix(), rig.keys)
                .await?;
            return Ok(true);
        }
        if !matches!(
            self,
            Self::Import | Self::Restore | Self::Sync | Self::DelPrefix | Self::Tombstones
        ) {
            return Ok(false);
        }
        let prefix = rig.next_prefix();
        if self == Self::Import {
            let (mut lines, value) = (String::new(), "x".repeat(rig.value_bytes));
            for n in 0..rig.keys {
                writeln!(
                    lines,
                    r#"{{"key":"{}","value":"{value}"}}"#,
                    key(&prefix, n)
                )?;
            }
            std::fs::write(rig.dir.join("keys.jsonl"), lines)?;
        }
        if matches!(self, Self::DelPrefix | Self::Tombstones)
            || (self, side) == (Self::Restore, Side::Ringd)
        {
            rig.write(&rig.target(side)?, &prefix, rig.keys).await?;
        }
        if (self, side) == (Self::Restore, Side::Ringd) {
            Self::Backup.run(rig, side).await?;
        }
        if self == Self::Tombstones || (self, side) == (Self::Restore, Side::Ringd) {
            Self::DelPrefix.run(rig, side).await?;
        }
        Ok(true)
    }

    /// The time of one job.
    pub async fn run(self, rig: &Rig, side: Side) -> anyhow::Result<Duration> {
        let (last, dir) = (rig.last_prefix(), rig.dir.display());
        let (ours, theirs, lines) = match self {
            Self::SmallHttp => return over_http(rig, side, SMALL, SMALL_KEYS).await,
            Self::Rust => return with_rust(rig, side).await,
            Self::Python => return with_script(rig, side, "python3", "items.py").await,
            Self::Node => return with_script(rig, side, "node", "items.mjs").await,
            Self::FirstWatch if side == Side::Ringd => return first_watch(rig).await,
            Self::LargeHttp | Self::FirstWatch => {
                return over_http(rig, side, LARGE, rig.keys).await;
            }
            Self::Scan => return scan(rig, side).await,
            // etcd has no such tools, so a program writes the keys in transactions
            Self::Import | Self::Restore | Self::Sync if side == Side::Peer => {
                let began = Instant::now();
                rig.write(&rig.target(side)?, &last, rig.keys).await?;
                return Ok(began.elapsed());
            }
            Self::Get => ("get a".into(), "get a".into(), 1),
            Self::Put => ("put a 1".into(), "put a 1".into(), 1),
            Self::Status => ("status".into(), "endpoint status --cluster".into(), 3),
            Self::Lock => ("lock l -- true".into(), "lock l true".into(), 0),
            Self::SmallList => (
                format!("list {SMALL} --values"),
                format!("get --prefix {SMALL}"),
                SMALL_KEYS,
            ),
            Self::LargeKeys => (
                format!("list {LARGE}"),
                format!("get --prefix {LARGE} --keys-only"),
                rig.keys,
            ),
            Self::LargeList => (
                format!("list {LARGE} --values"),
                format!("get --prefix {LARGE}"),
                rig.keys,
            ),
            Self::Backup => (
                format!("backup {dir}/backups"),
                format!("snapshot save {dir}/snapshot"),
                0,
            ),
            Self::Import => (format!("import {dir}/keys.jsonl --yes"), String::new(), 1),
            Self::Restore => (
                format!("restore {dir}/backups --prefix {last} --yes"),
                String::new(),
                1,
            ),
            Self::Sync => (
                format!("sync --prefix {last} --from-prefix {LARGE} --yes"),
                String::new(),
                1,
            ),
            Self::DelPrefix => (
                format!("del --prefix {last} --yes"),
                format!("del --prefix {last}"),
                1,
            ),
            Self::Tombstones => (format!("list {last}"), format!("get --prefix {last}"), 0),
        };
        let words: String = if side == Side::Ringd { ours } else { theirs };
        Ok(timed(rig.tool(side)?.args(words.split(' ')), lines)
            .await?
            .0)
    }
}

/// The first text behind the keys of a prefix that ends with `/`.
fn end_of(prefix: &str) -> String {
    prefix.replace('/', "0")
}

/// A page of `ringd`, or the response of etcd's gateway.
#[derive(Deserialize)]
struct Page {
    #[serde(alias = "kvs")]
    values: Vec<IgnoredAny>,
    cursor: Option<String>,
}

async fn over_http(rig: &Rig, side: Side, prefix: &str, keys: u64) -> anyhow::Result<Duration> {
    let address = rig.address(side)?;
    let mut connection = client::connect(&address, None).await?;
    let (began, mut read, mut cursor) = (Instant::now(), 0, String::new());
    loop {
        let (request, body) = if side == Side::Ringd {
            (
                Request::get(format!("/api/v1/data?prefix={prefix}&values=true{cursor}")),
                String::new(),
            )
        } else {
            let (key, end) = (STANDARD.encode(prefix), STANDARD.encode(end_of(prefix)));
            (
                Request::post("/v3/kv/range"),
                format!(r#"{{"key":"{key}","range_end":"{end}"}}"#),
            )
        };
        let request = request.header("host", &address).body(Full::from(body))?;
        let page: Page =
            serde_json::from_slice(client::exchange(&mut connection, request).await?.body())?;
        read += page.values.len() as u64;
        let Some(next) = page.cursor else { break };
        cursor = format!("&cursor={next}");
    }
    ensure!(read == keys, "{read} of {keys} keys");
    Ok(began.elapsed())
}

/// `redis-cli --scan` of Debian 12 cannot set `COUNT`.
async fn scan(rig: &Rig, side: Side) -> anyhow::Result<Duration> {
    let mut redis = Redis::connect(&rig.redis_address(side)).await?;
    let (began, mut read, mut cursor) = (Instant::now(), 0, "0".to_owned());
    loop {
        let words = ["SCAN", &cursor, "MATCH", "large/*", "COUNT", "1000"];
        let reply = redis.send(&words).await?;
        let Resp::Array(parts) = &reply else {
            bail!("SCAN has failed: {reply:?}");
        };
        let [Resp::Bulk(next), Resp::Array(keys)] = &parts[..] else {
            bail!("not a page of SCAN: {reply:?}");
        };
        read += keys.len() as u64;
        cursor = String::from_utf8(next.clone())?;
        if cursor == "0" {
            break;
        }
    }
    ensure!(read >= rig.keys, "{read} of {} keys", rig.keys);
    Ok(began.elapsed())
}

/// Until a new watch of a prefix has sent its state. Each has a prefix of its own, because the node caches them.
async fn first_watch(rig: &Rig) -> anyhow::Result<Duration> {
    let (address, prefix) = (rig.address(Side::Ringd)?, rig.last_prefix());
    let mut connection = client::connect(&address, None).await?;
    let request = Request::get(format!("/api/v1/watch?prefix={prefix}&once=true"));
    let (request, began) = (
        request.header("host", &address).body(Full::default())?,
        Instant::now(),
    );
    let response = client::exchange(&mut connection, request).await?;
    let (took, events) = (began.elapsed(), str::from_utf8(response.body())?);
    ensure!(
        events.matches(&prefix).count() as u64 >= rig.keys,
        "the watch lacks keys"
    );
    Ok(took)
}

async fn with_rust(rig: &Rig, side: Side) -> anyhow::Result<Duration> {
    let (address, began) = (rig.address(side)?, Instant::now());
    let read = if side == Side::Ringd {
        let items = ringmaster_client::Client::new([address])?.items::<String>(LARGE);
        items.try_collect::<Vec<_>>().await?.len()
    } else {
        let mut etcd = grpc::Client::connect(&address).await?;
        etcd.read_range(LARGE, &end_of(LARGE)).await?
    };
    ensure!(read as u64 == rig.keys, "{read} keys");
    Ok(began.elapsed())
}

/// The script prints its own time in seconds, without that of its interpreter's start.
async fn with_script(
    rig: &Rig,
    side: Side,
    interpreter: &str,
    script: &str,
) -> anyhow::Result<Duration> {
    let bench = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(interpreter);
    command.arg(bench.join("clients").join(script));
    command.env("PYTHONPATH", bench.join("../../console/sdk/python"));
    let store = if side == Side::Ringd { "ringd" } else { "etcd" };
    command.args([
        store,
        &rig.address(side)?,
        LARGE,
        &end_of(LARGE),
        &rig.keys.to_string(),
    ]);
    let (_, printed) = timed(&mut command, 1).await?;
    Ok(Duration::from_secs_f64(printed.trim().parse()?))
}
