//! Batches and groups: the real [`Multiplexer`] with a real state machine for each key. Small cases run in every order, larger ones in
//! random orders. Each key is judged by itself.
//!
//! A message is served as a whole. Faults also strike single keys, so the keys of a batch drift apart.

mod coordinator;

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, RandomState},
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use ringd_base::failpoints::while_broken;
use ringmaster_shared::{proposal::WriteBallot, version::Record};
use rustc_hash::FxHashSet;
use test_base::bound::Bound;

use self::coordinator::{
    Coordinator, DUE,
    Kind::{self, Creates, Reads, Renews, Sweeps, Writes},
    index_of_key,
};
use super::{
    super::replica::{REPLICAS, Refusal, Replica, index_of},
    verdict::{History, Outcome, Promise, WriteId},
};
use crate::{
    coordinator::{
        driver::multiplexer::{Input, Message},
        protocol::messages::{FailureKind, ReplicaRequest, ReplicaResponse},
    },
    testing::{fails, record},
};

const BOUND: Bound = Bound::states(10_000_000);

#[derive(Debug, Clone)]
struct InFlight {
    client: usize,
    epoch: u64,
    message: Message,
}

#[derive(Debug, Clone)]
struct KeyState {
    replicas: [Replica; REPLICAS],
    history: History,
}

#[derive(Debug, Clone)]
struct World {
    keys: Vec<KeyState>,
    clients: Vec<Coordinator>,
    messages: Vec<InFlight>,
    faults_left: u8,
    /// Grows when a GC watermark rises.
    now: u64,
    /// The first client's write of this key arrives only when its group has made the query.
    latecomer: Option<usize>,
}

/// What happens to a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Answered,
    /// It is served, and its answer is lost.
    Unanswered,
    Refused,
    /// The replica refuses the key at this place in the message, and serves the others.
    RefusedKey(usize),
    SkippedKey(usize),
    /// The replica is busy with another ballot of that key.
    BusyKey(usize),
    /// The replica has entered a later epoch before.
    LaterEpoch,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Start(usize),
    Message(usize, Fate),
    Timeout(usize),
    /// Of one key, on all replicas.
    Watermark(usize),
}

impl World {
    /// Each client sends one batch with these keys. The first key has a value with a deadline; with a sweep, all have.
    fn new(clients: &[(Kind, &[usize])], faults: u8) -> Self {
        let highest = clients.iter().flat_map(|(_, keys)| *keys).max();
        let key = |n| {
            let mut initial = Record::default();
            if n == 0 || clients.iter().any(|(kind, _)| *kind == Sweeps) {
                initial = record("first", 1, 1);
                let value = &mut initial.siblings[0].value;
                *value = value.as_ref().map(|value| value.until(DUE));
            }
            KeyState {
                history: History::new(Promise::Mixed, &initial),
                replicas: std::array::from_fn(|_| Replica::holding(initial.clone())),
            }
        };
        let client = |(id, (kind, keys)): (_, &(Kind, &[usize]))| Coordinator::new(id, *kind, keys);
        Self {
            keys: (0..=*highest.expect("a key")).map(key).collect(),
            clients: (1..).zip(clients).map(client).collect(),
            messages: Vec::new(),
            faults_left: faults,
            now: 1,
            latecomer: None,
        }
    }

    /// The possible events: those without a fault, and those with one.
    fn events(&self) -> [Vec<Event>; 2] {
        let (mut usual, mut faults) = (Vec::new(), Vec::new());
        for (n, client) in self.clients.iter().enumerate() {
            usual.extend((!client.has_started()).then_some(Event::Start(n)));
            faults.extend(client.is_running().then_some(Event::Timeout(n)));
        }
        for (n, InFlight { message, .. }) in self.messages.iter().enumerate() {
            let request = &message.requests[0].1;
            let is_store = matches!(
                request,
                ReplicaRequest::Store(_)
                    | ReplicaRequest::Propose { .. }
                    | ReplicaRequest::Commit { .. }
            );
            let is_vote = ballot_of(request).is_some();
            usual.push(Event::Message(n, Fate::Answered));
            usual.extend(is_store.then_some(Event::Message(n, Fate::Unanswered)));
            faults.extend([Fate::Refused, Fate::LaterEpoch].map(|fate| Event::Message(n, fate)));
            for at in 0..message.requests.len() {
                faults.push(Event::Message(n, Fate::RefusedKey(at)));
                faults.extend((!is_store).then_some(Event::Message(n, Fate::SkippedKey(at))));
                faults.extend(is_vote.then_some(Event::Message(n, Fate::BusyKey(at))));
            }
        }
        if self.clients.iter().any(Coordinator::is_running) {
            faults.extend((0..self.keys.len()).map(Event::Watermark));
        }
        faults.retain(|_| self.faults_left > 0);
        [usual, faults]
    }

