//! Paths between running members that are cut. A member that is down is no such case.

use jiff::Timestamp;
use ringmaster_shared::{
    api::health::{PathFault, StatusResponse, UnreachedMember},
    id::NodeId,
    member::{Lifecycle, MemberStatus},
};

use super::{Cluster, members::RETURNS_S};
use crate::format;

/// A failure of less time may be a restart.
const LASTS_S: i64 = 3;
/// The same for a member that does not answer this console: gossip may not have noticed its end yet.
const LASTS_UNHEARD_S: i64 = 15;

/// `from` does not reach `to` directly, though both run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CutPath {
    pub from: NodeId,
    pub to: NodeId,
    /// `host:port` of `to`.
    pub address: String,
    /// UDP fails, too; TCP always does.
    pub udp: bool,
    pub since: Timestamp,
    pub error: String,
    /// `None` if only gossip misses `to`, or in older bundles.
    pub cause: Option<PathFault>,
    /// Only new connections fail.
    pub connected: bool,
}

impl CutPath {
    pub fn new(from: &NodeId, path: &UnreachedMember) -> Self {
        Self {
            from: from.clone(),
            to: path.node_id.clone(),
            address: path.address.clone(),
            udp: path.udp,
            since: path.since,
            error: crate::cluster::messages::without_address(&path.error).to_owned(),
            cause: path.cause,
            connected: path.connected,
        }
    }

    pub fn protocols(&self) -> &'static str {
        if self.udp { "TCP and UDP" } else { "TCP" }
    }

    /// `node-1 does not reach node-2 at 10.0.0.2:8081 over TCP and UDP`
    pub fn sentence(&self) -> String {
        let how = match self.cause {
            Some(PathFault::Tls) => "with TLS".to_owned(),
            Some(PathFault::LargeMessages) => "with large messages".to_owned(),
            _ => format!("over {}", self.protocols()),
        };
        let (from, to, address) = (&self.from, &self.to, &self.address);
        format!("{from} does not reach {to} at {address} {how}")
    }
}

/// The paths on which the requests of a node fail. It still sends requests to a member that it has just begun to
/// suspect, and on a busy machine they arrive.
pub fn stopped_paths(status: &StatusResponse) -> impl Iterator<Item = &UnreachedMember> {
    let unreached = status.gossip.iter().flat_map(|gossip| &gossip.unreached);
    unreached.filter(|path| {
        let has_lasted = status.timestamp - path.since.as_second() >= LASTS_S;
        path.tcp && !path.connected && (path.cause.is_some() || has_lasted)
    })
}

/// Adds the results of probes to an earlier status. They count at once, also from releases that name no cause.
pub fn add_failed_paths(status: &mut StatusResponse, failed: &[UnreachedMember]) {
    let Some(gossip) = &mut status.gossip else {
        return;
    };
    for path in failed {
        let known = gossip
            .unreached
            .iter()
            .position(|known| known.node_id == path.node_id);
        let known = known.map(|at| gossip.unreached.remove(at));
        gossip.unreached.push(UnreachedMember {
            cause: path.cause.or(Some(PathFault::Unknown)),
            since: known.as_ref().map_or(path.since, |known| known.since),
            udp: path.udp || known.is_some_and(|known| known.udp),
            ..path.clone()
        });
    }
}

pub fn uptime_s(status: &StatusResponse) -> i64 {
    i64::try_from(status.node.uptime_seconds).unwrap_or(i64::MAX)
}

/// Whether a node in this state accepts connections of the others.
pub fn takes_part(lifecycle: Lifecycle) -> bool {
    matches!(
        lifecycle,
        Lifecycle::Serving | Lifecycle::Recovering | Lifecycle::Draining | Lifecycle::Candidate
    )
}

/// The refusal of a plan that a cut path would spoil.
pub fn refusal(cuts: &[CutPath]) -> Option<String> {
    let first = cuts.first()?;
    let more = match cuts.len() - 1 {
        0 => String::new(),
        n => format!(" (and {})", format::plural(n, "more path")),
    };
    Some(format!(
        "{}{more}. Open the path first (`ringmaster doctor` has the steps); the nodes reconnect automatically",
        first.sentence()
    ))
}

impl Cluster {
    /// The cut paths that the nodes report, sorted.
    pub fn cut_paths(&self, now_ms: u64) -> Vec<CutPath> {
        let answering = self.answers(now_ms);
        let running = answering.filter(|status| takes_part(status.node.lifecycle));
        let mut found = Vec::new();
        for status in running {
            let unreached = status.gossip.iter().flat_map(|gossip| &gossip.unreached);
            let cut = unreached.filter(|path| path.tcp && self.is_cut(status, path, now_ms));
            found.extend(cut.map(|path| CutPath::new(&status.node.id, path)));
        }
        found.sort_by(|a, b| (&a.from, &a.to).cmp(&(&b.from, &b.to)));
        found
    }

