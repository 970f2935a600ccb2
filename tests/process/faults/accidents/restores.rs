//! Crosses what the operator has restored with the number of nodes, their order and the number of replicas.
//!
//! Each cell follows the doctor, and then counts the keys that are served and the deleted keys that have returned.
//! [`Cell::promise`] says how it must end.

mod counterexamples;
mod site;

use futures_util::future::join_all;
use serde_json::Value;
use test_support::{
    binaries::binaries,
    released::LATEST,
    wait::{GENEROUS, eventually, holds},
};

use site::{History, KEYS, Seen, Site};

/// What a victim starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    StoppedCopy,
    /// It lacks the end of its log.
    RunningCopy,
    Snapshot,
    WipedDisk,
    /// Only `identity.json` is left.
    LostStore,
    /// The last victim gets a running copy, and the others have lost their stores.
    OneRunningCopy,
    /// Its own data directory, after one boot without it.
    LateVolume,
    /// Its own `store`, after one boot without it.
    LateStore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    /// No victim runs until all have their files.
    Together,
    /// Node-3 runs until the others have returned, one after the other.
    InTurn,
    /// All nodes stop, and the intact ones start first.
    IntactFirst,
    /// All nodes stop, and the intact ones start when the victims have written more than they had lost.
    IntactLast,
}

#[derive(Debug, Clone, Copy)]
struct Cell {
    source: Source,
    /// The first so many of three nodes.
    victims: usize,
    order: Order,
}

#[derive(Debug, PartialEq, Eq)]
struct Promise {
    /// Every key that was written before the copies is served.
    keeps_keys: bool,
    /// So is every later key, and no deleted one returns.
    is_current: bool,
    commands_max: usize,
    /// Whether `check` fails afterwards. `None`: that depends on which node has recovered first.
    reports: Option<bool>,
}

impl Cell {
    fn all(history: History) -> Vec<Self> {
        use Source::*;
        let sources = [
            StoppedCopy,
            RunningCopy,
            Snapshot,
            WipedDisk,
            LostStore,
            OneRunningCopy,
            LateVolume,
            LateStore,
        ];
        let groups: &[_] = match history {
            History::Deletes => &[
                (1, Order::Together),
                (2, Order::Together),
                (2, Order::InTurn),
                (3, Order::Together),
                (3, Order::InTurn),
            ],
            History::MissedWrites => &[(2, Order::Together)],
        };
        let cross = |source| groups.iter().map(move |&(n, order)| cell(source, n, order));
        let cells = sources.into_iter().flat_map(cross);
        let differs = |cell: &Self| cell.source != OneRunningCopy || cell.victims > 1;
        let mut cells: Vec<_> = cells.filter(differs).collect();
        // only whole copies depend on a witness
        for source in [StoppedCopy, Snapshot] {
            for order in [Order::IntactFirst, Order::IntactLast] {
                let victims = (1..3).filter(|_| history == History::Deletes);
                cells.extend(victims.map(|victims| cell(source, victims, order)));
            }
        }
        cells
    }

    fn promise(self, replicas: usize, history: History) -> Promise {
        use Source::*;
        let Self {
            source,
            victims,
            order,
        } = self;
        let has_missed = history == History::MissedWrites;
        let is_late = matches!(source, LateVolume | LateStore);
        let has_nothing = matches!(source, WipedDisk | LostStore);
        // no member knows how far the victims had written
        let is_after_full_stop = matches!(order, Order::IntactFirst | Order::IntactLast);
        let is_unwitnessed = has_missed
            || (victims == 3 && order == Order::Together)
            || (is_after_full_stop && replicas == 1);
        let is_unnoticed = is_unwitnessed && matches!(source, StoppedCopy | Snapshot | LateVolume);
        let is_new_cluster = is_unwitnessed && !has_missed && source == WipedDisk;
        let has_intact_replica = replicas == 3 && victims < 3 && !has_missed;
        let keeps_keys =
            has_intact_replica || !(has_nothing || (source == OneRunningCopy && replicas == 1));
        let reports = match source {
            // the fallbacks supply the writes that the victims have taken meanwhile
            _ if has_intact_replica && (victims, order) == (2, Order::IntactLast) => Some(true),
            _ if is_unnoticed || is_new_cluster || has_intact_replica => Some(false),
            // two directories without data commit no epoch, so the real ones are still listed
            LateVolume if victims > 1 => None,
            _ => Some(replicas == 1 || !has_nothing),
        };
        Promise {
            keeps_keys,
            is_current: has_intact_replica || is_late,
            commands_max: usize::from(victims > 1 && !is_unnoticed && !is_new_cluster),
            reports,
        }
    }

    fn ends_as_promised(self, replicas: usize, history: History, seen: &Seen) -> bool {
        let promise = self.promise(replicas, history);
        seen.serves
            && (seen.kept == KEYS || !promise.keeps_keys)
            && ((seen.later, seen.revived) == (KEYS, 0) || !promise.is_current)
            && seen.commands <= promise.commands_max
            && promise.reports.is_none_or(|must| must == seen.reports)
            && !seen.has_hidden_the_command
    }