    /// Returns how operations have ended: their client, their key and their outcome.
    fn apply(&mut self, event: Event, is_fault: bool) -> Vec<(WriteId, usize, Outcome)> {
        self.faults_left -= u8::from(is_fault);
        let client = match event {
            Event::Start(n) => {
                let client = &mut self.clients[n];
                for key in client.start(self.now) {
                    if n > 0 || self.latecomer != Some(key) {
                        self.keys[key].history.take(client.id, client.call());
                    }
                }
                n
            }
            Event::Message(n, fate) => self.deliver(n, fate),
            Event::Timeout(n) => {
                self.clients[n].multiplexer.notify_all(&Input::Deadline);
                n
            }
            Event::Watermark(key) => {
                for replica in &mut self.keys[key].replicas {
                    replica.watermark = self.now;
                }
                self.now += 1;
                return Vec::new();
            }
        };
        let coordinator = &mut self.clients[client];
        let (id, epoch, ended) = (coordinator.id, coordinator.epoch, coordinator.run(self.now));
        let in_flight = |message| InFlight {
            client,
            epoch,
            message,
        };
        self.messages.extend(
            coordinator
                .multiplexer
                .take_messages()
                .into_iter()
                .map(in_flight),
        );
        let mut messages = std::mem::take(&mut self.messages);
        messages.retain(|sent| self.matters(sent));
        self.messages = messages;
        self.messages
            .sort_by_key(|m| (m.client, index_of(&m.message.envelope.to)));
        // a sweep answers no client
        let has_answers = self.clients[client].kind != Sweeps;
        for (key, outcome) in ended.iter().filter(|_| has_answers) {
            self.keys[*key].history.returned(id, *outcome);
        }
        ended
            .into_iter()
            .map(|(key, outcome)| (id, key, outcome))
            .collect()
    }

    /// Whether a message is awaited, or would change a replica.
    fn matters(
        &self,
        InFlight {
            client,
            epoch,
            message,
        }: &InFlight,
    ) -> bool {
        let (client, to) = (&self.clients[*client], index_of(&message.envelope.to));
        let changes = |(key, request): &(_, ReplicaRequest)| {
            let mut replica = self.keys[index_of_key(key)].replicas[to].clone();
            let before = (replica.stored.clone(), replica.proposal.clone());
            drop(replica.answer(request.clone(), message.issued.0, *epoch));
            (replica.stored, replica.proposal) != before
        };
        let is_awaited = client.is_running() && client.multiplexer.awaits(&message.envelope);
        is_awaited || message.requests.iter().any(changes)
    }

    /// Returns the client of the message.
    fn deliver(&mut self, n: usize, fate: Fate) -> usize {
        let InFlight {
            client,
            epoch,
            message,
        } = self.messages.remove(n);
        let Message {
            envelope,
            issued,
            requests,
        } = message;
        let (from, to) = (&envelope.to, index_of(&envelope.to));
        let has_queried = client == 0 && !requests[0].1.is_read();
        if let Some(key) = self.latecomer.take_if(|_| has_queried) {
            self.keys[key].history.take(1, self.clients[0].call());
        }
        // a node has one epoch for all keys
        let at_epoch =
            epoch.max(self.keys[0].replicas[to].epoch + u64::from(fate == Fate::LaterEpoch));
        for key in &mut self.keys {
            key.replicas[to].epoch = at_epoch;
        }
        let coordinator = &mut self.clients[client];
        if at_epoch > epoch {
            if fate != Fate::Unanswered && coordinator.multiplexer.awaits(&envelope) {
                coordinator.epoch = at_epoch;
                coordinator.multiplexer.change_topology(Some(&envelope));
            }
            return client;
        }
        let serve = |(at, (key, request))| {
            if fate == Fate::Refused || fate == Fate::RefusedKey(at) {
                return Input::Failed(from.clone(), fails(FailureKind::NotDone));
            } else if fate == Fate::SkippedKey(at) {
                return Input::Skipped;
            } else if let Some(ballot) = ballot_of(&request).filter(|_| fate == Fate::BusyKey(at)) {
                return Input::Response(from.clone(), ReplicaResponse::Outbid(ballot));
            }
            let replica = &mut self.keys[index_of_key(&key)].replicas[to];
            match replica.answer(request, issued.0, epoch) {
                Ok(response) => Input::Response(from.clone(), response),
                Err(Refusal::Failed(failure)) => Input::Failed(from.clone(), failure),
                Err(Refusal::Newer(_)) => unreachable!("the epoch was checked"),
            }
        };
        let inputs: Vec<Input> = requests.into_iter().enumerate().map(serve).collect();
        if fate != Fate::Unanswered {
            coordinator.multiplexer.answered(&envelope, inputs);
        }
        client
    }

