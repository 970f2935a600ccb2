//! Chooses the members to query, and builds the response from their answers. Pure.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use ringd_gossip::{
    MemberView, Members,
    view_diff::{self, PeerView},
};
use ringmaster_shared::{
    api::{
        membership::{ObservationsResponse, Observer, Sight},
        observations::disagreements,
    },
    id::NodeId,
    member::MemberStatus,
};
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

/// Dead members that are queried nevertheless: with a one-way network failure they may be alive.
const DEAD_ASKED_MAX: usize = 32;
/// In larger clusters only members in trouble are shown, whatever the client asked for.
const ALL_SHOWN_MAX: usize = 256;
/// Members in trouble shown at most.
const TROUBLE_SHOWN_MAX: usize = 256;

/// Which members the response shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shown {
    #[serde(skip)]
    All,
    Trouble,
}

/// Which members are queried in a survey.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chosen {
    pub asked: Vec<NodeId>,
    /// Not queried, for this reason.
    pub silent: Vec<(NodeId, &'static str)>,
    /// Left out because there are too many.
    pub left_out: usize,
}

/// Suspected members first, then some of the dead, then the others. The order is fixed and differs
/// between nodes, so that in a large cluster each node queries other members.
pub fn choose(views: &[MemberView], own: &NodeId, most: usize) -> Chosen {
    let mut chosen = Chosen::default();
    let mut ranked: Vec<(u8, u64, &NodeId)> = Vec::new();
    for view in views.iter().filter(|v| v.state.id != *own) {
        let id = &view.state.id;
        let first = match view.state.status {
            MemberStatus::Suspected => 0,
            MemberStatus::Dead => 1,
            MemberStatus::Alive => 2,
            MemberStatus::Stopped | MemberStatus::Left => {
                chosen.silent.push((id.clone(), "it is stopped"));
                continue;
            }
        };
        let turn = xxh3_64(format!("{own} {id}").as_bytes());
        ranked.push((first, turn, id));
    }
    ranked.sort_unstable();
    let mut dead = 0;
    for (first, _, id) in ranked {
        dead += usize::from(first == 1);
        if chosen.asked.len() >= most || (first == 1 && dead > DEAD_ASKED_MAX) {
            chosen.left_out += 1;
        } else {
            chosen.asked.push(id.clone());
        }
    }
    // the rows of these are limited as well
    let room = most.saturating_sub(chosen.asked.len());
    chosen.left_out += chosen.silent.len().saturating_sub(room);
    chosen.silent.truncate(room);
    chosen
}

/// The answer of one member.
#[derive(Debug, Clone)]
pub struct ObserverAnswer {
    pub node_id: NodeId,
    pub at: Timestamp,
    /// Its view, or why there is none.
    pub view: Result<PeerView, String>,
}

/// All answers of a survey, and the member list that they refer to.
pub struct Survey {
    own: NodeId,
    views: Members,
    answers: Vec<ObserverAnswer>,
    not_asked: usize,
}

impl Survey {
    /// Chosen members that are not among `answers` were too late.
    pub fn new(
        own: NodeId,
        views: Members,
        chosen: Chosen,
        mut answers: Vec<ObserverAnswer>,
        at: Timestamp,
    ) -> Self {
        let answered: BTreeSet<NodeId> = answers.iter().map(|a| a.node_id.clone()).collect();
        let late = chosen.asked.into_iter().filter(|id| !answered.contains(id));
        let late = late.map(|id| (id, "no answer in time; others were slow as well"));
        for (node_id, why) in late.chain(chosen.silent) {
            answers.push(ObserverAnswer {
                node_id,
                at,
                view: Err(why.to_owned()),
            });
        }
        answers.push(ObserverAnswer {
            node_id: own.clone(),
            at,
            view: Ok(PeerView::default()),
        });
        answers.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        Self {
            own,
            views,
            answers,
            not_asked: chosen.left_out,
        }
    }

    pub fn response(&self, shown: Shown) -> ObservationsResponse {
        let known: BTreeMap<_, _> = self.views.iter().map(|v| (&v.state.id, v)).collect();
        let all = shown == Shown::All && self.views.len() <= ALL_SHOWN_MAX;
        let subjects = if all {
            self.all_members()
        } else {
            self.troubled(&known)
        };
        let observers: Vec<Observer> = self
            .answers
            .iter()
            .map(|answer| self.observer(answer, &subjects, &known))
            .collect();
        ObservationsResponse {
            current_node: self.own.clone(),
            disagreements: disagreements(&observers),
            observers,
            well: known.keys().filter(|id| !subjects.contains(*id)).count(),
            not_asked: self.not_asked,
        }
    }

    fn all_members(&self) -> BTreeSet<NodeId> {
        let told = self.answers.iter().filter_map(|a| a.view.as_ref().ok());
        let unknown = told.flat_map(|t| t.sights.keys());
        let known = self.views.iter().map(|v| &v.state.id);
        known.chain(unknown).cloned().collect()
    }

    /// Members that some member does not consider alive, or that did not answer. If there are too many,
    /// the disputed ones come first.
    fn troubled(&self, known: &BTreeMap<&NodeId, &MemberView>) -> BTreeSet<NodeId> {
        let mut found: BTreeMap<&NodeId, usize> = BTreeMap::new();
        for view in self.views.iter().filter(|v| is_trouble(v)) {
            found.insert(&view.state.id, 0);
        }
        for answer in &self.answers {
            let Ok(told) = &answer.view else {
                found.entry(&answer.node_id).or_default();
                continue;
            };
            for (id, sight) in &told.sights {
                let disputed = known.get(id).is_none_or(|v| v.state.status != sight.status);
                if disputed || sight.is_trouble() {
                    *found.entry(id).or_default() += usize::from(disputed);
                }
            }
            for id in &told.unlisted {
                *found.entry(id).or_default() += 1;
            }
        }
        let mut ranked: Vec<(bool, &NodeId)> =
            found.into_iter().map(|(id, n)| (n == 0, id)).collect();
        ranked.sort_unstable();
        let shown = ranked.into_iter().take(TROUBLE_SHOWN_MAX);
        shown.map(|(_, id)| id.clone()).collect()
    }

    fn observer(
        &self,
        answer: &ObserverAnswer,
        subjects: &BTreeSet<NodeId>,
        known: &BTreeMap<&NodeId, &MemberView>,
    ) -> Observer {
        let of = |told: &PeerView, id: &NodeId| -> Option<Sight> {
            match known.get(id) {
                Some(view) if answer.node_id == self.own => Some(view_diff::own(view)),
                Some(view) => told.of(view),
                None => told.sights.get(id).cloned(),
            }
        };
        let views: BTreeMap<NodeId, Sight> = match &answer.view {
            Ok(told) => subjects
                .iter()
                .filter_map(|id| Some((id.clone(), of(told, id)?)))
                .collect(),
            Err(_) => BTreeMap::new(),
        };
        Observer {
            node_id: answer.node_id.clone(),
            at: answer.at,
            answered: answer.view.is_ok(),
            error: answer.view.as_ref().err().cloned(),
            sees: views.iter().map(|(id, s)| (id.clone(), s.status)).collect(),
            views,
        }
    }
}

fn is_trouble(view: &MemberView) -> bool {
    view.state.status != MemberStatus::Alive || view.evidence.udp_blocked
}

#[cfg(test)]
mod tests;
