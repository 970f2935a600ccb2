//! The calls of etcd's `KV`, `Lease` and `Watch` services that the benchmark needs.

use anyhow::{Context, bail, ensure};
use futures_util::{StreamExt, stream};
use hyper::http::uri::PathAndQuery;
use prost::Message;
use tonic::{
    Code, Request, Streaming,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::client::{Lease, Operation, Outcome, TTL_SECONDS};

/// `Compare.CompareTarget.MOD`
const MOD_REVISION: i32 = 2;

/// `etcdserverpb.PutRequest`
#[derive(Clone, PartialEq, Message)]
struct Put {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
    /// 0 for none.
    #[prost(int64, tag = "3")]
    lease: i64,
}

/// `etcdserverpb.LeaseGrantRequest`
#[derive(Clone, PartialEq, Message)]
struct Grant {
    #[prost(int64, tag = "1")]
    ttl: i64,
}

/// `etcdserverpb.LeaseGrantResponse`
#[derive(Clone, PartialEq, Message)]
struct Granted {
    #[prost(int64, tag = "2")]
    id: i64,
}

/// `etcdserverpb.PutResponse`, of which nothing is needed.
#[derive(Clone, PartialEq, Message)]
struct PutDone {}

/// `etcdserverpb.RangeRequest`. Reads are linearizable unless the request says otherwise.
#[derive(Clone, PartialEq, Message)]
struct Range {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    /// Empty for one key.
    #[prost(bytes = "vec", tag = "2")]
    end: Vec<u8>,
}

/// `etcdserverpb.RangeResponse`
#[derive(Clone, PartialEq, Message)]
struct Found {
    #[prost(message, repeated, tag = "2")]
    keys: Vec<KeyValue>,
}

/// `mvccpb.KeyValue`
#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

/// `etcdserverpb.TxnRequest`
#[derive(Clone, PartialEq, Message)]
struct Txn {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

/// `etcdserverpb.Compare`, for equality.
#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "vec", tag = "3")]
    key: Vec<u8>,
    /// 0 for an absent key.
    #[prost(int64, optional, tag = "6")]
    mod_revision: Option<i64>,
}

/// `etcdserverpb.RequestOp`
#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    put: Option<Put>,
}

/// `etcdserverpb.TxnResponse`
#[derive(Clone, PartialEq, Message)]
struct TxnDone {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

/// `etcdserverpb.WatchRequest`. Its `WatchCreateRequest` for one key is encoded as a `RangeRequest` is.
#[derive(Clone, PartialEq, Message)]
struct Watch {
    #[prost(message, optional, tag = "1")]
    create: Option<Range>,
}

/// `etcdserverpb.WatchResponse`
#[derive(Clone, PartialEq, Message)]
struct Watched {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

/// `mvccpb.Event`
#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

/// The watch of one key, on a connection of its own.
pub struct Watcher {
    responses: Streaming<Watched>,
    _client: Client,
}

impl Watcher {
    /// Of several values in one response, the last.
    pub async fn next_value(&mut self) -> anyhow::Result<String> {
        loop {
            let mut response = self.responses.message().await?.context("the watch ended")?;
            if let Some(written) = response.events.pop().and_then(|event| event.kv) {
                return Ok(String::from_utf8(written.value)?);
            }
        }
    }
}

fn put(key: &str, value: &str) -> Put {
    Put {
        key: key.into(),
        value: value.into(),
        lease: 0,
    }
}

fn has_revision(key: &str, revision: i64) -> Compare {
    Compare {
        target: MOD_REVISION,
        key: key.into(),
        mod_revision: Some(revision),
    }
}

/// One connection of its own.
pub struct Client {
    grpc: Grpc<Channel>,
    /// The latest that it was granted.
    lease: Option<i64>,
}

impl Client {
    pub async fn connect(address: &str) -> anyhow::Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true);
        let channel = endpoint.connect().await;
        let channel = channel.with_context(|| format!("cannot reach {address}"))?;
        Ok(Self {
            grpc: Grpc::new(channel).max_decoding_message_size(usize::MAX),
            lease: None,
        })
    }