    /// Without an intact replica, the only copy of a key also has the keys that were deleted since. It is served.
    fn is_as_good(self, replicas: usize, history: History, new: &Seen, old: &Seen) -> bool {
        // anti-entropy gives the first two victims some or all of the current data, until node-3 stops
        if (replicas, self.victims, self.order) == (3, 3, Order::InTurn) {
            return true;
        }
        let serves_more = new.kept + new.later > old.kept + old.later;
        let may_revive = serves_more && !self.promise(replicas, history).is_current;
        new.kept + new.later >= old.kept + old.later && (new.revived <= old.revived || may_revive)
    }
}

const fn cell(source: Source, victims: usize, order: Order) -> Cell {
    Cell {
        source,
        victims,
        order,
    }
}

async fn check(replicas: usize, history: History, cells: &[Cell]) -> Site {
    let mut site = Site::new(binaries(), replicas, history).await;
    for cell in cells {
        let seen = site.run(*cell).await;
        let promise = cell.promise(replicas, history);
        assert!(
            cell.ends_as_promised(replicas, history, &seen),
            "{cell:?}: {seen:?}, but promised is {promise:?}"
        );
    }
    site
}

/// Prints each cell with this version and with the latest release, and marks those in which deleted keys are the price of others.
async fn check_all_and_compare(replicas: usize, history: History) {
    let released = LATEST.programs();
    let programs = [binaries(), &released];
    let mut sites = join_all(programs.map(|own| Site::new(own, replicas, history))).await;
    let mut failed = Vec::new();
    for cell in Cell::all(history) {
        let all = join_all(sites.iter_mut().map(|site| site.run(cell))).await;
        let (new, old) = (&all[0], &all[1]);
        let is_good = cell.ends_as_promised(replicas, history, new)
            && cell.is_as_good(replicas, history, new, old);
        let mark = match (is_good, old.revived < new.revived) {
            (false, _) => "FAILED",
            (true, true) => "conflict",
            (true, false) => "ok",
        };
        println!("{mark} {cell:?}: {new}; the latest release {old}");
        failed.extend((!is_good).then_some(cell));
    }
    assert!(failed.is_empty(), "{failed:?}");
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_every_restore_with_three_replicas() {
    check_all_and_compare(3, History::Deletes).await;
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_every_restore_beside_a_replica_that_has_missed_writes() {
    check_all_and_compare(3, History::MissedWrites).await;
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_every_restore_with_one_replica() {
    check_all_and_compare(1, History::Deletes).await;
}

#[tokio::test]
async fn restored_copies_keep_their_keys_and_revive_none_beside_an_intact_replica() {
    let cells = [
        cell(Source::RunningCopy, 2, Order::Together),
        cell(Source::Snapshot, 3, Order::InTurn),
        cell(Source::OneRunningCopy, 3, Order::Together),
    ];
    let mut site = check(3, History::Deletes, &cells).await;
    // only the node with the copy reports the loss, and that still counts while it is down
    let backups = tempfile::tempdir().expect("a directory");
    let backup = ["backup", backups.path().to_str().expect("UTF-8")];
    let first = site.console(&backup).await;
    assert!(first.err.contains("node-3 serves although"), "{first:?}");
    site.stop(2..3).await;
    eventually("node-3 is silent in the figures", GENEROUS, async || {
        let figures: Value = site.cluster.api(0).get("/api/v1/figures").await?;
        holds(figures["members"]["node-3"]["answered"] == false, figures)
    })
    .await;
    let second = site.console(&backup).await;
    assert!(second.err.contains("this backup is suspect"), "{second:?}");
}

#[tokio::test]
async fn older_copies_revive_no_key_after_a_full_stop() {
    let cells = [
        cell(Source::Snapshot, 1, Order::IntactFirst),
        cell(Source::StoppedCopy, 2, Order::IntactLast),
    ];
    check(3, History::Deletes, &cells).await;
}

#[tokio::test]
async fn restored_copies_supply_the_writes_that_the_intact_replica_has_missed() {
    let cells = [cell(Source::RunningCopy, 2, Order::Together)];
    check(3, History::MissedWrites, &cells).await;
}

#[tokio::test]
async fn an_only_replica_serves_what_it_has_and_reports_its_loss() {
    let cells = [
        cell(Source::Snapshot, 2, Order::InTurn),
        cell(Source::WipedDisk, 1, Order::Together),
        cell(Source::LateStore, 1, Order::Together),
    ];
    let site = check(1, History::Deletes, &cells).await;
    let backups = tempfile::tempdir().expect("a directory");
    let backup = site
        .console(&["backup", &backups.path().to_string_lossy()])
        .await;
    assert_eq!(backup.code, Some(0), "{backup:?}");
    assert!(backup.err.contains("node-1 serves although"), "{backup:?}");
    let dir = backups.path().to_string_lossy();
    let nightly = site.console(&["backup", &dir, "--keep", "1"]).await;
    assert_eq!(nightly.code, Some(1), "{nightly:?}");
    assert!(nightly.err.contains("kept all old backups"), "{nightly:?}");
    let verified = site.console(&["verify", &dir]).await;
    assert_eq!(verified.code, Some(1), "{verified:?}");
}
