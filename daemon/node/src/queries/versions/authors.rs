//! Copies the authors of the writes that this node has coordinated to further members, every second.
//!
//! A write quorum of journals has each version. So with its coordinator, as many members have its authors.

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use ringd_base::{failpoints::broken, time::unix_ms};
use ringd_storage::{Store, journal::WAITING_BYTES_MAX};
use ringmaster_shared::api::top::Absence;
use tokio::time::sleep;

use super::upkeep::ring_of;
use crate::{
    SharedNode,
    queries::members::{self, Question},
    stage::Running,
};

const EVERY: Duration = Duration::from_secs(1);
const ANSWER_TIME: Duration = Duration::from_secs(2);

pub async fn share(node: SharedNode, running: Arc<Running>) {
    let (journals, mut waiting) = (running.store.journals(), Vec::new());
    while journals.is_on() && !broken("history-authors") {
        sleep(EVERY).await;
        let new = journals.take_unshared_authors();
        if waiting.len() < WAITING_BYTES_MAX {
            waiting.extend(new);
        }
        if !waiting.is_empty() && !send(&node, &running, &waiting).await {
            waiting = Vec::new();
        }
    }
}

/// Offers them to the members that follow this node in the ring. Returns whether a later attempt may do better.
async fn send(node: &SharedNode, running: &Running, frames: &[u8]) -> bool {
    let Some(topology) = node.topology.current() else {
        return true;
    };
    let (ring, own) = (ring_of(&topology, unix_ms()), &node.facts.id);
    let mut others: Vec<_> = ring.members.into_iter().filter(|id| id != own).collect();
    others.sort_by_key(|id| (id < own, id.clone()));
    let (mut copies, mut has_missed_one) = (0, false);
    for id in others {
        if !members::is_alive(running, &id) {
            has_missed_one = true;
            continue;
        }
        let question = vec![(id, Question::Authors(STANDARD.encode(frames)))];
        let answer = members::ask::<bool>(node, running, question, ANSWER_TIME).await;
        copies += answer.reports.values().filter(|kept| **kept).count();
        has_missed_one |= answer.missing.values().any(|why| *why != Absence::TooOld);
        if copies + 1 >= ring.quorum.max(2) {
            break;
        }
    }
    copies == 0 && has_missed_one
}

/// Takes the authors of another member. Returns whether this node keeps them all.
pub fn keep(store: &Store, text: &str) -> bool {
    let frames = STANDARD.decode(text).ok().filter(|_| !store.is_read_only());
    frames.is_some_and(|frames| store.journals().keep_authors(&frames))
}
