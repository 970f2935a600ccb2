//! When a voter that lost its data directory may vote again. Pure.
//!
//! It has lost its promises and accepted values. To vote on epoch `e` means to vote on its successor.
//! **Invariant:** a voter never votes on an epoch on which an earlier process of it, whose data directory
//! is lost, may have voted. So no epoch gets two different successors. The driver sends the requests and
//! stores the result ([`ringd_base::identity::IdentityStore::limit_abstention`]).
//!
//! **Rule.** The voter abstains on every epoch and asks the other voters of its current epoch `e`: "are
//! you at this epoch, and have you accepted nothing on it?" A voter at a later epoch replies with that
//! topology, one that abstains on `e` replies that it does not know, and one that has accepted a value
//! says so. Once so many have replied "nothing" that the rest, including itself, are no majority, no
//! earlier process of it has been beyond `e`. It then abstains through `e` and votes on every later epoch.
//!
//! **Proof.** A voter that does not abstain on an epoch still has every vote that it ever gave on it: by
//! the invariant, or trivially if it never lost its data directory. Suppose an earlier process of `w`
//! voted on an epoch beyond `e`. Then all epochs up to that one were committed, and before that process
//! ended a majority `Q` of the voters of `e` had accepted the successor of `e`. The voters that replied
//! "nothing" intersect every majority of the voters of `e`, so one of them, `x`, is in `Q`. It replied
//! after the question, so after that process had ended, so after it had accepted in `Q`. It is still at
//! `e` and does not abstain there, so it would have reported that value. The contradiction proves the
//! invariant for `w`.
//!
//! **The other voters need not promise anything**, because only votes before the question matter: that
//! process cannot have known what was accepted on `e` after it had ended. Its delayed messages are
//! harmless. They carry votes on `e` or below, where `w` does not vote again. The hard case is a value on
//! `e + 1` that only that process accepted, while its proposer still waits for one more voter. No other
//! voter has to know of it: that process was at `e + 1`, so a majority had accepted `e + 1` on `e`.
//!
//! **One or two voters.** Where a majority takes every voter, it votes without asking, because the others
//! know what was accepted. It still replies to other recovering voters that it does not know.
//!
//! **A single voter** never gets enough replies: no other node knows what it committed, and the node that
//! admitted it may know less. Either a member of a later topology reports it, or an operator confirms that
//! there is none ([`crate::TopologyHandle::vote_again`]).

use std::collections::BTreeSet;

use ringd_base::{identity::AcceptorState, list};
use ringd_rpc::frames::{RegisterReply, RegisterRequest};
use ringmaster_shared::{
    id::{Epoch, NodeId},
    topology::Topology,
};

/// Whether a voter that abstains through this epoch must not vote on `base`.
pub(super) fn is_barred(through: Epoch, base: &Topology) -> bool {
    base.epoch <= through && base.voter_majority() < base.voters().len()
}

/// The reply of a voter at epoch `base` to a recovering voter. `through`: the epoch through which the
/// replying voter itself abstains.
pub(super) fn answer(
    base: Epoch,
    through: Epoch,
    remembered: Option<&AcceptorState>,
) -> RegisterReply {
    if base <= through {
        return RegisterReply::Behind { epoch: 0 };
    }
    RegisterReply::Recalled {
        accepted: remembered.is_some_and(|state| state.accepted.is_some()),
    }
}

/// For the operator: what `me` is waiting for. If it is the only voter, no other node can help: a
/// non-voter may know less than the earlier process did.
pub(super) fn waits_for(base: &Topology, me: &NodeId) -> String {
    let mut others = base.voters();
    others.retain(|id| id != me);
    let epoch = base.epoch;
    let abstains = if is_barred(Epoch::MAX, base) {
        " and abstains from ring changes"
    } else {
        ""
    };
    let lost = format!(
        "{me} lost its data directory and does not know its last epoch: it takes no writes{abstains}"
    );
    if others.is_empty() {
        return format!(
            "{lost}. It was the only voter of epoch {epoch}, so no other node knows. Start any members \
             that joined later; if there are none, run: ringmaster refill {me} --accept-loss"
        );
    }
    format!(
        "{lost} until enough of {} have reported their topology history. Start those that are down, and \
         do not wipe another node before that",
        list::with_commas(others)
    )
}

/// The result of a reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RecoveryProgress {
    /// More replies are needed.
    More,
    /// No earlier process voted on an epoch beyond this one.
    Through(Epoch),
    /// A later topology was committed; ask its voters.
    Later(Topology),
}

/// One round of requests about one epoch.
#[derive(Debug, Clone)]
pub(super) struct AcceptorRecovery {
    base: Topology,
    me: NodeId,
    voters: BTreeSet<NodeId>,
    majority: usize,
    /// Voters that are at the base, do not abstain there, and have accepted nothing.
    clear: BTreeSet<NodeId>,
    /// A voter has accepted a value.
    undecided: bool,
}

impl AcceptorRecovery {
    pub(super) fn new(base: Topology, me: NodeId) -> Self {
        Self {
            voters: base.voters().into_iter().collect(),
            majority: base.voter_majority(),
            base,
            me,
            clear: BTreeSet::new(),
            undecided: false,
        }
    }

    /// Whether a voter has accepted a value that may never be committed. Unless a node proposes again,
    /// that voter never replies "nothing", and recovery may never finish.
    pub(super) fn is_undecided(&self) -> bool {
        self.undecided
    }

