//! A restart as a table: a lane for each node, and a column for each stage that a node passes.

use std::{cmp::Ordering, time::Duration};

use jiff::Timestamp;
use ringmaster_shared::{api::procedure::ProcedureStatus, id::NodeId, member::Lifecycle};

use super::ProcedureKind;
use crate::{cluster::Cluster, format};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Until the cluster can spare the node.
    Check,
    Stop,
    Standby,
    ClearGossip,
    Start,
    /// Until every peer sees the new process.
    Seen,
    Hints,
    Verify,
    Canary,
}

impl Stage {
    /// In the order in which a node passes them.
    pub fn all(kind: ProcedureKind) -> [Self; 6] {
        use Stage::{Canary, Check, ClearGossip, Hints, Seen, Standby, Start, Stop, Verify};
        match kind {
            ProcedureKind::RollingRestart => [Check, Stop, Start, Seen, Hints, Canary],
            ProcedureKind::CleanRestart => [Standby, ClearGossip, Start, Verify, Canary, Seen],
        }
    }
}

/// A time is `None` if this console did not measure it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cell {
    Pending,
    Running(Option<Timestamp>),
    Done(Option<Duration>),
    Failed(Option<Duration>),
}

impl Cell {
    pub fn time(self, now: Timestamp) -> Option<Duration> {
        match self {
            Self::Pending => None,
            Self::Running(since) => since.map(|since| format::between(since, now)),
            Self::Done(time) | Self::Failed(time) => time,
        }
    }

    pub fn is_active(self) -> bool {
        matches!(self, Self::Running(_) | Self::Failed(_))
    }
}

/// What a node does in its lane. Both end all earlier stages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    Begins(Stage),
    Ends(Stage),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lane {
    pub node: NodeId,
    /// In the order of [`Stage::all`].
    pub cells: [Cell; 6],
}

impl Lane {
    pub fn is_done(&self) -> bool {
        self.cells.iter().all(|c| matches!(c, Cell::Done(_)))
    }

