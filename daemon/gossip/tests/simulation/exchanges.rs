//! Push/pull, message by message, as the driver runs it: requests and responses over one
//! connection. Each of them may be undeliverable, late or damaged, or reach another process.

use std::sync::Arc;

use ringd_rpc::frames::MemberState;
use ringmaster_shared::member::MemberStatus;

use super::{
    checks::{self, Rule, Violation},
    connections::Call,
    names::{self, NodeIndex, Place},
    nodes::Condition,
    wiring::MessageOrigin,
    world::{Doing, Event, World},
};
use crate::{
    codec::{self, Brief},
    envelope::ENVELOPE_BYTES,
    reconcile::{MESSAGE_BYTES_MAX, Message, Next, PushPull, PushPullRequest, PushPullResponse},
    rejected::Rejected,
    wire::{Receiver, ResponseBinding},
};

/// As in the driver: push/pulls in progress, and their timeout.
const EXCHANGES_MAX: usize = 8;
const EXCHANGE_TIMEOUT_MS: u64 = 10_000;
const LEAVE_TIMEOUT_MS: u64 = 800;

/// A push/pull message in transit.
pub enum Said<T> {
    Value(Box<Message<T>>),
    Bytes(Vec<u8>),
}

/// A push/pull, at the node that began it.
pub struct Conversation {
    /// Distinguishes it from a later one with the same address.
    number: u64,
    asking: PushPull,
    binding: Option<ResponseBinding>,
    /// The process at the other end of the connection, once it responded.
    with: Option<(NodeIndex, u32)>,
    /// What both sides knew before, if that is checked.
    ours: Vec<Arc<MemberState>>,
    theirs: Option<Vec<Arc<MemberState>>>,
}

/// The push/pull to which a message belongs.
#[derive(Debug, Clone, Copy)]
pub struct Thread {
    /// The process that began it.
    pub asker: (NodeIndex, u32),
    pub number: u64,
}

impl World {
    pub(super) fn exchange(&mut self, idx: NodeIndex, to: Place) {
        let node = &mut self.nodes[idx];
        if node.exchanging.contains_key(&to) {
            return;
        }
        if node.exchanging.len() >= EXCHANGES_MAX {
            self.counters.exchanges_full += 1;
            return node.core.exchange_not_started(names::address(to));
        }
        self.counters.exchanges += 1;
        let number = self.counters.exchanges;
        let patience_ms = if node.condition == Condition::Up {
            EXCHANGE_TIMEOUT_MS
        } else {
            LEAVE_TIMEOUT_MS
        };
        let salt = rand::Rng::random(&mut self.rng);
        let (asking, ask) = node.core.begin_exchange(salt);
        // a node that is leaving only announces that
        let judged = self.parameters.checked && node.condition == Condition::Up;
        let ours = if judged {
            node.core.states()
        } else {
            Vec::new()
        };
        let conversation = Conversation {
            number,
            asking,
            binding: None,
            with: None,
            ours,
            theirs: None,
        };
        self.schedule(patience_ms, Event::ExchangeOver(idx, to, number));
        self.ask(idx, to, conversation, ask);
    }

    /// Sends the next request.
    fn ask(
        &mut self,
        idx: NodeIndex,
        to: Place,
        mut conversation: Conversation,
        ask: PushPullRequest,
    ) {
        let with = conversation.with.map(|(with, _)| &self.nodes[with].id);
        let node = &self.nodes[idx];
        let lists = matches!(ask, PushPullRequest::Take { .. });
        let message = message(node.cluster, node.core.brief(), ask);
        let (bytes, said) = if let Some(wire) = &node.wire {
            let address = names::address(to);
            let to = match with {
                Some(with) => Some(Receiver::Known(with)),
                None => node.core.member_at(&address).map(Receiver::Believed),
            };
            let asked = wire.ask(self.now, to, &message);
            let (bytes, binding) = asked.expect("a request can be encoded");
            conversation.binding = Some(binding);
            (bytes.len(), Said::Bytes(bytes))
        } else {
            (measure(&message), Said::Value(Box::new(message)))
        };
        self.count_message(idx, bytes, lists);
        let marks = self.marks_on_the_way(idx, to);
        let thread = Thread {
            asker: marks.by,
            number: conversation.number,
        };
        let call = Call::Ask {
            thread,
            to: conversation.with,
            said: damaged(said, &marks),
            damaged: marks.damage.is_some(),
        };
        self.nodes[idx].exchanging.insert(to, conversation);
        if !self.call(idx, to, call) {
            self.counters.exchanges_cut += 1;
        }
    }

