//! Elections on fixed schedules: the shortest ones on which a missing rule gives a wrong result. Three
//! replicas, `A`, `B` and `C`.

use std::sync::Arc;

use ringd_base::failpoints::while_broken;
use ringmaster_shared::{
    clock::Hlc,
    proposal::WriteBallot,
    version::{Record, VersionVector},
};

use super::{
    replica::{Replica, index_of, needs, node_id},
    world::request_for,
};
use crate::{
    coordinator::protocol::{
        election::{Ballot, Decision, Election},
        messages::{FailureKind, ReplicaRequest, ReplicaResponse},
        operation::Replicas,
        quorum::Reach,
        request::Condition,
        step::MachineStep,
    },
    testing::{dot, fails, found, id, sibling},
};

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const ALL: [usize; 3] = [A, B, C];

/// A conditional write, and what its coordinator has not sent yet.
struct Attempt {
    name: &'static str,
    election: Election,
    ballot: Option<Ballot>,
    requests: Vec<(usize, ReplicaRequest)>,
    decision: Option<Decision>,
    refused: bool,
    begins_again: bool,
}

impl Attempt {
    fn new(name: &'static str, condition: Condition) -> Self {
        let request = request_for(2, condition);
        Self {
            name,
            election: Election::new(Some(request)),
            ballot: None,
            requests: Vec::new(),
            decision: None,
            refused: false,
            begins_again: false,
        }
    }

    fn record(&self) -> Arc<Record> {
        match self.decision.clone() {
            Some(Decision::Won(record) | Decision::Other(record)) => record,
            other => panic!("{} has won nothing: {other:?}", self.name),
        }
    }

    fn has_won(&self) -> bool {
        matches!(self.decision, Some(Decision::Won(_)))
    }
}

struct Trio {
    nodes: Vec<Replica>,
    now: u64,
    epoch: u64,
}

impl Trio {
    /// All replicas hold a first value, written without a condition.
    fn new() -> Self {
        let mut trio = Self {
            nodes: vec![Replica::default(); 3],
            now: 100,
            epoch: 1,
        };
        let nothing = (Record::default(), VersionVector::default());
        let first = Record::after_write(&nothing.0, &nothing.1, sibling(dot("n9", 1), 1, 1));
        trio.store(&Arc::new(first), &ALL);
        trio
    }

    /// A write that replaces the version on `A`.
    fn replace(&self, name: &'static str) -> Attempt {
        let version = self.nodes[A].stored.clock.clone();
        Attempt::new(name, Condition::Exactly(version))
    }

    /// Begins a ballot, later than all before, that asks two replicas for a promise.
    fn ballot(&mut self, attempt: &mut Attempt, asked: [usize; 2]) {
        let round = self.now + 1;
        self.ballot_with(attempt, asked, WriteBallot { round, tie: 0 });
    }

    fn ballot_with(&mut self, attempt: &mut Attempt, asked: [usize; 2], ballot: WriteBallot) {
        self.now += 1;
        let reach = Reach {
            order: asked.map(node_id).into_iter().collect(),
            ..Reach::default()
        };
        attempt.decision = None;
        let replicas = Replicas {
            needs: needs(),
            reach,
            commits_early_up_to: u64::MAX,
        };
        let (ballot, step) = Ballot::begin(&attempt.election, ballot, &replicas, &id(attempt.name));
        attempt.ballot = Some(ballot);
        self.take(attempt, step);
        self.deliver(attempt, &asked);
        // the write-back of the base
        while let Some(&(to, ReplicaRequest::Store(_))) = attempt.requests.first() {
            self.deliver(attempt, &[to]);
        }
        if std::mem::take(&mut attempt.begins_again) {
            self.ballot(attempt, asked);
        }
    }