    /// The sum of its measured stages.
    pub fn time(&self, now: Timestamp) -> Option<Duration> {
        let times = self.cells.iter().filter_map(|cell| cell.time(now));
        times.reduce(|sum, time| sum + time)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lanes {
    pub kind: ProcedureKind,
    /// In the order of the restart.
    pub rows: Vec<Lane>,
}

impl Lanes {
    pub fn new(kind: ProcedureKind, nodes: &[NodeId]) -> Self {
        let lane = |node: &NodeId| Lane {
            node: node.clone(),
            cells: [Cell::Pending; 6],
        };
        let rows = nodes.iter().map(lane).collect();
        Self { kind, rows }
    }

    /// A lane never moves back. Without `now`, the stage is not timed.
    pub fn advance(&mut self, node: &NodeId, to: Move, now: Option<Timestamp>) {
        let (Move::Begins(stage) | Move::Ends(stage)) = to;
        let column = Stage::all(self.kind).iter().position(|s| *s == stage);
        let lane = self.rows.iter_mut().find(|lane| lane.node == *node);
        let Some((lane, column)) = lane.zip(column) else {
            return;
        };
        for (at, cell) in lane.cells.iter_mut().enumerate().take(column + 1) {
            let begins = at == column && to == Move::Begins(stage);
            *cell = match *cell {
                Cell::Pending if begins => Cell::Running(now),
                Cell::Pending | Cell::Running(_) if !begins => {
                    Cell::Done(now.and_then(|now| cell.time(now)))
                }
                unchanged => unchanged,
            };
        }
    }

    /// Every running stage has failed.
    pub fn fail(&mut self, now: Timestamp) {
        for cell in self.rows.iter_mut().flat_map(|lane| &mut lane.cells) {
            if let Cell::Running(_) = cell {
                *cell = Cell::Failed(cell.time(now));
            }
        }
    }

    /// Only this node has failed; the others stay at their last complete stage.
    pub fn lose(&mut self, node: &NodeId, now: Timestamp) {
        for lane in &mut self.rows {
            if let Some(cell) = lane.cells.iter_mut().find(|c| !matches!(c, Cell::Done(_))) {
                *cell = if lane.node == *node {
                    Cell::Failed(cell.time(now))
                } else {
                    Cell::Pending
                };
            }
        }
    }

    /// The row and the stage that the restart is at: the first that runs or has failed, or else the next.
    pub fn current(&self) -> Option<(usize, Stage)> {
        let (rows, stages) = (self.rows.len(), Stage::all(self.kind));
        // a rolling restart fills the table by rows, a clean one by columns
        let places = (0..rows * stages.len()).map(|n| match self.kind {
            ProcedureKind::RollingRestart => (n / stages.len(), n % stages.len()),
            ProcedureKind::CleanRestart => (n % rows, n / rows),
        });
        let first = |is: fn(Cell) -> bool| {
            let mut places = places.clone();
            places.find(|(row, column)| is(self.rows[*row].cells[*column]))
        };
        let (row, column) = first(Cell::is_active).or_else(|| first(|c| c == Cell::Pending))?;
        Some((row, stages[column]))
    }

    /// How long a rolling restart still takes, by the mean of the nodes that are done.
    /// Unknown while a node takes more than twice as long.
    pub fn left(&self, now: Timestamp) -> Option<Duration> {
        if self.kind != ProcedureKind::RollingRestart {
            return None;
        }
        let (done, open): (Vec<&Lane>, Vec<&Lane>) = self.rows.iter().partition(|l| l.is_done());
        let times: Vec<Duration> = done.iter().filter_map(|lane| lane.time(now)).collect();
        let sum: Duration = times.iter().sum();
        let mean = sum.checked_div(u32::try_from(times.len()).ok()?)?;
        let taken = open.iter().map(|lane| lane.time(now).unwrap_or_default());
        let left = taken.map(|taken| (taken <= 2 * mean).then(|| mean.saturating_sub(taken)));
        left.sum()
    }

    /// The lanes of another console's restart, without times: from its step and the states of the nodes.
    pub fn observed(running: &ProcedureStatus, cluster: &Cluster, now_ms: u64) -> Self {
        let procedure = &running.procedure;
        let mut lanes = Self::new(procedure.kind, &procedure.nodes);
        for (row, node) in procedure.nodes.iter().enumerate() {
            let lifecycle = cluster.state_of(node).map(|(_, lifecycle)| lifecycle);
            let to = match procedure.kind {
                ProcedureKind::CleanRestart => {
                    clean_move(procedure.step, row, procedure.nodes.len(), lifecycle)
                }
                // step 0 is the preflight
                ProcedureKind::RollingRestart => match (row + 1).cmp(&procedure.step) {
                    Ordering::Less => Some(Move::Ends(Stage::Canary)),
                    Ordering::Greater => None,
                    Ordering::Equal => {
                        let started = cluster.figures(node, now_ms).started;
                        let is_new = started.is_some_and(|started| started > running.since);
                        let has_hints = cluster.hints_for(node) > 0;
                        Some(Move::Begins(rolling_stage(lifecycle, is_new, has_hints)))
                    }
                },
            };
            if let Some(to) = to {
                lanes.advance(node, to, None);
            }
        }
        lanes
    }
}

fn rolling_stage(lifecycle: Option<Lifecycle>, is_new: bool, has_hints: bool) -> Stage {
    match lifecycle {
        Some(Lifecycle::Serving) if is_new && has_hints => Stage::Hints,
        Some(Lifecycle::Serving) if is_new => Stage::Seen,
        Some(Lifecycle::Serving) => Stage::Check,
        Some(Lifecycle::Draining) => Stage::Stop,
        _ => Stage::Start,
    }
}

/// The steps are: preflight, stop all, clear gossip, one start for each node, verify.
/// All nodes start together; the step of a node only waits for it.
fn clean_move(step: usize, row: usize, rows: usize, lifecycle: Option<Lifecycle>) -> Option<Move> {
    Some(match step {
        0 => return None,
        1 if lifecycle == Some(Lifecycle::Standby) => Move::Ends(Stage::Standby),
        1 => Move::Begins(Stage::Standby),
        2 => Move::Begins(Stage::ClearGossip),
        _ if step - 3 >= rows => Move::Begins(Stage::Verify),
        _ if row < step - 3 => Move::Ends(Stage::Start),
        _ => Move::Begins(Stage::Start),
    })
}

#[cfg(test)]
mod tests {
    use super::{
        Cell::{Done, Failed, Pending, Running},
        *,
    };
    use crate::fixture::{self, before, id};

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn rolling() -> Lanes {
        Lanes::new(ProcedureKind::RollingRestart, &["a", "b", "c"].map(id))
    }

    #[test]
    fn a_stage_ends_when_a_later_one_begins_and_a_lane_never_moves_back() {
        let mut lanes = rolling();
        for (stage, ago) in [
            (Stage::Check, 9),
            (Stage::Start, 7),
            (Stage::Stop, 5),
            (Stage::Start, 4),
        ] {
            lanes.advance(&id("a"), Move::Begins(stage), Some(before(ago)));
        }
        let begun = [Done(Some(seconds(2))), Done(None), Running(Some(before(7)))];
        assert_eq!(lanes.rows[0].cells[..3], begun);
        lanes.fail(before(1));
        assert_eq!(
            lanes.rows[0].cells[2..4],
            [Failed(Some(seconds(6))), Pending]
        );
        assert_eq!(lanes.current(), Some((0, Stage::Start)));
        assert_eq!(lanes.rows[0].time(before(0)), Some(seconds(8)));
    }

    #[test]
    fn the_time_left_comes_from_the_nodes_that_were_timed() {
        let mut lanes = rolling();
        lanes.advance(&id("a"), Move::Begins(Stage::Check), Some(before(14)));
        assert_eq!(lanes.left(before(5)), None);
        lanes.advance(&id("a"), Move::Ends(Stage::Canary), Some(before(4)));
        assert_eq!(lanes.current(), Some((1, Stage::Check)));
        lanes.advance(&id("b"), Move::Begins(Stage::Check), Some(before(4)));
        assert_eq!(lanes.left(before(0)), Some(seconds(16)));
        assert_eq!(lanes.left(before(-10)), Some(seconds(10)), "b is late");
        assert_eq!(lanes.left(before(-60)), None, "b is stuck");
    }

    #[test]
    fn the_lanes_of_another_console_follow_its_step() {
        let scene = fixture::clean_restart();
        let mut running = scene.cluster.procedure_under_way(scene.now_ms);
        let running = running.as_mut().expect("one runs");
        let observed = |running: &_| Lanes::observed(running, &scene.cluster, scene.now_ms);
        let starts =
            |lanes: Lanes| -> Vec<Cell> { lanes.rows.iter().map(|l| l.cells[2]).collect() };
        let together = [Done(None), Running(None), Running(None)];
        assert_eq!(starts(observed(running)), together);
        running.procedure.step = usize::MAX;
        assert_eq!(observed(running).current(), Some((0, Stage::Verify)));
        running.procedure.kind = ProcedureKind::RollingRestart;
        running.procedure.step = 2;
        let in_turn = [Done(None), Running(None), Pending];
        assert_eq!(starts(observed(running)), in_turn);
    }
}
