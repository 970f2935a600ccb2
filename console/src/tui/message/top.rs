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
    Load(Result<TopResponse, Failure>),
    Sizes(Result<SizesResponse, Failure>),
    Locks(Result<Locks, Failure>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The release of the node lacks the route.
    Unsupported,
    Other(String),
}

impl Request {
    pub async fn send(&self, client: &Client, endpoint: &str) -> Answer {
        let node = client.node(endpoint);
        match self {
            Self::Load(query) => Answer::Load(node.top(query).await.map_err(Into::into)),
            Self::Sizes(prefix) => {
                Answer::Sizes(node.sizes(prefix, ROWS).await.map_err(Into::into))
            }
            Self::Locks(prefix) => Answer::Locks(
                Locks::read(client, endpoint, prefix)
                    .await
                    .map_err(Into::into),
            ),
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        if error.is_unsupported() {
            Self::Unsupported
        } else {
            Self::Other(error.why().to_owned())
        }
    }
}
