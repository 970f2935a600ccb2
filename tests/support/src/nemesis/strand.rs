//! Leaves plain writes on one replica, and keeps that away until elections have followed them.

use rand::seq::IndexedRandom;

use super::{Nemesis, start};
use crate::{cluster::Cluster, crowd::mixed::Mixed, network::Traffic};

/// What happens to the coordinator of the writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Way {
    /// It loses its network between their two phases, and keeps running.
    Isolated,
    /// The same, and it is then killed.
    Killed,
    /// It still reaches one other node, and keeps hints for the rest.
    WithOneOther,
    /// Its clients give up, and it resumes after their timeout.
    Paused,
    /// It has lost its network before, and acknowledges them at `consistency=one`.
    OneReplica,
}

impl Nemesis {
    pub(super) async fn strand(
        &mut self,
        cluster: &mut Cluster,
        victim: usize,
        way: Way,
        mixed: &Mixed,
    ) -> bool {
        cluster.all_agree().await;
        let (mut away, mut others) = (vec![victim], cluster.members());
        others.retain(|node| *node != victim);
        if way == Way::WithOneOther {
            if others.len() < 3 {
                return false;
            }
            away.extend(others.choose(&mut self.random));
            others.retain(|node| !away.contains(node));
        }
        let target = |node: &usize| (cluster.nodes[*node].id.clone(), cluster.api(*node));
        let (through, rest) = (
            target(&victim),
            others.iter().map(target).collect::<Vec<_>>(),
        );
        let keys = mixed.keys_to_strand();
        let fault = async {
            self.wait(200..500).await;
            if way == Way::Paused {
                return cluster.nodes[victim].pause();
            }
            for (node, other) in away
                .iter()
                .flat_map(|node| others.iter().map(move |other| (node, other)))
            {
                cluster.network().cut(*node, *other, Traffic::All);
            }
        };
        if way == Way::OneReplica {
            fault.await;
            keys.write_to_one_replica(&through).await;
        } else {
            let writing = keys.write_until_failure(&through);
            fault.await;
            writing.join_all().await;
        }
        if way == Way::Killed {
            self.kill(cluster, victim);
        }
        keys.elect(&rest).await;
        cluster.network().heal();
        match way {
            Way::Killed => start(cluster, victim),
            Way::Paused => cluster.nodes[victim].resume(),
            _ => {}
        }
        cluster.all_agree().await;
        keys.hand_over(&through).await;
        true
    }
}