    pub(super) fn take_ask(
        &mut self,
        idx: NodeIndex,
        from: Place,
        thread: Thread,
        to: Option<(NodeIndex, u32)>,
        said: (Said<PushPullRequest>, bool),
    ) {
        let us = (idx, self.nodes[idx].process);
        let theirs = self.nodes[idx].cluster;
        if to.is_some_and(|to| to != us) {
            // the connection ended with the process at its other end
            let broken_off = true;
            self.call(idx, from, Call::Refused { thread, broken_off });
            return;
        }
        if theirs != self.nodes[thread.asker.0].cluster {
            self.call(idx, from, Call::Foreign { thread, theirs });
            return;
        }
        let Some((message, binding)) = self.read_ask(idx, thread, said) else {
            let broken_off = false;
            self.call(idx, from, Call::Refused { thread, broken_off });
            return;
        };
        self.remember_before(idx, thread);
        let now = self.time();
        let node = &mut self.nodes[idx];
        let Some(answer) = node.core.answer_exchange(now, &message.from, message.what) else {
            return self.invalid_message(idx, "a request");
        };
        let lists =
            matches!(&answer, PushPullResponse::Differs { states, .. } if !states.is_empty());
        let message = self::message(theirs, node.core.brief(), answer);
        let (bytes, said) = if let (Some(wire), Some(binding)) = (&node.wire, binding) {
            let bytes = wire.answer(&binding, &message);
            let bytes = bytes.expect("a response can be encoded");
            (bytes.len(), Said::Bytes(bytes))
        } else {
            (measure(&message), Said::Value(Box::new(message)))
        };
        self.count_message(idx, bytes, lists);
        self.after_step(idx, Doing::Answering);
        let marks = self.marks_on_the_way(idx, from);
        let call = Call::Answer {
            thread,
            by: us,
            said: damaged(said, &marks),
            damaged: marks.damage.is_some(),
        };
        if !self.call(idx, from, call) {
            self.counters.exchanges_cut += 1;
        }
    }

    fn read_ask(
        &mut self,
        idx: NodeIndex,
        thread: Thread,
        (said, damaged): (Said<PushPullRequest>, bool),
    ) -> Option<(Message<PushPullRequest>, Option<ResponseBinding>)> {
        let marks = MessageOrigin {
            by: thread.asker,
            damaged,
            doubled: false,
        };
        let bytes = match said {
            Said::Value(_) if damaged => return self.refused_value(idx),
            Said::Value(message) => return Some((*message, None)),
            Said::Bytes(bytes) => bytes,
        };
        let unix_ms = self.time().unix_ms;
        match self.nodes[idx].wire.as_mut()?.read_ask(unix_ms, &bytes) {
            Ok(asked) => {
                self.judge_taken(idx, marks);
                Some((asked.ask, Some(asked.binding)))
            }
            Err(refusal) => {
                self.refused(idx, marks, &bytes, &refusal);
                None
            }
        }
    }

    /// What the responder knows before its first response, for [`Self::judge_reconciled`].
    fn remember_before(&mut self, idx: NodeIndex, thread: Thread) {
        let place = self.nodes[idx].place;
        let (asker, life) = thread.asker;
        let states = |world: &Self| world.nodes[idx].core.states();
        let known = self.nodes[asker].exchanging.get(&place);
        let wanted = self.nodes[asker].process == life
            && known.is_some_and(|c| {
                c.number == thread.number && c.theirs.is_none() && !c.ours.is_empty()
            });
        if wanted {
            let states = states(self);
            if let Some(conversation) = self.nodes[asker].exchanging.get_mut(&place) {
                conversation.theirs = Some(states);
            }
        }
    }

