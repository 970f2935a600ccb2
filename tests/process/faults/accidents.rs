//! Crosses each kind of file in a data directory with each accident, at each moment, on one node of three, on all three
//! and on a lone node.
//!
//! In each cell, clients get every acknowledged value, or a message names the loss and the way out.
//! [`Cell::may_lose_data`] lists where the second is allowed. [`copies`] has the accidents to a whole directory, and
//! [`restores`] those to the directories of a cluster.

mod copies;
mod files;
mod restores;
mod site;
mod write_back;

use std::path::Path;

use test_support::{binaries::binaries, node::Node, released::LATEST};

use files::{Accident, Files};
use site::{Outcome, Scope, Site};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    /// The node takes more writes, and is then stopped.
    Running,
    /// The node takes more writes, and is then killed.
    RunningThenKilled,
    Stopped,
    Killed,
}

impl Moment {
    const ALL: [Self; 4] = [
        Self::Running,
        Self::RunningThenKilled,
        Self::Stopped,
        Self::Killed,
    ];
}

#[derive(Debug, Clone, Copy)]
struct Cell(Files, Accident, Moment);

impl Cell {
    fn all() -> impl Iterator<Item = Self> {
        let moments = |(files, accident)| Moment::ALL.map(|moment| Self(files, accident, moment));
        let pairs = Files::ALL.map(|files| Accident::ALL.map(|accident| (files, accident)));
        pairs.into_iter().flatten().flat_map(moments)
    }

    /// Whether neither the remaining files nor the process have all the data that a start needs.
    fn may_lose_data(self, scope: Scope) -> bool {
        let Self(files, accident, moment) = self;
        scope != Scope::OneOfThree
            && match files {
                Files::Log => moment == Moment::Killed,
                Files::Table => (accident, moment) != (Accident::Deleted, Moment::Running),
                Files::Snapshot => moment != Moment::Running,
                Files::Bodies => true,
                Files::Identity => {
                    moment != Moment::Running
                        && matches!(accident, Accident::Truncated | Accident::Zeroed)
                }
                Files::Checkpoint
                | Files::TableSettings
                | Files::StoreId
                | Files::LogEnd
                | Files::History
                | Files::Disposable => false,
            }
    }

    async fn run(self, site: &mut Site) -> Outcome {
        let Self(files, accident, moment) = self;
        site.reset();
        site.start().await;
        site.write_round().await;
        match moment {
            Moment::Stopped => site.stop_victims().await,
            Moment::Killed => site.kill_victims(),
            Moment::Running | Moment::RunningThenKilled => {}
        }
        for (dir, older) in site.victims_with_older_copies() {
            accident.strike(files, &dir, &older);
        }
        if matches!(moment, Moment::Running | Moment::RunningThenKilled) {
            site.try_small_writes().await;
        }
        match moment {
            Moment::Running => site.stop_victims().await,
            _ => site.kill_victims(),
        }
        site.restart_write_and_reboot(|node: &Node| files::drop_cached_pages(&node.data_dir()))
            .await
    }
}

/// Returns the cells in which data was lost, with the number of keys.
async fn check(scope: Scope, cells: impl IntoIterator<Item = Cell>) -> Vec<(Cell, usize)> {
    let mut site = Site::new(scope, &binaries().ringd).await;
    let (mut lossy, mut failed) = (Vec::new(), Vec::new());
    for cell in cells {
        let outcome = cell.run(&mut site).await;
        println!("{scope:?} {cell:?}: {outcome:?}");
        match outcome {
            Outcome::Whole => {}
            Outcome::Reported if cell.may_lose_data(scope) => {
                lossy.push((cell, site.count_losses().await));
            }
            _ => failed.push(format!("{cell:?}: {outcome:?}\n{}", site.complaints())),
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    lossy
}

/// The number of keys that this `ringd` loses in each cell.
async fn losses_with(ringd: &Path, scope: Scope, cells: &[(Cell, usize)]) -> Vec<usize> {
    let mut site = Site::new(scope, ringd).await;
    let mut losses = Vec::new();
    for (cell, _) in cells {
        cell.run(&mut site).await;
        losses.push(site.count_losses().await);
    }
    losses
}

async fn check_whole_table(scope: Scope) {
    let mut lossy = check(scope, Cell::all()).await;
    // every version rewrites this file periodically, so the outcome depends on the moment of the kill
    lossy.retain(|(cell, _)| (cell.0, cell.2) != (Files::Identity, Moment::RunningThenKilled));
    let released = losses_with(&LATEST.programs().ringd, scope, &lossy).await;
    let mut worse = Vec::new();
    for ((cell, lost), before) in lossy.into_iter().zip(released) {
        println!("{scope:?} {cell:?} loses {lost} keys; the latest release {before}");
        worse.extend((lost > before).then_some(cell));
    }
    assert!(
        worse.is_empty(),
        "the latest release loses less in {worse:?}"
    );
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_every_accident_to_a_lone_node() {
    check_whole_table(Scope::Lone).await;
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_every_accident_to_one_of_three() {
    check_whole_table(Scope::OneOfThree).await;
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_every_accident_to_all_three() {
    check_whole_table(Scope::AllThree).await;
}

#[tokio::test]
async fn a_lone_node_survives_or_reports_each_accident_to_its_log() {
    check(Scope::Lone, Cell::all().filter(|cell| cell.0 == Files::Log)).await;
}

#[tokio::test]
async fn a_lone_node_survives_or_reports_accidents_to_its_other_files() {
    use {Accident::*, Files::*, Moment::*};
    let cells = [
        Cell(Table, Deleted, Running),
        Cell(Table, Older, Stopped),
        Cell(Snapshot, Deleted, Running),
        Cell(Bodies, Truncated, Stopped),
        Cell(TableSettings, Zeroed, Stopped),
        Cell(Checkpoint, Deleted, Killed),
        Cell(Checkpoint, Older, Stopped),
        Cell(StoreId, Zeroed, Stopped),
        Cell(LogEnd, Older, Killed),
        Cell(Identity, Zeroed, Running),
        Cell(Identity, Truncated, Stopped),
        Cell(Identity, Older, Stopped),
        Cell(History, Zeroed, Killed),
        Cell(History, Deleted, Running),
        Cell(Disposable, Zeroed, Killed),
    ];
    check(Scope::Lone, cells).await;
}

#[tokio::test]
async fn three_nodes_survive_or_report_the_loss_of_their_logs() {
    let cells = [Moment::RunningThenKilled, Moment::Stopped, Moment::Killed];
    let cells = cells.map(|moment| Cell(Files::Log, Accident::Deleted, moment));
    check(Scope::AllThree, cells).await;
    let truncated = Cell(Files::Log, Accident::Truncated, Moment::Killed);
    check(Scope::OneOfThree, [truncated]).await;
}

#[tokio::test]
async fn the_table_knows_every_file_of_a_data_directory() {
    let mut site = Site::new(Scope::Lone, &binaries().ringd).await;
    site.reset();
    site.start().await;
    site.write_round().await;
    site.stop_victims().await;
    let (dir, _) = &site.victims_with_older_copies()[0];
    let kinds: Vec<Files> = files::below(dir).iter().map(|f| Files::of(f)).collect();
    for files in Files::ALL {
        assert!(kinds.contains(&files), "no accident would hit {files:?}");
    }
}
