//! Routes requests to the parts of the node, and checks which callers may send them.

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use ringd_base::time::unix_ms;
use ringd_gossip::{
    GossipHandle, Served, claim,
    encryption::joining::{self, JoinCheck},
    view_diff,
};
use ringd_rpc::{
    accept::{Handler, handshake::Caller},
    frames::{MemberState, RefusalCode, Request, Response, ViewDigest},
    peers::LocalPeer,
};
use ringmaster_shared::{
    event::EventCode,
    id::{ClusterId, DirectoryId, Epoch, Generation, NodeId},
    member::{Lifecycle, MemberStatus},
    topology::Topology,
};
use tokio::sync::Semaphore;

use super::{PeerServer, reachability_check};
use crate::{
    keys,
    membership::{SETTLE_MS, former_address, join_refusal::JoinRefusal},
    queries::{figures, members},
};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// A node that was stopped on purpose returns within this time if it restarts.
const RESTART_TIME: SignedDuration = SignedDuration::from_secs(60);
/// A node that has just started finds the running members within this time.
const DISCOVERY_TIME: Duration = Duration::from_millis(SETTLE_MS);
/// What a replica's read of one key costs with its messages. Measuring it would add to that.
const READ_COST: Duration = Duration::from_micros(30);
/// Limits concurrent responses that list all members, a few MiB each in the largest clusters. Nodes
/// of this cluster have their own limit, so that strangers cannot block them. A refused node
/// retries.
static MEMBER_PERMITS: Semaphore = Semaphore::const_new(32);
static OTHER_PERMITS: Semaphore = Semaphore::const_new(16);

/// The handler of one connection.
pub struct Dispatch(pub Arc<PeerServer>);

impl Dispatch {
    /// Refuses requests that this caller may not send now.
    fn refusal(&self, caller: &Caller, request: &Request) -> Option<Response> {
        let ours = self.0.replica.identity.cluster_id();
        let ours = ours.filter(|_| self.0.is_admitted());
        let lifecycle = self.0.replica.lifecycle.get();
        refusal(lifecycle, ours.as_ref(), caller, request)
    }
}

impl Handler for Dispatch {
    async fn handle(&self, caller: &Caller, epoch: Epoch, request: Request) -> Response {
        if let Some(refusal) = self.refusal(caller, &request) {
            return refusal;
        }
        // Rare requests are boxed: their state would enlarge the future of every write.
        let node = &self.0;
        match request {
            Request::Ping => Response::Pong,
            Request::Join { member, proof } => {
                Box::pin(node.join(member, &proof, caller.directory)).await
            }
            Request::Gossip { message } => Box::pin(node.push_pull(caller, message)).await,
            Request::Members => node.members(),
            Request::Keyring => Response::Keyring {
                state: node.encryption.as_ref().map(keys::state_of),
            },
            Request::ChangeKeys { encrypted } => {
                Box::pin(node.change_keys(caller, &encrypted)).await
            }
            Request::FetchTopology => Response::Topology {
                topology: node.replica.topology.current().map(|t| (*t).clone()),
            },
            Request::PushTopology { topology } => Box::pin(node.adopt(topology)).await,
            Request::TopologyProgress { epoch } => node.progress(epoch),
            Request::Register(request) => {
                Response::Register(Box::pin(node.replica.topology.register(request)).await)
            }
            Request::Observe { marks } => node.observe(&marks),
            Request::Figures => node.figures(),
            Request::Usage { json } => Box::pin(node.usage(&json)).await,
            Request::Script { digest } => {
                (node.node.upgrade()).map_or_else(not_ready, |node| node.redis.script(&digest))
            }
            Request::Moved {
                address,
                epoch,
                lsn,
            } => Box::pin(node.moved(caller, address, epoch, lsn)).await,
            Request::Formation(request) => Box::pin(node.formation(request)).await,
            Request::Scan {
                partition,
                after,
                max_bytes,
            } => {
                let scan = node
                    .replica
                    .serve_paced_scan(epoch, partition, after, max_bytes);
                Box::pin(scan).await
            }
            request => self.0.replica.serve(epoch, request).await,
        }
    }

