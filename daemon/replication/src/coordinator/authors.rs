//! The clients of writes, for key history. Replicas never see them, so the coordinator notes them with the write's dot.

use std::{cell::RefCell, net::IpAddr};

use ringd_storage::journal::entry::{Authors, is_kept};
use ringmaster_shared::{
    api::top::ClientId,
    clock::Hlc,
    key::Key,
    version::{Presence, Record, Sibling},
};
use smol_str::SmolStr;

use super::{
    Inner, WriteRequest,
    protocol::{messages::ReplicaResponse, operation::WriteOperation, unresolved::DotState},
};

/// A [`ClientId`] that usually needs no allocation.
#[derive(Debug, Clone)]
pub struct Author {
    token: SmolStr,
    address: IpAddr,
    agent: SmolStr,
}

impl Author {
    pub(crate) fn of(client: &ClientId) -> Option<Self> {
        Some(Self {
            token: client.token.as_str().into(),
            address: client.address.parse().ok()?,
            agent: client.agent.as_str().into(),
        })
    }
}

tokio::task_local! {
    /// Of the writes that this task begins.
    pub static AUTHOR: RefCell<Option<Author>>;
}

pub fn set_author(token: &str, address: IpAddr, agent: &str) {
    let (token, agent) = (token.into(), agent.into());
    let _ = AUTHOR.try_with(|own| {
        own.replace(Some(Author {
            token,
            address,
            agent,
        }))
    });
}

/// For the [`AUTHOR`] of another task.
pub fn author() -> RefCell<Option<Author>> {
    AUTHOR.try_with(RefCell::clone).unwrap_or_default()
}

impl Inner {
    /// The client of this task, if history covers the key.
    pub(super) fn author_of(&self, key: &Key) -> Option<ClientId> {
        self.ctx.replica.store.journals().covering(key.as_str())?;
        let author = author().into_inner()?;
        Some(ClientId {
            token: author.token.into(),
            address: author.address.to_string(),
            agent: author.agent.into(),
        })
    }
}

/// What the driver gathers about a write whose clients are known.
pub struct Authorship {
    clients: Vec<ClientId>,
    /// What the key had; a value without a TTL if any replica reports one.
    old: Presence,
    /// What the write stores, as far as its request shows.
    new: Presence,
    pub hlc: Hlc,
}

impl Authorship {
    pub fn take_from(request: &mut WriteRequest) -> Option<Box<Self>> {
        let mut clients = std::mem::take(&mut request.authors);
        if clients.is_empty() {
            return None;
        }
        clients.sort_unstable();
        clients.dedup();
        let new = match &request.value {
            Some(value) if request.ttl.is_some() || value.deadline().is_some() => {
                Presence::Until(0)
            }
            _ if request.may_store_value() => Presence::Present,
            _ => Presence::Absent,
        };
        Some(Box::new(Self {
            clients,
            old: Presence::Absent,
            new,
            hlc: Hlc::default(),
        }))
    }

    pub fn observe(&mut self, response: &ReplicaResponse) {
        let found = match response {
            ReplicaResponse::Version(Some(version)) => version.presence,
            ReplicaResponse::Record(Some(record)) => record.presence(),
            ReplicaResponse::Promised(promise) => promise
                .record
                .as_ref()
                .map(Record::presence)
                .unwrap_or_default(),
            ReplicaResponse::ReadOnly { answer, .. }
            | ReplicaResponse::WithRound { answer, .. } => {
                return self.observe(answer);
            }
            _ => return,
        };
        if self.old != Presence::Present && found.has_value() {
            self.old = found;
        }
    }

    /// When the write has ended; `stored` is its record if it succeeded. `None` if no journal of a replica keeps it.
    pub fn finish(self, operation: &WriteOperation, stored: Option<&Record>) -> Option<Authors> {
        let (DotState::OnQuorum(dot) | DotState::Unresolved(dot) | DotState::Proposed(dot)) =
            operation.dot_state()?;
        let own = stored.and_then(|record| record.siblings.iter().find(|s| s.dot == dot));
        is_kept(self.old, own.map_or(self.new, Sibling::presence)).then(|| Authors {
            hlc: own.map_or(self.hlc, |own| own.hlc),
            dot,
            clients: self.clients,
            is_acknowledged: stored.is_some(),
        })
    }
}
