//! One keep-alive connection to a target, and the same operations in each protocol.
//!
//! The load shares the processors with the servers. So a client reads each response whole, but decodes only
//! what the next request needs.

use std::{fmt::Write, time::Duration};

use anyhow::{Context, bail};
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request, Response, StatusCode, body::Bytes, client::conn::http1, http::request::Builder,
};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::{access::Access, etcd, failures::code_of, resp};

/// Keys of a batch: the most that a transaction of etcd takes by default.
pub const BATCH: u64 = 128;
/// Of writes with a `ttl`, and of leases. Nothing expires during a run.
pub const TTL_SECONDS: i64 = 3600;
const ATTEMPTS: usize = 100;
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// The REST API of `ringd`, which the echo server supports too.
    Ring,
    /// gRPC, as etcd's own clients speak it.
    Etcd,
    /// The JSON gateway of etcd v3: keys and values in base64.
    EtcdJson,
    /// RESP, with `WAITAOF` after each write.
    Valkey,
    /// RESP without it.
    Resp,
}

impl Protocol {
    pub fn is_resp(self) -> bool {
        matches!(self, Self::Valkey | Self::Resp)
    }
}

/// A system under test.
#[derive(Clone)]
pub struct Target {
    pub name: String,
    /// Connections are spread evenly over these.
    pub addresses: Vec<String>,
    pub protocol: Protocol,
    pub pids: Vec<u32>,
    /// How to connect, if the target enforces access.
    pub access: Option<Access>,
}