    fn large_response_limit(&self, caller: &Caller, request: &Request) -> Option<&Semaphore> {
        if !lists_all_members(request) {
            return None;
        }
        let ours = self.0.replica.identity.cluster_id();
        let is_member = caller.cluster.is_some() && caller.cluster == ours;
        Some(if is_member {
            &MEMBER_PERMITS
        } else {
            &OTHER_PERMITS
        })
    }

    fn at_once(&self, caller: &Caller, epoch: Epoch, request: &Request) -> Option<Response> {
        if !matches!(
            request,
            Request::ReadVersion { .. } | Request::ReadRecord { .. } | Request::Clock
        ) {
            return None;
        }
        self.0.replica.jobs.clients().served(READ_COST);
        self.refusal(caller, request)
            .or_else(|| self.0.replica.read_now(epoch, request))
    }
}

impl PeerServer {
    async fn join(
        &self,
        member: MemberState,
        proof: &[u8],
        directory: Option<DirectoryId>,
    ) -> Response {
        // first, so that invalid data is neither stored nor logged nor repeated
        if let Some(reason) = invalid_member(&member, unix_ms()) {
            return refused(RefusalCode::BadRequest, reason);
        }
        let (binding, welcome) =
            match joining::check_proof(self.encryption.as_ref(), &member, proof) {
                Ok(JoinCheck::Welcome(binding)) => (binding, self.welcome(member, directory).await),
                Ok(JoinCheck::Earlier { binding, heard_of }) => {
                    (binding, self.answer_earlier_process(&member, heard_of))
                }
                Err(why) => return self.refuse_join(&member, JoinRefusal::Keys(why).to_string()),
            };
        match (binding, &self.encryption) {
            (Some(binding), Some(encryption)) if matches!(welcome, Response::Welcome { .. }) => {
                match postcard::to_stdvec(&welcome) {
                    Ok(plain) => Response::EncryptedWelcome {
                        encrypted: joining::encrypt_welcome(encryption, binding, &plain),
                    },
                    Err(error) => refused(RefusalCode::BadRequest, error.to_string()),
                }
            }
            _ => welcome,
        }
    }

    /// Answers the proof of an earlier process than the latest known one. If the later process has
    /// ended, the response contains its member state, so that a node with the key can continue with
    /// a higher generation. Admits nothing.
    fn answer_earlier_process(&self, member: &MemberState, heard_of: Generation) -> Response {
        let Some((cluster_id, topology, gossip)) = self.cluster() else {
            return not_ready();
        };
        let members = gossip.members();
        let held = members
            .iter()
            .find(|m| m.state.id == member.id && m.state.generation > member.generation);
        match held {
            Some(held) if held.state.status.is_reachable() => Response::NotReady {
                reason: still_alive(&held.state).to_string(),
            },
            Some(_) => Response::Welcome {
                cluster_id,
                topology: (*topology).clone(),
                members: gossip.states(),
            },
            None => {
                let refusal = JoinRefusal::EarlierProcess {
                    id: member.id.clone(),
                    address: member.address.clone(),
                    minutes: heard_of.saturating_sub(member.generation) / 60_000,
                };
                self.refuse_join(member, refusal.to_string())
            }
        }
    }

    /// `None` until this node belongs to a cluster.
    fn cluster(&self) -> Option<(ClusterId, Arc<Topology>, GossipHandle)> {
        let id = self.replica.identity.cluster_id()?;
        Some((id, self.replica.topology.current()?, self.gossip()?))
    }

    /// Refuses a join request, and reports that here at a limited rate.
    fn refuse_join(&self, member: &MemberState, reason: String) -> Response {
        let encryption = self.encryption.as_ref();
        if encryption.is_some_and(|s| s.is_warning_due(&member.address)) {
            let message = format!("join request refused: {reason}");
            self.events
                .warn(EventCode::KeyMismatch, Some(&member.id), message);
        }
        refused(RefusalCode::Keys, reason)
    }

