//! Decides which operations may exceed the limit, so that overload refuses the heaviest clients first. Pure.
//!
//! Clients are counted by their hash, which bounds the memory. Two with the same hash share one part.

use ringmaster_shared::database::RESERVED_PREFIX;

use crate::client::Client;

const PARTS: usize = 4096;

/// On whose behalf an operation runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Caller {
    client: u16,
    /// The client with the folder of its key. It tells applications apart that share an address behind a TCP balancer.
    application: u16,
}

impl Caller {
    /// What may renew or release a lock counts apart from the client's other requests, so their flood costs it no lock.
    pub fn of(client: Client<'_>, may_keep_lock: bool) -> Self {
        let address = match client.address {
            std::net::IpAddr::V4(v4) => u64::from(v4.to_bits()),
            std::net::IpAddr::V6(v6) => v6.to_bits() as u64,
        };
        let names = client.token.bytes().chain(client.agent.bytes());
        let client = part(names.map(u64::from).chain([address, may_keep_lock.into()]));
        Self {
            client,
            application: client,
        }
    }

    /// For an operation on this key.
    #[must_use]
    pub fn with_key(self, key: &str) -> Self {
        // the name of a Redis database has two delimiters
        let depth = if key.starts_with(RESERVED_PREFIX) {
            3
        } else {
            1
        };
        let folder = key.split_inclusive([':', '/']).take(depth);
        let folder = folder.flat_map(str::bytes).map(u64::from);
        Self {
            application: part(folder.chain([self.client.into()])),
            ..self
        }
    }
}

/// FNV-1a, because the default hasher would cost a read 1 % more.
fn part(words: impl Iterator<Item = u64>) -> u16 {
    let hash = words.fold(0xcbf2_9ce4_8422_2325_u64, |hash, word| {
        (hash ^ word).wrapping_mul(0x0100_0000_01b3)
    });
    ((hash ^ (hash >> 29)) % PARTS as u64) as u16
}

/// How far an operation may exceed the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    Ordinary,
    /// Its client is heavy, but not in this folder.
    LightApplication,
    LightClient,
}

impl Priority {
    /// What it may use beyond a limit.
    pub fn reserve(self, limit: usize) -> usize {
        match self {
            Self::Ordinary => 0,
            Self::LightApplication => limit / 4,
            Self::LightClient => limit / 2,
        }
    }
}

/// The operations in flight, by part.
#[derive(Debug)]
struct Shares {
    held: Vec<u32>,
    /// The parts that have any.
    active: usize,
    total: usize,
}

impl Default for Shares {
    fn default() -> Self {
        Self {
            held: vec![0; PARTS],
            active: 0,
            total: 0,
        }
    }
}

impl Shares {
    /// Whether it has less than half of an equal share.
    fn is_light(&self, part: u16) -> bool {
        self.held[usize::from(part)] as usize * 2 * self.active < self.total
    }

    fn enter(&mut self, part: u16) {
        let held = &mut self.held[usize::from(part)];
        self.active += usize::from(*held == 0);
        *held += 1;
        self.total += 1;
    }

    fn leave(&mut self, part: u16) {
        let held = &mut self.held[usize::from(part)];
        *held -= 1;
        self.active -= usize::from(*held == 0);
        self.total -= 1;
    }
}

#[derive(Debug, Default)]
pub struct Fairness {
    clients: Shares,
    applications: Shares,
}

impl Fairness {
    pub fn priority(&self, caller: Caller) -> Priority {
        if self.clients.is_light(caller.client) {
            Priority::LightClient
        } else if self.applications.is_light(caller.application) {
            Priority::LightApplication
        } else {
            Priority::Ordinary
        }
    }

    pub fn enter(&mut self, caller: Caller) {
        self.clients.enter(caller.client);
        self.applications.enter(caller.application);
    }

    pub fn leave(&mut self, caller: Caller) {
        self.clients.leave(caller.client);
        self.applications.leave(caller.application);
    }
}
