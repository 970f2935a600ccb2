//! Asks the members for their reports, and answers their questions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use ringd_rpc::{
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::{
    api::top::Absence,
    id::{NodeId, PartitionId},
    member::MemberStatus,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{task::spawn_blocking, time::timeout};

use super::{locks, size_sample};
use crate::{
    Node, SharedNode,
    queries::versions,
    stage::Running,
    survey,
    usage::{Scope, limits, top},
};

/// A member does not begin a report that it could not start within this time.
const TURN_WAIT: Duration = Duration::from_secs(3);

/// Part of the protocol between nodes: it may gain optional fields, and keeps its names.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Question {
    Top(top::Selection),
    PastTop(top::Selection),
    Limits(Vec<limits::Entry>),
    LoadScript(Vec<u8>),
    /// The digests of the loaded scripts.
    Scripts,
    Sizes {
        scope: Scope,
        partitions: Vec<PartitionId>,
        rows: usize,
    },
    Locks {
        scope: Scope,
        after: Option<String>,
        rows: usize,
    },
    History(versions::report::Question),
    /// Entries of the journals, in base64.
    Authors(String),
    Tokens,
}

pub(crate) struct Answers<T> {
    pub reports: BTreeMap<NodeId, T>,
    pub missing: BTreeMap<NodeId, Absence>,
}

/// The members of the ring, also those that gossip has forgotten, and the other nodes that have not left.
pub(crate) fn all(node: &Node, running: &Running) -> BTreeSet<NodeId> {
    let (members, ring) = (running.gossip.members(), node.topology.current());
    let members = members.iter().map(|member| &member.state);
    let members = members.filter(|member| member.status != MemberStatus::Left);
    let of_ring = ring
        .iter()
        .flat_map(|ring| &ring.members)
        .map(|member| &member.id);
    members
        .map(|member| &member.id)
        .chain(of_ring)
        .cloned()
        .collect()
}

pub(crate) async fn ask_all<T: DeserializeOwned>(
    node: &SharedNode,
    running: &Running,
    question: &Question,
    time: Duration,
) -> Answers<T> {
    let questions = all(node, running)
        .into_iter()
        .map(|id| (id, question.clone()));
    ask(node, running, questions.collect(), time).await
}

/// Asks each member its own question, and waits up to `time` for it. Members that are marked dead are not asked.
pub(crate) async fn ask<T: DeserializeOwned>(
    node: &SharedNode,
    running: &Running,
    questions: Vec<(NodeId, Question)>,
    time: Duration,
) -> Answers<T> {
    let asking = survey::all(questions, |(id, question)| async move {
        let json = ask_one(node, running, &id, question, time).await;
        let parse = |json: String| serde_json::from_str(&json).or(Err(Absence::Unreachable));
        (id, json.and_then(parse))
    });
    let (mut reports, mut missing) = (BTreeMap::new(), BTreeMap::new());
    for (id, report) in asking.await {
        match report {
            Ok(report) => drop(reports.insert(id, report)),
            Err(absence) => drop(missing.insert(id, absence)),
        }
    }
    Answers { reports, missing }
}

async fn ask_one(
    node: &SharedNode,
    running: &Running,
    id: &NodeId,
    question: Question,
    time: Duration,
) -> Result<String, Absence> {
    if *id == node.facts.id {
        let json = timeout(time, report(node.clone(), question)).await;
        return json.ok().flatten().ok_or(Absence::Unreachable);
    }
    if !is_alive(running, id) {
        return Err(Absence::Unreachable);
    }
    let json = serde_json::to_string(&question).or(Err(Absence::Unreachable))?;
    let request = Request::Usage { json };
    let class = match question {
        Question::Limits(_) => Class::Control,
        Question::LoadScript(_) | Question::Scripts => Class::Data,
        _ => Class::Bulk,
    };
    match running.peers.call(id, class, 0, request, time).await {
        Ok(Response::Usage { json }) => Ok(json),
        _ => Err(Absence::Unreachable),
    }
}

/// Waits until gossip has found another member.
pub(crate) async fn knows_a_peer(node: &Node, running: &Running) {
    let mut members = running.gossip.watch();
    let found = members.wait_for(|members| {
        let mut states = members.iter().map(|member| &member.state);
        states.any(|state| state.id != node.facts.id && state.status.is_reachable())
    });
    drop(found.await);
}

pub(crate) fn is_alive(running: &Running, id: &NodeId) -> bool {
    let members = running.gossip.members();
    // sorted by ID
    let at = members.binary_search_by(|member| member.state.id.cmp(id));
    at.is_ok_and(|at| members[at].state.status.is_reachable())
}

/// The response to another member's [`Request::Usage`].
pub(crate) async fn respond(node: SharedNode, json: &str) -> Option<Response> {
    let question = serde_json::from_str(json).ok()?;
    // no response would mean that this release does not know the question
    let failure =
        matches!(question, Question::History(_) | Question::Authors(_)).then(|| "null".to_owned());
    let json = report(node, question).await.or(failure)?;
    Some(Response::Usage { json })
}

async fn report(node: SharedNode, question: Question) -> Option<String> {
    let [top, sizes, locks, history] = &node.recorder.turns;
    let turns = match question {
        Question::Limits(ref theirs) => {
            return serde_json::to_string(&super::limits::answer(&node, theirs).await).ok();
        }
        Question::LoadScript(source) => {
            node.redis.scripts.add(&source);
            return serde_json::to_string(&()).ok();
        }
        Question::Scripts => return serde_json::to_string(&node.redis.scripts.digests()).ok(),
        Question::Authors(frames) => {
            let running = node.running()?;
            let keeping = spawn_blocking(move || versions::authors::keep(&running.store, &frames));
            return serde_json::to_string(&keeping.await.ok()?).ok();
        }
        Question::Tokens => {
            return serde_json::to_string(&node.access.token_list(Timestamp::now())).ok();
        }
        Question::Top(_) | Question::PastTop(_) => top,
        Question::Sizes { .. } => sizes,
        Question::Locks { .. } => locks,
        Question::History(_) => history,
    };
    let asked = std::time::Instant::now();
    let turn = timeout(TURN_WAIT, turns.clone().acquire_owned()).await;
    let turn = turn.ok()?.ok()?;
    let computing = spawn_blocking(move || {
        let _turn = turn;
        computed(&node, &question, asked)
    });
    computing.await.ok()?
}

fn computed(node: &Node, question: &Question, asked: std::time::Instant) -> Option<String> {
    // a node that has lost its data would report too little
    let running = || node.running().filter(|_| !node.identity.needs_refill());
    let json = match question {
        Question::Top(asked) => serde_json::to_string(&top::of_member(&node.recorder, asked)),
        Question::PastTop(asked) => {
            serde_json::to_string(&top::of_past(&node.recorder, &node.facts, asked, asked.at?))
        }
        Question::Limits(_)
        | Question::LoadScript(_)
        | Question::Scripts
        | Question::Authors(_)
        | Question::Tokens => return None,
        Question::History(question) => {
            serde_json::to_string(&versions::report::answer(&node.running()?.store, question)?)
        }
        Question::Sizes {
            scope,
            partitions,
            rows,
        } => {
            let pace = size_sample::paced(&node.jobs, asked);
            let report = size_sample::of(&running()?.store, scope, partitions, *rows, pace);
            serde_json::to_string(&report.ok()?)
        }
        Question::Locks { scope, after, rows } => {
            let keys = locks::of_member(&running()?.store, scope, after.as_deref(), *rows);
            serde_json::to_string(&keys.ok()?)
        }
    };
    json.ok()
}