    /// A read succeeds only if the value has the size of `value`.
    pub async fn send(&mut self, operation: &Operation, value: &str) -> anyhow::Result<Outcome> {
        let outcome = match operation {
            Operation::Put(key) => self.put(put(key, value)).await,
            Operation::PutExpiring(key, lease) => self.put_expiring(put(key, value), *lease).await,
            Operation::Get(key) => self.range(key).await.map(|found| {
                let is_found = found.keys.iter().any(|k| k.value.len() == value.len());
                Outcome::done_if(is_found, || "no such value".into())
            }),
            Operation::PutAll(keys) => {
                let puts = keys.iter().map(|key| put(key, value));
                self.transaction(None, puts).await
            }
            Operation::Create(key) => {
                let absent = has_revision(key, 0);
                self.transaction(Some(absent), [put(key, value)]).await
            }
            Operation::Increment(key) => self.increment(key).await,
            _ => bail!("this operation is not measured for etcd"),
        };
        Ok(outcome.unwrap_or_else(|code| Outcome::Failed(format!("{code:?}"))))
    }

    /// Reads the keys from `first` to before `end` with their values, and counts them.
    pub async fn read_range(&mut self, first: &str, end: &str) -> anyhow::Result<usize> {
        let (key, end) = (first.into(), end.into());
        let found = self.call::<_, Found>("/etcdserverpb.KV/Range", Range { key, end });
        match found.await {
            Ok(found) => Ok(found.keys.len()),
            Err(code) => bail!("etcd has refused the range: {code}"),
        }
    }

    /// Returns once etcd has confirmed the watch.
    pub async fn watch(mut self, key: &str) -> anyhow::Result<Watcher> {
        let create = Some(Range {
            key: key.into(),
            end: Vec::new(),
        });
        let requests = stream::iter([Watch { create }]).chain(stream::pending());
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        self.grpc.ready().await?;
        let codec = ProstCodec::<Watch, Watched>::default();
        let call = self.grpc.streaming(Request::new(requests), path, codec);
        let mut responses = call.await?.into_inner();
        let first = responses.message().await?;
        ensure!(first.is_some_and(|r| r.created), "etcd refused the watch");
        Ok(Watcher {
            responses,
            _client: self,
        })
    }

    /// The value and its revision, both 0 if the key is absent.
    pub async fn counter(&mut self, key: &str) -> Result<(u64, i64), Code> {
        let Some(found) = self.range(key).await?.keys.pop() else {
            return Ok((0, 0));
        };
        let value = String::from_utf8_lossy(&found.value).parse();
        Ok((value.or(Err(Code::DataLoss))?, found.mod_revision))
    }

    async fn put(&mut self, put: Put) -> Result<Outcome, Code> {
        let PutDone {} = self.call("/etcdserverpb.KV/Put", put).await?;
        Ok(Outcome::Done)
    }

    async fn put_expiring(&mut self, put: Put, lease: Lease) -> Result<Outcome, Code> {
        if lease == Lease::Own || self.lease.is_none() {
            let grant = Grant { ttl: TTL_SECONDS };
            let granted: Granted = self.call("/etcdserverpb.Lease/LeaseGrant", grant).await?;
            self.lease = Some(granted.id).filter(|id| *id != 0);
        }
        let lease = self.lease.ok_or(Code::NotFound)?;
        self.put(Put { lease, ..put }).await
    }

    async fn increment(&mut self, key: &str) -> Result<Outcome, Code> {
        let (value, revision) = self.counter(key).await?;
        let unchanged = has_revision(key, revision);
        let next = put(key, &(value + 1).to_string());
        self.transaction(Some(unchanged), [next]).await
    }

    async fn range(&mut self, key: &str) -> Result<Found, Code> {
        let range = Range {
            key: key.into(),
            end: Vec::new(),
        };
        self.call("/etcdserverpb.KV/Range", range).await
    }

    async fn transaction(
        &mut self,
        condition: Option<Compare>,
        puts: impl IntoIterator<Item = Put>,
    ) -> Result<Outcome, Code> {
        let puts = puts.into_iter().map(|put| RequestOp { put: Some(put) });
        let txn = Txn {
            compare: condition.into_iter().collect(),
            success: puts.collect(),
        };
        Ok(match self.call("/etcdserverpb.KV/Txn", txn).await? {
            TxnDone { succeeded: true } => Outcome::Done,
            TxnDone { succeeded: false } => Outcome::Conflict,
        })
    }

    async fn call<Q, A>(&mut self, path: &'static str, request: Q) -> Result<A, Code>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.grpc.ready().await.or(Err(Code::Unavailable))?;
        let codec = ProstCodec::<Q, A>::default();
        let path = PathAndQuery::from_static(path);
        let response = self.grpc.unary(Request::new(request), path, codec).await;
        Ok(response.map_err(|status| status.code())?.into_inner())
    }
}
