//! Configures a client.

use std::{path::PathBuf, sync::Arc, time::Duration};

use crate::{
    Client, Error, Result, endpoint,
    http::{Access, Names, Transport},
    node::PATIENT_TIMEOUT,
    retry::Retry,
    tls,
    token::Token,
};

const RETRY_FOR: Duration = Duration::from_secs(10);
const NAMES: Names = Names {
    program: "ringmaster-client",
    agent: "ringmaster-client",
    ca_file: "`ClientBuilder::ca_file`",
    token_file: "`ClientBuilder::token_file`",
};

/// Settings of a [`Client`]; see [`Client::builder`].
#[derive(Debug)]
#[must_use]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    access: Access,
    token: Option<Result<Token>>,
    timeout: Duration,
    retry_for: Duration,
}

impl Client {
    /// A client with the default settings. It connects when it sends its first request.
    ///
    /// An endpoint is `host:port`, or a URL with a port. `https://` before any endpoint means TLS for all.
    /// Name several nodes of one cluster, the nearest first.
    pub fn new(endpoints: impl IntoIterator<Item: AsRef<str>>) -> Result<Self> {
        Self::builder(endpoints).build()
    }

    /// For a client with TLS, a token or other time limits. The endpoints are those of [`Client::new`].
    pub fn builder(endpoints: impl IntoIterator<Item: AsRef<str>>) -> ClientBuilder {
        let endpoints = endpoints.into_iter();
        ClientBuilder {
            endpoints: endpoints.map(|text| text.as_ref().to_owned()).collect(),
            access: Access::default(),
            token: None,
            timeout: PATIENT_TIMEOUT,
            retry_for: RETRY_FOR,
        }
    }
}

impl ClientBuilder {
    /// Uses TLS, and trusts only the CAs in this PEM file. Without it, `https://` trusts the CAs of the system.
    ///
    /// The client reads the file again for each new connection. So a new CA needs no restart.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.access.ca_file = Some(path.into());
        self
    }

    /// Logs in with this token. A token is never sent without TLS.
    pub fn token(mut self, token: &str) -> Self {
        self.token = Some(Token::fixed(token));
        self
    }

    /// Logs in with the token in this file, which only its owner may read.
    ///
    /// When a node refuses the token, the client reads the file again. So a new token needs no restart.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        (self.token, self.access.token_file) = (None, Some(path.into()));
        self
    }

    /// How long one node may take for one request; by default 15 seconds.
    ///
    /// The default is longer than a node's own deadline. A write that times out has an unknown outcome.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// How long the client repeats a request that may succeed later; by default 10 seconds.
    ///
    /// An attempt that has begun runs to its end. With zero, the client asks each node at most once.
    pub fn retry_for(mut self, time: Duration) -> Self {
        self.retry_for = time;
        self
    }

    /// Checks the settings, and reads the files.
    pub fn build(mut self) -> Result<Client> {
        let mut addresses = Vec::new();
        for text in &self.endpoints {
            let parsed = if text.contains([',', ';']) {
                Err("name each endpoint separately".to_owned())
            } else {
                endpoint::parse(text)
            };
            let (address, https) =
                parsed.map_err(|why| Error::invalid(format!("endpoint {text:?}: {why}")))?;
            self.access.https |= https;
            addresses.push(address);
        }
        if addresses.is_empty() {
            return Err(Error::invalid("a client needs at least one endpoint"));
        }
        let token = self.token.transpose()?;
        let transport = Transport::new(self.access, token, NAMES, tls::provider())?;
        let mut client = Client::of(transport, &addresses, self.timeout);
        client.queues = Some(Arc::default());
        if !self.retry_for.is_zero() {
            client = client.asking_again();
        }
        Ok(client.with_retry(Retry::new(self.retry_for)))
    }
}
