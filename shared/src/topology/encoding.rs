//! The formats of a topology: binary for messages between nodes and for the digest, and text for `identity.json`.
//!
//! Both always say data format 6. Both also read the older formats, so that a node can migrate its own topology.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Directories, RingMember, Table, Topology, Transition};
use crate::id::{ClusterId, Epoch};

#[derive(Serialize, Deserialize)]
struct Binary<Id, Members, Rows, Change, Listed> {
    cluster_id: Id,
    epoch: Epoch,
    replication_factor: u8,
    members: Members,
    table: Rows,
    rest: Rest<Change, Listed>,
}

/// The order of the variants is the format.
#[derive(Serialize, Deserialize)]
enum Rest<Change, Listed> {
    Settled,
    Changing(Change),
    SettledWith(Listed),
    ChangingWith(Change, Listed),
    WithDeadlines(Option<Change>, Listed),
    WithAnchors(Option<Change>, Listed),
    /// With `has_redis_databases`.
    WithFormat6(Option<Change>, Listed, bool),
}

impl Serialize for Topology {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return Self::serialize(self, serializer); // the derived function
        }
        let change = self.transition.as_ref();
        let binary = Binary {
            cluster_id: &self.cluster_id,
            epoch: self.epoch,
            replication_factor: self.replication_factor,
            members: &self.members,
            table: &self.table,
            rest: Rest::WithFormat6(change, &self.directories, self.has_redis_databases),
        };
        binary.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Topology {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        type Owned = Binary<ClusterId, Vec<RingMember>, Table, Transition, Directories>;
        if deserializer.is_human_readable() {
            return Self::deserialize(deserializer); // the derived function
        }
        let binary = Owned::deserialize(deserializer)?;
        let accepts_format_6 = matches!(binary.rest, Rest::WithFormat6(..));
        let has_redis_databases = matches!(binary.rest, Rest::WithFormat6(.., true));
        let (transition, directories) = match binary.rest {
            Rest::Settled => (None, Directories::new()),
            Rest::Changing(change) => (Some(change), Directories::new()),
            Rest::SettledWith(listed) => (None, listed),
            Rest::ChangingWith(change, listed) => (Some(change), listed),
            Rest::WithDeadlines(change, listed)
            | Rest::WithAnchors(change, listed)
            | Rest::WithFormat6(change, listed, _) => (change, listed),
        };
        Ok(Self {
            cluster_id: binary.cluster_id,
            epoch: binary.epoch,
            replication_factor: binary.replication_factor,
            members: binary.members,
            table: binary.table,
            transition,
            directories,
            accepts_format_6,
            has_redis_databases,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        id::{DirectoryId, NodeId},
        topology::{ChangeKind, Step},
    };

    #[test]
    fn both_formats_say_data_format_6() {
        let cluster = ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
        let id = NodeId::new("a").expect("valid");
        let member = RingMember {
            id: id.clone(),
            address: "h:1".into(),
            zone: "z".into(),
        };
        let change = Transition {
            kind: ChangeKind::Rebalance,
            step: Step::Dual,
            joining: vec![],
            leaving: vec![],
            target: vec![vec![0], vec![0]],
        };
        for transition in [None, Some(change)] {
            let topology = Topology {
                has_redis_databases: transition.is_some(),
                transition,
                directories: [(id.clone(), DirectoryId::new(7))].into(),
                ..Topology::initial(cluster.clone(), member.clone(), 3, 2)
            };
            let bytes = postcard::to_stdvec(&topology).expect("encodes");
            assert_eq!(postcard::from_bytes(&bytes), Ok(topology.clone()));
            let text = serde_json::to_string(&topology).expect("encodes");
            assert!(text.contains("\"accepts_format_6\":true"), "{text}");
            let read: Topology = serde_json::from_str(&text).expect("decodes");
            assert_eq!(read, topology);
        }
    }
}
