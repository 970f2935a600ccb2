//! The requests of the top screen, and their answers.

use ringmaster_client::{Client, Error as ClientError};
pub use ringmaster_ops::{cluster::locks::Locks, collect::holders::LOCKS_MAX};
use ringmaster_shared::api::{
    contents::SizesResponse,
    top::{TopQuery, TopResponse},
};

/// Rows of each list.
pub const ROWS: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Load(TopQuery),
    /// Below this prefix.
    Sizes(String),
    Locks(String),
}

#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    Load(Result<TopResponse, String>),
    Sizes(Result<SizesResponse, String>),
    Locks(Result<Locks, String>),
}

impl Request {
    pub async fn send(&self, client: &Client, endpoint: &str) -> Answer {
        let node = client.node(endpoint);
        let why = |error: ClientError| error.why().to_owned();
        match self {
            Self::Load(query) => Answer::Load(node.top(query).await.map_err(why)),
            Self::Sizes(prefix) => Answer::Sizes(node.sizes(prefix, ROWS).await.map_err(why)),
            Self::Locks(prefix) => {
                Answer::Locks(Locks::read(client, endpoint, prefix).await.map_err(why))
            }
        }
    }
}