    /// Counts the paths on which requests fail as failed probes, because the probes of a plan would find them too.
    pub fn assume_failed_probes(&mut self, now_ms: u64) {
        let of_node = |own: &StatusResponse| {
            let paths = stopped_paths(own).map(|path| CutPath::new(&own.node.id, path));
            paths.collect::<Vec<_>>()
        };
        self.failed_probes = self.answers(now_ms).flat_map(of_node).collect();
    }

    /// Whether the member at the end of a failing path has run while the path failed.
    fn is_cut(&self, from: &StatusResponse, path: &UnreachedMember, now_ms: u64) -> bool {
        let id = &path.node_id;
        let lasts = from.timestamp - path.since.as_second();
        // no restart and no pause fails like this
        let is_certain = matches!(path.cause, Some(PathFault::Tls | PathFault::LargeMessages));
        let node = self.nodes.get(id);
        let own = node.and_then(|node| node.answer(now_ms));
        let own = own.filter(|status| takes_part(status.node.lifecycle));
        let Some((node, own)) = node.zip(own) else {
            let is_alive = self.gossip_status(id) == Some(MemberStatus::Alive);
            let has_lasted = lasts >= LASTS_UNHEARD_S && self.returned_at(id).is_none();
            return is_alive && (is_certain || has_lasted);
        };
        // the node may have ended since its answer
        let age_ms = node.status.as_ref().map_or(0, |own| own.age_ms(now_ms));
        let has_lasted = lasts >= LASTS_S && lasts.unsigned_abs() > age_ms.div_ceil(1_000);
        // the kernel of a paused or restarting node answers attempts to connect
        let is_blocked = path.cause == Some(PathFault::Blocked);
        let has_run = uptime_s(own).min(node.answers_for_s()) >= RETURNS_S;
        is_certain || ((is_blocked || has_lasted) && has_run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, NOW_MS, id};

    fn cuts(cluster: &Cluster) -> Vec<String> {
        let found = cluster.cut_paths(NOW_MS).into_iter();
        found
            .map(|cut| format!("{}-{}", cut.from, cut.to))
            .collect()
    }

    #[test]
    fn a_member_that_is_down_is_no_cut_path() {
        let mut cluster = fixture::healthy().cluster;
        fixture::cut(&mut cluster, "node-1", "node-3", 14);
        assert_eq!(cuts(&cluster), ["node-1-node-3"]);
        let node = cluster.nodes.get_mut(&id("node-3")).expect("a node");
        node.error = fixture::one_dead().cluster.nodes[&id("node-3")]
            .error
            .clone();
        assert_eq!(cuts(&cluster), Vec::<String>::new(), "it may have ended");
        fixture::cut(&mut cluster, "node-1", "node-3", 20);
        assert_eq!(
            cuts(&cluster),
            ["node-1-node-3"],
            "node-1 knows that it is alive"
        );
        let members = cluster.members.as_mut().expect("members");
        let member = members.value.cluster_members.get_mut(&id("node-3"));
        member.expect("a member").status = MemberStatus::Dead;
        assert_eq!(cuts(&cluster), Vec::<String>::new());
    }

    #[test]
    fn a_member_that_returns_is_no_cut_path() {
        let mut cluster = fixture::healthy().cluster;
        fixture::cut(&mut cluster, "node-1", "node-3", 2);
        assert_eq!(cuts(&cluster), Vec::<String>::new());
        // node-1 has not connected to its new process yet
        fixture::cut(&mut cluster, "node-1", "node-3", 19);
        let set_uptime = |cluster: &mut Cluster, seconds| {
            let node = cluster.nodes.get_mut(&id("node-3")).expect("a node");
            let status = &mut node.status.as_mut().expect("answered").value;
            status.node.uptime_seconds = seconds;
        };
        set_uptime(&mut cluster, 2);
        assert_eq!(cuts(&cluster), Vec::<String>::new());
        set_uptime(&mut cluster, 3600);
        assert_eq!(cuts(&cluster), ["node-1-node-3"]);
        // or it was paused
        let rtts = &mut cluster.nodes.get_mut(&id("node-3")).expect("a node").rtts;
        rtts.clear();
        rtts.extend([Some(1), None, None, Some(1), Some(1)]);
        assert_eq!(cuts(&cluster), Vec::<String>::new());
    }
}
