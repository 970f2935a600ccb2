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
    /// Any other cause, also one in a bundle of a later release.
    #[serde(other)]
    Other,
}

impl FailureCause {
    pub fn of(error: &ClientError) -> Self {
        if error.is_timeout() {
            Self::Timeout
        } else if error.status() == Some(401) {
            Self::Token
        } else if error.is_bad_certificate() {
            Self::Certificate
        } else {
            Self::Other
        }
    }
}
