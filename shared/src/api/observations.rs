//! `GET /api/v1/observations`: each member's view of all others, and where these views disagree.
//!
//! The comparison and its messages are here so that the daemon and all parts of the console report
//! the same.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    id::{Generation, Incarnation, NodeId},
    member::MemberStatus,
};

/// Maximum number of node names listed in a message.
const NAMED_MAX: usize = 3;

/// The membership views of all members, queried for this request or a moment before it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ObservationsResponse {
    #[schema(value_type = String)]
    pub current_node: NodeId,
    /// One entry for each queried member, also if it did not respond; sorted by ID.
    pub observers: Vec<Observer>,
    /// Members whose status the responding observers disagree about; sorted by ID.
    #[serde(default)]
    pub disagreements: Vec<Disagreement>,
    /// Number of members left out of all `sees` and `views` because every observer considers them
    /// alive and reports no trouble. 0 when all members are shown.
    #[serde(default)]
    pub well: usize,
    /// Number of members that were not queried, because the number of queries is limited.
    #[serde(default)]
    pub not_asked: usize,
}

/// The membership view of one member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Observer {
    #[schema(value_type = String)]
    pub node_id: NodeId,
    /// When its response arrived, or its query timed out. This node's own view is always current.
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// Whether it responded. If not, `sees` and `views` are empty.
    #[serde(default = "yes")]
    pub answered: bool,
    /// Why it did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[schema(value_type = BTreeMap<String, MemberStatus>)]
    pub sees: BTreeMap<NodeId, MemberStatus>,
    /// `sees` with details.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, Sight>)]
    pub views: BTreeMap<NodeId, Sight>,
}

fn yes() -> bool {
    true
}

/// One member's view of another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Sight {
    pub status: MemberStatus,
    pub generation: Generation,
    pub incarnation: Incarnation,
    /// When the status last changed; absent for some members without trouble.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Timestamp>,
    /// Members that got no response from it, if it is suspected or dead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub by: Vec<NodeId>,
    /// Why it is suspected or marked dead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// It responds to the observer over TCP but not over UDP.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub udp_blocked: bool,
}

impl Sight {
    /// Not alive, or its UDP is blocked.
    pub fn is_trouble(&self) -> bool {
        self.status != MemberStatus::Alive || self.udp_blocked
    }
}

/// A member whose status the responding observers disagree about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Disagreement {
    #[schema(value_type = String)]
    pub about: NodeId,
    /// The observers by the status that they report, sorted.
    #[schema(value_type = BTreeMap<String, Vec<String>>)]
    pub sees: BTreeMap<MemberStatus, Vec<NodeId>>,
    /// Observers that do not list the member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub unlisted_by: Vec<NodeId>,
    /// When one of these views last changed: the disagreement has lasted at least since then.
    /// Absent when no observer reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Timestamp>,
}

/// Compares the responding observers. A member's view of itself does not count.
pub fn disagreements(observers: &[Observer]) -> Vec<Disagreement> {
    let answered = || observers.iter().filter(|o| o.answered);
    let subjects: BTreeSet<&NodeId> = answered().flat_map(|o| o.sees.keys()).collect();
    let about = |id: &NodeId| {
        let mut sees: BTreeMap<MemberStatus, Vec<NodeId>> = BTreeMap::new();
        let mut unlisted_by = Vec::new();
        let mut since = None;
        for observer in answered().filter(|o| o.node_id != *id) {
            match observer.sees.get(id) {
                // observers drop members that left at different times
                Some(MemberStatus::Left) | None => unlisted_by.push(observer.node_id.clone()),
                Some(status) => sees
                    .entry(*status)
                    .or_default()
                    .push(observer.node_id.clone()),
            }
            since = since.max(observer.views.get(id).and_then(|v| v.since));
        }
        let opinions = sees.len() + usize::from(!unlisted_by.is_empty());
        (opinions > 1).then(|| Disagreement {
            about: id.clone(),
            sees,
            unlisted_by,
            since,
        })
    };
    subjects.into_iter().filter_map(about).collect()
}

/// Members that all responding observers consider alive without trouble. A large matrix omits them.
/// Excludes observers that did not respond.
pub fn well(observers: &[Observer]) -> BTreeSet<NodeId> {
    let mut subjects: BTreeSet<&NodeId> = observers.iter().flat_map(|o| o.sees.keys()).collect();
    for observer in observers {
        if !observer.answered {
            subjects.remove(&observer.node_id);
            continue;
        }
        subjects.retain(|id| {
            let own = observer.node_id == **id;
            let alive = observer.sees.get(*id) == Some(&MemberStatus::Alive);
            let trouble = observer.views.get(*id).is_some_and(Sight::is_trouble);
            own || (alive && !trouble)
        });
    }
    subjects.into_iter().cloned().collect()
}

impl Disagreement {
    /// The views, rarest first: `node-5 is dead for node-3, but alive for 4 others`.
    pub fn summary(&self) -> String {
        let mut groups = self.groups();
        // of two equally frequent views, `alive` comes last
        groups.sort_by_key(|(word, who)| (who.len(), *word == Some(MemberStatus::Alive.as_str())));
        let last = groups.len() - 1;
        let mut parts: Vec<String> = Vec::new();
        for (i, (word, who)) in groups.iter().enumerate() {
            let names = if i == last && i > 0 && who.len() > 1 {
                format!("{} others", who.len())
            } else {
                named(who)
            };
            parts.push(format!("{} for {names}", word.unwrap_or("unknown")));
        }
        if last > 0 {
            parts[last].insert_str(0, "but ");
        }
        format!("{} is {}", self.about, parts.join(", "))
    }

    /// The likely cause, as a question.
    pub fn likely_cause(&self) -> String {
        let held = |status| self.sees.get(&status);
        let gone = held(MemberStatus::Dead).or_else(|| held(MemberStatus::Suspected));
        match (gone, held(MemberStatus::Alive)) {
            (Some(gone), Some(alive)) if gone.len() <= alive.len() => {
                "is the network between them cut?".to_owned()
            }
            (Some(_), Some(alive)) => {
                format!("does only {} still reach {}?", named(alive), self.about)
            }
            _ => "has gossip not reached all nodes yet?".to_owned(),
        }
    }

    /// `None` stands for "not listed".
    fn groups(&self) -> Vec<(Option<&'static str>, &[NodeId])> {
        let listed = self.sees.iter();
        let mut groups: Vec<(Option<&str>, &[NodeId])> = listed
            .map(|(status, who)| (Some(status.as_str()), who.as_slice()))
            .collect();
        if !self.unlisted_by.is_empty() {
            groups.push((None, &self.unlisted_by));
        }
        groups
    }
}

/// `a`, `a and b`, `a, b, c and 4 more`.
pub fn named(ids: &[NodeId]) -> String {
    crate::list::at_most(ids, NAMED_MAX, "no node")
}

#[cfg(test)]
mod tests;