    /// The push/pull to which a response belongs, if it is still in progress.
    fn conversation(
        &mut self,
        idx: NodeIndex,
        with: Place,
        thread: Thread,
    ) -> Option<Conversation> {
        let node = &mut self.nodes[idx];
        let under_way = node.exchanging.get(&with);
        let is_it = thread.asker == (idx, node.process)
            && under_way.is_some_and(|c| c.number == thread.number);
        if !is_it {
            self.counters.tcp_too_late += 1;
            return None;
        }
        node.exchanging.remove(&with)
    }

    pub(super) fn take_answer(
        &mut self,
        idx: NodeIndex,
        from: Place,
        thread: Thread,
        by: (NodeIndex, u32),
        said: (Said<PushPullResponse>, bool),
    ) {
        let Some(mut conversation) = self.conversation(idx, from, thread) else {
            return;
        };
        conversation.with = Some(by);
        let Some(answer) = self.read_answer(idx, by, &conversation, said) else {
            return self.exchange_failed(idx, from, "the response could not be read");
        };
        let now = self.time();
        let node = &mut self.nodes[idx];
        let asking = &mut conversation.asking;
        let next = node
            .core
            .take_answer(now, asking, &answer.from, answer.what);
        if matches!(next, Next::Done { .. }) {
            let address = names::address(from);
            node.core.contact_answered(now, &address, &answer.from.id);
        }
        self.after_step(idx, Doing::Answering);
        match next {
            Next::Ask(ask) => self.ask(idx, from, conversation, ask),
            Next::Done { equal } => {
                if equal {
                    self.counters.exchanges_equal += 1;
                } else {
                    self.counters.exchanges_differing += 1;
                }
                self.judge_reconciled(idx, by, &conversation);
            }
            Next::InvalidResponse => self.invalid_message(idx, "a response"),
        }
    }

    fn read_answer(
        &mut self,
        idx: NodeIndex,
        by: (NodeIndex, u32),
        conversation: &Conversation,
        (said, damaged): (Said<PushPullResponse>, bool),
    ) -> Option<Message<PushPullResponse>> {
        let marks = MessageOrigin {
            by,
            damaged,
            doubled: false,
        };
        let bytes = match said {
            Said::Value(_) if damaged => return self.refused_value(idx),
            Said::Value(message) => return Some(*message),
            Said::Bytes(bytes) => bytes,
        };
        let wire = self.nodes[idx].wire.as_mut()?;
        match wire.read_answer(conversation.binding.as_ref()?, &bytes) {
            Ok(answer) => {
                self.judge_taken(idx, marks);
                Some(answer)
            }
            Err(refusal) => {
                self.refused(idx, marks, &bytes, &refusal);
                None
            }
        }
    }

    fn refused_value<T>(&mut self, idx: NodeIndex) -> Option<T> {
        self.nodes[idx].core.count_rejected(Rejected::Damaged);
        self.counters.refused_damaged += 1;
        None
    }

    /// The other side could not read a request, or its process is gone.
    pub(super) fn take_refusal(
        &mut self,
        idx: NodeIndex,
        from: Place,
        thread: Thread,
        broken_off: bool,
    ) {
        if self.conversation(idx, from, thread).is_none() {
            return;
        }
        let why = if broken_off {
            self.counters.exchanges_broken_off += 1;
            "the connection was closed"
        } else {
            self.counters.exchanges_refused += 1;
            "the request was refused"
        };
        self.exchange_failed(idx, from, why);
    }

    pub(super) fn is_foreign(&mut self, idx: NodeIndex, from: Place, thread: Thread, theirs: u8) {
        if self.conversation(idx, from, thread).is_some() {
            self.counters.foreign_contacts += 1;
            let (now, address) = (self.time(), names::address(from));
            let theirs = names::cluster(theirs);
            let core = &mut self.nodes[idx].core;
            core.contact_is_foreign(now, &address, theirs.as_str());
            self.exchange_failed(idx, from, "the node belongs to another cluster");
        }
    }