    pub(super) fn local_peer(&self) -> LocalPeer {
        let own = self.gossip().map(|gossip| gossip.generation());
        LocalPeer {
            node_id: self.replica.node_id.clone(),
            generation: own.unwrap_or_else(|| self.replica.identity.generation()),
            directory: Some(self.replica.identity.directory()),
            tls: self.tls.clone(),
        }
    }

    async fn welcome(&self, member: MemberState, directory: Option<DirectoryId>) -> Response {
        let local = self.local_peer();
        if let Some(refusal) = duplicate_id(&local.node_id, local.generation, &member) {
            return refusal;
        }
        let Some((cluster_id, topology, gossip)) = self.cluster() else {
            return not_ready();
        };
        let listed = topology.directories.get(&member.id);
        let is_same = listed.is_some() && listed == directory.as_ref();
        if topology.contains(&member.id)
            && let Some(refusal) = namesake(&gossip, &member, is_same)
        {
            return Response::NotReady {
                reason: refusal.to_string(),
            };
        }
        // a ring member may return without UDP, which gossip then reports
        let needs_udp = !topology.contains(&member.id);
        if let Err(reason) = reachability_check::check(local, &member, needs_udp).await {
            return Response::NotReady { reason };
        }
        let members = gossip.admit(member).await;
        Response::Welcome {
            cluster_id,
            topology: (*topology).clone(),
            members,
        }
    }

    async fn push_pull(&self, caller: &Caller, message: Vec<u8>) -> Response {
        let Some(gossip) = self.gossip() else {
            return not_ready();
        };
        match gossip.exchange(&caller.node_id, message).await {
            Served::Answer(message) => Response::Gossip { message },
            Served::Refused { code, reason } => refused(code, reason),
        }
    }

    async fn change_keys(&self, caller: &Caller, encrypted: &[u8]) -> Response {
        let Some(cluster) = self.replica.identity.cluster_id() else {
            return not_ready();
        };
        let encryption = self.encryption.as_ref();
        let here = (cluster.as_str(), &self.replica.node_id);
        keys::apply_remote_change(encryption, &self.events, here, &caller.node_id, encrypted).await
    }

    fn members(&self) -> Response {
        match self.gossip() {
            Some(gossip) => Response::Members {
                members: gossip.states(),
            },
            None => not_ready(),
        }
    }

    /// Whether the cluster has admitted this process. A node that merges into another cluster has its ID before
    /// that; members may take it for an earlier process, and push it their ring.
    fn is_admitted(&self) -> bool {
        self.gossip().is_some() || self.replica.topology.current().is_some()
    }

    fn figures(&self) -> Response {
        let response = self.node.upgrade().and_then(|n| figures::response(&n));
        response.unwrap_or_else(not_ready)
    }

    async fn usage(&self, json: &str) -> Response {
        let Some(node) = self.node.upgrade() else {
            return not_ready();
        };
        let response = members::respond(node, json).await;
        response.unwrap_or_else(not_ready)
    }

    async fn moved(
        &self,
        caller: &Caller,
        address: String,
        epoch: Epoch,
        lsn: Option<u64>,
    ) -> Response {
        let Some(node) = self
            .node
            .upgrade()
            .filter(|node| caller.node_id == node.facts.id)
        else {
            return not_ready();
        };
        let (response, order) =
            former_address::respond(&node, &node.observed.duplicate, address, epoch, lsn).await;
        if let Some(order) = order {
            node.order(order);
        }
        response
    }

    fn observe(&self, marks: &ViewDigest) -> Response {
        match self.gossip() {
            Some(gossip) => Response::Observed {
                sighting: view_diff::diff(&gossip.members(), marks),
            },
            None => not_ready(),
        }
    }

    async fn adopt(&self, topology: Topology) -> Response {
        if self.replica.identity.cluster_id().as_ref() != Some(&topology.cluster_id) {
            let reason = format!("the topology belongs to cluster {}", topology.cluster_id);
            return refused(RefusalCode::WrongCluster, reason);
        }
        match self.replica.topology.adopt(topology).await {
            Ok(_) => Response::Done,
            Err(error) => refused(RefusalCode::Storage, format!("{error:#}")),
        }
    }

