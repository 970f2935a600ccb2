//! Visits every state of a scenario. A request that was sent can be served at any later time, any number of
//! times, or never. After each event, every read that a quorum could answer is judged.
//!
//! These reductions keep the search small:
//!
//! - An answer arrives at once or never. A late one changes nothing that others can see, and the requests
//!   that follow it can be late themselves.
//! - A request whose answer never arrives is served only when that makes a difference to a later event.
//! - A `Prepare` is served only with its answer. Otherwise it could only make the replica refuse more.
//! - An event that could just as well come later is followed at once by the client's next one: the start of an
//!   operation, the event before a look, and an acknowledgement of `Store` that leads to nothing yet.
//! - Larger scenarios limit how often other events come between two answers to the same requests. This is
//!   the only reduction that leaves out runs on purpose: see [`Faults::interruptions`].
//! - States that differ only by a permutation of the replicas are one, where the scenario treats them alike.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
};

use ringd_rpc::frames::TombstoneState;
use ringmaster_shared::version::Record;
use rustc_hash::FxHashSet;
use test_base::bound::Bound;

use super::{
    super::replica::{REPLICAS, Replica, broken_connection},
    client::{Client, write_of},
    scenario::{CLIENTS_MAX, Faults, Ring, Scenario, UNLIMITED},
    steps::{ClientInput, Id, Permutation, Steps},
    verdict::{History, Outcome, WriteId},
};
use crate::{
    coordinator::protocol::messages::{ReplicaRequest, ReplicaResponse},
    replica::rules::KeyFacts,
};