    pub(super) fn question(&self) -> RegisterRequest {
        RegisterRequest::Recall {
            base: self.base.clone(),
        }
    }

    /// Every voter but this node.
    pub(super) fn whom(&self) -> impl Iterator<Item = &NodeId> {
        self.voters.iter().filter(|id| **id != self.me)
    }

    /// Handles a reply of this round; idempotent.
    pub(super) fn on_reply(&mut self, from: &NodeId, reply: RegisterReply) -> RecoveryProgress {
        match reply {
            RegisterReply::Newer(ring) if ring.epoch > self.base.epoch => {
                RecoveryProgress::Later(ring)
            }
            RegisterReply::Recalled { accepted: false }
                if *from != self.me && self.voters.contains(from) =>
            {
                self.clear.insert(from.clone());
                if self.voters.len() - self.clear.len() < self.majority {
                    return RecoveryProgress::Through(self.base.epoch);
                }
                RecoveryProgress::More
            }
            RegisterReply::Recalled { accepted: true } => {
                self.undecided = true;
                RecoveryProgress::More
            }
            _ => RecoveryProgress::More,
        }
    }
}

#[cfg(test)]
mod tests {
    use ringd_base::identity::Ballot;

    use super::*;
    use crate::{
        fixture::{id, topology},
        register::Acceptor as _,
    };

    const NOTHING: RegisterReply = RegisterReply::Recalled { accepted: false };

    #[test]
    fn voters_without_a_reply_are_no_majority() {
        // voters, how many "nothing" replies are enough; `None`: never
        let cases: [(&[&str], Option<usize>); 7] = [
            (&["a"], None),
            (&["a", "b"], Some(1)),
            (&["a", "b", "c"], Some(2)),
            (&["a", "b", "c", "d"], Some(2)),
            (&["a", "b", "c", "d", "e"], Some(3)),
            (&["a", "b", "c", "d", "e", "f"], Some(3)),
            (&["a", "b", "c", "d", "e", "f", "g"], Some(4)),
        ];
        for (names, want) in cases {
            let base = topology(5, names);
            let mut round = AcceptorRecovery::new(base.clone(), id("a"));
            assert_eq!(
                round.on_reply(&id("a"), NOTHING),
                RecoveryProgress::More,
                "itself"
            );
            assert_eq!(
                round.on_reply(&id("x"), NOTHING),
                RecoveryProgress::More,
                "no voter"
            );
            let others: Vec<NodeId> = round.whom().cloned().collect();
            assert_eq!(others.len(), names.len() - 1);
            let enough = others.iter().position(|other| {
                let heard = round.on_reply(other, NOTHING);
                assert!(matches!(
                    heard,
                    RecoveryProgress::More | RecoveryProgress::Through(5)
                ));
                let doubled = round.on_reply(other, NOTHING);
                assert_eq!(doubled, heard, "{names:?}");
                heard != RecoveryProgress::More
            });
            assert_eq!(enough.map(|at| at + 1), want, "{names:?}");
            if let Some(want) = want {
                // any majority intersects the voters that replied
                assert!(want + base.voter_majority() > names.len());
            }
        }
    }

    #[test]
    fn only_voters_that_accepted_nothing_count() {
        let mut round = AcceptorRecovery::new(topology(5, &["a", "b", "c"]), id("a"));
        let others = [
            RegisterReply::Recalled { accepted: true },
            RegisterReply::Behind { epoch: 0 },
            RegisterReply::Promised { accepted: None },
            RegisterReply::Accepted,
            RegisterReply::Newer(topology(5, &["a", "b", "c"])),
        ];
        for reply in others {
            for from in ["b", "c"] {
                assert_eq!(
                    round.on_reply(&id(from), reply.clone()),
                    RecoveryProgress::More
                );
            }
            assert!(round.is_undecided());
        }
        let later = topology(6, &["a", "b", "c"]);
        let heard = round.on_reply(&id("b"), RegisterReply::Newer(later.clone()));
        assert_eq!(heard, RecoveryProgress::Later(later));
    }

    #[test]
    fn a_single_voter_needs_an_operator() {
        let alone = waits_for(&topology(5, &["a"]), &id("a"));
        let command = "ringmaster refill a --accept-loss";
        assert!(
            alone.contains(command) && alone.contains("epoch 5"),
            "{alone}"
        );
        let among = waits_for(&topology(5, &["a", "b", "c"]), &id("a"));
        assert!(
            among.contains("enough of b, c have") && !among.contains("refill"),
            "{among}"
        );
    }

    #[test]
    fn a_voter_that_abstains_does_not_know() {
        let mut state = AcceptorState::fresh(5);
        let abstains = RegisterReply::Behind { epoch: 0 };
        assert_eq!(answer(5, 0, None), NOTHING);
        assert_eq!(answer(5, 4, Some(&state)), NOTHING);
        assert_eq!(answer(5, 5, Some(&state)), abstains);
        assert_eq!(answer(5, Epoch::MAX, None), abstains);
        let ballot = Ballot {
            round: 1,
            node: id("b"),
            generation: 1,
        };
        state.prepare(ballot.clone());
        assert_eq!(
            answer(5, 0, Some(&state)),
            NOTHING,
            "a promise is not an accepted value"
        );
        state.accept(ballot, topology(6, &["a"]));
        let accepted = RegisterReply::Recalled { accepted: true };
        assert_eq!(answer(5, 0, Some(&state)), accepted);
    }
}
