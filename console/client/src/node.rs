//! The routes of a node, one method each. No other file knows a path.
//!
//! A node of the previous release refuses what it does not know. Its `OpenAPI` document then decides whether it lacks
//! the feature. So a current node costs no extra request, and no cached answer outlives an upgrade.

mod change_sets;
mod cluster;
mod data;
mod history;
mod identity;
mod top;
mod waits;
mod watch;

use std::{pin::pin, time::Duration};

use hyper::{
    Method,
    body::Bytes,
    header::{CONTENT_TYPE, HeaderMap},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ringmaster_shared::{
    api::{
        feature::{DOCUMENT_PATH, Feature},
        procedure::HEADER_PROCEDURE,
    },
    id::NodeId,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

pub use self::{
    cluster::{EventMark, ObservationScope, Order},
    data::{BULK_PAGE, Condition, ListQuery, Mutation, PAGE_MAX},
    identity::Identity,
    watch::{Scope, Waited, WatchQuery},
};
use crate::{
    Consistency, Error, ErrorCode, ErrorKind, Result,
    connection::{ConnectError, Stream},
    http::{Request, Response, Transport},
};

/// For requests in which the node waits for other nodes. Longer than its own deadline, so that its error arrives first.
pub const PATIENT_TIMEOUT: Duration = Duration::from_secs(15);
/// After this time without a response, a client calls the function of `Client::reporting_silence`.
pub const REPORT_SILENCE_AFTER: Duration = Duration::from_secs(5);
/// Everything but unreserved characters is encoded, `/` included.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b':');

/// One node. Each method sends its request there, and to no other node.
#[derive(Debug, Clone, Copy)]
pub struct Node<'a> {
    pub(crate) transport: &'a Transport,
    pub(crate) address: &'a str,
    pub(crate) timeout: Duration,
    pub(crate) outlasts_waits: bool,
    pub(crate) consistency: Consistency,
    pub(crate) procedure: Option<&'a str>,
    pub(crate) expected: Identity<'a>,
    pub(crate) on_silence: Option<fn(&str)>,
}

impl<'a> Node<'a> {
    pub fn address(self) -> &'a str {
        self.address
    }

    /// Each request fails without effect if another node responds at the address.
    ///
    /// Status, members and cluster name their node. Any other request is preceded by one for the status.
    #[must_use]
    pub fn expecting(self, expected: Identity<'a>) -> Self {
        Self { expected, ..self }
    }

    /// Every running node answers it, whatever its state.
    pub async fn health(self) -> Result<()> {
        self.send(&get("/healthz")).await.map(drop)
    }

    /// The node's counters, as Prometheus reads them.
    pub async fn metrics(self) -> Result<String> {
        let response = self.send(&get("/metrics")).await?;
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// The URL and the headers of the WebSocket handshake for the live feed.
    pub fn feed(self) -> (String, HeaderMap) {
        (
            format!("ws://{}/ws", self.address),
            self.transport.headers(),
        )
    }

    /// A connection of its own, with TLS if the client uses it.
    pub async fn connect(self) -> Result<Box<dyn Stream>, ConnectError> {
        self.transport.connect(self.address).await
    }

    fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Reads a route whose response names its node and its cluster.
    async fn identified<T: DeserializeOwned>(
        self,
        path: &str,
        names: fn(&T) -> (&NodeId, &str),
    ) -> Result<T> {
        let request = get(path);
        let response = self.parse(&self.exchange(&request).await?)?;
        let (node, cluster) = names(&response);
        self.expected.check(self.address, node, cluster)?;
        Ok(response)
    }

    async fn check_identity(self) -> Result<()> {
        if self.expected != Identity::default() {
            // boxed, so that the futures of all other requests stay small
            Box::pin(self.status())
                .await
                .map_err(Error::without_effect)?;
        }
        Ok(())
    }

    async fn send(self, request: &Request) -> Result<Response> {
        self.check_identity().await?;
        self.exchange(request).await
    }

    async fn exchange(self, request: &Request) -> Result<Response> {
        if self.outlasts_waits && waits::waits_for_replicas(request) {
            return Box::pin(self.outlast(request)).await;
        }
        self.within_timeout(request).await
    }

    async fn within_timeout(self, request: &Request) -> Result<Response> {
        let mut response = pin!(self.transport.send(self.address, request, self.timeout));
        if let Some(report) = self.on_silence {
            match tokio::time::timeout(REPORT_SILENCE_AFTER, &mut response).await {
                Ok(response) => return response,
                Err(_) => report(self.address),
            }
        }
        response.await
    }

    fn parse<T: DeserializeOwned>(self, response: &Response) -> Result<T> {
        serde_json::from_slice(&response.body).map_err(|e| {
            Error::invalid_response(
                self.address,
                response.status,
                format!("unexpected answer: {e}"),
            )
        })
    }

    async fn call<T: DeserializeOwned>(self, request: Request) -> Result<T> {
        self.parse(&self.send(&request).await?)
    }

    async fn post<T: DeserializeOwned>(self, path: &str, body: &impl Serialize) -> Result<T> {
        let mut request = json(Method::POST, path, body)?;
        request
            .headers
            .extend(self.procedure.map(|id| (HEADER_PROCEDURE, id.to_owned())));
        self.call(request).await
    }

    /// The response to a request that uses `feature`, or [`ErrorKind::Unsupported`] if the node lacks it.
    pub async fn using<T>(self, feature: Feature, response: Result<T>) -> Result<T> {
        let error = match response {
            // any other response is of a node that understood the request, or is too busy for a second one
            Err(error)
                if error
                    .code()
                    .is_some_and(|code| code != ErrorCode::KeyNotFound)
                    && matches!(error.status(), Some(400 | 404 | 405)) =>
            {
                error
            }
            response => return response,
        };
        let document = self.call::<Value>(get(DOCUMENT_PATH)).await;
        if document.ok().and_then(|document| feature.is_in(&document)) != Some(false) {
            return Err(error);
        }
        let why = format!(
            "the node's version cannot {}; upgrade the node",
            feature.ability
        );
        Err(Error::new(ErrorKind::Unsupported, self.address, why))
    }
}

fn get(path: impl Into<String>) -> Request {
    Request {
        method: Method::GET,
        path: path.into(),
        headers: Vec::new(),
        body: Bytes::new(),
    }
}

fn json(method: Method, path: &str, body: &impl Serialize) -> Result<Request> {
    let body = serde_json::to_vec(body)
        .map_err(|e| Error::invalid(format!("cannot serialize the request: {e}")))?;
    Ok(Request {
        method,
        path: path.to_owned(),
        headers: vec![(CONTENT_TYPE.as_str(), "application/json".to_owned())],
        body: body.into(),
    })
}

fn path(route: &str, parameters: &[(&str, Option<impl AsRef<str>>)]) -> String {
    let given = parameters
        .iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", encode(value.as_ref()?.as_ref()))));
    format!("{route}?{}", given.collect::<Vec<_>>().join("&"))
}

/// Percent-encodes a key or a query value.
fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}
