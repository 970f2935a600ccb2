//! Model check of the Paxos implementation: every order of events, for a bounded number of attempts.
//!
//! There are three acceptors and one attempt per ballot. The network may lose, duplicate and reorder: a
//! message once sent may be delivered at any later time, any number of times, or never. Acceptors restart at
//! any time from their synced state. A proposer that retries is another attempt. Only the environment is
//! modelled; the steps are those of the real [`AcceptorState`] and [`Proposer`].
//!
//! These reductions keep the search small without losing behaviour:
//!
//! - All attempts exist from the start, because no other node has to learn of them.
//! - A proposer handles its promises in one step once it has a majority, because its state in between is not
//!   visible to others.
//! - Promises to an attempt that has entered phase 2 are dropped. That it ignores them is checked.
//! - States that differ only by a permutation of the acceptors are one.
//!
//! To test the model, the same search must find two chosen values if an acceptor forgets its promise on a
//! restart, if it accepts a ballot below its promise, or if a proposer ignores accepted values.

use std::{array, collections::BTreeSet};

use ringmaster_shared::id::NodeId;
use stateright::{Checker, HasDiscoveries, Model, Property};
use test_base::memo::Memo;

use super::*;
use crate::{
    fixture::{id, topology},
    register::Acceptor as _,
};

mod wiped;

const ACCEPTORS: usize = 3;
/// The maximum number of attempts, each with its own ballot and value.
const MOST: usize = 4;
/// Threads of one search.
const THREADS: usize = 2;

/// An injected bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// A restarted acceptor has lost its promise, but not its accepted value.
    ForgetsPromises,
    /// An acceptor ignores its promise.
    AcceptsAnything,
    /// A proposer ignores accepted values.
    OwnValue,
}

/// Index of a ballot, in ballot order, and of the attempt's own value.
type Number = u8;

/// Ballot and value.
type Accepted = Option<(Number, Number)>;

/// An acceptor, with all replies it ever sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Acceptor {
    promised: Option<Number>,
    accepted: Accepted,
    /// By ballot: the accepted values in its promises, as bits ([`bit_of`]).
    promises: [u32; MOST],
    /// By ballot.
    accepts: [bool; MOST],
}

