//! Opens connections to nodes, with or without TLS, for the live feed, and explains why one has failed.

use std::{
    error::Error as StdError,
    io::{self, ErrorKind},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};

use crate::{endpoint::split_path, error::NO_ANSWER, tls::Tls};

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub type ConnectError = Box<dyn StdError + Send + Sync>;

/// A connection, encrypted or not.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Connects to `host:port`.
pub async fn connect(endpoint: &str, tls: Option<&Tls>) -> Result<Box<dyn Stream>, ConnectError> {
    let connect = async {
        let tcp = TcpStream::connect(split_path(endpoint).0).await?;
        tcp.set_nodelay(true)?;
        let Some(tls) = tls else {
            return Ok::<Box<dyn Stream>, ConnectError>(Box::new(tcp));
        };
        Ok(Box::new(tls.connect(endpoint, tcp).await?))
    };
    within_connect_timeout(connect).await
}

pub async fn within_connect_timeout<T>(
    connect: impl Future<Output = Result<T, ConnectError>>,
) -> Result<T, ConnectError> {
    let connected = timeout(CONNECT_TIMEOUT, connect).await;
    connected.map_err(|_| io::Error::new(ErrorKind::TimedOut, NO_ANSWER))?
}

pub fn is_timeout(error: &(dyn StdError + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == ErrorKind::TimedOut)
}

/// Why a connection or an exchange failed.
pub fn reason(error: &(dyn StdError + 'static)) -> String {
    if is_timeout(error) {
        NO_ANSWER.to_owned()
    } else {
        innermost(error)
    }
}

/// The last cause of an error, which says what happened ("connection refused").
pub fn innermost(error: &dyn StdError) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    let text = last.to_string();
    match text.split_once(" (os error") {
        Some((plain, _)) => plain.to_lowercase(),
        None => text,
    }
}
