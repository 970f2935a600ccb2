//! The replica in memory, on which the searches and simulations run, against a real one with its store.

use std::sync::Arc;

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use ringd_rpc::frames::{BatchAnswer, Request, Response};
use ringmaster_shared::{
    clock::Hlc,
    key::Key,
    proposal::{Proposal, WriteBallot},
    version::{Record, Sibling},
};

use super::replica::{Refusal, Replica, end_of};
use crate::{
    coordinator::protocol::messages::{FailureKind, ReplicaRequest, ReplicaResponse},
    passive_cluster::PassiveCluster,
    replica::LocalReplica,
    testing::{dot, key, lab::settled, number},
};

const EPOCH: u64 = 1;

/// Both replicas of one key, and the records that were written to it.
struct Pair<'a> {
    real: &'a LocalReplica,
    memory: Replica,
    key: Key,
    records: Vec<Record>,
    random: StdRng,
    /// Rounds and times are drawn around this, so that many are equal or too low.
    now: u64,
    /// The kinds of answers that were compared.
    compared: Vec<String>,
}

impl Pair<'_> {
    fn around_now(&mut self) -> u64 {
        self.now - 2 + self.random.random_range(0..4)
    }

    /// An earlier record, or a new one over it.
    fn record(&mut self) -> Record {
        let base = self
            .records
            .choose(&mut self.random)
            .cloned()
            .unwrap_or_default();
        if !base.siblings.is_empty() && self.random.random_bool(0.3) {
            return base;
        }
        let base = if self.random.random_bool(0.5) {
            self.memory.stored.clone()
        } else {
            base
        };
        let n = self.records.len() as u64 + 1;
        let sibling = Sibling::new(
            dot(&format!("w{n}"), 1),
            Hlc::from_parts(self.now - self.random.random_range(0..6000), 0),
            self.random.random_bool(0.4).then(|| number(n)),
        );
        self.records
            .push(Record::after_write(&base, &base.clock, sibling));
        self.records[self.records.len() - 1].clone()
    }

    fn proposal(&mut self) -> Proposal {
        let (round, tie) = (self.around_now(), self.random.random_range(0..2));
        let mut record = self.record();
        record.clock = record.clock.decided_in(round);
        Proposal {
            ballot: WriteBallot { round, tie },
            record,
        }
    }

    async fn ask(&mut self) {
        let Proposal { ballot, record } = self.proposal();
        let record = Arc::new(record);
        let request = match self.random.random_range(0..6) {
            0 => ReplicaRequest::Version,
            1 => ReplicaRequest::Record,
            2 => ReplicaRequest::Store(record),
            3 => ReplicaRequest::Prepare { ballot },
            4 => {
                let round = self
                    .memory
                    .proposal
                    .as_ref()
                    .map_or(ballot.round, |open| open.ballot.round);
                ReplicaRequest::Commit {
                    ballot: WriteBallot { round, ..ballot },
                }
            }
            _ => ReplicaRequest::Propose { ballot, record },
        };
        let issued = self.around_now();
        let wire = request
            .clone()
            .into_wire(self.key.clone(), Hlc::from_parts(issued, 0));
        let real = self.real.serve(EPOCH, wire).await;
        let in_memory = self.memory.answer(request.clone(), issued, EPOCH);
        let kind = format!("{real:?}");
        self.compared
            .extend(kind.split(' ').next().map(str::to_owned));
        match (real, in_memory) {
            (Response::Stale { .. }, Err(Refusal::Failed(failure))) => {
                assert_eq!(failure.kind, FailureKind::Stale);
            }
            (Response::Batch { answers }, Ok(in_memory)) => {
                let is_stored = matches!(answers[..], [BatchAnswer::Done | BatchAnswer::Overtaken]);
                assert_eq!(is_stored, in_memory == ReplicaResponse::Committed);
                self.compared.push(format!("{in_memory:?}"));
            }
            (real, in_memory) => {
                let expected = ReplicaResponse::from_wire(real.clone()).map(Ok);
                assert_eq!(Some(in_memory), expected, "{request:?} got {real:?}");
            }
        }
    }

    async fn collect(&mut self) {
        let Some(tombstone) = self.memory.tombstone() else {
            return;
        };
        let topology = self.real.topology.current().expect("a topology");
        let (partition, keys) = (
            topology.partition_of(&self.key),
            vec![(self.key.clone(), tombstone)],
        );
        let check = Request::TombstoneCheck {
            partition,
            keys: keys.clone(),
        };
        let Response::Tombstones { states, .. } = self.real.serve(EPOCH, check).await else {
            panic!("no answer to the check");
        };
        assert_eq!(states, [self.memory.facts().tombstone_state(tombstone)]);
        self.compared.push(format!("{:?}", states[0]));
        let gc_watermark = end_of(self.now);
        let drop = Request::TombstoneDrop {
            partition,
            keys,
            gc_watermark,
        };
        assert_eq!(self.real.serve(EPOCH, drop).await, Response::Done);
        self.memory.drop_tombstone(tombstone, self.now);
    }

    /// Copies a proposal, as from another replica.
    async fn copy(&mut self) {
        let proposal = self.proposal();
        let mut source = Replica::default();
        let Proposal { ballot, record } = proposal.clone();
        let record = Arc::new(record);
        let accepted = source.answer(ReplicaRequest::Propose { ballot, record }, self.now, EPOCH);
        assert_eq!(accepted, Ok(ReplicaResponse::Stored));
        self.memory.copy_from(1, &mut source);
        let copied = self
            .real
            .copy_proposals(vec![(self.key.clone(), proposal)], ballot.round);
        copied.await.expect("copied");
    }
}

#[tokio::test]
async fn the_replica_in_memory_answers_as_the_real_one() {
    let topology = settled(EPOCH, &["a"]);
    let cluster = PassiveCluster::start(&topology, &["a"]);
    let mut pair = Pair {
        real: &cluster.node("a").replica,
        memory: Replica::default(),
        key: key("k"),
        records: Vec::new(),
        random: StdRng::seed_from_u64(1),
        now: 10_000,
        compared: Vec::new(),
    };
    for step in 0..3000 {
        match pair.random.random_range(0..20) {
            0..3 => pair.collect().await,
            3 => pair.copy().await,
            4..9 => pair.now += 1,
            _ => pair.ask().await,
        }
        let store = &pair.real.store;
        let stored = store.get(&pair.key).expect("reads").unwrap_or_default();
        assert_eq!(stored, pair.memory.stored, "step {step}");
        assert_eq!(
            store.proposal(&pair.key).expect("reads"),
            pair.memory.proposal,
            "step {step}"
        );
        // keeps the version vectors short
        if pair.memory.stored.clock.is_empty() {
            pair.records
                .iter_mut()
                .for_each(|record| *record = Record::default());
        }
    }
    for kind in [
        "Version",
        "Record",
        "ReadWithRound",
        "Done",
        "Overtaken",
        "Promised",
        "Outbid",
        "Committed",
        "NotCommitted",
        "Stale",
        "Holds",
        "Differs",
    ] {
        let times = pair
            .compared
            .iter()
            .filter(|compared| *compared == kind)
            .count();
        assert!(times >= 10, "{kind} was compared {times} times");
    }
}
