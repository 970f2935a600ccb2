//! Whether a cluster is too old for this console to stop its nodes, change its ring, or restore into it. Pure.

use std::{collections::BTreeMap, fmt};

use ringmaster_shared::{
    api::{health::StatusResponse, membership::MembersResponse},
    id::NodeId,
    member::MemberStatus,
    release,
};

use super::{Cluster, natural};
use crate::format;

/// Why the console refuses to change a cluster. It displays as that reason, and then the advice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unsupported {
    /// The members that run a release before the previous one, by their version, oldest first.
    pub members: Vec<(String, Vec<NodeId>)>,
}

impl Unsupported {
    /// Only the members that are alive or have one of the `statuses` count: a dead one may have been upgraded since.
    pub fn of<'a>(
        members: Option<&'a MembersResponse>,
        statuses: impl IntoIterator<Item = &'a StatusResponse>,
    ) -> Option<Self> {
        let statuses: Vec<_> = statuses.into_iter().map(|own| &own.node).collect();
        let listed = members
            .into_iter()
            .flat_map(|list| list.cluster_members.values())
            .filter(|member| member.status == MemberStatus::Alive)
            // a node's own status is more recent than gossip
            .filter(|member| statuses.iter().all(|own| own.id != member.node_id))
            .map(|member| (&member.node_id, &member.version));
        let all = listed.chain(statuses.iter().map(|own| (&own.id, &own.version)));
        let mut old = BTreeMap::<_, Vec<NodeId>>::new();
        for (id, version) in all.filter(|(_, version)| release::is_too_old(version)) {
            let key = (release::sort_key(version), version.clone());
            old.entry(key).or_default().push(id.clone());
        }
        if old.is_empty() {
            return None;
        }
        let groups = old.into_iter().map(|((_, version), mut ids)| {
            ids.sort_by(natural);
            ids.dedup();
            (version, ids)
        });
        let members = groups.collect();
        Some(Self { members })
    }

    pub fn reason(&self) -> String {
        let each = self.members.iter().map(|(version, ids)| {
            let run = if ids.len() == 1 { "runs" } else { "run" };
            format!("{} {run} {version}", format::names(ids))
        });
        let each = each.collect::<Vec<_>>().join(", ");
        format!("{each}, which this console does not support")
    }
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.reason(), release::upgrade_advice())
    }
}

impl std::error::Error for Unsupported {}

impl Cluster {
    pub fn unsupported(&self) -> Option<Unsupported> {
        self.unsupported_with(Vec::new())
    }

    /// Also judges these nodes of another cluster, which are to merge.
    pub(crate) fn unsupported_with(&self, merging: Vec<&StatusResponse>) -> Option<Unsupported> {
        Unsupported::of(
            self.members.as_ref().map(|known| &known.value),
            self.statuses().chain(merging),
        )
    }
}