    pub(super) fn exchange_over(&mut self, idx: NodeIndex, with: Place, number: u64) {
        let exchanging = &mut self.nodes[idx].exchanging;
        if exchanging.get(&with).is_some_and(|c| c.number == number) {
            exchanging.remove(&with);
            self.counters.exchanges_late += 1;
            if self.runs(idx) {
                self.exchange_failed(idx, with, "timed out");
            }
        }
    }

    fn exchange_failed(&mut self, idx: NodeIndex, with: Place, why: &str) {
        let (now, address) = (self.time(), names::address(with));
        self.nodes[idx].core.contact_failed(now, &address, why);
        self.after_step(idx, Doing::Answering);
    }

    fn count_message(&mut self, idx: NodeIndex, bytes: usize, lists: bool) {
        self.counters.exchange_messages += 1;
        self.counters.exchange_lists += u64::from(lists);
        self.counters.exchange_bytes += bytes as u64;
        self.mix(&[idx as u64, u64::from(lists)]);
        let judged = checks::packet_fits(bytes, MESSAGE_BYTES_MAX);
        self.judged(idx, judged);
    }

    fn invalid_message(&mut self, idx: NodeIndex, what: &str) {
        let what = format!("{what} of a healthy node is invalid");
        let rule = Rule::Wire;
        self.judged(idx, Err(Violation { rule, what }));
    }

    /// Each side must know by now what the other knew before, or something newer.
    fn judge_reconciled(
        &mut self,
        idx: NodeIndex,
        with: (NodeIndex, u32),
        conversation: &Conversation,
    ) {
        let (other, life) = with;
        let up = |n: NodeIndex| self.nodes[n].condition == Condition::Up;
        let theirs = conversation.theirs.as_deref().unwrap_or_default();
        if !up(idx) || !up(other) || self.nodes[other].process != life {
            return;
        }
        let ours = conversation.ours.as_slice();
        for (list, teller, holder, knew) in [(ours, idx, other, theirs), (theirs, other, idx, ours)]
        {
            let teller = &self.nodes[teller].core;
            let core = &self.nodes[holder].core;
            let missed = list.iter().find(|state| {
                let is_itself = state.id == self.nodes[holder].id;
                let held = if is_itself {
                    Some(core.local())
                } else {
                    core.held(&state.id)
                };
                // a tombstone on one list equals no entry on the other, and a node that learned of
                // the member elsewhere in the meantime keeps what it learned
                let is_news = state.status == MemberStatus::Left
                    && !knew.iter().any(|known| known.id == state.id);
                // a member that left in the meantime is not passed on to a node that never knew it
                let has_left = held.is_none()
                    && teller
                        .held(&state.id)
                        .is_some_and(|s| s.status == MemberStatus::Left);
                !is_news && !has_left && !checks::is_reconciled(state, held)
            });
            if let Some(missed) = missed {
                let id = &self.nodes[holder].id;
                let held = core.held(&missed.id);
                let what = format!("after a push/pull {id} lacks {missed:?} and has {held:?}");
                let rule = Rule::Reconciled;
                return self.judged(idx, Err(Violation { rule, what }));
            }
        }
    }
}

fn message<T>(cluster: u8, from: Brief, what: T) -> Message<T> {
    let cluster = names::cluster(cluster);
    Message {
        cluster,
        from,
        what,
    }
}

/// The length of the encoded message.
fn measure<T: serde::Serialize>(message: &Message<T>) -> usize {
    codec::message_bytes(message).saturating_add(ENVELOPE_BYTES)
}

fn damaged<T>(said: Said<T>, way: &super::connections::Way) -> Said<T> {
    match (said, way.damage) {
        (Said::Bytes(mut bytes), Some(damage)) => {
            damage.befalls(&mut bytes);
            Said::Bytes(bytes)
        }
        (said, _) => said,
    }
}
