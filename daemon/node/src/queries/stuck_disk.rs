//! Reports a stuck store, and decides whether load balancers should then avoid the node.
//!
//! They should if its reads fail too, or if the other members still take all writes. The node asks them only after it got
//! stuck itself. So when shared storage hangs, the nodes that notice it later stay ready.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use ringmaster_shared::{event::EventCode, quorum::partition_counts};
use tokio::time::sleep;

use super::figures;
use crate::{Node, SharedNode, stage::Running, status::health};

const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(crate) async fn watch(node: SharedNode, running: Arc<Running>) {
    let store = &running.store;
    loop {
        sleep(LOOK_EVERY).await;
        let Some(why) = store.why_stuck() else {
            continue;
        };
        node.error(
            EventCode::DiskStuck,
            format!("this node stores no writes: {why}"),
        );
        while store.is_stuck() {
            let is_avoided = store.refuses_reads() || others_take_all_writes(&node, &running).await;
            node.observed.is_avoided.store(is_avoided, Relaxed);
            sleep(LOOK_EVERY).await;
        }
        node.observed.is_avoided.store(false, Relaxed);
        node.info(
            EventCode::DiskUnstuck,
            "the disk takes writes again".to_owned(),
        );
    }
}

async fn others_take_all_writes(node: &Node, running: &Running) -> bool {
    let members = figures::of_cluster(node).await.members.into_iter();
    let writing = members.filter(|(_, own)| own.answered && own.read_only == Some(false));
    let writing: BTreeSet<_> = writing.map(|(id, _)| id).collect();
    let counted = &writing & &health::available(&running.gossip.members());
    let ring = node.topology.current();
    ring.is_some_and(|ring| partition_counts(&ring, &counted).unavailable == 0)
}
