//! Deploys, reverts and paged listings during an upgrade, through a rollback, and through the next upgrade.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::ensure;
use reqwest::Method;
use serde_json::Value;
use tempfile::TempDir;
use test_support::{
    binaries::binaries,
    client::Api,
    cluster::Cluster,
    command::{endpoints, spawn_with, wait},
    released::LATEST,
};

const KEYS: usize = 12;
const PAGE: &str = "/api/v1/data?prefix=deployed/&values=true&limit=5";

/// Deploys in which all keys get one value.
pub struct Deploys {
    dir: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Deploys {
    pub fn new(mut variables: Vec<(&'static str, String)>) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(dir.path().join("source")).expect("created");
        variables.push(("XDG_STATE_HOME", dir.path().display().to_string()));
        Self { dir, variables }
    }

    async fn run(&self, console: &Path, nodes: &[String], line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let variables = self.variables.iter();
        let variables: Vec<_> = variables.map(|(name, value)| (*name, &**value)).collect();
        let ended = wait(spawn_with(console, nodes, &words, &variables)).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    }

    pub async fn deploy(&self, console: &Path, nodes: &[String], name: &str) {
        let source = self.dir.path().join("source");
        for key in 0..KEYS {
            fs::write(source.join(key.to_string()), name).expect("written");
        }
        let source = source.display();
        let sync = format!("sync --prefix deployed/ --from-dir {source} --change-set {name} --yes");
        self.run(console, nodes, &sync).await;
    }

    pub async fn revert(&self, console: &Path, nodes: &[String], name: &str) {
        let revert = format!("revert --change-set {name} --yes");
        self.run(console, nodes, &revert).await;
    }
}

/// Asks the nodes for the pages in turn, and returns the one value of all keys. It panics for a mixture.
pub async fn deployed(apis: &[Api]) -> anyhow::Result<String> {
    let (mut values, mut path) = (Vec::new(), PAGE.to_owned());
    for api in apis.iter().cycle() {
        let page: Value = api.get(&path).await?;
        let reads = page["values"].as_array().expect("values").iter();
        values.extend(reads.map(|read| read["value"].as_str().expect("text").to_owned()));
        let Some(cursor) = page["cursor"].as_str() else {
            break;
        };
        path = format!("{PAGE}&cursor={cursor}");
    }
    ensure!(!values.is_empty(), "nothing is deployed");
    let is_whole = values.len() == KEYS && BTreeSet::from_iter(&values).len() == 1;
    assert!(is_whole, "{values:?}");
    Ok(values.swap_remove(0))
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn deploys_stay_whole_in_each_mixture_of_the_two_versions() {
    let (mut cluster, old, new) = (Cluster::empty(), LATEST.programs(), binaries());
    cluster.set_program(&old.ringd);
    cluster.form(3).await;
    let (all, deploys) = (endpoints(&cluster), Deploys::new(Vec::new()));
    deploys.deploy(&old.ringmaster, &all, "good").await;
    let upgrade = (0..3).map(|node| (node, new));
    for (step, (node, programs)) in upgrade.chain([(0, &old), (1, &old)]).enumerate() {
        let (one, other) = match step % 2 {
            0 => (&old.ringmaster, &new.ringmaster),
            _ => (&new.ringmaster, &old.ringmaster),
        };
        let (before, after) = (format!("before-{step}"), format!("after-{step}"));
        deploys.deploy(one, &all[node..=node], &before).await;
        cluster.nodes[node].stop().await;
        cluster.nodes[node].set_program(programs.ringd.clone());
        cluster.run(node, &[]).await;
        cluster.agree().await;

        let (apis, mut cursors) = (cluster.apis(), Vec::new());
        for api in &apis {
            cursors.push(api.get::<Value>(PAGE).await.expect("a page")["cursor"].take());
        }
        deploys.deploy(other, &all[node..=node], &after).await;
        for (api, cursor) in apis.iter().cycle().skip(1).zip(cursors) {
            let path = format!("{PAGE}&cursor={}", cursor.as_str().expect("a cursor"));
            let reply = api.send(Method::GET, &path, None).await;
            assert_eq!(reply.expect("a response").status, 409, "step {step}");
        }
        assert_eq!(deployed(&apis).await.expect("listed"), after);
        deploys.revert(one, &all[2..], &after).await;
        assert_eq!(deployed(&apis).await.expect("listed"), before);
        deploys.revert(other, &all, &before).await;
        assert_eq!(deployed(&apis).await.expect("listed"), "good");
    }
}
