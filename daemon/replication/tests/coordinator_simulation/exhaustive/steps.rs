//! The steps of single clients, replicas and histories. Their states are numbered, and the real code takes each
//! step once, however many states of the search have it.

use std::{collections::BTreeSet, fmt::Debug, rc::Rc};

use rustc_hash::FxHashMap;

use super::{
    super::replica::{Answer, REPLICAS, Replica},
    client::{Client, Input},
    scenario::Program,
    verdict::{History, Outcome, Report, WriteId},
};
use crate::coordinator::protocol::messages::ReplicaRequest;

pub type Id = u32;
/// The new index of each replica.
pub type Permutation = [u8; REPLICAS];

/// Numbers values by their debug text, which spares the real types a `Hash`.
pub struct Numbered<T> {
    ids: FxHashMap<String, Id>,
    values: Vec<T>,
}

impl<T> Default for Numbered<T> {
    fn default() -> Self {
        Self {
            ids: FxHashMap::default(),
            values: Vec::new(),
        }
    }
}

impl<T: Debug> Numbered<T> {
    pub fn id(&mut self, value: T) -> Id {
        let next = self.values.len() as Id;
        let id = *self.ids.entry(format!("{value:?}")).or_insert(next);
        if id == next {
            self.values.push(value);
        }
        id
    }

    pub fn get(&self, id: Id) -> &T {
        &self.values[id as usize]
    }
}

#[derive(Debug, Clone)]
pub struct Sent {
    pub request: ReplicaRequest,
    issued: u64,
    epoch: u64,
}

/// An [`Input`], with the number of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ClientInput {
    Start,
    Answer(u8, Id),
    Timeout,
    Crash,
}

/// A client's program, its state, its input, and the time.
type ClientTurn = (usize, Id, ClientInput, u64);

#[derive(Debug)]
pub struct ClientStep {
    pub next: Id,
    pub drops_pending: bool,
    /// To which replica, and what.
    pub requests: Vec<(u8, Id)>,
    pub reports: Vec<(WriteId, Report)>,
}

#[derive(Default)]
pub struct Steps {
    pub programs: Vec<Program>,
    pub clients: Numbered<(usize, Client)>,
    pub replicas: Numbered<Replica>,
    pub sent: Numbered<Sent>,
    pub answers: Numbered<Answer>,
    pub histories: Numbered<History>,
    /// How each operation has ended in some run.
    pub outcomes: BTreeSet<(WriteId, Outcome)>,
    of_clients: FxHashMap<ClientTurn, Rc<ClientStep>>,
    /// The turn that first led to each state of a client.
    origins: FxHashMap<Id, ClientTurn>,
    permuted: FxHashMap<(Id, Permutation), Id>,
    of_replicas: FxHashMap<(Id, Id), (Id, Id)>,
    /// By the requests, then by the replica.
    reachable: FxHashMap<Vec<Id>, FxHashMap<Id, Rc<[Id]>>>,
    of_histories: FxHashMap<(Id, WriteId, Report), Id>,
    verdicts: FxHashMap<(Id, Id, Id), Option<&'static str>>,
}

impl Steps {
    pub fn new(programs: Vec<Program>) -> Self {
        Self {
            programs,
            ..Self::default()
        }
    }

    /// The replica after it has served the request, and its answer.
    pub fn serve(&mut self, replica: Id, sent: Id) -> (Id, Id) {
        *self.of_replicas.entry((replica, sent)).or_insert_with(|| {
            let (mut replica, sent) = (self.replicas.get(replica).clone(), self.sent.get(sent));
            let answer = replica.answer(sent.request.clone(), sent.issued, sent.epoch);
            (self.replicas.id(replica), self.answers.id(answer))
        })
    }

    /// What the replica can become by serving some of these requests, in any order. It is the first itself.
    pub fn reachable(&mut self, replica: Id, requests: &[Id]) -> Rc<[Id]> {
        if let Some(known) = self
            .reachable
            .get(requests)
            .and_then(|known| known.get(&replica))
        {
            return known.clone();
        }
        let mut found = vec![replica];
        let mut at = 0;
        while let Some(before) = found.get(at).copied() {
            for sent in requests {
                let after = self.serve(before, *sent).0;
                if !found.contains(&after) {
                    found.push(after);
                }
            }
            at += 1;
        }
        let known = self.reachable.entry(requests.to_vec()).or_default();
        known.entry(replica).or_insert(found.into()).clone()
    }

    pub fn change_replica(&mut self, id: Id, change: impl FnOnce(&mut Replica)) -> Id {
        let mut replica = self.replicas.get(id).clone();
        change(&mut replica);
        self.replicas.id(replica)
    }

    pub fn client(&self, id: Id) -> &Client {
        &self.clients.get(id).1
    }

    pub fn client_step(&mut self, turn: ClientTurn) -> Rc<ClientStep> {
        if let Some(step) = self.of_clients.get(&turn) {
            return step.clone();
        }
        let (program, id, input, now) = turn;
        let input = match input {
            ClientInput::Start => Input::Start,
            ClientInput::Answer(from, id) => {
                Input::Answer(from.into(), self.answers.get(id).clone())
            }
            ClientInput::Timeout => Input::Timeout,
            ClientInput::Crash => Input::Crash,
        };
        let mut client = self.client(id).clone();
        let output = client.handle(&self.programs[program], input, now);
        let (issued, epoch) = (client.issued, client.epoch);
        let number = |(to, request)| {
            (
                to as u8,
                self.sent.id(Sent {
                    request,
                    issued,
                    epoch,
                }),
            )
        };
        let step = Rc::new(ClientStep {
            requests: output.requests.into_iter().map(number).collect(),
            next: self.clients.id((program, client)),
            drops_pending: output.drops_pending,
            reports: output.reports,
        });
        // numbers grow, so a chain of origins ends
        if step.next > id {
            self.origins.entry(step.next).or_insert(turn);
        }
        for (id, report) in &step.reports {
            if let Report::Returned(outcome) = report {
                self.outcomes.insert((*id, *outcome));
            }
        }
        self.of_clients.insert(turn, step.clone());
        step
    }

    /// The state that the client would be in if the replicas had changed places: its run is repeated so.
    pub fn permuted(&mut self, client: Id, permutation: Permutation) -> Id {
        if let Some(known) = self.permuted.get(&(client, permutation)) {
            return *known;
        }
        let Some((program, before, mut input, now)) = self.origins.get(&client).copied() else {
            return client;
        };
        if let ClientInput::Answer(from, _) = &mut input {
            *from = permutation[usize::from(*from)];
        }
        let before = self.permuted(before, permutation);
        let after = self.client_step((program, before, input, now)).next;
        self.permuted.insert((client, permutation), after);
        after
    }

    pub fn record(&mut self, history: Id, id: WriteId, event: Report) -> Id {
        let entry = self.of_histories.entry((history, id, event));
        *entry.or_insert_with(|| {
            let mut history = self.histories.get(history).clone();
            history.take(id, event);
            self.histories.id(history)
        })
    }

    /// The promise that a read of these two replicas would break.
    pub fn judge(&mut self, history: Id, a: Id, b: Id) -> Option<&'static str> {
        *self.verdicts.entry((history, a, b)).or_insert_with(|| {
            let (a, b) = (self.replicas.get(a), self.replicas.get(b));
            let both_answer = !a.is_recovering() && !b.is_recovering();
            both_answer.then(|| {
                self.histories
                    .get(history)
                    .judge(&a.stored.merge(&b.stored))
            })?
        })
    }
}
