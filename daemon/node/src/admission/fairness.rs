//! Decides which operations may exceed the limit, so that overload refuses the heaviest clients first. Pure.
//!
//! Clients are counted by their hash, which bounds the memory. Two with the same hash share one part.

use std::time::Duration;

use crate::usage::Client;

const PARTS: usize = 4096;
/// A connection is patient if it pauses this many times as long as the average one.
const PATIENT_FACTOR: u32 = 2;

/// On whose behalf an operation runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Caller {
    part: u16,
    /// How long its connection usually waits before its next request. It tells applications apart that share an
    /// address behind a TCP balancer.
    pub pause: Option<Duration>,
}

impl Caller {
    /// What may renew or release a lock counts apart from the client's other requests, so their flood costs it no lock.
    pub fn of(client: Client<'_>, may_keep_lock: bool) -> Self {
        let address = match client.address {
            std::net::IpAddr::V4(v4) => u64::from(v4.to_bits()),
            std::net::IpAddr::V6(v6) => v6.to_bits() as u64,
        };
        // FNV-1a, because the default hasher would cost a read 1 % more
        let names = client
            .token
            .bytes()
            .chain(client.agent.bytes())
            .map(u64::from);
        let hash = names
            .chain([address, may_keep_lock.into()])
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, word| {
                (hash ^ word).wrapping_mul(0x0100_0000_01b3)
            });
        Self {
            part: ((hash ^ (hash >> 29)) % PARTS as u64) as u16,
            pause: None,
        }
    }
}

/// How far an operation may exceed the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    Ordinary,
    /// Its client is heavy, but its connection is not.
    PatientConnection,
    /// Its client has less than half of an equal share in flight.
    LightClient,
}

impl Priority {
    /// What it may use beyond a limit.
    pub fn reserve(self, limit: usize) -> usize {
        match self {
            Self::Ordinary => 0,
            Self::PatientConnection => limit / 4,
            Self::LightClient => limit / 2,
        }
    }
}

#[derive(Debug)]
pub struct Fairness {
    /// Operations in flight, of each part.
    held: Vec<u32>,
    /// The parts that have any.
    active: usize,
    total: usize,
    mean_pause: Duration,
}

impl Default for Fairness {
    fn default() -> Self {
        Self {
            held: vec![0; PARTS],
            active: 0,
            total: 0,
            mean_pause: Duration::ZERO,
        }
    }
}

impl Fairness {
    pub fn priority(&self, caller: Caller) -> Priority {
        let held = self.held[usize::from(caller.part)] as usize;
        if held * 2 * self.active < self.total {
            Priority::LightClient
        } else if caller
            .pause
            .is_some_and(|pause| pause > self.mean_pause * PATIENT_FACTOR)
        {
            Priority::PatientConnection
        } else {
            Priority::Ordinary
        }
    }

    pub fn enter(&mut self, caller: Caller) {
        let held = &mut self.held[usize::from(caller.part)];
        self.active += usize::from(*held == 0);
        *held += 1;
        self.total += 1;
        if let Some(pause) = caller.pause {
            self.mean_pause = (self.mean_pause * 255 + pause) / 256;
        }
    }

    pub fn leave(&mut self, caller: Caller) {
        let held = &mut self.held[usize::from(caller.part)];
        *held -= 1;
        self.active -= usize::from(*held == 0);
        self.total -= 1;
    }
}
