//! Selects the rows, columns and messages of the matrix of membership views.
//!
//! Pure: depends only on the observations. In a large cluster the matrix shows only members and
//! observers with problems. `matrix.rs` draws it.

use std::{cmp::Reverse, collections::BTreeSet};

use ringmaster_ops::{cluster::natural, collect::link::LARGE_FROM, format};
use ringmaster_shared::{
    api::{
        membership::{ObservationsResponse, Observer, Sight},
        observations::{named, well},
    },
    id::NodeId,
    member::MemberStatus,
};

/// Maximum number of disagreements described.
const SENTENCES_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cell {
    /// Row and column are the same node.
    Itself,
    Sees(MemberStatus),
    /// Alive, but reached over TCP only.
    TcpOnly,
    /// The observer does not list the member.
    Unlisted,
    /// The observer did not answer.
    Silent,
}

/// The view of one observer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub observer: NodeId,
    /// In the order of the columns.
    pub cells: Vec<Cell>,
    /// Why the observer did not answer.
    pub error: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Matrix {
    /// The observed members.
    pub columns: Vec<NodeId>,
    /// Whether the observers disagree about each member of `columns`.
    pub disputed: Vec<bool>,
    pub rows: Vec<Row>,
    /// The observers that answered, also hidden ones.
    pub answered: usize,
    pub not_asked: Option<String>,
    /// Messages about disagreements and about members reached over TCP only.
    pub trouble: Vec<String>,
    /// A message about members that unexpectedly did not answer.
    pub silent: Option<String>,
}

impl Matrix {
    /// `is_brief`: only the problems, as in a large cluster.
    pub fn of(seen: &ObservationsResponse, is_brief: bool) -> Self {
        let mut columns: BTreeSet<NodeId> = seen
            .observers
            .iter()
            .flat_map(|o| o.sees.keys().cloned().chain([o.node_id.clone()]))
            .collect();
        let listed: BTreeSet<&NodeId> = seen.observers.iter().flat_map(|o| o.sees.keys()).collect();
        // the daemon may have omitted healthy members
        let members = match seen.well {
            0 => columns.len(),
            well => listed.len() + well,
        };
        let large = is_brief || members >= LARGE_FROM;
        let mut rows: Vec<&Observer> = seen.observers.iter().collect();
        if large {
            let well = well(&seen.observers);
            columns.retain(|id| listed.contains(id) && !well.contains(id));
            let outliers = outliers(seen);
            rows.retain(|o| {
                !o.answered || o.node_id == seen.current_node || outliers.contains(&o.node_id)
            });
        }
        let mut columns: Vec<NodeId> = columns.into_iter().collect();
        columns.sort_by(natural);
        rows.sort_by(|a, b| natural(&a.node_id, &b.node_id));
        let disputed = |id: &NodeId| seen.disagreements.iter().any(|d| d.about == *id);

        Self {
            disputed: columns.iter().map(disputed).collect(),
            rows: rows.into_iter().map(|o| row(o, &columns)).collect(),
            columns,
            answered: seen.observers.iter().filter(|o| o.answered).count(),
            not_asked: (seen.not_asked > 0)
                .then(|| format!("{} not asked", format::plural(seen.not_asked, "member"))),
            trouble: trouble(seen),
            silent: silent(seen),
        }
    }
}

/// Observers whose view differs from the most common one, or that reach a member over TCP only.
fn outliers(seen: &ObservationsResponse) -> BTreeSet<&NodeId> {
    let mut outliers = BTreeSet::new();
    for disagreement in &seen.disagreements {
        let mut groups: Vec<&Vec<NodeId>> = disagreement.sees.values().collect();
        groups.push(&disagreement.unlisted_by);
        groups.sort_by_key(|group| Reverse(group.len()));
        outliers.extend(groups.into_iter().skip(1).flatten());
    }
    let blocked = |o: &&Observer| o.views.values().any(|v| v.udp_blocked);
    outliers.extend(seen.observers.iter().filter(blocked).map(|o| &o.node_id));
    outliers
}

fn row(observer: &Observer, columns: &[NodeId]) -> Row {
    let cell = |id: &NodeId| match (observer.sees.get(id), observer.views.get(id)) {
        _ if *id == observer.node_id => Cell::Itself,
        _ if !observer.answered => Cell::Silent,
        (Some(MemberStatus::Alive), Some(Sight { udp_blocked, .. })) if *udp_blocked => {
            Cell::TcpOnly
        }
        (Some(status), _) => Cell::Sees(*status),
        (None, _) => Cell::Unlisted,
    };
    Row {
        observer: observer.node_id.clone(),
        cells: columns.iter().map(cell).collect(),
        error: observer.error.clone(),
    }
}

fn trouble(seen: &ObservationsResponse) -> Vec<String> {
    let disagreements = seen.disagreements.iter().take(SENTENCES_MAX);
    let mut lines: Vec<String> = disagreements
        .map(|d| format!("{}: {}", d.summary(), d.likely_cause()))
        .collect();
    if let Some(more) = seen.disagreements.len().checked_sub(SENTENCES_MAX + 1) {
        let more = format::plural(more + 1, "more member");
        lines.push(format!("the nodes disagree about {more}"));
    }
    lines.extend(tcp_only(seen));
    lines
}

