//! The result of a verb.
use ringmaster_client::Error as ClientError;

use crate::exit::Exit;

/// An error of a node or the network, or any other.
pub(super) enum Failure {
    Client(ClientError),
    Other(anyhow::Error),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Other(error)
    }
}

pub(super) type Outcome = Result<Exit, Failure>;