    /// Delivers requests of an attempt to these replicas, and their answers.
    fn deliver(&mut self, attempt: &mut Attempt, to: &[usize]) {
        for at in to {
            let pending = attempt.requests.iter().position(|(to, _)| to == at);
            let (_, ask) = attempt.requests.remove(pending.expect("it was asked"));
            let replica = node_id(*at);
            let answer = self.nodes[*at].answer(ask, self.now, self.epoch);
            let Ok(response) = answer else {
                panic!("{replica} refused {}", attempt.name)
            };
            let ballot = attempt.ballot.as_mut().expect("begun");
            let step = ballot.on_response(&mut attempt.election, &replica, response);
            self.take(attempt, step);
        }
    }

    fn take(&mut self, attempt: &mut Attempt, step: MachineStep<Decision>) {
        match step {
            MachineStep::Ask(asks) => {
                attempt.requests = asks
                    .into_iter()
                    .map(|(id, ask)| (index_of(&id), ask))
                    .collect();
            }
            MachineStep::Stamp { seen } => {
                self.now += 1;
                let hlc = Hlc::from_parts(self.now, 0).max(Hlc(seen.0 + 1));
                let ballot = attempt.ballot.as_mut().expect("begun");
                let step = ballot.stamp(&mut attempt.election, dot(attempt.name, 1), hlc);
                self.take(attempt, step);
            }
            MachineStep::Done(decision) => attempt.decision = Some(decision),
            MachineStep::Failed(_) => attempt.refused = true,
            MachineStep::Again => attempt.begins_again = true,
            MachineStep::Wait => {}
        }
    }

    fn store(&mut self, record: &Arc<Record>, at: &[usize]) {
        for at in at {
            let ask = ReplicaRequest::Store(record.clone());
            let answer = self.nodes[*at].answer(ask, self.now, self.epoch);
            assert!(matches!(answer, Ok(ReplicaResponse::Stored)));
        }
    }

    fn plain_write(&mut self, number: u64, at: &[usize]) {
        let seen = at.iter().map(|at| &self.nodes[*at].stored);
        let base = seen.fold(Record::default(), |all, one| all.merge(one));
        self.now += 1;
        let own = sibling(dot("n8", number), Hlc::from_parts(self.now, 0).0, number);
        let record = Record::after_write(&base, &base.clock, own);
        self.store(&Arc::new(record), at);
    }
}

#[test]
fn a_write_that_was_replaced_at_once_has_succeeded() {
    let mut trio = Trio::new();
    let mut first = trio.replace("w1");
    trio.ballot(&mut first, [A, B]);
    trio.deliver(&mut first, &[A, B]);
    assert!(first.has_won(), "before anyone can read it");
    trio.store(&first.record(), &[A, B]);
    let mut next = trio.replace("w3");
    trio.ballot(&mut next, [A, C]);
    trio.deliver(&mut next, &[A, C]);
    assert!(next.has_won());
}

/// `A` alone accepts `w0`, and `w1` wins on the others.
fn a_lost_proposal() -> (Trio, Attempt, Attempt) {
    let mut trio = Trio::new();
    let (mut lost, mut won) = (trio.replace("w0"), trio.replace("w1"));
    trio.ballot(&mut lost, [A, B]);
    trio.deliver(&mut lost, &[A]);
    trio.ballot(&mut won, [B, C]);
    trio.deliver(&mut won, &[B, C]);
    assert!(won.has_won());
    (trio, lost, won)
}

#[test]
fn a_lost_proposal_is_not_finished() {
    let (mut trio, _, won) = a_lost_proposal();
    trio.store(&won.record(), &[B]);
    let mut next = Attempt::new("w2", Condition::Exactly(won.record().clock.clone()));
    trio.ballot(&mut next, [A, B]);
    trio.deliver(&mut next, &[A, B]);
    assert!(next.has_won(), "{:?}", next.decision);
}

#[test]
fn the_proposal_with_the_highest_ballot_is_finished() {
    let (mut trio, _, won) = a_lost_proposal();
    let mut next = trio.replace("w2");
    trio.ballot(&mut next, [A, C]);
    trio.deliver(&mut next, &[A, C]);
    assert!(matches!(next.decision, Some(Decision::Other(_))));
    let (finished, won) = (next.record(), won.record());
    assert!(finished.clock.is_same_version(&won.clock));
}

