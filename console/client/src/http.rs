//! One request to one node. Each has a deadline, and each response a size limit.

use std::{error::Error as StdError, future::ready, path::PathBuf, sync::Arc, time::Duration};

use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::{
    Method,
    body::Bytes,
    header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue, RETRY_AFTER, USER_AGENT},
};
use ringmaster_shared::{
    api::{HEADER_CONSOLE, HEADER_ENCODED_SLASH},
    error::ErrorCode,
    key::KEY_MAX_BYTES,
};
use tokio::time::{Instant, timeout};
use tokio_rustls::rustls::crypto::CryptoProvider;

use crate::{
    Error, ErrorKind, Outcome, Result,
    connection::{self, ConnectError, Stream, innermost, is_timeout},
    pool::{self, Body, Pools, SendError},
    tls::{self, Tls},
    token::Token,
};

/// Far more than a batch or a key with all its siblings.
pub const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// What a URL can hold; far more than any key needs.
const PATH_BYTES_MAX: usize = 60_000;

/// How the nodes of one cluster are reached. The default is without TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// The only CA to trust. Its presence means TLS.
    pub ca_file: Option<PathBuf>,
    /// TLS also without a CA file: the CAs of the system are trusted.
    pub https: bool,
    /// A token is never sent without TLS.
    pub token_file: Option<PathBuf>,
    /// For the commands that the console prints: the flags that name this cluster, if it has a name.
    pub named_by: Option<String>,
    /// Those commands must not change it.
    pub is_read_only: bool,
}

impl Access {
    pub fn uses_tls(&self) -> bool {
        self.https || self.ca_file.is_some()
    }
}

/// What messages call the program and its settings.
#[derive(Debug, Clone, Copy)]
pub struct Names {
    pub program: &'static str,
    /// In the `User-Agent`.
    pub agent: &'static str,
    pub ca_file: &'static str,
    pub token_file: &'static str,
}

#[derive(Debug, Clone)]
pub struct Request {
    pub method: Method,
    pub path: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
}

/// A response with a status of success.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// The connections to all nodes.
#[derive(Debug)]
pub struct Transport {
    pools: Pools,
    tls: Option<Tls>,
    token: Option<Token>,
    access: Access,
    names: Names,
}

impl Transport {
    /// Reads the files. Without `token`, the one in the file of `access` is used.
    pub fn new(
        access: Access,
        token: Option<Token>,
        names: Names,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self> {
        let file = access.token_file.as_deref().filter(|_| token.is_none());
        if (token.is_some() || file.is_some()) && !access.uses_tls() {
            let place = file.map_or_else(String::new, |file| format!(" in {}", file.display()));
            return Err(Error::invalid(format!(
                "the token{place} is not sent without TLS: name the CA with {}, or write https:// before the endpoint",
                names.ca_file
            )));
        }
        let token = file.map(Token::from_file).transpose()?.or(token);
        let unusable = |error: anyhow::Error| Error::invalid(format!("{error:#}"));
        let new_tls = || Tls::new(access.ca_file.as_deref(), names.ca_file, provider.clone());
        let tls = access
            .uses_tls()
            .then(new_tls)
            .transpose()
            .map_err(unusable)?;
        let config = tls
            .as_ref()
            .map_or_else(|| Tls::unused(provider), |tls| Ok(tls.config()));
        Ok(Self {
            pools: Pools::new(config.map_err(unusable)?),
            tls,
            token,
            access,
            names,
        })
    }

    pub fn access(&self) -> &Access {
        &self.access
    }

    pub async fn connect(&self, address: &str) -> Result<Box<dyn Stream>, ConnectError> {
        connection::connect(address, self.tls.as_ref()).await
    }

    /// Uses none of the connections again that are as old as a request sent at this time.
    pub fn drop_idle(&self, sent: Instant) {
        self.pools.replace(sent);
    }

    /// The headers of every request.
    pub fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(HEADER_CONSOLE, HeaderValue::from_static("1"));
        headers.extend(
            self.token
                .as_ref()
                .map(|token| (AUTHORIZATION, token.header())),
        );
        headers
    }

    pub async fn send(
        &self,
        address: &str,
        request: &Request,
        deadline: Duration,
    ) -> Result<Response> {
        let read = |response| collect(address, response);
        self.send_and(address, request, deadline, read).await
    }

    /// For a response without an end. The deadline is that of its head, and the caller limits the body.
    pub async fn open(&self, address: &str, request: &Request, deadline: Duration) -> Result<Body> {
        let read = |response: hyper::Response<Body>| ready(Ok(response.into_body()));
        self.send_and(address, request, deadline, read).await
    }

