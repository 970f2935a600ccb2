//! Compares the member views of two nodes with little traffic.
//!
//! The requester sends a digest: one hash for each bucket of its members. The responder returns the
//! members of all buckets that differ, and every unhealthy member. The requester fills in the rest
//! from its own list. Two nodes that agree about 10,000 members exchange a few kilobytes.
//!
//! Pure; the API layer decides which nodes are asked, and when.

use std::collections::{BTreeMap, BTreeSet};

use ringd_rpc::frames::{SeenMember, ViewDiff, ViewDigest};
use ringmaster_shared::{api::observations::Sight, id::NodeId, member::MemberStatus};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{MemberView, report};

/// Up to this many members, the whole view is sent, with times.
const ALL_UP_TO: usize = 64;
/// Average number of members in a bucket.
const BUCKET_MEMBERS: usize = 16;
const BUCKETS_MAX: usize = 1024;
/// Unhealthy members that are sent although the requester sees them the same way.
const TROUBLED_MAX: usize = 128;
/// Members in one response.
const SEEN_MAX: usize = 512;

/// The digest of this node's whole view.
pub fn digest_of(views: &[MemberView]) -> ViewDigest {
    if views.len() <= ALL_UP_TO {
        return ViewDigest(Vec::new());
    }
    let buckets = views.len().div_ceil(BUCKET_MEMBERS).min(BUCKETS_MAX);
    ViewDigest(bucket_hashes(views, buckets))
}

fn bucket_hashes(views: &[MemberView], buckets: usize) -> Vec<u64> {
    let mut hashes = vec![0_u64; buckets];
    for view in views {
        // a sum does not depend on the order
        let hash = &mut hashes[bucket_of(&view.state.id, buckets)];
        *hash = hash.wrapping_add(fingerprint(view));
    }
    hashes
}

fn bucket_of(id: &NodeId, buckets: usize) -> usize {
    (xxh3_64(id.as_str().as_bytes()) % buckets.max(1) as u64) as usize
}

fn fingerprint(view: &MemberView) -> u64 {
    let mut hasher = Xxh3::new();
    hasher.update(view.state.id.as_str().as_bytes());
    hasher.update(&[0]);
    hasher.update(view.state.status.as_str().as_bytes());
    hasher.update(&view.state.generation.to_le_bytes());
    hasher.update(&view.state.incarnation.to_le_bytes());
    hasher.digest()
}

/// The response to `asked` from a node with this view.
pub fn diff(views: &[MemberView], asked: &ViewDigest) -> ViewDiff {
    let buckets = asked.0.len();
    if buckets == 0 || buckets > BUCKETS_MAX {
        return cut(Vec::new(), views.iter().collect());
    }
    let own = bucket_hashes(views, buckets);
    let differs: Vec<bool> = own.iter().zip(&asked.0).map(|(a, b)| a != b).collect();
    let mut troubled = 0;
    let listed = views.iter().filter(|view| {
        if differs[bucket_of(&view.state.id, buckets)] {
            return true;
        }
        let trouble = view.state.status != MemberStatus::Alive || view.evidence.udp_blocked;
        troubled += usize::from(trouble);
        trouble && troubled <= TROUBLED_MAX
    });
    let seen = listed.collect();
    let numbered = (0_u16..).zip(&differs);
    let differing = numbered.filter(|(_, differs)| **differs).map(|(n, _)| n);
    cut(differing.collect(), seen)
}

fn cut(differing: Vec<u16>, views: Vec<&MemberView>) -> ViewDiff {
    let left_out = views.len().saturating_sub(SEEN_MAX);
    ViewDiff {
        differing,
        seen: views.into_iter().take(SEEN_MAX).map(to_wire).collect(),
        left_out: u32::try_from(left_out).unwrap_or(u32::MAX),
    }
}

