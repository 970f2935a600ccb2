//! Why a request of this console failed, as far as the doctor's advice depends on it.

use ringmaster_client::Error as ClientError;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureCause {
    /// The process may exist and hang. One that has ended refuses the connection.
    Timeout,
    /// The node refuses the console's token.
    Token,
    /// The console refuses the node's certificate.
    Certificate,
    /// The node requires TLS, and the console does not use it.
    NoTls,
    /// Any other cause, also one in a bundle of a later release.
    #[serde(other)]
    Other,
}

impl FailureCause {
    /// What is wrong and what to do, if the node runs and the console's access is the cause.
    pub fn of_access(self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Self::Token => (
                "This console has no token that the nodes accept",
                "Give the console a valid token with --token-file.",
            ),
            Self::Certificate => (
                "This console does not trust the nodes' certificates",
                "Give it the CA of the cluster with --ca-file, and use a name that is in the certificates.",
            ),
            Self::NoTls => (
                "The nodes require TLS",
                "Give the console the CA of the cluster with --ca-file, and a token with --token-file.",
            ),
            Self::Timeout | Self::Other => return None,
        })
    }

    pub fn of(error: &ClientError) -> Self {
        if error.is_timeout() {
            Self::Timeout
        } else if error.status() == Some(401) {
            Self::Token
        } else if error.is_bad_certificate() {
            Self::Certificate
        } else if crate::cluster::messages::failure_cause(error.why()) == Self::NoTls {
            Self::NoTls
        } else {
            Self::Other
        }
    }
}