#[test]
fn promises_outlast_a_restart() {
    let after_restart = |stored: &[usize]| {
        let mut trio = Trio::new();
        let (mut late, mut won) = (trio.replace("w0"), trio.replace("w1"));
        trio.ballot(&mut late, [A, B]);
        trio.deliver(&mut late, &[A]);
        // as it found nothing on the others, it proposes its own
        trio.ballot(&mut won, [B, C]);
        trio.deliver(&mut won, &[B, C]);
        trio.store(&won.record(), stored);
        trio.nodes[B].restart();
        trio.deliver(&mut late, &[B]);
        late.has_won()
    };
    assert!(!after_restart(&[A, B]) && !after_restart(&[A]));
    assert!(while_broken("promises", || after_restart(&[A])));
}

#[test]
fn a_write_that_another_coordinator_finished_has_succeeded() {
    let mut trio = Trio::new();
    let (mut first, mut other) = (trio.replace("w0"), trio.replace("w1"));
    trio.ballot(&mut first, [A, B]);
    trio.deliver(&mut first, &[A]);
    trio.ballot(&mut other, [A, C]);
    trio.deliver(&mut other, &[B, C]);
    assert!(matches!(other.decision, Some(Decision::Other(_))));
    trio.store(&other.record(), &ALL);
    trio.plain_write(9, &[A, B]);
    assert_eq!(
        found(&trio.nodes[A].stored),
        Some(9),
        "it superseded the first"
    );
    trio.ballot(&mut first, [A, B]);
    assert!(first.has_won() && !first.refused);
    trio.ballot(&mut other, [A, B]);
    assert!(other.refused, "the other one finds another version");
}

/// Whether two writes both create a key whose tombstone some replicas have removed. `lack` had removed it
/// before the first write begins, and `remove` do so after it was accepted.
fn both_create(lack: &[usize], accept: &[usize], remove: &[usize]) -> bool {
    let mut trio = Trio::new();
    let mut delete = trio.replace("w0");
    trio.ballot(&mut delete, [A, B]);
    trio.deliver(&mut delete, &[A, B]);
    let mut tombstone = (*delete.record()).clone();
    for sibling in &mut tombstone.siblings {
        sibling.value = None;
    }
    trio.store(&Arc::new(tombstone), &ALL);
    // checked on all replicas; from then on, they may remove it
    trio.now += 1;
    let watermark = trio.now;
    trio.now += 1;
    let forget = |trio: &mut Trio, all: &[usize]| {
        for at in all {
            let fingerprint = trio.nodes[*at].stored.fingerprint();
            trio.nodes[*at].drop_tombstone(fingerprint, watermark);
        }
    };
    let mut first = Attempt::new("w1", Condition::Absent);
    let mut second = Attempt::new("w2", Condition::Absent);
    forget(&mut trio, lack);
    trio.ballot(&mut first, [A, B]);
    trio.deliver(&mut first, accept);
    let won = first.has_won();
    forget(&mut trio, remove);
    trio.ballot(&mut second, [B, C]);
    if !second.refused {
        trio.deliver(&mut second, &[B, C]);
    }
    if let Some(Decision::Other(record)) = &second.decision {
        trio.store(&record.clone(), &[B, C]);
        trio.ballot(&mut second, [B, C]);
    }
    if second.has_won() {
        trio.store(&second.record(), &[B, C]);
    }
    if !won {
        trio.ballot(&mut first, [A, B]);
        if !first.requests.is_empty() {
            trio.deliver(&mut first, &[A, B]);
        }
    }
    first.has_won() && second.has_won()
}