fn tcp_only(seen: &ObservationsResponse) -> Option<String> {
    let mut pairs: Vec<(&NodeId, &NodeId)> = Vec::new();
    for observer in &seen.observers {
        let blocked = observer.views.iter().filter(|(_, v)| v.udp_blocked);
        pairs.extend(blocked.map(|(id, _)| (&observer.node_id, id)));
    }
    let (by, about) = pairs.first()?;
    // a node that occurs in all pairs, with several others, is the likely cause
    let in_all = |id: &NodeId| pairs.iter().all(|(by, to)| *by == id || *to == id);
    let others: BTreeSet<&NodeId> = pairs.iter().flat_map(|(by, to)| [*by, *to]).collect();
    if let Some(one) = [*by, *about].into_iter().find(|id| in_all(id))
        && others.len() > 2
    {
        let others: Vec<NodeId> = others.into_iter().filter(|o| *o != one).cloned().collect();
        let others = named(&others);
        return Some(format!(
            "TCP only between {one} and {others}: is the UDP of {one} blocked?"
        ));
    }
    let more = match pairs.len() - 1 {
        0 => String::new(),
        n => format!(" (and {})", format::plural(n, "more pair")),
    };
    Some(format!(
        "{by} reaches {about} over TCP only{more}: is UDP blocked between them?"
    ))
}

/// Members that did not answer the connected node, although some node considers them alive.
fn silent(seen: &ObservationsResponse) -> Option<String> {
    let alive = |id: &NodeId| {
        let mut answered = seen.observers.iter().filter(|o| o.answered);
        answered.any(|o| o.sees.get(id) == Some(&MemberStatus::Alive))
    };
    let silent: Vec<NodeId> = seen
        .observers
        .iter()
        .filter(|o| !o.answered && alive(&o.node_id))
        .map(|o| o.node_id.clone())
        .collect();
    (!silent.is_empty()).then(|| {
        let verb = if silent.len() == 1 { "is" } else { "are" };
        format!(
            "{} {verb} considered alive, but did not answer {}",
            named(&silent),
            seen.current_node
        )
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::tui::fixture::{before, id, observed};
    use MemberStatus::{Alive, Dead};

    /// `n` nodes that all consider each other alive.
    fn well_of(n: usize) -> Vec<Observer> {
        let names: Vec<NodeId> = (1..=n).map(|i| id(&format!("node-{i:03}"))).collect();
        let observer = |node: &NodeId| Observer {
            node_id: node.clone(),
            at: before(0),
            answered: true,
            error: None,
            sees: names.iter().map(|n| (n.clone(), Alive)).collect(),
            views: BTreeMap::new(),
        };
        names.iter().map(observer).collect()
    }

    #[test]
    fn a_small_cluster_is_shown_whole() {
        let mut observers = well_of(5);
        observers[2].sees.insert(id("node-005"), Dead);
        observers[4].answered = false;
        observers[4].sees.clear();
        observers[4].error = Some("connection refused".to_owned());
        let matrix = Matrix::of(&observed(observers), false);
        assert_eq!((matrix.rows.len(), matrix.columns.len()), (5, 5));
        assert_eq!(matrix.disputed, [false, false, false, false, true]);
        assert_eq!(matrix.rows[0].cells[0], Cell::Itself);
        assert_eq!(matrix.rows[2].cells[4], Cell::Sees(Dead));
        assert_eq!(matrix.rows[4].cells[0], Cell::Silent);
        assert_eq!(
            matrix.trouble,
            [
                "node-005 is dead for node-003, but alive for 3 others: is the network between them cut?"
            ]
        );
        assert_eq!(matrix.not_asked, None);
        assert!(
            matrix
                .silent
                .is_some_and(|s| s.starts_with("node-005 is considered alive"))
        );
    }

    #[test]
    fn a_large_cluster_shows_problems_and_counts_the_rest() {
        let mut observers = well_of(120);
        observers[41].sees.insert(id("node-005"), Dead);
        for observer in &mut observers {
            observer.sees.insert(id("node-100"), Dead);
        }
        observers[99].answered = false;
        let mut seen = observed(observers);
        seen.current_node = id("node-001");
        let matrix = Matrix::of(&seen, false);
        assert_eq!(matrix.columns, ["node-005", "node-100"].map(id));
        let rows: Vec<&str> = matrix.rows.iter().map(|r| r.observer.as_str()).collect();
        assert_eq!(rows, ["node-001", "node-042", "node-100"]);

        assert_eq!(
            matrix.silent, None,
            "no answer is expected from a dead node"
        );
    }

    #[test]
    fn one_way_udp_is_reported() {
        let mut observers = well_of(3);
        let sight = Sight {
            status: Alive,
            generation: 1,
            incarnation: 0,
            since: None,
            by: vec![],
            reason: None,
            udp_blocked: true,
        };
        observers[0].views.insert(id("node-003"), sight);
        let matrix = Matrix::of(&observed(observers), false);
        assert_eq!(matrix.rows[0].cells[2], Cell::TcpOnly);
        let text = "node-001 reaches node-003 over TCP only: is UDP blocked between them?";
        assert_eq!(matrix.trouble, [text]);
    }
}
