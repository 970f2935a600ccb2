//! Deploys, reverts and their readers under the faults of the campaign. No reader may see a part of a change set.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs,
    time::Duration,
};

use futures_util::{TryStreamExt, future::join_all};
use rand::{Rng, SeedableRng, rngs::StdRng};
use ringmaster_client::Client;
use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, spawn},
    nemesis::Fault,
    wait::{eventually, holds},
};
use tokio::time::{sleep, timeout};

use super::{CONVERGENCE_TIMEOUT, Campaign, enabled_faults};

const FAULTS: [Fault; 6] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Isolate,
    Fault::Restart,
    Fault::KillAll,
    Fault::Ring,
];
/// More than one part.
const KEYS: usize = 300;
/// The prefix of each pipeline, and the folders that it deploys. Only the last also adds and deletes keys, because
/// the revert of an outer deploy rightly restores what it has deleted, whatever the inner one has done since.
const PIPELINES: [(&str, &[&str]); 3] =
    [("d/a/", &["", "in/"]), ("d/a/in/", &[""]), ("d/b/", &[""])];

#[derive(Debug, Default)]
struct Counts {
    deploys: Cell<u64>,
    reverts: Cell<u64>,
    killed: Cell<u64>,
    states_of_maps: Cell<u64>,
    listings: Cell<u64>,
}

fn count(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}

/// All keys of a folder have the number of one deploy.
fn assert_whole<'a>(reader: &str, state: impl Iterator<Item = (&'a str, u64)>) {
    let mut folders: BTreeMap<&str, BTreeMap<u64, usize>> = BTreeMap::new();
    for (key, value) in state {
        let (folder, _) = key.rsplit_once('/').expect("in a folder");
        *folders.entry(folder).or_default().entry(value).or_default() += 1;
    }
    let is_whole = |values: &BTreeMap<u64, usize>| values.values().eq([&KEYS]);
    assert!(folders.values().all(is_whole), "{reader} sees {folders:?}");
}

async fn pipeline(at: usize, all: &[String], rng: &RefCell<StdRng>, counts: &Counts) {
    let ((prefix, folders), dir) = (PIPELINES[at], tempfile::tempdir().expect("a directory"));
    let source = dir.path().join("source");
    loop {
        let number: u32 = rng.borrow_mut().random();
        drop(fs::remove_dir_all(&source));
        for folder in folders {
            fs::create_dir_all(source.join(folder)).expect("created");
            let first = if at == 2 { number as usize % 100 } else { 0 };
            for key in first..first + KEYS {
                fs::write(source.join(format!("{folder}{key}")), number.to_string())
                    .expect("written");
            }
        }
        let (name, from) = (
            format!("--change-set=job-{number}"),
            format!("--from-dir={}", source.display()),
        );
        let sync = [
            "sync", "--prefix", prefix, &from, "--delete", "--yes", &name,
        ];
        let revert = ["revert", &name, "--yes"];
        for (line, counter) in [(&sync[..], &counts.deploys), (&revert, &counts.reverts)] {
            // the console is killed when it is dropped
            let patience = if rng.borrow_mut().random_ratio(1, 4) {
                1_500
            } else {
                200_000
            };
            let patience = Duration::from_millis(rng.borrow_mut().random_range(0..patience));
            let mut console = spawn(all, line);
            match timeout(patience, console.wait()).await {
                Ok(ended) if ended.as_ref().is_ok_and(std::process::ExitStatus::success) => {
                    count(counter);
                }
                Ok(_) => {}
                Err(_) => {
                    drop(console.kill().await);
                    count(&counts.killed);
                }
            }
            if !number.is_multiple_of(3) {
                break;
            }
        }
        let pause = rng.borrow_mut().random_range(0..1500);
        sleep(Duration::from_millis(pause)).await;
    }
}

/// Each reader begins again now and then, so that new caches meet change sets too.
async fn read(all: &[String], prefix: &str, counts: &Counts) {
    let client = Client::new(all).expect("valid");
    loop {
        let follow = async {
            let mut map = client.live_map::<u64>(prefix).await?;
            let mut state = map.snapshot();
            loop {
                assert_whole("a live map", state.iter().map(|(key, value)| (key, *value)));
                count(&counts.states_of_maps);
                if let Ok(items) = client.items::<u64>(prefix).try_collect::<Vec<_>>().await {
                    assert_whole(
                        "a listing",
                        items.iter().map(|(key, entry)| (key.as_str(), entry.value)),
                    );
                    count(&counts.listings);
                }
                state = map.changed().await?;
            }
        };
        let _: Result<ringmaster_client::Result<()>, _> =
            timeout(Duration::from_secs(20), follow).await;
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root"]
async fn a_campaign_of_deploys() {
    let faults = enabled_faults(FAULTS.to_vec());
    let mut campaign = Campaign::new("deploys", Cluster::empty_in_namespaces(), &faults).await;
    let (rng, counts) = (
        &RefCell::new(StdRng::seed_from_u64(campaign.seed)),
        &Counts::default(),
    );
    let round = async |campaign: &mut Campaign, enough: &dyn Fn(&_) -> bool| {
        let all = endpoints(&campaign.cluster);
        let mut reversed = all.clone();
        reversed.reverse();
        let pipelines = join_all(
            [0, 1, 2].map(|at| pipeline(at, if at == 1 { &reversed } else { &all }, rng, counts)),
        );
        let readers = join_all([read(&all, "d/", counts), read(&reversed, "d/a/in/", counts)]);
        tokio::select! {
            () = campaign.mixed_round(false, enough) => {}
            _ = pipelines => {}
            _ = readers => {}
        }
        let all = endpoints(&campaign.cluster);
        eventually(
            "all change sets have ended",
            CONVERGENCE_TIMEOUT,
            async || {
                let listed = ringmaster(&all, &["history", "--limit=500"]).await;
                assert!(
                    !listed.out.contains("incomplete") && !listed.out.contains("skipped"),
                    "{listed:?}"
                );
                holds(
                    listed.code == Some(0) && !listed.out.contains("applying"),
                    &listed.out,
                )
            },
        )
        .await;
        let client = Client::new(&all).expect("valid");
        let items: Vec<_> = client
            .items::<u64>("d/")
            .try_collect()
            .await
            .expect("listed");
        assert_whole(
            "the store",
            items.iter().map(|(key, entry)| (key.as_str(), entry.value)),
        );
        eprintln!("{counts:?}");
    };
    campaign.run(0, faults.len(), round).await;
    let examined = [&counts.deploys, &counts.states_of_maps, &counts.listings];
    assert!(
        examined.iter().all(|counter| counter.get() > 0),
        "{counts:?}"
    );
}