    fn progress(&self, epoch: Epoch) -> Response {
        let (settled_epoch, filled) = self.replica.topology.progress(epoch);
        Response::Progress {
            settled_epoch,
            filled,
        }
    }
}

/// Whether the size of the response grows with the cluster.
fn lists_all_members(request: &Request) -> bool {
    matches!(
        request,
        Request::Join { .. } | Request::Members | Request::FetchTopology
    )
}

/// `ours`: the cluster that has admitted this process.
fn refusal(
    lifecycle: Lifecycle,
    ours: Option<&ClusterId>,
    caller: &Caller,
    request: &Request,
) -> Option<Response> {
    if matches!(lifecycle, Lifecycle::Standby | Lifecycle::Stopped) {
        let reason = format!("this node is not serving ({})", lifecycle.as_str());
        return Some(refused(RefusalCode::NotServing, reason));
    }
    // a node without a cluster may only read cluster state and ask to join
    let is_open_to_all =
        matches!(request, Request::Ping | Request::Formation(_)) || lists_all_members(request);
    // the caller would take the answer for a sign of life of the old process with this ID
    let is_ping_of_member = caller.cluster.is_some() && matches!(request, Request::Ping);
    let reason = match (ours, &caller.cluster) {
        (Some(ours), Some(theirs)) if ours == theirs => return None,
        (Some(ours), Some(theirs)) => format!("this node belongs to cluster {ours}, not {theirs}"),
        _ if is_open_to_all && !is_ping_of_member => return None,
        (Some(ours), None) => format!(
            "this node belongs to cluster {ours}, {} to none",
            caller.node_id
        ),
        (None, _) => {
            let reason = JoinRefusal::NoCluster.to_string();
            return Some(refused(RefusalCode::NotServing, reason));
        }
    };
    Some(refused(RefusalCode::WrongCluster, reason))
}

/// Refuses another process with this node's ID. The same process, reached through its own seed
/// list, is accepted.
fn duplicate_id(
    node_id: &NodeId,
    generation: Generation,
    member: &MemberState,
) -> Option<Response> {
    (member.id == *node_id && member.generation != generation).then(|| {
        let refusal = JoinRefusal::SameId {
            id: node_id.clone(),
            address: member.address.clone(),
        };
        refused(RefusalCode::BadRequest, refusal.to_string())
    })
}

/// Refuses a second process with the ID of a ring member that runs or may run: both would acknowledge writes
/// as the same replica. `is_same`: the joining node has the data directory of that member.
fn namesake(gossip: &GossipHandle, joining: &MemberState, is_same: bool) -> Option<JoinRefusal> {
    let members = gossip.members();
    let id = joining.id.clone();
    let Some(known) = members.iter().find(|m| m.state.id == id) else {
        let may_run = gossip.age() < DISCOVERY_TIME && !is_same;
        return may_run.then_some(JoinRefusal::NotFoundYet { id });
    };
    if known.state.status.is_reachable() && known.state.generation != joining.generation {
        return Some(still_alive(&known.state));
    }
    let stopped_for = known.status_since.duration_until(Timestamp::now());
    let may_return = known.state.status == MemberStatus::Stopped
        && known.state.address != joining.address
        // the clock may have been set back since
        && stopped_for.abs() < RESTART_TIME;
    let address = known.state.address.clone();
    (may_return && !is_same).then_some(JoinRefusal::MayReturn { id, address })
}

fn still_alive(other: &MemberState) -> JoinRefusal {
    let (id, address) = (other.id.clone(), other.address.clone());
    if other.status == MemberStatus::Suspected {
        JoinRefusal::Suspected { id, address }
    } else {
        JoinRefusal::IdInUse { id, address }
    }
}

