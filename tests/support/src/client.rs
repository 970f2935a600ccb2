//! HTTP client of a node.

use std::time::Duration;

use anyhow::Context;
use reqwest::{Client, ClientBuilder, Method, RequestBuilder, Response, header::HeaderMap};
use ringmaster_shared::{
    api::{
        HEADER_REQUEST_ID,
        admin::EventsResponse,
        data::{BATCH_MAX, BatchResponse, ReadResponse},
        health::StatusResponse,
        membership::MembersResponse,
        ring::RingResponse,
    },
    error::ErrorBody,
    event::{Event, EventCode},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

use crate::redis::Redis;

/// Longer than the timeouts of the nodes.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Shorter than every `limits.header_timeout` that a test sets. A request would fail if the node
/// closed the idle connection at that moment.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Api {
    http: Client,
    base: String,
    /// The address of the node's Redis port.
    pub(crate) redis: Option<String>,
    pub(crate) patience: Option<Duration>,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Reply {
    pub async fn read(response: Response) -> reqwest::Result<Self> {
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let body = response.bytes().await?.to_vec();
        Ok(Self {
            status,
            headers,
            body,
        })
    }

    pub fn json<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        serde_json::from_slice(&self.body)
            .with_context(|| format!("status {}: {}", self.status, self.text()))
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The error body. Panics unless it is complete and matches the status.
    pub fn error(&self) -> ErrorBody {
        let error: ErrorBody = self.json().expect("an error body");
        assert_eq!(self.status, error.code.http_status(), "{error:?}");
        assert!(!error.error.is_empty(), "{error:?}");
        let id = self.headers.get(HEADER_REQUEST_ID);
        let id = id.and_then(|id| id.to_str().ok()).unwrap_or_default();
        assert!(
            !id.is_empty() && error.request_id == id,
            "the request ID is {id:?} in the header and {:?} in the body",
            error.request_id
        );
        error
    }
}

/// A client for all nodes of a test.
pub fn http() -> Client {
    // reading the certificates of the system takes longer than many a test
    let client = builder().tls_certs_only([]);
    client.build().expect("a client")
}

pub fn builder() -> ClientBuilder {
    // fails if another test has set it already
    let _ = provider().install_default();
    Client::builder()
        .no_proxy()
        .timeout(TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
}

pub fn provider() -> CryptoProvider {
    #[expect(deprecated, reason = "as the daemon")]
    ring::default_provider()
}

impl Api {
    pub fn new(http: Client, port: u16) -> Self {
        Self::at(http, &format!("localhost:{port}"))
    }

    /// With TLS.
    pub fn secure(http: Client, port: u16) -> Self {
        Self::secure_at(http, &format!("localhost:{port}"))
    }

    pub fn secure_at(http: Client, address: &str) -> Self {
        let base = format!("https://{address}");
        Self {
            http,
            base,
            redis: None,
            patience: None,
        }
    }

    /// `address` is `host:port`.
    pub fn at(http: Client, address: &str) -> Self {
        let base = format!("http://{address}");
        Self {
            http,
            base,
            redis: None,
            patience: None,
        }
    }

    /// A new connection to the node's Redis port, without TLS.
    pub async fn redis(&self) -> anyhow::Result<Redis> {
        Redis::connect(self.redis.as_ref().expect("the node has a Redis port")).await
    }

    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.base));
        self.patience
            .into_iter()
            .fold(request, RequestBuilder::timeout)
    }

    /// A client that closes its connection if it has no response after this time.
    #[must_use]
    pub fn impatient(mut self, patience: Duration) -> Self {
        self.patience = Some(patience);
        self
    }

    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> reqwest::Result<Reply> {
        self.send_with(method, path, &[], body).await
    }

    pub async fn send_with(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<&Value>,
    ) -> reqwest::Result<Reply> {
        let mut request = self.request(method, path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        let response = request.send().await?;
        Reply::read(response).await
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let reply = self.send(Method::GET, path, None).await?;
        anyhow::ensure!(reply.status == 200, "{path}: {}", reply.text());
        reply.json()
    }

    pub async fn status(&self) -> anyhow::Result<StatusResponse> {
        self.get("/api/v1/status").await
    }

    pub async fn members(&self) -> anyhow::Result<MembersResponse> {
        self.get("/gossip/members").await
    }

    pub async fn ring(&self) -> anyhow::Result<RingResponse> {
        self.get("/api/v1/ring").await
    }

    /// The sum of a metric over its labels.
    pub async fn metric_sum(&self, name: &str) -> anyhow::Result<f64> {
        let text = self.send(Method::GET, "/metrics", None).await?.text();
        let is_sample = |line: &&str| line.split(['{', ' ']).next() == Some(name);
        let samples = text.lines().filter(is_sample);
        let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        let sum = values.reduce(|sum, value| sum + value);
        sum.with_context(|| format!("no metric {name}"))
    }

    /// The events with one of these codes that the node has reported.
    pub async fn events(&self, codes: &[EventCode]) -> anyhow::Result<Vec<Event>> {
        let mut page: EventsResponse = self.get("/api/v1/events?limit=1000").await?;
        page.events.retain(|event| codes.contains(&event.code));
        Ok(page.events)
    }

    /// `key` must need no URL encoding.
    pub async fn put(&self, key: &str, value: &Value) -> reqwest::Result<Reply> {
        let path = format!("/api/v1/data/{key}");
        let body = json!({ "value": value });
        self.send(Method::PUT, &path, Some(&body)).await
    }

    /// Writes the value 1, which lives for so many seconds.
    pub async fn put_expiring(&self, key: &str, ttl: u64) -> reqwest::Result<Reply> {
        let path = format!("/api/v1/data/{key}");
        let body = json!({ "value": 1, "ttl": ttl });
        self.send(Method::PUT, &path, Some(&body)).await
    }

    pub async fn read(&self, key: &str) -> reqwest::Result<Reply> {
        let path = format!("/api/v1/data/{key}");
        self.send(Method::GET, &path, None).await
    }

    /// Reads many values in few requests; `None` for keys that do not exist.
    pub async fn values(&self, keys: &[String]) -> anyhow::Result<Vec<Option<Value>>> {
        let mut values = Vec::with_capacity(keys.len());
        for keys in keys.chunks(BATCH_MAX) {
            let body = json!({ "keys": keys });
            let reply = self.send(Method::POST, "/api/v1/batch/get", Some(&body));
            for result in reply.await?.json::<BatchResponse>()?.results {
                let answer = result.answer.to_value();
                values.push(match result.status {
                    200 => Some(answer["value"].clone()),
                    404 => None,
                    _ => anyhow::bail!("reading {}: {answer}", result.key),
                });
            }
        }
        Ok(values)
    }

    /// Reads a value; `None` if the key does not exist.
    pub async fn value(&self, key: &str) -> anyhow::Result<Option<Value>> {
        let reply = self.read(key).await?;
        match reply.status {
            200 => Ok(Some(reply.json::<ReadResponse>()?.value.to_value())),
            404 => Ok(None),
            _ => anyhow::bail!("reading {key}: {}", reply.text()),
        }
    }
}