/// The state of the model. Requests remain in flight forever, so they are not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct World {
    /// Sorted, because they are interchangeable.
    acceptors: [Acceptor; ACCEPTORS],
    /// By ballot: the value in the accept request, once it was sent.
    sent: [Option<Number>; MOST],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Request {
    Prepare { ballot: Number },
    Accept { ballot: Number, value: Number },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reply {
    Promised { accepted: Accepted },
    Accepted,
    Rejected { promised: Number },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    Ask {
        to: usize,
        request: Request,
    },
    /// The proposer receives two promises, in this order.
    Hear {
        ballot: Number,
        told: [Accepted; 2],
    },
    Restart(usize),
}

fn bit_of(accepted: Accepted) -> u32 {
    let at = accepted.map_or(0, |(b, v)| 1 + usize::from(b) * MOST + usize::from(v));
    1 << at
}

/// The inverse of [`bit_of`], for all set bits.
fn told(bits: u32) -> impl Iterator<Item = Accepted> {
    let number = |n: usize| n as Number;
    let all = (0..MOST).flat_map(move |b| (0..MOST).map(move |v| Some((number(b), number(v)))));
    std::iter::once(None)
        .chain(all)
        .filter(move |accepted| bits & bit_of(*accepted) != 0)
}

/// All pairs of promises that a proposer could receive, given the promises of each acceptor as bits.
fn pairs(promised: [u32; ACCEPTORS]) -> Vec<[Accepted; 2]> {
    let mut pairs = Vec::new();
    for first in 0..ACCEPTORS {
        for second in (0..ACCEPTORS).filter(|second| *second != first) {
            for one in told(promised[first]) {
                for other in told(promised[second]) {
                    if !pairs.contains(&[one, other]) {
                        pairs.push([one, other]);
                    }
                }
            }
        }
    }
    pairs
}

/// Promised and accepted ballot of an acceptor.
type Known = (Option<Number>, Accepted);

struct Register {
    fault: Fault,
    attempts: usize,
    base: Topology,
    names: Vec<NodeId>,
    ballots: Vec<Ballot>,
    values: Vec<Topology>,
    judged: Memo<(Known, Request), (Known, Reply)>,
    heard: Memo<(Number, [Accepted; 2]), Number>,
}

impl Register {
    fn new(attempts: usize, fault: Fault) -> Self {
        let names = ["a", "b", "c"];
        let base = topology(1, &names);
        let mut ballots = Vec::new();
        let mut values = Vec::new();
        for n in 0..attempts {
            // the fourth attempt is the second one of the first proposer
            let (name, round) = (names[n % names.len()], n / names.len() + 1);
            ballots.push(Ballot {
                round: round as u64,
                node: id(name),
                generation: 1,
            });
            let mut value = base.clone();
            value.epoch += 1;
            value.members[0].address = format!("{name}-{round}:1");
            values.push(value);
        }
        assert!(ballots.is_sorted(), "the ballots are not in order");
        Self {
            fault,
            attempts,
            base,
            names: names.iter().map(|n| id(n)).collect(),
            ballots,
            values,
            judged: Memo::default(),
            heard: Memo::default(),
        }
    }

    fn ballot(&self, number: Number) -> Ballot {
        self.ballots[usize::from(number)].clone()
    }

    fn value(&self, number: Number) -> Topology {
        self.values[usize::from(number)].clone()
    }

    fn number_of(&self, ballot: &Ballot) -> Number {
        let at = self.ballots.iter().position(|b| b == ballot);
        at.expect("a known ballot") as Number
    }

    fn number_of_value(&self, value: &Topology) -> Number {
        let at = self.values.iter().position(|v| v == value);
        at.expect("a known value") as Number
    }

    fn real_accepted(&self, accepted: Accepted) -> Option<(Ballot, Topology)> {
        accepted.map(|(ballot, value)| (self.ballot(ballot), self.value(value)))
    }

    fn accepted_of(&self, real: Option<&(Ballot, Topology)>) -> Accepted {
        real.map(|(ballot, value)| (self.number_of(ballot), self.number_of_value(value)))
    }

    /// One step of a real acceptor.
    fn judge(&self, (promised, accepted): Known, request: Request) -> (Known, Reply) {
        let mut real = AcceptorState {
            base_epoch: self.base.epoch,
            promised: promised.map(|p| self.ballot(p)),
            accepted: self.real_accepted(accepted),
        };
        let reply = match request {
            Request::Prepare { ballot } => real.prepare(self.ballot(ballot)),
            Request::Accept { ballot, value } => {
                if self.fault == Fault::AcceptsAnything {
                    real.promised = None;
                }
                real.accept(self.ballot(ballot), self.value(value))
            }
        };
        let after = (
            real.promised.as_ref().map(|p| self.number_of(p)),
            self.accepted_of(real.accepted.as_ref()),
        );
        let reply = match reply {
            RegisterReply::Promised { accepted } => Reply::Promised {
                accepted: self.accepted_of(accepted.as_ref()),
            },
            RegisterReply::Accepted => Reply::Accepted,
            RegisterReply::Rejected { promised } => Reply::Rejected {
                promised: self.number_of(&promised),
            },
            other => panic!("an acceptor at the base epoch replied {other:?}"),
        };
        (after, reply)
    }

    fn begin(&self, ballot: Number) -> Proposer {
        let real = Proposer::new(self.base.clone(), self.value(ballot), self.ballot(ballot));
        let RegisterRequest::Prepare { ballot: asked, .. } = real.prepare() else {
            panic!("an attempt begins with a prepare");
        };
        assert_eq!(asked, self.ballot(ballot));
        real
    }

    /// Runs a real proposer from its first promise to the chosen value; returns the value it sends.
    fn hear(&self, ballot: Number, told: [Accepted; 2]) -> Number {
        let mut real = self.begin(ballot);
        let [first, second] = told.map(|accepted| RegisterReply::Promised {
            accepted: match self.fault {
                Fault::OwnValue => None,
                _ => self.real_accepted(accepted),
            },
        });
        let [a, b, c] = [0, 1, 2].map(|at: usize| &self.names[at]);
        for _ in 0..2 {
            assert_eq!(
                real.on_reply(a, first.clone()),
                ProposerStep::Wait,
                "duplicate"
            );
        }
        let sent = real.on_reply(b, second);
        let ProposerStep::Send(RegisterRequest::Accept {
            ballot: under,
            value,
            ..
        }) = sent
        else {
            panic!("after a majority of promises: {sent:?}");
        };
        assert_eq!(under, self.ballot(ballot));
        for late in [a, c] {
            assert_eq!(
                real.on_reply(late, first.clone()),
                ProposerStep::Wait,
                "too late"
            );
        }
        for _ in 0..2 {
            let once = real.on_reply(a, RegisterReply::Accepted);
            assert_eq!(once, ProposerStep::Wait, "one acceptor is no majority");
        }
        let decided = real.on_reply(c, RegisterReply::Accepted);
        assert_eq!(decided, ProposerStep::Decided(value.clone()));
        self.number_of_value(&value)
    }

    /// Checks that a rejection ends the attempt.
    fn outbid(&self, ballot: Number, promised: Number) {
        let promised = self.ballot(promised);
        let reply = RegisterReply::Rejected {
            promised: promised.clone(),
        };
        let step = self.begin(ballot).on_reply(&self.names[0], reply);
        assert_eq!(step, ProposerStep::Outbid(promised));
    }

    fn ask(&self, world: &World, to: usize, request: Request) -> World {
        let mut next = *world;
        let acceptor = &mut next.acceptors[to];
        let known = (acceptor.promised, acceptor.accepted);
        let asked = (known, request);
        let (after, reply) = self.judged.get(asked, || {
            let (after, reply) = self.judge(known, request);
            if let Reply::Rejected { promised } = reply {
                let (Request::Prepare { ballot } | Request::Accept { ballot, .. }) = request;
                self.outbid(ballot, promised);
            }
            (after, reply)
        });
        (acceptor.promised, acceptor.accepted) = after;
        let (Request::Prepare { ballot } | Request::Accept { ballot, .. }) = request;
        let ballot = usize::from(ballot);
        match reply {
            Reply::Promised { accepted } if next.sent[ballot].is_none() => {
                acceptor.promises[ballot] |= bit_of(accepted);
            }
            Reply::Accepted => acceptor.accepts[ballot] = true,
            Reply::Promised { .. } | Reply::Rejected { .. } => {}
        }
        next
    }

    /// The chosen values: accepted by a majority with one ballot.
    fn chosen(world: &World) -> BTreeSet<Number> {
        let is_chosen = |ballot: usize| {
            let by = world.acceptors.iter().filter(|a| a.accepts[ballot]);
            by.count() > ACCEPTORS / 2
        };
        (0..MOST)
            .filter(|ballot| is_chosen(*ballot))
            .filter_map(|ballot| world.sent[ballot])
            .collect()
    }

    fn requests(&self, world: &World) -> Vec<Request> {
        let mut all = Vec::new();
        for n in 0..self.attempts {
            let ballot = n as Number;
            all.push(Request::Prepare { ballot });
            if let Some(value) = world.sent[n] {
                all.push(Request::Accept { ballot, value });
            }
        }
        all
    }
}

impl Model for Register {
    type State = World;
    type Action = Act;

    fn init_states(&self) -> Vec<World> {
        vec![World {
            acceptors: [Acceptor::default(); ACCEPTORS],
            sent: [None; MOST],
        }]
    }

    fn actions(&self, world: &World, acts: &mut Vec<Act>) {
        for to in 0..ACCEPTORS {
            if to > 0 && world.acceptors[to] == world.acceptors[to - 1] {
                continue; // interchangeable with the previous one
            }
            for request in self.requests(world) {
                acts.push(Act::Ask { to, request });
            }
            acts.push(Act::Restart(to));
        }
        for ballot in (0..self.attempts).filter(|b| world.sent[*b].is_none()) {
            let promised = world.acceptors.map(|a| a.promises[ballot]);
            let ballot = ballot as Number;
            for told in pairs(promised) {
                acts.push(Act::Hear { ballot, told });
            }
        }
    }

    fn next_state(&self, world: &World, act: Act) -> Option<World> {
        let mut next = match act {
            Act::Ask { to, request } => self.ask(world, to, request),
            Act::Hear { ballot, told } => {
                let value = self.heard.get((ballot, told), || self.hear(ballot, told));
                let mut next = *world;
                let ballot = usize::from(ballot);
                next.sent[ballot] = Some(value);
                for acceptor in &mut next.acceptors {
                    acceptor.promises[ballot] = 0;
                }
                next
            }
            Act::Restart(acceptor) => {
                // an acceptor syncs its state before it replies, so nothing is lost
                let mut next = *world;
                if self.fault == Fault::ForgetsPromises {
                    next.acceptors[acceptor].promised = None;
                }
                next
            }
        };
        next.acceptors.sort_unstable();
        (next != *world).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one value", |_, world| Self::chosen(world).len() <= 1),
            Property::sometimes("a value is chosen", |_, world| {
                !Self::chosen(world).is_empty()
            }),
            Property::sometimes("another attempt's value is proposed", |_, world: &World| {
                let mut sent = (0..).zip(&world.sent);
                sent.any(|(ballot, value)| value.is_some_and(|v| v != ballot))
            }),
            Property::sometimes(
                "all attempts reach phase 2",
                |model: &Self, world: &World| world.sent.iter().flatten().count() == model.attempts,
            ),
            Property::sometimes("a value is chosen with two ballots", |_, world: &World| {
                let by_all = |ballot: usize| {
                    let of: [bool; ACCEPTORS] =
                        array::from_fn(|a| world.acceptors[a].accepts[ballot]);
                    of.iter().filter(|a| **a).count() > ACCEPTORS / 2
                };
                (0..MOST).filter(|b| by_all(*b)).count() > 1
            }),
        ]
    }
}

/// Searches all states; returns their number.
fn explore(attempts: usize) -> usize {
    let checker = Register::new(attempts, Fault::None)
        .checker()
        .threads(THREADS)
        .spawn_dfs()
        .join();
    let states = checker.unique_state_count();
    println!(
        "{attempts} attempts: {states} states, {} steps deep",
        checker.max_depth()
    );
    checker.assert_properties();
    states
}

#[test]
fn two_attempts_choose_one_value() {
    explore(2);
}

#[test]
fn three_attempts_choose_one_value() {
    explore(3);
}

#[test]
fn four_attempts_choose_one_value() {
    let states = explore(4);
    assert!(states > 10_000, "only {states} states");
}

#[test]
fn each_injected_bug_is_detected() {
    for fault in [
        Fault::ForgetsPromises,
        Fault::AcceptsAnything,
        Fault::OwnValue,
    ] {
        let checker = Register::new(2, fault)
            .checker()
            .threads(THREADS)
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_dfs()
            .join();
        let trace = checker.discovery("one value");
        let trace = trace.unwrap_or_else(|| panic!("{fault:?} is not detected"));
        let acts = trace.into_actions();
        println!("{fault:?}: {} steps to two values", acts.len());
    }
}