pub enum Operation {
    Get(String),
    Put(String),
    /// A write that expires. The lease matters only to etcd.
    PutExpiring(String, Lease),
    /// A write on the condition that the key has no value.
    Create(String),
    DeleteAll(Vec<String>),
    GetAll(Vec<String>),
    /// Reads from all replicas.
    GetAllEverywhere(Vec<String>),
    PutAll(Vec<String>),
    PutAllUntil(Vec<String>, Timestamp),
    /// Reads a counter, and writes the next number on the condition that it has not changed. In RESP, `INCR`.
    Increment(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lease {
    /// Granted for this write, so that the key has a deadline of its own.
    Own,
    /// Granted once for the connection; all its keys expire together.
    Shared,
}

impl Operation {
    pub fn keys(&self) -> usize {
        match self {
            Self::GetAll(keys) | Self::GetAllEverywhere(keys) | Self::PutAll(keys) => keys.len(),
            _ => 1,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The condition did not hold, and nothing was written.
    Conflict,
    /// With this code, for one key at least. A write may have been stored.
    Failed(String),
}

impl Outcome {
    pub fn done_if(is_done: bool, code: impl FnOnce() -> String) -> Self {
        if is_done {
            Self::Done
        } else {
            Self::Failed(code())
        }
    }

    fn of(response: &Response<Bytes>) -> Self {
        Self::done_if(response.status().is_success(), || code_of(response))
    }
}

pub type Connection = http1::SendRequest<Full<Bytes>>;

pub struct Client {
    wire: Wire,
    /// What it writes.
    pub value: String,
}

enum Wire {
    Ring(Ring),
    Etcd(etcd::grpc::Client),
    EtcdJson(Connection, String),
    Resp(resp::Client),
}

impl Client {
    /// Connection number `n`, which writes values of this size.
    pub async fn connect(target: &Target, n: usize, value_bytes: usize) -> anyhow::Result<Self> {
        let address = target.addresses[n % target.addresses.len()].clone();
        let wire = match target.protocol {
            Protocol::Ring => Wire::Ring(Ring {
                connection: connect(&address, target.access.as_ref()).await?,
                address,
                access: target.access.clone(),
            }),
            Protocol::EtcdJson => Wire::EtcdJson(connect(&address, None).await?, address),
            Protocol::Valkey | Protocol::Resp => {
                Wire::Resp(resp::Client::connect(&address, target.protocol).await?)
            }
            Protocol::Etcd => Wire::Etcd(etcd::grpc::Client::connect(&address).await?),
        };
        let value = "x".repeat(value_bytes);
        Ok(Self { wire, value })
    }

    pub async fn send(&mut self, operation: &Operation) -> anyhow::Result<Outcome> {
        match &mut self.wire {
            Wire::Ring(ring) => ring.send(operation, &self.value).await,
            Wire::Etcd(client) => client.send(operation, &self.value).await,
            Wire::Resp(client) => client.send(operation, &self.value).await,
            Wire::EtcdJson(connection, address) => {
                let request = etcd::request(address, operation, &self.value)?;
                let response = exchange(connection, request).await?;
                Ok(Outcome::of(&response))
            }
        }
    }

    /// For requests that prepare a measurement, and may be repeated.
    pub async fn send_until_done(&mut self, operation: &Operation) -> anyhow::Result<()> {
        let mut outcome = Outcome::Done;
        for _ in 0..ATTEMPTS {
            outcome = self.send(operation).await?;
            if outcome == Outcome::Done {
                return Ok(());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        bail!("a request failed {ATTEMPTS} times: {outcome:?}")
    }

    /// The value of a counter; 0 if it is absent.
    pub async fn counter(&mut self, key: &str) -> anyhow::Result<u64> {
        let value = match &mut self.wire {
            Wire::Ring(ring) => ring.counter(key).await?.ok().map(|(value, _)| value),
            Wire::Etcd(client) => client.counter(key).await.ok().map(|(value, _)| value),
            Wire::Resp(client) => client.counter(key).await?,
            Wire::EtcdJson(..) => None,
        };
        value.with_context(|| format!("cannot read the counter {key}"))
    }
}

struct Ring {
    connection: Connection,
    address: String,
    access: Option<Access>,
}

impl Ring {
    async fn send(&mut self, operation: &Operation, value: &str) -> anyhow::Result<Outcome> {
        let body = || format!(r#"{{"value":"{value}"}}"#);
        let (request, body) = match operation {
            Operation::Get(key) => (self.to_key(Method::GET, key), String::new()),
            Operation::Put(key) => (self.to_key(Method::PUT, key), body()),
            Operation::PutExpiring(key, _) => {
                let body = format!(r#"{{"value":"{value}","ttl":{TTL_SECONDS}}}"#);
                (self.to_key(Method::PUT, key), body)
            }
            Operation::Create(key) => {
                let request = self.to_key(Method::PUT, key);
                (request.header("if-none-match", "*"), body())
            }
            Operation::GetAll(keys) => return self.get_all("", keys).await,
            Operation::GetAllEverywhere(keys) => {
                return self.get_all("?consistency=all", keys).await;
            }
            Operation::PutAll(keys) => return self.put_all(keys, value, "").await,
            Operation::PutAllUntil(keys, deadline) => {
                let field = format!(r#","expires_at":"{deadline:.3}""#);
                return self.put_all(keys, value, &field).await;
            }
            Operation::DeleteAll(keys) => return self.delete_all(keys).await,
            Operation::Increment(key) => return self.increment(key).await,
        };
        let response = self.exchange(request, body).await?;
        Ok(Outcome::of(&response))
    }

    async fn get_all(&mut self, query: &str, keys: &[String]) -> anyhow::Result<Outcome> {
        let body = format!(r#"{{"keys":["{}"]}}"#, keys.join(r#"",""#));
        self.batch(&format!("get{query}"), body).await
    }

    /// `more`: further fields of each entry, with a leading comma.
    async fn put_all(
        &mut self,
        keys: &[String],
        value: &str,
        more: &str,
    ) -> anyhow::Result<Outcome> {
        let mut body = String::from(r#"{"entries":["#);
        for (n, key) in keys.iter().enumerate() {
            let comma = if n == 0 { "" } else { "," };
            write!(body, r#"{comma}{{"key":"{key}","value":"{value}"{more}}}"#)?;
        }
        self.batch("put", body + "]}").await
    }

    async fn delete_all(&mut self, keys: &[String]) -> anyhow::Result<Outcome> {
        let entries = keys.join(r#""},{"key":""#);
        let body = format!(r#"{{"entries":[{{"key":"{entries}"}}]}}"#);
        self.batch("delete", body).await
    }

    async fn batch(&mut self, route: &str, body: String) -> anyhow::Result<Outcome> {
        #[derive(Deserialize)]
        struct Totals {
            failed: usize,
        }
        let request = self.request(Method::POST, format!("/api/v1/batch/{route}"));
        let response = self.exchange(request, body).await?;
        let body = response.body();
        // the usual end of the response saves parsing the results
        let is_done = body.ends_with(br#""failed":0}"#)
            || serde_json::from_slice(body).is_ok_and(|totals: Totals| totals.failed == 0);
        Ok(Outcome::done_if(is_done, || code_of(&response)))
    }

    /// The value, and its context unless the key is absent; or the code of a failed read.
    async fn counter(
        &mut self,
        key: &str,
    ) -> anyhow::Result<Result<(u64, Option<String>), String>> {
        #[derive(Deserialize)]
        struct Found {
            value: u64,
            context: String,
        }
        let request = self.to_key(Method::GET, key);
        let response = self.exchange(request, String::new()).await?;
        Ok(match response.status() {
            StatusCode::OK => {
                let found: Found = serde_json::from_slice(response.body())?;
                Ok((found.value, Some(found.context)))
            }
            StatusCode::NOT_FOUND => Ok((0, None)),
            _ => Err(code_of(&response)),
        })
    }

    async fn increment(&mut self, key: &str) -> anyhow::Result<Outcome> {
        let (value, context) = match self.counter(key).await? {
            Ok(counter) => counter,
            Err(code) => return Ok(Outcome::Failed(code)),
        };
        let request = self.to_key(Method::PUT, key);
        let request = match context {
            Some(context) => request.header("if-match", format!("\"{context}\"")),
            None => request.header("if-none-match", "*"),
        };
        let body = format!(r#"{{"value":{}}}"#, value + 1);
        let response = self.exchange(request, body).await?;
        Ok(match response.status() {
            StatusCode::PRECONDITION_FAILED | StatusCode::CONFLICT => Outcome::Conflict,
            _ => Outcome::of(&response),
        })
    }

    fn to_key(&self, method: Method, key: &str) -> Builder {
        self.request(method, format!("/api/v1/data/{key}"))
    }

    fn request(&self, method: Method, path: String) -> Builder {
        let request = Request::builder().method(method).uri(path);
        let request = request.header("host", &self.address);
        match &self.access {
            Some(access) => request.header("authorization", &access.authorization),
            None => request,
        }
    }

    async fn exchange(
        &mut self,
        mut request: Builder,
        body: String,
    ) -> anyhow::Result<Response<Bytes>> {
        if !body.is_empty() {
            request = request.header("content-type", "application/json");
        }
        exchange(&mut self.connection, request.body(Full::from(body))?).await
    }
}

pub async fn exchange(
    connection: &mut Connection,
    request: Request<Full<Bytes>>,
) -> anyhow::Result<Response<Bytes>> {
    connection.ready().await?;
    let (head, body) = connection.send_request(request).await?.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}

pub async fn connect(address: &str, access: Option<&Access>) -> anyhow::Result<Connection> {
    let stream = TcpStream::connect(address)
        .await
        .with_context(|| format!("cannot reach {address}"))?;
    stream.set_nodelay(true)?;
    match access {
        Some(access) => start(access.encrypt(stream).await?).await,
        None => start(stream).await,
    }
}

async fn start(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> anyhow::Result<Connection> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}