/// Why the member state of a joining node is invalid. The message does not repeat invalid values.
pub(super) fn invalid_member(member: &MemberState, unix_ms: u64) -> Option<String> {
    let id = member.id.clone();
    if claim::is_too_far_ahead(member.generation, unix_ms) {
        let days = member.generation.saturating_sub(unix_ms) / DAY_MS;
        return Some(JoinRefusal::ClockAhead { id, days }.to_string());
    }
    let is_invalid = ringd_base::address::check_address(&member.address).is_err()
        || !claim::is_acceptable(member, unix_ms);
    is_invalid.then(|| JoinRefusal::InvalidState { id }.to_string())
}

fn not_ready() -> Response {
    Response::NotReady {
        reason: JoinRefusal::NoCluster.to_string(),
    }
}

fn refused(code: RefusalCode, reason: String) -> Response {
    Response::Refused { code, reason }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::member::{Load, MemberStatus, RingStamp};

    use super::*;

    const A: &str = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";
    const B: &str = "1b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";

    fn cluster(id: &str) -> Option<ClusterId> {
        (!id.is_empty()).then(|| ClusterId::new(id).expect("valid"))
    }

    fn refused_with(
        lifecycle: Lifecycle,
        ours: &str,
        theirs: &str,
        request: &Request,
    ) -> Option<RefusalCode> {
        let caller = Caller {
            node_id: NodeId::new("node-2").expect("valid"),
            generation: 1,
            cluster: cluster(theirs),
            directory: None,
            written: None,
        };
        match refusal(lifecycle, cluster(ours).as_ref(), &caller, request)? {
            Response::Refused { code, reason } => {
                assert!(!reason.is_empty());
                Some(code)
            }
            other => panic!("not a refusal: {other:?}"),
        }
    }

    #[test]
    fn callers_are_limited_by_cluster_and_lifecycle() {
        use Lifecycle::{Draining, Joining, Serving, Standby};
        use RefusalCode::{NotServing, WrongCluster};
        let merge = Request::Merge {
            entries: vec![],
            issued: ringmaster_shared::clock::Hlc::default(),
        };
        let push_pull = Request::Gossip { message: vec![] };
        let cases = [
            (Serving, A, A, &merge, None),
            (Draining, A, A, &merge, None),
            (Serving, A, B, &merge, Some(WrongCluster)),
            (Serving, A, B, &Request::Ping, Some(WrongCluster)),
            (Serving, A, "", &merge, Some(WrongCluster)),
            (Serving, A, "", &push_pull, Some(WrongCluster)),
            (Serving, A, "", &Request::FetchTopology, None),
            (Joining, "", A, &merge, Some(NotServing)),
            (Joining, "", A, &Request::Members, None),
            (Joining, "", A, &Request::Ping, Some(NotServing)),
            (Joining, "", "", &Request::Ping, None),
            (Joining, "", "", &push_pull, Some(NotServing)),
            (Standby, A, A, &Request::Ping, Some(NotServing)),
            (Standby, A, A, &push_pull, Some(NotServing)),
        ];
        for (lifecycle, ours, theirs, request, want) in cases {
            assert_eq!(
                refused_with(lifecycle, ours, theirs, request),
                want,
                "{lifecycle:?}, own cluster {ours:?}, caller's {theirs:?}: {request:?}"
            );
        }
    }

    #[test]
    fn only_another_process_with_the_same_id_is_refused() {
        let us = NodeId::new("node-1").expect("valid");
        let member = |name: &str, generation| MemberState {
            id: NodeId::new(name).expect("valid"),
            address: "h:1".into(),
            zone: "z".into(),
            version: "0".into(),
            status: MemberStatus::Alive,
            lifecycle: Lifecycle::Joining,
            generation,
            incarnation: 0,
            ring: RingStamp::default(),
            load: Load::default(),
        };
        assert!(duplicate_id(&us, 5, &member("node-1", 6)).is_some());
        assert!(duplicate_id(&us, 5, &member("node-1", 5)).is_none());
        assert!(duplicate_id(&us, 5, &member("node-2", 6)).is_none());
    }
}
