//! Opens connections to nodes, with or without TLS, for the live feed and for requests that no URL library can send.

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

use crate::{error::NO_ANSWER, tls::Tls};

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub type ConnectError = Box<dyn StdError + Send + Sync>;

/// A connection, encrypted or not.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Connects to `host:port`.
pub async fn connect(endpoint: &str, tls: Option<&Tls>) -> Result<Box<dyn Stream>, ConnectError> {
    let connect = async {
        let tcp = TcpStream::connect(endpoint).await?;
        tcp.set_nodelay(true)?;
        let Some(tls) = tls else {
            return Ok::<Box<dyn Stream>, ConnectError>(Box::new(tcp));
        };
        Ok(Box::new(tls.connect(endpoint, tcp).await?))
    };
    let connected = timeout(CONNECT_TIMEOUT, connect).await;
    connected.map_err(|_| io::Error::new(ErrorKind::TimedOut, NO_ANSWER))?
}

pub fn is_timeout(error: &(dyn StdError + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    causes.any(|error| {
        let io = error.downcast_ref::<io::Error>();
        let http = error.downcast_ref::<reqwest::Error>();
        io.is_some_and(|error| error.kind() == ErrorKind::TimedOut)
            || http.is_some_and(reqwest::Error::is_timeout)
    })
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