    /// The promise that a quorum read of some key would break.
    fn judge(&self) -> Option<&'static str> {
        self.keys.iter().find_map(|KeyState { replicas, history }| {
            let mut quorums = [(0, 1), (0, 2), (1, 2)].into_iter();
            quorums.find_map(|(a, b)| history.judge(&replicas[a].stored.merge(&replicas[b].stored)))
        })
    }
}

fn ballot_of(request: &ReplicaRequest) -> Option<WriteBallot> {
    match request {
        ReplicaRequest::Prepare { ballot } | ReplicaRequest::Propose { ballot, .. } => {
            Some(*ballot)
        }
        _ => None,
    }
}

type Outcomes = BTreeSet<(WriteId, usize, Outcome)>;

/// Visits every state, up to [`BOUND`]. Returns how the operations can end, or a broken promise with its events.
fn search(first: World) -> Result<Outcomes, String> {
    let (mut visited, mut outcomes) = (FxHashSet::default(), Outcomes::new());
    let hasher = RandomState::new();
    let mut stack = vec![(first, Vec::new())];
    while visited.len() < BOUND.limit
        && let Some((world, path)) = stack.pop()
    {
        if let Some(broken) = world.judge() {
            return Err(format!("{broken}: {path:?}"));
        }
        for (events, is_fault) in world.events().into_iter().zip([false, true]) {
            for event in events {
                let mut next = world.clone();
                outcomes.extend(next.apply(event, is_fault));
                if visited.insert(hasher.hash_one(format!("{next:?}"))) {
                    stack.push((next, [&path[..], &[event]].concat()));
                }
            }
        }
    }
    BOUND.report(visited.len());
    Ok(outcomes)
}

/// One run to its end, in a random order.
fn simulate(clients: &[(Kind, &[usize])], seed: u64) -> Result<Outcomes, String> {
    let (mut world, mut random) = (World::new(clients, 8), StdRng::seed_from_u64(seed));
    // half of the runs commit early
    for (node, client) in world
        .clients
        .iter_mut()
        .enumerate()
        .take(REPLICAS)
        .filter(|_| seed % 2 == 1)
    {
        client.node = node;
    }
    let mut outcomes = Outcomes::new();
    loop {
        let [usual, faults] = world.events();
        let is_fault = usual.is_empty() || (!faults.is_empty() && random.random_bool(0.15));
        let events = if is_fault { faults } else { usual };
        if events.is_empty() {
            return Ok(outcomes);
        }
        outcomes.extend(world.apply(events[random.random_range(0..events.len())], is_fault));
        if let Some(broken) = world.judge() {
            return Err(format!("seed {seed}: {broken}"));
        }
    }
}

#[test]
fn each_key_of_a_batch_is_linearizable() {
    let world = World::new(&[(Writes, &[0, 1]), (Reads, &[1, 0])], 0);
    assert!(while_broken("batch-answers", || search(world.clone())).is_err());
    let outcomes = search(world).expect("holds");
    for (key, before) in [(0, Some(0)), (1, None)] {
        assert!(outcomes.contains(&(1, key, Outcome::Acknowledged)));
        assert!(outcomes.contains(&(2, key, Outcome::Found(before))));
        assert!(outcomes.contains(&(2, key, Outcome::Found(Some(1)))));
    }
}

