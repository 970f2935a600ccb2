//! Keeps the journals of this node in order: records each ring, appends the authors, repeats the purges that it has
//! missed, and deletes what is too old.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ringd_base::time::unix_ms;
use ringd_storage::journal::{Purges, Ring};
use ringmaster_shared::{api::versions::Gap, quorum::quorum_size, topology::Topology};
use tokio::{task::spawn_blocking, time::interval};

use super::{ANSWER_TIME, ask, report::Question};
use crate::{SharedNode, stage::Running};

/// In runs of one second.
const REMOVE_EVERY: u64 = 60;

/// During a ring change, a write needs a quorum of the old replicas, too.
pub(super) fn ring_of(topology: &Topology, seen_ms: u64) -> Ring {
    let replicas: BTreeSet<_> = topology.table.iter().flatten().collect();
    let member = |at: &u16| Some(topology.members.get(usize::from(*at))?.id.clone());
    let copies = topology.table.iter().map(Vec::len).min().unwrap_or(1);
    Ring {
        cluster: topology.cluster_id.clone(),
        epoch: topology.epoch,
        seen_ms,
        members: replicas.into_iter().filter_map(member).collect(),
        quorum: quorum_size(copies, copies),
    }
}

/// A node that is new, or was away, may have values that the others have purged. Returns whether another member answered.
async fn learn_purges(node: &SharedNode, running: &Running) -> bool {
    let mut reports = ask::<Purges>(
        (node, running),
        &BTreeMap::new(),
        Question::Purges,
        ANSWER_TIME,
    )
    .await;
    reports.remove(&node.facts.id);
    let has_answer = reports
        .values()
        .any(|report| *report != Err(Gap::Unreachable));
    let (theirs, journals) = (
        reports.into_values().flatten().collect(),
        running.store.journals().clone(),
    );
    let learned = spawn_blocking(move || journals.learn_purges(theirs)).await;
    if let Ok(Err(error)) = learned {
        tracing::warn!(
            "cannot repeat the purges of the other members in the key history: {error}; purge again"
        );
    }
    has_answer
}

pub async fn run(node: SharedNode, running: Arc<Running>) {
    let journals = running.store.journals();
    if !journals.has_files() {
        return;
    }
    let (mut rings, mut ticks) = (node.topology.watch(), interval(Duration::from_secs(1)));
    rings.mark_changed();
    let (mut runs, mut knows_purges) = (0, false);
    loop {
        tokio::select! {
            biased;
            Ok(()) = rings.changed() => {
                if let Some(topology) = rings.borrow_and_update().as_deref() {
                    journals.note_ring(ring_of(topology, unix_ms()));
                }
            }
            _ = ticks.tick() => {
                runs += 1;
                knows_purges = knows_purges || learn_purges(&node, &running).await;
                // by then the other members answer
                let now = if runs % REMOVE_EVERY == 0 { Some(node.cluster_time_ms().await) } else { None };
                let (journals, has_space) = (journals.clone(), !running.store.is_read_only());
                let maintaining = spawn_blocking(move || {
                    if let Some(now) = now {
                        journals.remove_old(now);
                    }
                    journals.maintain(has_space);
                });
                drop(maintaining.await);
            }
        }
    }
}