#[test]
fn tombstone_gc_does_not_let_two_writes_create_a_key() {
    assert!(!both_create(&[], &[A], &[B, C]));
    assert!(!both_create(&[B], &[A], &[B, C]));
    assert!(!both_create(&[A, B], &[A, B], &[]));
    assert!(!both_create(&[A, B], &[A], &[C]));
    let broken = || both_create(&[A, B], &[A, B], &[]);
    assert!(while_broken("open-proposals", broken));
}

/// Whether a second write replaces the version that a first one has replaced with the vote of `C`, which
/// then loses its data. `again`: `A` has proposed the first one again before that.
fn both_win_around_a_loss(again: bool) -> bool {
    let mut trio = Trio::new();
    let (mut first, mut second) = (trio.replace("w1"), trio.replace("w2"));
    trio.ballot(&mut first, [A, C]);
    trio.deliver(&mut first, &[A, C]);
    assert!(first.has_won());
    trio.epoch += 1;
    trio.nodes[C] = Replica::wiped(C, trio.epoch);
    if again {
        let mut finishing = Attempt {
            election: Election::new(None),
            ..trio.replace("finishing")
        };
        trio.ballot(&mut finishing, [A, B]);
        trio.deliver(&mut finishing, &[A]);
    }
    for from in [A, B] {
        let mut source = trio.nodes[from].clone();
        trio.nodes[C].copy_from(from, &mut source);
    }
    trio.ballot(&mut second, [B, C]);
    if !second.refused {
        trio.deliver(&mut second, &[B, C]);
    }
    second.has_won()
}

#[test]
fn a_lost_vote_does_not_let_two_writes_replace_a_version() {
    assert!(!both_win_around_a_loss(false) && !both_win_around_a_loss(true));
    let broken = || both_win_around_a_loss(false);
    assert!(while_broken("copied-proposals", broken));
}

/// Whether two writes replace one version, when a third one is proposed again in the round in which the first
/// of them wins, and then learns that it has won before.
fn both_win_in_the_round_of_a_repeated_proposal() -> bool {
    let mut trio = Trio::new();
    let (mut early, mut helper) = (trio.replace("w0"), trio.replace("helper"));
    trio.ballot(&mut early, [A, C]);
    trio.deliver(&mut early, &[A]);
    trio.ballot(&mut helper, [A, B]);
    trio.deliver(&mut helper, &[A, B]);
    trio.store(&helper.record(), &[B]);
    // it finds its record open, and proposes it again; no quorum accepts that
    let round = trio.now + 1;
    trio.ballot_with(&mut early, [A, C], WriteBallot { round, tie: 0 });
    let version = Condition::Exactly(helper.record().clock.clone());
    let mut first = Attempt::new("w1", version.clone());
    trio.ballot_with(&mut first, [B, C], WriteBallot { round, tie: 1 });
    trio.deliver(&mut first, &[B, C]);
    assert!(first.has_won());
    trio.ballot(&mut early, [A, B]);
    assert!(early.has_won());
    trio.store(&early.record(), &[A, C]);
    let mut second = Attempt::new("w2", version);
    trio.ballot(&mut second, [A, C]);
    trio.deliver(&mut second, &[A, C]);
    second.has_won()
}

#[test]
fn a_record_is_stored_only_with_a_round_that_it_has_won() {
    let schedule = both_win_in_the_round_of_a_repeated_proposal;
    assert!(!schedule());
    assert!(while_broken("found-round", schedule));
}

#[test]
fn a_proposal_that_all_replicas_refuse_has_a_known_outcome() {
    let mut trio = Trio::new();
    let mut write = trio.replace("w0");
    trio.ballot(&mut write, [A, B]);
    let ballot = write.ballot.as_mut().expect("begun");
    let refuse = |at| {
        ballot.on_failure(
            &mut write.election,
            &node_id(at),
            fails(FailureKind::ReadOnly),
        )
    };
    let steps = ALL.map(refuse);
    assert!(
        matches!(
            steps,
            [MachineStep::Wait, MachineStep::Wait, MachineStep::Failed(_)]
        ),
        "{steps:?}"
    );
    assert!(!write.election.may_have_won());
}
