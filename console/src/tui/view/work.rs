//! What the cluster is busy with, how far it is, and how long that still takes: restarts, ring changes and
//! recoveries.

use std::time::Duration;

use jiff::Timestamp;
use ringmaster_ops::doctor::{Finding, code::Code};
use ringmaster_ops::{
    cluster::change::{list, seen, transition, words},
    format,
    operations::progress::{MERGE_TITLE, ProcedureKind, StepState},
};
use ringmaster_shared::event::EventCode;
use ringmaster_shared::{api::health::CopyProgress, id::NodeId, member::Lifecycle, topology::Step};

use super::View;
use crate::tui::context::rows::MemberRow;

pub const RING_CHANGE_STEPS: [&str; 4] = [
    "Agree on the plan",
    "Copy partitions",
    "Read from old and new",
    "Drop the old copies",
];

const SPREADS_WITHIN: Duration = Duration::from_secs(30);
pub const DURING_RING_CHANGE: &str =
    "Reads and writes continue. The old copies stay until the last step.";

/// `Rolling restart, node 3 of 5`, of this console or of another.
pub fn restart(view: &View) -> Option<String> {
    let Some(own) = view.ctx.own_procedure() else {
        let other = view.cluster.restart_in_effect(view.now_ms)?.procedure;
        if view.cluster.ended_procedure.as_ref() == Some(&other.id) {
            return Some(format!("{}: done", other.kind.title()));
        }
        let (kind, operator) = (other.kind.to_string(), format::printable(&other.operator));
        let title = format!("{} by {operator}", format::capitalised(&kind));
        let step = (other.kind == ProcedureKind::RollingRestart).then_some(other.step);
        return Some(at_step(&title, step, &other.title, other.nodes.len()));
    };
    let current = own.steps.iter().position(|s| s.state != StepState::Done);
    let name = current.map_or("done", |step| &own.steps[step].title);
    if let Some(node) = name
        .strip_prefix("merge ")
        .filter(|_| own.title == MERGE_TITLE)
    {
        return Some(format!("Merging {node}"));
    }
    let kind = own.lanes.as_ref().map(|lanes| lanes.kind);
    let step = current.filter(|_| kind == Some(ProcedureKind::RollingRestart));
    Some(at_step(own.title, step, name, own.nodes.len()))
}

/// The kind of the restart of this console or of another.
pub(super) fn restart_kind(view: &View) -> Option<ProcedureKind> {
    let own = view.ctx.own_procedure();
    let own = own.and_then(|progress| Some(progress.lanes.as_ref()?.kind));
    own.or_else(|| Some(view.cluster.restart_in_effect(view.now_ms)?.procedure.kind))
}

/// `rolling_step` is the index of a rolling restart's step: 0 is the preflight, and each node has one.
fn at_step(title: &str, rolling_step: Option<usize>, name: &str, nodes: usize) -> String {
    match rolling_step.filter(|step| (1..=nodes).contains(step)) {
        Some(step) => format!("{title}, node {step} of {nodes}"),
        None => format!("{title}: {}", format::printable(name)),
    }
}

/// The partitions that some nodes copy at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Copying {
    pub copied: usize,
    pub partitions: usize,
    pub since: Timestamp,
    /// Of the slowest node; `None` until each has copied a partition.
    pub left: Option<Duration>,
}

impl Copying {
    /// `None` if none of them copies.
    pub fn of<'a>(rows: impl Iterator<Item = &'a MemberRow>, now: Timestamp) -> Option<Self> {
        let all: Vec<CopyProgress> = rows.filter_map(MemberRow::copying).collect();
        let left = all.iter().map(|progress| {
            let each = format::between(progress.since, now)
                .checked_div(u32::try_from(progress.copied).ok()?)?;
            each.checked_mul(
                u32::try_from(progress.partitions.saturating_sub(progress.copied)).ok()?,
            )
        });
        let left: Option<Vec<Duration>> = left.collect();
        Some(Self {
            copied: all.iter().map(|p| p.copied).sum(),
            partitions: all.iter().map(|p| p.partitions).sum(),
            since: all.iter().map(|p| p.since).min()?,
            left: left.and_then(|left| left.into_iter().max()),
        })
    }

    fn text(self) -> String {
        let share = format::share(self.copied, self.partitions);
        match self.left {
            Some(left) => format!("{share} copied, {} left", format::age(left)),
            None => format!("{share} copied"),
        }
    }
}

