//! Crosses each flawed copy of a data directory with each route by which a node comes to use it.
//!
//! The operator answers a refusal with a stop and a start, and accepts a loss where a node asks for that. Clients then
//! get every key that the copy or another replica has, and the flaw was named, unless nothing could show it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use reqwest::Method;
use ringmaster_shared::{event::EventCode, member::Lifecycle};
use serde_json::{Value, json};
use test_support::{
    binaries::binaries,
    client::Api,
    command::{endpoints, ringmaster, succeeds},
    node::{Node, copy_dir},
    process,
    released::LATEST,
    wait::{GENEROUS, eventually, holds},
};

use super::{
    files::below,
    site::{Scope, Site},
};

/// Written during the copy, or after it.
const LATE: &str = "late";
const LARGE: &str = "large";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    /// Of a running node, which writes between the two parts.
    LogFirst,
    /// The same, and the node writes afterwards too.
    LogLast,
    /// Of a stopped node, which runs again afterwards.
    Older,
    WithoutLargeValue,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    /// After a `--check`.
    ColdStart,
    EndOfStandby,
    RestartInStandby,
    Restart,
    Rolling,
    Clean,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Replaced,
    /// The directory is emptied, and filled again.
    Refilled,
}

#[derive(Debug, Clone, Copy)]
struct Cell(Flaw, Route, Place);

#[derive(Debug, Default)]
struct Seen {
    check_warns: bool,
    is_refused: bool,
    is_logged: bool,
    wrong_keys: Vec<String>,
}

impl Seen {
    fn is_named(&self) -> bool {
        self.is_refused || self.is_logged
    }
}

fn copy_of(node: &Node) -> PathBuf {
    node.data_dir().with_file_name("copy")
}

/// Adds the log of a node to its copy, or all other files.
pub(super) fn copy_part(node: &mut Node, to: &Path, is_log: bool) {
    let (from, runs) = (node.data_dir(), node.is_running());
    if runs {
        node.pause();
    }
    for file in below(&from)
        .iter()
        .filter(|file| file.starts_with("store/log") == is_log)
    {
        fs::create_dir_all(to.join(file).parent().expect("a parent")).expect("created");
        fs::copy(from.join(file), to.join(file)).expect("copied");
    }
    if runs {
        node.resume();
    }
}

fn copy_part_of_victims(site: &mut Site, is_log: bool) {
    for victim in site.victims() {
        let node = &mut site.cluster.nodes[victim];
        copy_part(node, &copy_of(node), is_log);
    }
}

async fn write(site: &mut Site, key: &str, value: Value) {
    eventually("a write is acknowledged", GENEROUS, async || {
        holds(site.try_write(key, Some(value.clone())).await, key)
    })
    .await;
}

impl Flaw {
    /// The nodes run before and afterwards.
    async fn make_copies(self, site: &mut Site) {
        write(site, LARGE, json!("x".repeat(70_000))).await;
        // so that no checkpoint falls between the parts
        site.stop_victims().await;
        if matches!(self, Self::LogFirst | Self::LogLast) {
            site.start().await;
            write(site, "early", json!(1)).await;
            copy_part_of_victims(site, self == Self::LogFirst);
            write(site, LATE, json!(1)).await;
        } else {
            copy_part_of_victims(site, false);
        }
        copy_part_of_victims(site, self != Self::LogFirst);
        site.start().await;
        if self != Self::WithoutLargeValue {
            return write(site, LATE, json!(2)).await;
        }
        for node in &site.cluster.nodes[site.victims()] {
            let bodies = copy_of(node).join("store/table/bodies/records");
            fs::remove_file(bodies.join(below(&bodies).iter().max().expect("a value")))
                .expect("removed");
        }
    }
}

impl Place {
    fn restore(self, node: &mut Node) {
        let (dir, copy, runs) = (node.data_dir(), copy_of(node), node.is_running());
        if runs {
            node.pause();
        }
        for entry in fs::read_dir(&dir).expect("a directory").flatten() {
            fs::remove_file(entry.path())
                .or_else(|_| fs::remove_dir_all(entry.path()))
                .expect("removed");
        }
        match self {
            Self::Replaced => fs::rename(&copy, &dir).expect("renamed"),
            Self::Refilled => {
                copy_dir(&copy.join("."), &dir);
                fs::remove_dir_all(&copy).expect("removed");
            }
        }
        if runs {
            node.resume();
        }
    }
}

/// A generation may be a second ahead of the clock. A copy that starts until then gets the same one, and the other
/// members take it for the process that they know.
pub(super) async fn outlast_generations(apis: &[Api]) {
    for api in apis {
        eventually("the clock passes the generation", GENEROUS, async || {
            let generation = api.status().await?.node.generation;
            let now = Timestamp::now().as_millisecond().unsigned_abs();
            holds(now > generation, format!("{now} is before {generation}"))
        })
        .await;
    }
}