fn to_wire(view: &MemberView) -> SeenMember {
    SeenMember {
        id: view.state.id.clone(),
        status: view.state.status,
        generation: view.state.generation,
        incarnation: view.state.incarnation,
        since_ms: view.status_since.as_millisecond(),
        accusers: view.evidence.accusers.clone(),
        silent_ms: view.evidence.silent_ms,
        udp_blocked: view.evidence.udp_blocked,
    }
}

fn to_observation(seen: SeenMember) -> Sight {
    Sight {
        status: seen.status,
        generation: seen.generation,
        incarnation: seen.incarnation,
        since: jiff::Timestamp::from_millisecond(seen.since_ms).ok(),
        reason: report::reason(seen.status, &seen.accusers, seen.silent_ms),
        by: seen.accusers,
        udp_blocked: seen.udp_blocked,
    }
}

/// Another node's view, as differences from the requester's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerView {
    /// Members seen differently, and unhealthy ones.
    pub sights: BTreeMap<NodeId, Sight>,
    /// On the requester's list, but not on the other node's.
    pub unlisted: BTreeSet<NodeId>,
}

impl PeerView {
    /// How the other node sees `view`'s member.
    pub fn of(&self, view: &MemberView) -> Option<Sight> {
        let id = &view.state.id;
        match self.sights.get(id) {
            Some(sight) => Some(sight.clone()),
            None if self.unlisted.contains(id) => None,
            None => Some(Sight {
                since: None,
                by: Vec::new(),
                reason: None,
                udp_blocked: false,
                ..own(view)
            }),
        }
    }
}

/// The requester's own view of a member.
pub fn own(view: &MemberView) -> Sight {
    to_observation(to_wire(view))
}

