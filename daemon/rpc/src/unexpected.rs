//! A response of another type than the request calls for is an error, never a panic.

use thiserror::Error;

#[derive(Debug, Clone, Copy, Error)]
#[error("unexpected response")]
pub struct UnexpectedResponse;

impl From<UnexpectedResponse> for String {
    fn from(error: UnexpectedResponse) -> Self {
        error.to_string()
    }
}

/// Maps the result of a call to the content of one type of response. Any other becomes an [`UnexpectedResponse`].
#[macro_export]
macro_rules! expect_response {
    ($result:expr, $expected:pat => $content:expr) => {
        match $result {
            Ok($expected) => Ok($content),
            Ok(_) => Err($crate::UnexpectedResponse.into()),
            Err(error) => Err(error),
        }
    };
}