fn check_warns(node: &Node) -> bool {
    let mut check = process::command(node.program());
    check
        .args(["--check", "--node-id", &node.id, "--data-dir"])
        .arg(node.data_dir());
    String::from_utf8_lossy(&check.output().expect("it runs").stdout)
        .contains("warning: the store lacks")
}

fn has_warned(node: &Node) -> bool {
    let logged = node.logged(EventCode::StorageRecovered);
    logged.iter().any(|line| !line.contains(" INFO "))
}

impl Cell {
    fn all() -> Vec<Self> {
        use {Flaw::*, Place::*, Route::*};
        let mut cells = Vec::new();
        for flaw in [LogFirst, LogLast, Older, WithoutLargeValue] {
            for route in [
                ColdStart,
                EndOfStandby,
                RestartInStandby,
                Restart,
                Rolling,
                Clean,
            ] {
                cells.extend([Replaced, Refilled].map(|place| Self(flaw, route, place)));
            }
        }
        cells
    }

    async fn run(self, site: &mut Site) -> Seen {
        let Self(flaw, route, place) = self;
        site.reset();
        site.start().await;
        flaw.make_copies(site).await;
        site.cluster.all_agree().await;
        outlast_generations(&site.cluster.apis()).await;
        for victim in site.victims() {
            let node = &mut site.cluster.nodes[victim];
            match route {
                Route::ColdStart => drop(node.stop().await),
                Route::EndOfStandby | Route::RestartInStandby => {
                    node.api().order("standby", Lifecycle::Standby).await;
                }
                Route::Restart | Route::Rolling | Route::Clean => {}
            }
            node.clear_log();
            place.restore(node);
        }
        let mut seen = Seen {
            check_warns: check_warns(&site.cluster.nodes[0]),
            ..Seen::default()
        };
        let command: &[&str] = match route {
            Route::ColdStart => &[],
            Route::EndOfStandby => &["start"],
            Route::RestartInStandby | Route::Restart => &["restart", "node-1", "--yes"],
            Route::Rolling => &["restart", "--rolling", "--pause", "0s", "--yes"],
            Route::Clean => &["restart", "--clean", "--yes"],
        };
        if route != Route::ColdStart {
            let ended = ringmaster(&endpoints(&site.cluster), command).await;
            seen.is_refused = ended.code != Some(0) && format!("{ended:?}").contains("its data");
            if ended.code != Some(0) {
                println!("{}{}", ended.out, ended.err);
                site.stop_victims().await;
            }
        }
        site.start().await;
        if site.victims().len() < site.cluster.nodes.len() {
            // it may serve for a moment before a member refuses it
            let is_logged = async || holds(has_warned(&site.cluster.nodes[0]), "no warning");
            eventually("the flaw is logged", GENEROUS, is_logged).await;
        }
        site.recover().await;
        seen.is_logged = has_warned(&site.cluster.nodes[0]);
        seen.wrong_keys = site.wrong_keys().await;
        seen
    }

    fn is_as_promised(self, scope: Scope, seen: &Seen) -> bool {
        let Self(flaw, route, _) = self;
        let is_in_files = matches!(flaw, Flaw::LogFirst | Flaw::WithoutLargeValue);
        let is_refused = match (scope, route) {
            (_, Route::ColdStart) => false,
            (Scope::OneOfThree, _) => route == Route::Clean,
            (Scope::Lone, Route::EndOfStandby) => is_in_files,
            _ => true,
        };
        let lacking = if flaw == Flaw::WithoutLargeValue {
            LARGE
        } else {
            LATE
        };
        let is_visible = is_in_files || route != Route::ColdStart || scope == Scope::OneOfThree;
        (seen.check_warns, seen.is_refused, seen.is_named())
            == (is_in_files, is_refused, is_visible)
            && (seen.is_logged || !is_in_files)
            && seen
                .wrong_keys
                .iter()
                .all(|key| key == lacking && scope != Scope::OneOfThree)
    }
}

async fn run_all(ringd: &Path, scope: Scope, cells: &[Cell]) -> Vec<Seen> {
    let (mut site, mut all) = (Site::new(scope, ringd).await, Vec::new());
    for cell in cells {
        let seen = cell.run(&mut site).await;
        println!("{scope:?} {cell:?} with {}: {seen:?}", ringd.display());
        all.push(seen);
    }
    all
}

