//! `ringmaster bundle`: asks all nodes, and saves their answers in one file.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context;
use futures_util::future::{join, join_all};
use jiff::Timestamp;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{EventMark, ObservationScope},
};
use ringmaster_ops::{
    bundle::{Bundle, Look, NodeAnswers},
    cluster::Report,
    format,
    link::same_address,
    staged::staged,
};
use ringmaster_shared::id::Generation;
use serde_json::json;
use tokio::time::sleep;

use crate::{
    cli::{
        args::{BundleArgs, Common},
        diagnosis::{ANSWER_TIME, Found, status},
        error::{CliError, Result},
        long_work::off_thread,
    },
    exit::{self, Exit},
    output::{Output, report},
};

/// As long as `doctor` watches. Silent nodes delay the looks, but not the end.
const WATCH: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Only for the owner: the file names machines and shows logs.
const MODE: u32 = 0o600;

pub async fn run(client: &Client, common: &Common, args: &BundleArgs) -> Result<Exit> {
    let (endpoints, name) = (client.endpoints(), common.cluster.as_deref());
    if let Some(path) = args.file.as_ref().filter(|p| p.symlink_metadata().is_ok()) {
        return Err(CliError::refused(format!(
            "{} exists; name a new file",
            path.display()
        )));
    }
    let found = Found::through(client, endpoints).await?;
    let nodes = format::plural(found.addresses.len(), "node");
    report!("watching {nodes} for {} s", WATCH.as_secs());
    let bundle = collect(&client.with_timeout(ANSWER_TIME), endpoints, found).await;
    let path = args
        .file
        .clone()
        .unwrap_or_else(|| usual_name(name, &bundle));
    let silent = bundle.silent();
    for (address, why) in &silent {
        report!("{address} does not answer: {why}");
    }
    let (verdict, findings) = (bundle.verdict, bundle.findings.len());
    let target = path.clone();
    let bytes = off_thread(move || save(&bundle, &target)).await?;
    let document = json!({
        "path": path, "bytes": bytes, "verdict": verdict, "findings": findings, "silent": silent,
    });
    let output = args.output.output;
    if output == Output::Table {
        let verdict = verdict.map_or("unknown".to_owned(), |verdict| verdict.to_string());
        let findings = format::plural(findings, "finding");
        let file = format::shell_word(&path.to_string_lossy());
        report!("verdict: {verdict}, {findings}; show it with: ringmaster open {file}");
    }
    output.print(&document, [path.display().to_string()])?;
    Ok(exit::OK)
}

async fn collect(client: &Client, endpoints: &[String], found: Found) -> Bundle {
    let Found {
        newest,
        mut addresses,
        silent,
    } = found;
    let viewer = newest.status.node.address.clone();
    let others = silent.into_keys();
    // a member is known by its own address
    let others: Vec<String> = others
        .filter(|other| !addresses.iter().any(|known| same_address(known, other)))
        .collect();
    addresses.extend(others);
    if !addresses.contains(&viewer) {
        addresses.push(viewer.clone());
    }
    let began = Instant::now();
    let mut looks = Vec::new();
    while began.elapsed() < WATCH {
        looks.push(look(client, &addresses, began).await);
        sleep(LOOK_EVERY).await;
    }
    let answers = addresses
        .iter()
        .map(|address| answers_of(client, address, *address == viewer));
    let (mut nodes, last) = join(join_all(answers), look(client, &addresses, began)).await;
    looks.push(last);
    if let Some(node) = nodes.iter_mut().find(|node| node.address == viewer) {
        // it may have died since
        node.cluster.get_or_insert(newest);
    }
    Bundle::new(endpoints, viewer, nodes, looks)
}

async fn look(client: &Client, addresses: &[String], began: Instant) -> Look {
    let reports = join_all(addresses.iter().map(|address| status(client, address))).await;
    let answer = |report| match report {
        Report::Node(answer) => Some(*answer),
        _ => None,
    };
    Look {
        ms: u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX),
        time: Timestamp::now(),
        answers: reports.into_iter().filter_map(answer).collect(),
    }
}

async fn answers_of(client: &Client, address: &str, is_viewer: bool) -> NodeAnswers {
    let observations = async {
        let all = ObservationScope::All;
        if is_viewer {
            Some(client.node(address).observations(all).await)
        } else {
            None
        }
    };
    let (cluster, events, history, log, metrics, observations) = tokio::join!(
        client.node(address).cluster(),
        client
            .node(address)
            .events(Generation::default(), EventMark::default()),
        client.node(address).history(),
        client.node(address).log(None),
        client.node(address).metrics(),
        observations,
    );
    let mut missing = BTreeMap::new();
    let node = NodeAnswers {
        address: address.to_owned(),
        cluster: given("cluster", cluster, &mut missing),
        events: given("events", events, &mut missing).map_or(Vec::new(), |(events, _)| events),
        history: given("history", history, &mut missing),
        log: given("log", log, &mut missing),
        metrics: given("metrics", metrics, &mut missing),
        observations: observations.and_then(|views| given("observations", views, &mut missing)),
        missing: BTreeMap::new(),
    };
    NodeAnswers { missing, ..node }
}

fn given<T>(
    route: &str,
    answer: Result<T, ClientError>,
    missing: &mut BTreeMap<String, String>,
) -> Option<T> {
    match answer {
        Ok(answer) => Some(answer),
        Err(error) if error.is_unsupported() => None,
        Err(error) => {
            missing.insert(route.to_owned(), error.why().to_owned());
            None
        }
    }
}

/// In this directory, with the name or the ID of the cluster and the time.
fn usual_name(name: Option<&str>, bundle: &Bundle) -> PathBuf {
    let id = bundle.cluster_id.get(..8).unwrap_or("none");
    let name: String = name
        .unwrap_or(id)
        .chars()
        .map(|c| if c.is_alphanumeric() { c } else { '-' })
        .collect();
    let time = bundle.time.strftime("%Y%m%dT%H%M%SZ");
    format!("ringmaster-{name}-{time}.json.gz").into()
}

/// The file is complete or absent, and replaces none. Returns its size.
fn save(bundle: &Bundle, path: &Path) -> anyhow::Result<usize> {
    let content = bundle.encode()?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new("."));
    let file = staged(dir, &content, MODE)?;
    let named = file.persist_noclobber(path).map_err(|failed| failed.error);
    named.with_context(|| format!("cannot write {}", path.display()))?;
    File::open(dir)?.sync_all()?;
    Ok(content.len())
}