#[test]
#[ignore = "takes up to a minute"]
fn long_run_each_key_of_a_batch_learns_its_own_outcome() {
    let world = World::new(&[(Writes, &[0, 1])], 1);
    for rule in ["batch-serials", "batch-answers"] {
        let broken = while_broken(rule, || search(world.clone()));
        assert!(broken.is_err(), "nothing fails without {rule}");
    }
    let outcomes = search(world).expect("holds");
    let of_a_key = [Outcome::Acknowledged, Outcome::NoEffect, Outcome::Unknown];
    let expected = [0, 1].map(|key| of_a_key.map(|outcome| (1, key, outcome)));
    assert_eq!(outcomes, expected.into_iter().flatten().collect());
}

#[test]
fn a_create_of_a_batch_learns_its_own_outcome() {
    let outcomes = search(World::new(&[(Creates, &[1])], 1)).expect("holds");
    let expected = [Outcome::Acknowledged, Outcome::NoEffect, Outcome::Unknown];
    assert_eq!(outcomes, expected.map(|outcome| (1, 1, outcome)).into());
}

/// Random runs keep the promises, and break them without each of these rules.
fn holds_at_random(clients: &[(Kind, &[usize])], rules: &[&'static str]) {
    let mut acknowledged = 0;
    for seed in 0..1000 {
        let outcomes = simulate(clients, seed).expect("holds");
        acknowledged += outcomes
            .iter()
            .filter(|(.., end)| *end == Outcome::Acknowledged)
            .count();
    }
    assert!(acknowledged > 1000, "{acknowledged}");
    for rule in rules {
        let mut runs = (0..1000).map(|seed| simulate(clients, seed));
        let fails = while_broken(rule, || runs.any(|run| run.is_err()));
        assert!(fails, "nothing fails without {rule}");
    }
}

#[test]
fn overlapping_batches_are_linearizable_under_random_faults() {
    let clients: [(Kind, &[usize]); 5] = [
        (Writes, &[0, 1, 2]),
        (Writes, &[2, 1]),
        (Reads, &[0, 1, 2]),
        (Writes, &[2, 0]),
        (Reads, &[1, 2, 0]),
    ];
    holds_at_random(&clients, &["batch-serials", "batch-answers", "write-back"]);
}

#[test]
fn a_write_that_is_let_into_a_group_after_its_query_is_lost() {
    let world = World::new(&[(Writes, &[0, 1]), (Writes, &[1])], 0);
    let late = World {
        latecomer: Some(1),
        ..world.clone()
    };
    assert!(search(late).is_err());
    search(world).expect("holds");
}

#[test]
fn each_key_of_a_group_holds_its_own_election() {
    let world = World::new(&[(Creates, &[1, 0])], 0);
    assert!(while_broken("batch-answers", || search(world.clone())).is_err());
    let expected = [(1, 0, Outcome::Refused), (1, 1, Outcome::Acknowledged)];
    assert_eq!(search(world).expect("holds"), expected.into());
}

#[test]
fn each_key_of_a_sweep_expires() {
    let outcomes = search(World::new(&[(Sweeps, &[0, 1])], 0)).expect("holds");
    let expired = [0, 1].map(|key| (1, key, Outcome::Acknowledged));
    assert_eq!(outcomes, expired.into());
}

#[test]
fn overlapping_groups_of_elections_are_linearizable_under_random_faults() {
    let creates: [(Kind, &[usize]); 4] = [
        (Creates, &[0, 1, 2]),
        (Creates, &[2, 1]),
        (Reads, &[0, 1, 2]),
        (Writes, &[2, 0]),
    ];
    holds_at_random(
        &creates,
        &["batch-serials", "batch-answers", "promises", "late-vote"],
    );
    let sweeps: [(Kind, &[usize]); 5] = [
        (Sweeps, &[0, 1, 2]),
        (Renews, &[2, 1, 0]),
        (Reads, &[0, 1, 2]),
        (Writes, &[2, 0]),
        (Sweeps, &[1, 2]),
    ];
    holds_at_random(&sweeps, &["batch-answers", "expiry-judges", "in-place"]);
}

#[test]
#[ignore = "takes minutes"]
fn long_run_batches() {
    search(World::new(&[(Writes, &[0, 1]), (Reads, &[1, 0])], 1)).expect("holds");
    search(World::new(&[(Writes, &[0, 1]), (Writes, &[1, 0])], 0)).expect("holds");
    search(World::new(&[(Writes, &[0, 1])], 2)).expect("holds");
}
