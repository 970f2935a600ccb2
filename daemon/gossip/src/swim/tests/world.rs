//! A few cores whose packets arrive at once, over links of which some block UDP. TCP reaches every
//! running node, unless a firewall rejects it.

use super::super::*;
use super::*;
use crate::reconcile::Next;

/// Whether UDP gets from one node to another.
pub type Udp = fn(from: usize, to: usize) -> bool;

pub struct World {
    pub cores: Vec<Core>,
    pub alive: Vec<bool>,
    /// Processes that ended on a running machine, which refuses connections to their ports.
    pub killed: Vec<usize>,
    /// A node that can neither send nor receive.
    pub cut_off: Option<usize>,
    pub udp: Udp,
    /// Whether a firewall refuses connections from one node to another.
    pub rejects_tcp: fn(from: usize, to: usize) -> bool,
    /// Percentage of packets that are lost.
    pub loss: u32,
    /// Packets that did not arrive.
    pub dropped: u64,
    pub now: u64,
    /// All events: time, node and event.
    pub happened: Vec<(u64, usize, MembershipEvent)>,
    /// All push/pulls: time, requester and responder.
    pub exchanges: Vec<(u64, usize, usize)>,
    rng: SmallRng,
}

fn port(idx: usize) -> SocketAddr {
    ([127, 0, 0, 1], 1000 + idx as u16).into()
}

impl World {
    /// `n` members that know one another and have no rumors.
    pub fn of(n: usize, config: &GossipConfig) -> Self {
        let name = |i: usize| format!("n{i}");
        let cores = (0..n).map(|i| {
            let rng = SmallRng::seed_from_u64(i as u64);
            Core::new(config.clone(), cluster(), member(&name(i)), [], rng, at(0))
        });
        let mut world = Self {
            cores: cores.collect(),
            alive: vec![true; n],
            killed: Vec::new(),
            cut_off: None,
            udp: |_, _| true,
            rejects_tcp: |_, _| false,
            loss: 0,
            dropped: 0,
            now: 0,
            happened: Vec::new(),
            exchanges: Vec::new(),
            rng: SmallRng::seed_from_u64(99),
        };
        let all: Vec<_> = (0..n).map(|i| Arc::new(member(&name(i)))).collect();
        for core in &mut world.cores {
            core.welcome(at(0), all.clone());
        }
        world.run(5_000);
        world.happened.clear();
        world.exchanges.clear();
        world
    }

    pub fn run(&mut self, for_ms: u64) {
        let end = self.now + for_ms;
        self.run_until(end, |_| false);
    }

    /// Runs until `done` holds, but at most `limit_ms`; returns whether it does.
    pub fn comes(&mut self, limit_ms: u64, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + limit_ms;
        self.run_until(end, &done);
        done(self)
    }

    fn run_until(&mut self, end: u64, done: impl Fn(&Self) -> bool) {
        while !done(self) {
            let living = (0..self.cores.len()).filter(|i| self.alive[*i]);
            let next = living.map(|i| (self.cores[i].next_wake(), i)).min();
            let Some((wake, idx)) = next.filter(|(wake, _)| *wake <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(wake);
            self.cores[idx].tick(at(self.now));
            self.deliver();
        }
    }

    /// Carries out outputs until there are none.
    pub fn deliver(&mut self) {
        loop {
            let mut outputs = Vec::new();
            for (idx, core) in self.cores.iter_mut().enumerate() {
                let alive = self.alive[idx];
                let all = core.take_outputs().into_iter();
                outputs.extend(all.filter(|_| alive).map(|o| (idx, o)));
            }
            if outputs.is_empty() {
                return;
            }
            for (idx, output) in outputs {
                self.carry_out(idx, output);
            }
        }
    }

    /// Ends these processes at once, which closes the connections that others keep open to them.
    pub fn kill(&mut self, which: &[usize]) {
        for idx in which {
            self.alive[*idx] = false;
            self.killed.push(*idx);
        }
        for idx in (0..self.cores.len()).filter(|idx| self.alive[*idx]) {
            let core = &mut self.cores[idx];
            for (watched, _) in core.members_to_watch() {
                if which.iter().any(|idx| watched == id(&format!("n{idx}"))) {
                    core.port_closed(at(self.now), &watched);
                }
            }
        }
        self.deliver();
    }

    fn at_address(&self, idx: usize, address: &str) -> Option<usize> {
        let place = self.cores.iter().position(|c| c.local.address == address);
        place.filter(|to| self.alive[*to] && !self.is_cut(idx, *to))
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut_off == Some(from) || self.cut_off == Some(to)
    }

    fn carry_out(&mut self, idx: usize, output: Output) {
        let now = at(self.now);
        match output {
            Output::Send { to, packet } => {
                let to = match to {
                    Dest::Address(address) => self.at_address(idx, &address),
                    Dest::Source(source) => Some(usize::from(source.port()) - 1000),
                };
                let lost = self.rng.random_ratio(self.loss, 100);
                let open = |to: usize| (self.udp)(idx, to) && !self.is_cut(idx, to);
                let arrives = |to: &usize| self.alive[*to] && open(*to) && !lost;
                if let Some(to) = to.filter(arrives) {
                    self.cores[to].handle(now, port(idx), *packet);
                } else {
                    self.dropped += 1;
                }
            }
            Output::TcpProbe { seq, address, .. } => match self.at_address(idx, &address) {
                Some(to) if (self.rejects_tcp)(idx, to) => {
                    self.cores[idx].tcp_refused(now, seq);
                }
                Some(_) => self.cores[idx].tcp_answered(now, seq),
                None => {
                    let is_there = |idx: &usize| self.cores[*idx].local.address == address;
                    if self.killed.iter().any(is_there) {
                        self.cores[idx].tcp_refused(now, seq);
                    }
                }
            },
            Output::Exchange { address } => {
                let to = self.at_address(idx, &address);
                let Some(to) = to.filter(|to| !(self.rejects_tcp)(idx, *to)) else {
                    return;
                };
                self.exchanges.push((self.now, idx, to));
                let (asker, answerer) = (self.cores[idx].brief(), self.cores[to].brief());
                let (mut asking, mut ask) = self.cores[idx].begin_exchange(self.now);
                loop {
                    let answer = self.cores[to].answer_exchange(now, &asker, ask);
                    let answer = answer.expect("valid");
                    match self.cores[idx].take_answer(now, &mut asking, &answerer, answer) {
                        Next::Ask(next) => ask = next,
                        Next::Done { .. } => break,
                        Next::InvalidResponse => panic!("invalid"),
                    }
                }
                self.cores[idx].contact_answered(now, &address, &answerer.id);
            }
            Output::Happened(event) => self.happened.push((self.now, idx, event)),
        }
    }

    /// Which nodes reported an event that fits, and when.
    pub fn told(&self, fits: impl Fn(&MembershipEvent) -> bool) -> Vec<(usize, u64)> {
        let fitting = self.happened.iter().filter(|(_, _, h)| fits(h));
        fitting.map(|(when, idx, _)| (*idx, *when)).collect()
    }

    /// No node was suspected.
    pub fn assert_no_suspicions(&self) {
        let doubt = self.happened.iter().find(|(_, _, h)| {
            matches!(
                h,
                MembershipEvent::Suspected { .. }
                    | MembershipEvent::Dead { .. }
                    | MembershipEvent::SelfRefuted { .. }
            )
        });
        assert_eq!(doubt, None);
    }
}