fn recovers(row: &MemberRow) -> bool {
    row.lifecycle == Some(Lifecycle::Recovering)
}

/// What the running ring change copies. The figures of a node may be older than its end, or than its step.
pub fn of_ring_change(view: &View) -> Option<Copying> {
    transition(view.cluster).filter(|change| change.step == Step::Filling)?;
    Copying::of(view.members.iter().filter(|row| !recovers(row)), view.utc)
}

/// `node-6 joins: 62% copied, 19 s left`, for a ring change and for nodes that lost their data.
pub fn copying(view: &View) -> Option<String> {
    let change = transition(view.cluster).map(|transition| {
        let progress = of_ring_change(view).map(|copying| format!(": {}", copying.text()));
        words(&seen(transition)) + &progress.unwrap_or_default()
    });
    let recovering = || {
        view.members
            .iter()
            .filter(|row| recovers(row) && row.copying().is_some())
    };
    let recovery = Copying::of(recovering(), view.utc).map(|copying| {
        let ids: Vec<NodeId> = recovering().map(|row| row.id.clone()).collect();
        let verb = if ids.len() == 1 {
            "is recovering"
        } else {
            "are recovering"
        };
        format!("{} {verb}: {}", list(&ids), copying.text())
    });
    change
        .into_iter()
        .chain(recovery)
        .reduce(|a, b| format!("{a}; {b}"))
}

/// `node-7 leaves`, while the end of that ring change has not reached every node.
pub fn departure(view: &View, finding: &Finding) -> Option<String> {
    let changes = view
        .cluster
        .events
        .iter()
        .filter(|event| event.code == EventCode::RingChanged);
    let last = changes.max_by_key(|event| event.time)?;
    let spreads = matches!(finding.code, Code::ViewsConverging | Code::EpochsDiffer)
        && view.since(last.time) < SPREADS_WITHIN;
    let node = last.details["leaving"][0].as_str().filter(|_| spreads)?;
    Some(format!("{} leaves", format::printable(node)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tui::{app::App, fixture};

    fn text(app: &App) -> String {
        copying(&View::new(app)).unwrap_or_default()
    }

    fn copies(app: &mut App, node: &str, copied: usize, lifecycle: Lifecycle) {
        let id = fixture::id(node);
        let members = &mut app.cluster.members.as_mut().expect("known").value;
        members
            .cluster_members
            .get_mut(&id)
            .expect("a member")
            .lifecycle = lifecycle;
        let node = app.cluster.nodes.get_mut(&id);
        let status = &mut node.expect("a node").status.as_mut().expect("known").value;
        status.replication.copying = Some(CopyProgress {
            partitions: 100,
            copied,
            since: fixture::before(30),
        });
    }

    #[test]
    fn work_has_its_progress_and_the_time_left() {
        let mut app = fixture::healthy();
        assert_eq!(text(&app), "");
        copies(&mut app, "node-2", 0, Lifecycle::Recovering);
        assert_eq!(text(&app), "node-2 is recovering: 0% copied");
        copies(&mut app, "node-2", 25, Lifecycle::Recovering);
        let recovers = "node-2 is recovering: 25% copied, 1m 30s left";
        assert_eq!(text(&app), recovers);
        copies(&mut app, "node-3", 50, Lifecycle::Serving);
        assert_eq!(text(&app), recovers, "its ring change has ended");
    }

    #[test]
    fn a_rolling_restart_counts_its_nodes() {
        assert_eq!(
            at_step("Rolling restart", Some(2), "any title", 3),
            "Rolling restart, node 2 of 3"
        );
        assert_eq!(
            at_step("Clean restart", None, "flush", 3),
            "Clean restart: flush"
        );
    }
}