/// Reads the response to `asked`, the digest of `views`.
///
/// # Errors
///
/// The number of members that did not fit into the response.
pub fn read(views: &[MemberView], asked: &ViewDigest, answer: ViewDiff) -> Result<PeerView, u32> {
    if answer.left_out > 0 {
        return Err(answer.left_out);
    }
    let seen = answer.seen.into_iter().take(SEEN_MAX);
    let mut peer_view = PeerView {
        sights: seen
            .map(|seen| (seen.id.clone(), to_observation(seen)))
            .collect(),
        unlisted: BTreeSet::new(),
    };
    let buckets = asked.0.len();
    let mut differs = vec![buckets == 0; buckets.max(1)];
    for n in answer.differing {
        if let Some(differs) = differs.get_mut(usize::from(n)) {
            *differs = true;
        }
    }
    for view in views {
        let id = &view.state.id;
        match peer_view.sights.get(id) {
            Some(sight) => {
                // sent only because its bucket differs
                let plain = view.state.status == MemberStatus::Alive && !sight.is_trouble();
                let freshness = (view.state.generation, view.state.incarnation);
                if buckets > 0 && plain && (sight.generation, sight.incarnation) == freshness {
                    peer_view.sights.remove(id);
                }
            }
            None if differs[bucket_of(id, differs.len())] => {
                peer_view.unlisted.insert(id.clone());
            }
            None => {}
        }
    }
    Ok(peer_view)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use proptest::prelude::*;
    use serde::Serialize;

    use super::super::{
        Evidence,
        testing::{id, member},
    };
    use super::*;

    fn view(name: &str, status: MemberStatus, incarnation: u64) -> MemberView {
        let mut state = member(name);
        state.status = status;
        state.incarnation = incarnation;
        MemberView {
            state: state.into(),
            last_seen: Timestamp::UNIX_EPOCH,
            status_since: Timestamp::UNIX_EPOCH,
            heartbeat_seq: 0,
            evidence: Evidence::default(),
        }
    }

    type Plain = BTreeMap<NodeId, (MemberStatus, u64)>;

    /// The complete view that `peer_view` describes.
    fn whole(peer_view: &PeerView, mine: &[MemberView]) -> Plain {
        let plain = |s: &Sight| (s.status, s.incarnation);
        let known = mine
            .iter()
            .filter_map(|v| Some((v.state.id.clone(), plain(&peer_view.of(v)?))));
        let peer_view = peer_view
            .sights
            .iter()
            .map(|(id, s)| (id.clone(), plain(s)));
        known.chain(peer_view).collect()
    }

    fn held(views: &[MemberView]) -> Plain {
        let of = |v: &MemberView| (v.state.id.clone(), (v.state.status, v.state.incarnation));
        views.iter().map(of).collect()
    }

    fn bytes(of: &impl Serialize) -> usize {
        postcard::to_stdvec(of).expect("encoded").len()
    }

    #[test]
    fn equal_views_exchange_little() {
        let views: Vec<MemberView> = (0..10_000)
            .map(|n| view(&format!("node-{n}"), MemberStatus::Alive, 3))
            .collect();
        let digest = digest_of(&views);
        assert!(bytes(&digest) < 7_000, "{}", bytes(&digest));
        let answer = diff(&views, &digest);
        assert!(bytes(&answer) < 16, "{}", bytes(&answer));
        let peer_view = read(&views, &digest, answer).expect("it fits");
        assert_eq!(peer_view, PeerView::default());
    }

    #[test]
    fn a_difference_costs_one_bucket_and_includes_its_reason() {
        let mine: Vec<MemberView> = (0..1_000)
            .map(|n| view(&format!("node-{n}"), MemberStatus::Alive, 0))
            .collect();
        let mut theirs = mine.clone();
        theirs[500] = MemberView {
            evidence: Evidence {
                accusers: vec![id("node-1")],
                silent_ms: 4_200,
                ..Evidence::default()
            },
            ..view("node-500", MemberStatus::Dead, 0)
        };
        let digest = digest_of(&mine);
        let answer = diff(&theirs, &digest);
        assert!(answer.seen.len() < 60, "{}", answer.seen.len());
        assert!(bytes(&answer) < 2_000, "{}", bytes(&answer));
        let peer_view = read(&mine, &digest, answer).expect("it fits");
        assert_eq!(whole(&peer_view, &mine), held(&theirs));
        assert_eq!(peer_view.sights.len(), 1);
        let sight = &peer_view.sights[&id("node-500")];
        assert_eq!(sight.by, [id("node-1")]);
        let reason = sight.reason.as_deref();
        assert_eq!(reason, Some("no answer to node-1 for 4.2 s"));
        assert!(sight.since.is_some());
    }

    #[test]
    fn a_truncated_response_reports_what_is_missing() {
        let views: Vec<MemberView> = (0..SEEN_MAX + 7)
            .map(|n| view(&format!("node-{n}"), MemberStatus::Alive, 0))
            .collect();
        let everything = ViewDigest(Vec::new());
        let answer = diff(&views, &everything);
        assert_eq!(answer.seen.len(), SEEN_MAX);
        assert_eq!(read(&[], &everything, answer), Err(7));
        // an invalid number of buckets is answered within bounds, too
        let odd = ViewDigest(vec![0; BUCKETS_MAX + 1]);
        assert_eq!(diff(&views, &odd).left_out, 7);
    }

    fn any_views() -> impl Strategy<Value = Vec<MemberView>> {
        use MemberStatus::{Alive, Dead, Stopped, Suspected};
        let status = prop::sample::select(vec![Alive, Alive, Alive, Suspected, Dead, Stopped]);
        let known = prop::option::weighted(0.8, (status, 0..2_u64));
        prop::collection::vec(known, 90).prop_map(|all| {
            let all = all.into_iter().enumerate();
            all.filter_map(|(n, known)| {
                let (status, incarnation) = known?;
                Some(view(&format!("n{n:03}"), status, incarnation))
            })
            .collect()
        })
    }

    proptest! {
        #[test]
        fn the_response_reproduces_the_other_view(mine in any_views(), theirs in any_views()) {
            let digest = digest_of(&mine);
            let peer_view = read(&mine, &digest, diff(&theirs, &digest)).expect("it fits");
            prop_assert_eq!(whole(&peer_view, &mine), held(&theirs));
        }
    }
}