/// The largest scenario has 25 million states.
const BOUND: Bound = Bound::states(30_000_000);
/// In place of a client: no coordinator waits for the answer.
const ABANDONED: u8 = u8::MAX;
/// The least tombstone GC watermark. Operations are issued at it until the first check, and above the watermark from
/// then on.
const WATERMARK: u64 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Message {
    to: u8,
    sent: Id,
    client: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Collection {
    Idle,
    /// All members have confirmed the tombstone with this fingerprint once.
    Checked(u64),
    /// They have confirmed it twice.
    Dropping(u64),
}

#[derive(Debug, Clone, Hash)]
struct State {
    clients: [Id; CLIENTS_MAX],
    replicas: [Id; REPLICAS],
    history: Id,
    messages: Vec<Message>,
    faults_left: Faults,
    collection: Collection,
    /// Of the collection: not below the timestamp of its tombstone.
    watermark: u64,
    /// The replicas that a ring change has yet to fill, one bit for each.
    unfilled: u8,
    /// The client whose answer comes next, if it is not any client's turn.
    turn: Option<u8>,
}

/// For the report of a counterexample.
#[derive(Debug, Clone, Copy)]
enum Event {
    Client(u8, ClientInput),
    /// The request that was answered, and the answer.
    Answer(Message, Id),
    Fault(&'static str),
}

struct Search {
    steps: Steps,
    faults: Faults,
    ring: Ring,
    is_symmetric: bool,
}

impl Search {
    /// The requests that can change a replica without an answer.
    fn silent_requests(&self, state: &State, at: usize) -> Vec<Id> {
        let to_it = state.messages.iter().filter(|m| usize::from(m.to) == at);
        to_it
            .map(|m| m.sent)
            .filter(|sent| self.writes(*sent))
            .collect()
    }

    fn writes(&self, sent: Id) -> bool {
        let request = &self.steps.sent.get(sent).request;
        matches!(
            request,
            ReplicaRequest::Store(_)
                | ReplicaRequest::Propose { .. }
                | ReplicaRequest::Commit { .. }
        )
    }

    fn is_always_stored(&self, sent: Id) -> bool {
        let is_store = matches!(self.steps.sent.get(sent).request, ReplicaRequest::Store(_));
        let Faults {
            broken_connections,
            wipes,
            collections,
            full_disks,
            ring_changes,
            ..
        } = self.faults;
        is_store && broken_connections + wipes + collections + full_disks + ring_changes == 0
    }

    /// The different results of `act` on a replica that may first serve requests without an answer. A result
    /// that these requests can also bring about afterwards is left out.
    fn results<T: PartialEq + Copy>(
        &mut self,
        (replica, silent): (Id, &[Id]),
        mut act: impl FnMut(&mut Steps, Id) -> (Id, T),
    ) -> Vec<(Id, T)> {
        let mut results: Vec<(Id, T)> = Vec::new();
        for before in self.steps.reachable(replica, silent).iter() {
            let (after, result) = act(&mut self.steps, *before);
            let mut alike = results.iter().filter(|(_, other)| *other == result);
            if !alike.any(|(other, _)| self.steps.reachable(*other, silent).contains(&after)) {
                results.push((after, result));
            }
        }
        results
    }

    fn with_input(&mut self, mut state: State, client: u8, input: ClientInput) -> State {
        let now = state.watermark + u64::from(state.collection != Collection::Idle);
        let id = &mut state.clients[usize::from(client)];
        let step = self.steps.client_step((client.into(), *id, input, now));
        *id = step.next;
        if step.drops_pending {
            let pending = state.messages.iter_mut().filter(|m| m.client == client);
            pending.for_each(|message| message.client = ABANDONED);
        }
        let is_look =
            |(_, sent): &(u8, Id)| self.steps.sent.get(*sent).request == ReplicaRequest::Version;
        let goes_on = input == ClientInput::Start || step.requests.iter().any(is_look);
        state.turn = goes_on.then_some(client);
        let message = |&(to, sent): &(u8, Id)| Message { to, sent, client };
        state.messages.extend(step.requests.iter().map(message));
        for &(id, report) in &step.reports {
            state.history = self.steps.record(state.history, id, report);
        }
        state
    }

    fn client_events(&mut self, state: &State, next: &mut Vec<(Event, State)>) {
        for (n, id) in state
            .clients
            .iter()
            .enumerate()
            .take(self.steps.programs.len())
        {
            let (client, left) = (self.steps.client(*id), state.faults_left);
            let has_more = client.has_more(&self.steps.programs[n]);
            // without a further operation, a crash is a coordinator that is never heard of again
            let inputs = [
                (ClientInput::Start, !client.is_running() && has_more),
                (
                    ClientInput::Timeout,
                    left.timeouts > 0 && client.is_writing(),
                ),
                (ClientInput::Crash, left.crashes > 0 && has_more),
            ];
            for (input, _) in inputs.into_iter().filter(|(_, is_possible)| *is_possible) {
                let mut state = self.with_input(state.clone(), n as u8, input);
                state.faults_left.timeouts -= u8::from(input == ClientInput::Timeout);
                state.faults_left.crashes -= u8::from(input == ClientInput::Crash);
                next.push((Event::Client(n as u8, input), state));
            }
        }
    }

    fn answers(&mut self, state: &State, silent: &[Vec<Id>], next: &mut Vec<(Event, State)>) {
        let sent = state.messages.len();
        for (n, message) in state.messages.iter().enumerate() {
            if message.client == ABANDONED || state.turn.is_some_and(|turn| turn != message.client)
            {
                continue;
            }
            let at = usize::from(message.to);
            let serve = |steps: &mut Steps, replica| steps.serve(replica, message.sent);
            let mut results = self.results((state.replicas[at], &silent[at]), serve);
            let served = results.len();
            if state.faults_left.broken_connections > 0 {
                let lost = broken_connection(&self.steps.sent.get(message.sent).request);
                results.push((state.replicas[at], self.steps.answers.id(lost)));
            }
            for (result, (replica, answer)) in results.into_iter().enumerate() {
                let mut state = state.clone();
                state.faults_left.broken_connections -= u8::from(result == served);
                state.replicas[at] = replica;
                state.messages[n].client = ABANDONED;
                let input = ClientInput::Answer(message.to, answer);
                let abandoned = |state: &State| {
                    state
                        .messages
                        .iter()
                        .filter(|m| m.client == ABANDONED)
                        .count()
                };
                let abandoned_before = abandoned(&state);
                let state = self.with_input(state, message.client, input);
                // with early commits, a ballot ends without dropping its requests
                let is_own_store = |m: &Message| {
                    usize::from(m.to) == self.steps.programs[usize::from(m.client)].node
                        && self.writes(m.sent)
                };
                let waits_on = !state.messages[sent..].iter().any(is_own_store)
                    && abandoned(&state) == abandoned_before
                    && state.messages[..sent]
                        .iter()
                        .any(|m| m.client == message.client);
                let states = if waits_on {
                    self.within_phase(state, *message)
                } else {
                    [Some(state), None]
                };
                next.extend(
                    states
                        .into_iter()
                        .flatten()
                        .map(|state| (Event::Answer(*message, answer), state)),
                );
            }
        }
    }

    /// The client waits for a further answer to the same requests: that comes next, or other events interrupt.
    fn within_phase(&self, mut state: State, answered: Message) -> [Option<State>; 2] {
        let left = state.faults_left.interruptions;
        let may_interrupt = left > 0 && !self.is_always_stored(answered.sent);
        if may_interrupt && left == UNLIMITED {
            return [Some(state), None];
        }
        let interrupted = may_interrupt.then(|| {
            let mut state = state.clone();
            state.faults_left.interruptions -= 1;
            state
        });
        state.turn = Some(answered.client);
        [Some(state), interrupted]
    }

    /// The states after a change of one replica.
    fn changed(
        &mut self,
        state: &State,
        at: usize,
        silent: &[Id],
        change: impl Fn(&mut Replica),
    ) -> Vec<State> {
        let act = |steps: &mut Steps, replica| (steps.change_replica(replica, &change), ());
        let results = self.results((state.replicas[at], silent), act);
        let with = |(replica, ())| {
            let mut state = state.clone();
            state.replicas[at] = replica;
            state
        };
        results.into_iter().map(with).collect()
    }

    fn replica_faults(
        &mut self,
        state: &State,
        silent: &[Vec<Id>],
        next: &mut Vec<(Event, State)>,
    ) {
        for at in 0..REPLICAS {
            if state.faults_left.restarts > 0 {
                for mut state in self.changed(state, at, &silent[at], Replica::restart) {
                    state.faults_left.restarts -= 1;
                    next.push((Event::Fault("a replica restarts"), state));
                }
            }
            let replica = self.steps.replicas.get(state.replicas[at]).clone();
            if state.faults_left.full_disks > 0 && !replica.is_read_only {
                let fill = |replica: &mut Replica| replica.is_read_only = true;
                for mut state in self.changed(state, at, &silent[at], fill) {
                    state.faults_left.full_disks -= 1;
                    next.push((Event::Fault("a disk fills up"), state));
                }
            }
            // it does not matter which one
            if state.faults_left.wipes > 0 && at == 0 {
                let mut state = state.clone();
                state.faults_left.wipes -= 1;
                state.replicas[at] = self
                    .steps
                    .replicas
                    .id(Replica::wiped(at, replica.epoch + 1));
                next.push((Event::Fault("replica 0 is wiped"), state));
            }
            let is_due = state.unfilled & (1 << at) != 0 && self.epoch(state) == 1;
            let scans: &[usize] = match self.ring {
                Ring::Grows if is_due => &[0],
                Ring::Shrinks if is_due => &[1, 2],
                _ => &[],
            };
            for &from in replica.recovers_from.iter().chain(scans) {
                for source in self
                    .steps
                    .reachable(state.replicas[from], &silent[from])
                    .iter()
                {
                    let (mut state, mut replica) = (state.clone(), replica.clone());
                    let copy = |source: &mut Replica| replica.copy_from(from, source);
                    state.replicas[from] = self.steps.change_replica(*source, copy);
                    state.replicas[at] = self.steps.replicas.id(replica);
                    state.unfilled &= !(1 << at);
                    next.push((Event::Fault("a replica copies another one"), state));
                }
            }
        }
    }

    fn epoch(&self, state: &State) -> u64 {
        self.steps.replicas.get(state.replicas[0]).epoch
    }

    /// The next epoch of the ring change. Operations learn it at replica 0. The last one stands for the step in which
    /// reads need both quorums too, so the replicas that are dropped have settled it.
    fn ring_change(&mut self, state: &State, silent: &[Id], next: &mut Vec<(Event, State)>) {
        let is_last = self.epoch(state) == 1;
        if state.faults_left.ring_changes > 0 && (!is_last || state.unfilled == 0) {
            for mut state in self.changed(state, 0, silent, |replica| replica.epoch += 1) {
                state.faults_left.ring_changes -= u8::from(is_last);
                for dropped in (1..REPLICAS).filter(|_| is_last && self.ring == Ring::Shrinks) {
                    let settle = |replica: &mut Replica| replica.epoch = 2;
                    state.replicas[dropped] =
                        self.steps.change_replica(state.replicas[dropped], settle);
                }
                next.push((Event::Fault("the ring change takes a step"), state));
            }
        }
    }

    fn collections(&mut self, state: &State, silent: &[Vec<Id>], next: &mut Vec<(Event, State)>) {
        if let Collection::Dropping(tombstone) = state.collection {
            for (at, silent) in silent.iter().enumerate() {
                if self.steps.replicas.get(state.replicas[at]).watermark == 0 {
                    let drop =
                        |replica: &mut Replica| replica.drop_tombstone(tombstone, state.watermark);
                    let dropped = self.changed(state, at, silent, drop).into_iter();
                    next.extend(
                        dropped.map(|state| (Event::Fault("a replica drops the tombstone"), state)),
                    );
                }
            }
            return;
        }
        let confirms = |facts: KeyFacts, tombstone| {
            let state = facts.tombstone_state(tombstone);
            matches!(state, TombstoneState::Holds | TombstoneState::Gone)
        };
        let coordinator = |id: &Id| KeyFacts {
            is_writing: self.steps.client(*id).is_writing(),
            ..KeyFacts::default()
        };
        if !state.clients.iter().all(|id| confirms(coordinator(id), 0)) {
            return;
        }
        let [a, b, c] = [0, 1, 2].map(|at| self.steps.reachable(state.replicas[at], &silent[at]));
        for first in a.iter() {
            let Some(tombstone) = self.steps.replicas.get(*first).tombstone() else {
                continue;
            };
            let collection = match state.collection {
                Collection::Idle => Collection::Checked(tombstone),
                checked if checked == Collection::Checked(tombstone) => {
                    Collection::Dropping(tombstone)
                }
                _ => continue,
            };
            let deleted = self.steps.replicas.get(*first).stored.max_hlc();
            let watermark = state.watermark.max(deleted.unix_ms());
            let holds = |id: &&Id| confirms(self.steps.replicas.get(**id).facts(), tombstone);
            for second in b.iter().filter(|id| holds(&first) && holds(id)) {
                for third in c.iter().filter(holds) {
                    let replicas = [*first, *second, *third];
                    let state = State {
                        replicas,
                        collection,
                        watermark,
                        ..state.clone()
                    };
                    next.push((Event::Fault("all members confirm the tombstone"), state));
                }
            }
        }
    }

    /// The following states, or the promise that this one breaks.
    fn successors(&mut self, state: &State) -> Result<Vec<(Event, State)>, &'static str> {
        let silent = [0, 1, 2].map(|at| self.silent_requests(state, at));
        let mut next = Vec::new();
        self.answers(state, &silent, &mut next);
        if state.turn.is_some() {
            return Ok(next);
        }
        let reachable = [0, 1, 2].map(|at| self.steps.reachable(state.replicas[at], &silent[at]));
        let quorums: &[_] = match (self.ring, state.faults_left.ring_changes) {
            (Ring::Grows, 1..) | (Ring::Shrinks, 0) => &[(0, 0)],
            _ => &[(0, 1), (0, 2), (1, 2)],
        };
        for &(first, second) in quorums {
            for a in reachable[first].iter() {
                let mut others = reachable[second].iter();
                if let Some(broken) = others.find_map(|b| self.steps.judge(state.history, *a, *b)) {
                    return Err(broken);
                }
            }
        }
        self.client_events(state, &mut next);
        self.replica_faults(state, &silent, &mut next);
        self.ring_change(state, &silent[0], &mut next);
        if self.faults.collections > 0 {
            self.collections(state, &silent, &mut next);
        }
        Ok(next)
    }

    /// Drops the abandoned requests that can change nothing any more.
    fn tidy(&mut self, state: &mut State) {
        let loses_records = state.faults_left.wipes > 0 || self.faults.collections > 0;
        let replicas = state.replicas;
        state.messages.retain(|message| {
            let replica = replicas[usize::from(message.to)];
            let held = self.steps.replicas.get(replica);
            let may_matter_later = match self.steps.sent.get(message.sent).request {
                _ if message.client != ABANDONED => return true,
                ReplicaRequest::Store(_) => loses_records && held.watermark == 0,
                ReplicaRequest::Propose { .. } => {
                    state.faults_left.restarts > 0 || held.is_recovering()
                }
                // its proposal may still arrive
                ReplicaRequest::Commit { ballot } => {
                    loses_records || !ballot.is_decided_in(&held.stored.clock)
                }
                _ => return false,
            };
            may_matter_later || self.steps.serve(replica, message.sent).0 != replica
        });
        state.messages.sort_unstable();
        state.messages.dedup();
    }

    /// Equal for most states that differ only by a permutation of the replicas.
    fn fingerprint(&mut self, state: &State) -> u64 {
        let mut state = state.clone();
        if self.is_symmetric {
            let mut order = [0, 1, 2];
            order.sort_by(|a, b| {
                let to = |at: u8| {
                    state
                        .messages
                        .iter()
                        .filter(move |m| m.to == at)
                        .map(|m| (m.sent, m.client))
                };
                let held = |at: u8| state.replicas[usize::from(at)];
                held(*a).cmp(&held(*b)).then_with(|| to(*a).cmp(to(*b)))
            });
            let mut permutation: Permutation = [0; REPLICAS];
            for (new, old) in order.into_iter().enumerate() {
                permutation[usize::from(old)] = new as u8;
            }
            state.replicas = order.map(|old| state.replicas[usize::from(old)]);
            for message in &mut state.messages {
                message.to = permutation[usize::from(message.to)];
            }
            state.messages.sort_unstable();
            for client in state.clients.iter_mut().filter(|_| order != [0, 1, 2]) {
                *client = self.steps.permuted(*client, permutation);
            }
        }
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        hasher.finish()
    }

    fn describe(&self, event: Event) -> String {
        let (message, answer) = match event {
            Event::Client(client, input) => return format!("client {client}: {input:?}"),
            Event::Fault(what) => return what.to_owned(),
            Event::Answer(message, answer) => (message, self.steps.answers.get(answer)),
        };
        let writes = |record: &Record| -> Vec<WriteId> {
            record.siblings.iter().map(|s| write_of(&s.dot)).collect()
        };
        let request = match &self.steps.sent.get(message.sent).request {
            ReplicaRequest::Store(record) => {
                format!(
                    "Store {:?}, decided in {}",
                    writes(record),
                    record.clock.decided()
                )
            }
            ReplicaRequest::Propose { ballot, record } => {
                format!(
                    "Propose {:?} in {}.{}",
                    writes(record),
                    ballot.round,
                    ballot.tie
                )
            }
            ReplicaRequest::Prepare { ballot } => {
                format!("Prepare {}.{}", ballot.round, ballot.tie)
            }
            read => format!("{read:?}"),
        };
        let answer = match answer {
            Ok(ReplicaResponse::Outbid(by)) => format!(": outbid in {}", by.round),
            Ok(ReplicaResponse::Record(Some(record))) => format!(": {:?}", writes(record)),
            Ok(ReplicaResponse::Promised(promise)) => {
                promise.proposal.as_ref().map_or_else(String::new, |open| {
                    format!(": {:?} is open", writes(&open.record))
                })
            }
            Ok(_) => String::new(),
            Err(refusal) => format!(": {refusal:?}"),
        };
        format!(
            "client {} to replica {}: {request}{answer}",
            message.client, message.to
        )
    }
}

#[derive(Debug)]
pub struct Searched {
    /// How each operation has ended in some run.
    pub outcomes: BTreeSet<(WriteId, Outcome)>,
    /// The broken promise, and the events that lead to it. Requests without an answer are not listed.
    pub counterexample: Option<String>,
}

/// Searches depth first, until a promise is broken or [`BOUND`] is reached.
pub fn search(scenario: Scenario) -> Searched {
    let Scenario {
        promise,
        initial,
        mut programs,
        faults,
        read_only,
        with_watermark,
        ring_shrinks,
    } = scenario;
    let (ring, unfilled) = match faults.ring_changes {
        0 => (Ring::Stays, 0),
        _ if ring_shrinks => (Ring::Shrinks, 0b001),
        _ => (Ring::Grows, 0b110),
    };
    for program in &mut programs {
        program.ring = ring;
    }
    let is_symmetric =
        faults.wipes == 0 && ring == Ring::Stays && programs.iter().all(|p| p.node >= REPLICAS);
    let mut steps = Steps::new(programs);
    let first = State {
        clients: std::array::from_fn(|n| steps.clients.id((n, Client::new(&initial)))),
        replicas: std::array::from_fn(|at| {
            let held = (at == 0 || ring != Ring::Grows).then(|| initial.clone());
            let mut replica = Replica::holding(held.unwrap_or_default());
            replica.is_read_only = at < read_only;
            replica.watermark = if at < with_watermark { WATERMARK } else { 0 };
            steps.replicas.id(replica)
        }),
        history: steps.histories.id(History::new(promise, &initial)),
        messages: Vec::new(),
        faults_left: faults,
        collection: Collection::Idle,
        watermark: WATERMARK,
        unfilled,
        turn: None,
    };
    let mut search = Search {
        steps,
        faults,
        ring,
        is_symmetric,
    };
    let mut visited = FxHashSet::default();
    let mut stack = vec![(0, Event::Fault("the run begins"), first)];
    let mut path = Vec::new();
    let mut counterexample = None;
    while visited.len() < BOUND.limit
        && let Some((depth, event, state)) = stack.pop()
    {
        path.truncate(depth);
        path.push(event);
        match search.successors(&state) {
            Ok(next) => {
                for (event, mut state) in next {
                    search.tidy(&mut state);
                    if state.turn.is_some() || visited.insert(search.fingerprint(&state)) {
                        stack.push((depth + 1, event, state));
                    }
                }
            }
            Err(broken) => {
                let events: Vec<_> = path.iter().map(|event| search.describe(*event)).collect();
                counterexample = Some(format!("{broken}:\n  {}", events.join("\n  ")));
                break;
            }
        }
    }
    BOUND.report(visited.len());
    Searched {
        outcomes: search.steps.outcomes,
        counterexample,
    }
}