async fn check(scope: Scope, cells: &[Cell]) -> Vec<Seen> {
    let all = run_all(&binaries().ringd, scope, cells).await;
    let failed = cells
        .iter()
        .zip(&all)
        .filter(|(cell, seen)| !cell.is_as_promised(scope, seen));
    let failed: Vec<_> = failed.collect();
    assert!(failed.is_empty(), "{scope:?}: {failed:?}");
    all
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_every_copy_on_every_route_of_a_lone_node() {
    let mut cells = Cell::all();
    cells.retain(|cell| cell.1 != Route::Rolling);
    let today = check(Scope::Lone, &cells).await;
    let released = run_all(&LATEST.programs().ringd, Scope::Lone, &cells).await;
    for (cell, (new, old)) in cells.iter().zip(today.iter().zip(released)) {
        let is_as_good =
            new.wrong_keys.len() <= old.wrong_keys.len() && new.is_named() >= old.is_named();
        assert!(
            is_as_good,
            "{cell:?}: {new:?}, but {old:?} with the latest release"
        );
    }
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_every_copy_on_every_route_of_three_nodes() {
    let mut cells = Cell::all();
    check(Scope::OneOfThree, &cells).await;
    // in the others, the first node re-replicates from the open stores of the rest
    cells.retain(|cell| !matches!(cell.1, Route::Restart | Route::Rolling));
    check(Scope::AllThree, &cells).await;
}

#[tokio::test]
async fn a_flawed_copy_costs_only_what_it_lacks_and_is_named() {
    use {Flaw::*, Place::*, Route::*};
    let cells = [
        Cell(LogFirst, ColdStart, Replaced),
        Cell(Older, EndOfStandby, Refilled),
        Cell(WithoutLargeValue, Clean, Refilled),
    ];
    for scope in [Scope::Lone, Scope::OneOfThree, Scope::AllThree] {
        check(scope, &cells).await;
    }
}

#[tokio::test]
async fn the_doctor_names_a_loss_until_the_operator_accepts_it() {
    let mut site = Site::new(Scope::Lone, &binaries().ringd).await;
    Cell(Flaw::LogFirst, Route::ColdStart, Place::Replaced)
        .run(&mut site)
        .await;
    let all = endpoints(&site.cluster);
    succeeds(&all, &["restart", "node-1", "--yes"]).await;
    let doctor = ringmaster(&all, &["doctor"]).await;
    for text in [
        "DATA_INCOMPLETE",
        "end of its commit log",
        "refill node-1 --accept-loss",
    ] {
        assert!(doctor.out.contains(text), "{text}: {doctor:?}");
    }
    succeeds(&all, &["refill", "node-1", "--accept-loss", "--yes"]).await;
    succeeds(&all, &["restart", "node-1", "--yes"]).await;
    assert!(
        !ringmaster(&all, &["doctor"])
            .await
            .out
            .contains("DATA_INCOMPLETE")
    );
}

#[tokio::test]
async fn an_incomplete_store_waits_for_its_replicas_until_the_loss_is_accepted() {
    let mut site = Site::new(Scope::OneOfThree, &binaries().ringd).await;
    site.start().await;
    Flaw::LogFirst.make_copies(&mut site).await;
    site.cluster.nodes.iter_mut().for_each(Node::kill9);
    Place::Replaced.restore(&mut site.cluster.nodes[0]);
    site.cluster.run(0, &[]).await;
    let (api, own) = (site.cluster.api(0), [site.cluster.nodes[0].address()]);
    api.becomes(Lifecycle::Recovering).await;
    eventually("the loss is accepted", GENEROUS, async || {
        let ended = ringmaster(&own, &["refill", "node-1", "--accept-loss", "--yes"]).await;
        holds(ended.code == Some(0), ended.err)
    })
    .await;
    api.becomes(Lifecycle::Serving).await;
    site.cluster
        .reads(0, "early?consistency=one", &json!(1))
        .await;
}

#[tokio::test]
async fn a_lost_large_value_is_reported_until_a_replica_supplies_it() {
    for (scope, stays_lost) in [(Scope::OneOfThree, false), (Scope::AllThree, true)] {
        let mut site = Site::new(scope, &binaries().ringd).await;
        assert!(
            Cell(Flaw::WithoutLargeValue, Route::ColdStart, Place::Replaced)
                .run(&mut site)
                .await
                .is_logged
        );
        eventually("the status is right", GENEROUS, async || {
            let loss = site.cluster.api(0).status().await?.storage.loss;
            holds(loss.is_some() == stays_lost, format!("{loss:?}"))
        })
        .await;
    }
}

#[tokio::test]
async fn fencing_tokens_grow_although_their_writes_are_lost() {
    let take_lock = async |site: &Site| {
        let (api, path) = (site.cluster.api(0), "/api/v1/data/lock");
        api.send(Method::DELETE, path, None)
            .await
            .expect("a response");
        let (headers, body) = ([("if-none-match", "*")], json!({"value": 1}));
        let reply = api
            .send_with(Method::PUT, path, &headers, Some(&body))
            .await;
        let reply: Value = reply.expect("a response").json().expect("JSON");
        reply["fence"].as_u64().expect("a token")
    };
    let mut site = Site::new(Scope::Lone, &binaries().ringd).await;
    site.start().await;
    Flaw::LogFirst.make_copies(&mut site).await;
    take_lock(&site).await;
    // after a start, the rounds are ahead of the clock
    site.kill_victims();
    site.start().await;
    let lost = take_lock(&site).await;
    site.kill_victims();
    Place::Replaced.restore(&mut site.cluster.nodes[0]);
    site.start().await;
    assert!(take_lock(&site).await > lost);
}
