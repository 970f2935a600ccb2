//! The binary format of a topology: messages between nodes, and the digest.
//!
//! Without data directories it equals that of released versions, where the last field is an
//! `Option<Transition>` with the tags 0 and 1. Two further tags announce the directories after it.
//! Released versions refuse these tags, so a topology lists directories only when no member runs such
//! a version. The last three tags, for data formats 4 to 6, are unknown to versions before 0.3.0, 0.4.0 and 0.5.0.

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
        let listed = Some(&self.directories).filter(|listed| !listed.is_empty());
        let binary = Binary {
            cluster_id: &self.cluster_id,
            epoch: self.epoch,
            replication_factor: self.replication_factor,
            members: &self.members,
            table: &self.table,
            rest: match (&self.transition, listed) {
                (change, _) if self.accepts_format_6 => {
                    Rest::WithFormat6(change.as_ref(), &self.directories, self.has_redis_databases)
                }
                (change, _) if self.accepts_anchors => {
                    Rest::WithAnchors(change.as_ref(), &self.directories)
                }
                (change, _) if self.accepts_deadlines => {
                    Rest::WithDeadlines(change.as_ref(), &self.directories)
                }
                (None, None) => Rest::Settled,
                (Some(change), None) => Rest::Changing(change),
                (None, Some(listed)) => Rest::SettledWith(listed),
                (Some(change), Some(listed)) => Rest::ChangingWith(change, listed),
            },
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
        let accepts_anchors = accepts_format_6 || matches!(binary.rest, Rest::WithAnchors(..));
        let accepts_deadlines = accepts_anchors || matches!(binary.rest, Rest::WithDeadlines(..));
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
            accepts_deadlines,
            accepts_anchors,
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

    /// The last field as released versions encode it.
    #[derive(Serialize)]
    struct Released {
        cluster_id: ClusterId,
        epoch: Epoch,
        replication_factor: u8,
        members: Vec<RingMember>,
        table: Table,
        transition: Option<Transition>,
    }

    #[test]
    fn only_listed_directories_and_data_formats_change_the_encoding() {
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
            let mut topology = Topology {
                transition: transition.clone(),
                ..Topology::initial(cluster.clone(), member.clone(), 3, 2)
            };
            let released = Released {
                cluster_id: cluster.clone(),
                epoch: 1,
                replication_factor: 3,
                members: topology.members.clone(),
                table: topology.table.clone(),
                transition,
            };
            let plain = postcard::to_stdvec(&topology).expect("encodes");
            assert_eq!(plain, postcard::to_stdvec(&released).expect("encodes"));
            for [listed, deadlines, anchors, six] in (0..5).map(|n| [n > 0, n > 1, n > 2, n > 3]) {
                topology.accepts_format_6 = six;
                topology.has_redis_databases = six && topology.transition.is_some();
                (topology.accepts_deadlines, topology.accepts_anchors) = (deadlines, anchors);
                if listed {
                    let directory = DirectoryId::new(7);
                    topology.directories.insert(id.clone(), directory);
                }
                let bytes = postcard::to_stdvec(&topology).expect("encodes");
                assert_eq!(bytes == plain, !listed);
                let read: Topology = postcard::from_bytes(&bytes).expect("decodes");
                assert_eq!(read, topology);
                let text = serde_json::to_string(&topology).expect("encodes");
                assert_eq!(text.contains("directories"), listed);
                assert_eq!(text.contains("deadlines"), deadlines);
                assert_eq!(text.contains("anchors"), anchors);
                assert_eq!(text.contains("format_6"), six);
                let read: Topology = serde_json::from_str(&text).expect("decodes");
                assert_eq!(read, topology);
            }
        }
    }
}