    /// A request whose token was refused had no effect, and is sent again if the token's file has a new one.
    async fn send_and<T, F: Future<Output = Result<T>>>(
        &self,
        address: &str,
        request: &Request,
        deadline: Duration,
        read: impl Fn(hyper::Response<Body>) -> F,
    ) -> Result<T> {
        let read = &read;
        let exchange = |headers| async move {
            let response = self.exchange(address, request, headers).await?;
            if response.status().is_success() {
                return read(response).await;
            }
            let refusal = collect(address, response).await?;
            let seconds = refusal.headers.get(RETRY_AFTER);
            let seconds = seconds.and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
            let error = Error::of_response(address, refusal.status, &refusal.body);
            Err(error.with_retry_after(seconds.map(|seconds| Duration::from_secs(seconds.into()))))
        };
        let send = |headers| async move {
            let response = timeout(deadline, exchange(headers)).await;
            response.unwrap_or_else(|_| Err(Error::timeout(address, Outcome::Unknown)))
        };
        let headers = self.headers();
        let used = headers.get(AUTHORIZATION).cloned();
        let mut response = send(headers).await;
        let status = response.as_ref().err().and_then(Error::status);
        if status == Some(ErrorCode::NotAuthenticated.http_status())
            && let Some((token, used)) = self.token.as_ref().zip(used)
            && token.replace(&used)
        {
            response = send(self.headers()).await;
        }
        response.map_err(|error| self.with_advice(error))
    }

    fn with_advice(&self, error: Error) -> Error {
        let Names {
            program,
            ca_file,
            token_file,
            ..
        } = self.names;
        match error.code() {
            Some(ErrorCode::NotAllowed) if self.tls.is_none() => {
                error.with_advice(&format!("give that CA to {program} with {ca_file}"))
            }
            Some(ErrorCode::NotAuthenticated) if self.token.is_none() => {
                error.with_advice(&format!("{program} reads it from {token_file}"))
            }
            _ => error,
        }
    }

    async fn exchange(
        &self,
        address: &str,
        request: &Request,
        headers: HeaderMap,
    ) -> Result<hyper::Response<Body>> {
        if request.path.len() > PATH_BYTES_MAX {
            return Err(Error::invalid(format!(
                "a key has at most {KEY_MAX_BYTES} bytes"
            )));
        }
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let agent = format!("{}/{}", self.names.agent, env!("CARGO_PKG_VERSION"));
        let mut built = hyper::Request::builder()
            .method(&request.method)
            .uri(format!("{scheme}://{address}{}", request.path))
            .header(USER_AGENT, agent);
        if request
            .path
            .split('?')
            .take(1)
            .any(|path| path.contains("%2F"))
        {
            built = built.header(HEADER_ENCODED_SLASH, "1");
        }
        for (name, value) in &request.headers {
            let value = HeaderValue::from_str(value);
            let value = value.map_err(|_| {
                Error::invalid(format!("the header {name} cannot have control characters"))
            })?;
            built = built.header(*name, value);
        }
        let not_sent =
            |error: &(dyn StdError + 'static)| unreachable(address, error, Outcome::NotStored);
        let mut built = built.body(request.body.clone()).map_err(|e| not_sent(&e))?;
        built.headers_mut().extend(headers);
        built
            .headers_mut()
            .entry(ACCEPT)
            .or_insert(HeaderValue::from_static("*/*"));
        // following a redirect would resolve the keys `.` and `..`, which a node takes literally
        let is_literal = built
            .uri()
            .path()
            .split('/')
            .any(|part| matches!(part, "%2E" | "%2E%2E"));
        let pool = self.pools.current();
        let sent = if is_literal {
            pool.send(built).await
        } else {
            pool::send_following(pool.as_ref(), built).await
        };
        sent.map_err(|error| match error {
            SendError::Interrupted(e) => unreachable(address, &*e, Outcome::Unknown),
            SendError::NotSent(e) => {
                match self.tls.as_ref().and_then(|tls| tls.explain(address, &*e)) {
                    Some(why) => Error::tls(address, why, tls::is_bad_certificate(&*e)),
                    None => not_sent(&*e),
                }
            }
        })
    }
}

fn unreachable(address: &str, error: &(dyn StdError + 'static), outcome: Outcome) -> Error {
    if is_timeout(error) {
        return Error::timeout(address, outcome);
    }
    Error::new(ErrorKind::Unreachable, address, innermost(error)).with_outcome(outcome)
}

/// Reads a whole response.
async fn collect(address: &str, response: hyper::Response<Body>) -> Result<Response> {
    let (head, body) = response.into_parts();
    let status = head.status.as_u16();
    match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
        Ok(body) => Ok(Response {
            status,
            headers: head.headers,
            body: body.to_bytes(),
        }),
        Err(e) if e.is::<LengthLimitError>() => Err(Error::invalid_response(
            address,
            status,
            "the answer is too large",
        )),
        Err(e) => Err(unreachable(address, e.as_ref(), Outcome::Unknown)),
    }
}
