//! The sender of a request, for admission control and usage reports.

use std::net::IpAddr;

use ringmaster_shared::api::top::ClientId;

/// A client as its request names it; see [`ClientId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Client<'a> {
    pub token: &'a str,
    pub address: IpAddr,
    pub agent: &'a str,
}

impl Client<'_> {
    pub fn id(&self) -> ClientId {
        ClientId {
            token: self.token.to_owned(),
            address: self.address.to_string(),
            agent: self.agent.to_owned(),
        }
    }
}
