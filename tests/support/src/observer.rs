//! Clients that record every response for the checks, and queries of the final cluster state.

pub(crate) mod batches;

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context, bail};
use reqwest::Method;
use ringmaster_shared::{
    api::{
        HEADER_COORDINATOR,
        data::{ReadResponse, ReplicasResponse, SiblingInfo, WriteResponse},
    },
    context,
    error::{ErrorBody, ErrorCode},
    id::ClusterId,
    json_text::JsonText,
    key::Key,
    version::VersionVector,
};
use serde_json::{Value, json};

use crate::{
    checks::{
        convergence,
        ended::{FinalState, KeyState, NodeState, ReplicaState},
        record::{Op, OpKind, Outcome, Returned, Seen, Sent, Write},
    },
    client::{Api, Reply},
    history::Recorder,
    wait::eventually,
};

/// Makes written values unique across all campaigns of the process.
static NEXT_VALUE: AtomicU64 = AtomicU64::new(1);

/// A client with one request at a time.
#[derive(Clone, Copy)]
pub struct Observer<'a> {
    pub recorder: &'a Recorder,
    pub client: usize,
}

/// A causal context that the client can send with its next write.
#[derive(Debug, Clone)]
pub struct CausalContext {
    token: String,
    sent: Sent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Put,
    Delete,
}

fn key_of(key: &str) -> Key {
    Key::new(key).expect("a plain key")
}

/// Decodes a context of this cluster.
fn decoded(cluster: &ClusterId, key: &str, token: &str) -> VersionVector {
    context::decode(cluster, &key_of(key), token).expect("the node's own context")
}

impl Observer<'_> {
    fn record(self, node: &str, key: &str, kind: OpKind, called: u64, outcome: Outcome) {
        self.recorder.add(Op {
            client: self.client,
            node: node.to_owned(),
            key: key.to_owned(),
            kind,
            called,
            outcome,
        });
    }

    /// A quorum read; `None` if it failed.
    pub async fn read(
        self,
        node: &str,
        api: &Api,
        key: &str,
    ) -> Option<(Seen, Option<CausalContext>)> {
        let cluster = self.recorder.cluster(api).await?;
        let called = self.recorder.now();
        let reply = api.read(key).await.ok()?;
        let times = (called, self.recorder.now());
        self.record_read(cluster, node, key, &reply, times)
    }

    fn record_read(
        self,
        cluster: &ClusterId,
        node: &str,
        key: &str,
        reply: &Reply,
        (called, at): (u64, u64),
    ) -> Option<(Seen, Option<CausalContext>)> {
        let (seen, token) = seen(cluster, key, reply)?;
        self.record(
            node,
            key,
            OpKind::Read(seen.clone()),
            called,
            Outcome::Done(at),
        );
        let context = token.map(|token| CausalContext {
            token,
            sent: Sent {
                clock: seen.clock.clone(),
                shown: seen.values.iter().copied().collect::<BTreeSet<u64>>(),
                at,
                is_condition: false,
            },
        });
        Some((seen, context))
    }

    /// Writes a unique value or deletes the key. Returns the context for the next write, or `None`
    /// if the write was not acknowledged.
    pub async fn write(
        self,
        node: &str,
        api: &Api,
        key: &str,
        change: Change,
        context: Option<&CausalContext>,
    ) -> Option<CausalContext> {
        // without the cluster ID, the response could not be decoded
        let cluster = self.recorder.cluster(api).await?;
        let write = new_write(change, context);
        let path = format!("/api/v1/data/{key}");
        let mut body = json!({});
        if let Some(context) = context {
            body["context"] = context.token.as_str().into();
        }
        let method = match change {
            Change::Put => {
                body["value"] = write.id.into();
                Method::PUT
            }
            Change::Delete => Method::DELETE,
        };
        let called = self.recorder.now();
        let result = api.send(method, &path, Some(&body)).await;
        let times = (called, self.recorder.now());
        self.record_write(cluster, node, key, write, result.as_ref(), times)
    }

    /// Writes a unique value with `If-Match`. Returns whether the write was acknowledged.
    pub async fn write_if(self, node: &str, api: &Api, key: &str, tag: &CausalContext) -> bool {
        let mut write = new_write(Change::Put, None);
        write.sent = Some(Sent {
            is_condition: true,
            ..tag.sent.clone()
        });
        let (path, body) = (format!("/api/v1/data/{key}"), json!({"value": write.id}));
        let headers = [("if-match", tag.token.as_str())];
        let called = self.recorder.now();
        let result = api
            .send_with(Method::PUT, &path, &headers, Some(&body))
            .await;
        let outcome = outcome(result.as_ref(), self.recorder.now());
        self.record(node, key, OpKind::Write(write), called, outcome);
        matches!(outcome, Outcome::Done(_))
    }

    fn record_write(
        self,
        cluster: &ClusterId,
        node: &str,
        key: &str,
        mut write: Write,
        result: Result<&Reply, &reqwest::Error>,
        (called, at): (u64, u64),
    ) -> Option<CausalContext> {
        let outcome = outcome(result, at);
        let mut learned = None;
        if let (Ok(reply), Outcome::Done(at)) = (result, outcome) {
            let answer: WriteResponse = reply.json().expect("a valid response");
            let clock = decoded(cluster, key, &answer.context);
            let mut shown = write
                .sent
                .as_ref()
                .map_or_else(BTreeSet::new, |s| s.shown.clone());
            // the node may return the sent context, which does not cover this write
            let is_unchanged = write.sent.as_ref().is_some_and(|sent| sent.clock == clock);
            if !is_unchanged {
                let forwarded_to = reply.headers.get(HEADER_COORDINATOR);
                let coordinator = forwarded_to.and_then(|id| id.to_str().ok()).unwrap_or(node);
                write.returned = Returned::of(coordinator, clock.clone());
                shown.insert(write.id);
            }
            let sent = Sent {
                clock,
                shown,
                at,
                is_condition: false,
            };
            learned = Some(CausalContext {
                token: answer.context,
                sent,
            });
        }
        self.record(node, key, OpKind::Write(write), called, outcome);
        learned
    }
}

fn new_write(change: Change, context: Option<&CausalContext>) -> Write {
    Write {
        id: NEXT_VALUE.fetch_add(1, Ordering::Relaxed),
        deletes: change == Change::Delete,
        sent: context.map(|context| context.sent.clone()),
        returned: None,
    }
}

/// Outcome of a write according to the response, which arrived at this time.
pub(crate) fn outcome(result: Result<&Reply, &reqwest::Error>, at: u64) -> Outcome {
    match result {
        Ok(reply) if reply.status == 200 => Outcome::Done(at),
        Ok(reply)
            if reply
                .json::<ErrorBody>()
                .is_ok_and(|error| error.details.get("outcome").is_some_and(|o| o == "none")) =>
        {
            Outcome::Refused
        }
        Ok(reply) => match reply.json::<ErrorBody>().map(|error| error.code) {
            Ok(
                ErrorCode::QuorumNotMet
                | ErrorCode::ReadOnly
                | ErrorCode::NotServing
                | ErrorCode::TooBusy
                | ErrorCode::PreconditionFailed,
            ) => Outcome::Refused,
            Ok(ErrorCode::BadContext | ErrorCode::BadBody | ErrorCode::BadRequest) => {
                panic!("invalid request of a test: {}", reply.text())
            }
            _ => Outcome::Unknown,
        },
        Err(error) if error.is_connect() => Outcome::Refused,
        Err(_) => Outcome::Unknown,
    }
}

/// Result and context of a read; `None` if it failed.
fn seen(cluster: &ClusterId, key: &str, reply: &Reply) -> Option<(Seen, Option<String>)> {
    match reply.status {
        200 => {
            let read: ReadResponse = reply.json().expect("a valid response");
            let siblings = read.siblings.as_deref();
            let seen = found(cluster, key, &read.value, siblings, &read.context);
            Some((seen, Some(read.context)))
        }
        404 => {
            let error: ErrorBody = reply.json().ok()?;
            if error.code != ErrorCode::KeyNotFound {
                return None;
            }
            let token = error.details["context"].as_str().map(str::to_owned);
            let listed = error.details.get("siblings").cloned();
            let listed = listed.and_then(|s| serde_json::from_value::<Vec<SiblingInfo>>(s).ok());
            let (values, tombstones) = match &listed {
                Some(siblings) => counted(siblings),
                None => (Vec::new(), usize::from(token.is_some())),
            };
            let clock = token.as_deref().map(|token| decoded(cluster, key, token));
            let seen = Seen {
                values,
                tombstones,
                found: false,
                clock: clock.unwrap_or_default(),
            };
            Some((seen, token))
        }
        _ => None,
    }
}

/// A key with a value, as a read or a `put` event has it.
pub fn found(
    cluster: &ClusterId,
    key: &str,
    value: &JsonText,
    siblings: Option<&[SiblingInfo]>,
    context: &str,
) -> Seen {
    let winner = number(&value.to_value());
    let (values, tombstones) = siblings.map_or_else(|| (vec![winner], 0), counted);
    assert_eq!(
        values.first(),
        Some(&winner),
        "the winning value comes first"
    );
    Seen {
        values,
        tombstones,
        found: true,
        clock: decoded(cluster, key, context),
    }
}

/// The Redis port stores a number as a string.
pub(crate) fn number(value: &Value) -> u64 {
    // a hash or sorted set has it in its only element
    let value = value.get("n").unwrap_or(value);
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    number.expect("only numbers were written")
}

fn counted(siblings: &[SiblingInfo]) -> (Vec<u64>, usize) {
    let values = siblings.iter().filter_map(|s| s.value.as_ref());
    let values: Vec<u64> = values.map(|v| number(&v.to_value())).collect();
    let tombstones = siblings.len() - values.len();
    (values, tombstones)
}

async fn node_end(node: &str, api: &Api) -> anyhow::Result<NodeState> {
    let status = api.status().await?;
    let members = api.members().await?;
    let ring = api.ring().await?;
    let has_open_proposals = api.metric_sum("ringd_storage_open_proposals").await? > 0.0;
    Ok(NodeState {
        node: node.to_owned(),
        cluster: status.cluster.cluster_id,
        ring_epoch: ring.epoch,
        ring_digest: ring.digest,
        membership_digest: members.membership_digest,
        changing: ring.transition.is_some(),
        has_open_proposals,
    })
}

/// Queries all nodes for all keys. Replicas come first, because reads would repair them.
pub async fn query_state(nodes: &[(String, Api)], keys: &[String]) -> anyhow::Result<FinalState> {
    let mut end = FinalState::default();
    for (node, api) in nodes {
        end.nodes.push(node_end(node, api).await?);
    }
    for key in keys {
        let mut of_key = KeyState::default();
        for (node, api) in nodes {
            let path = format!("/api/v1/data/{key}/replicas");
            let answer: ReplicasResponse = api.get(&path).await?;
            let replicas = answer.replicas.into_iter().map(|replica| ReplicaState {
                node: replica.node_id.to_string(),
                fingerprint: replica.fingerprint,
                error: replica.error,
            });
            of_key.replicas.push((node.clone(), replicas.collect()));
        }
        end.keys.insert(key.clone(), of_key);
    }
    let cluster = end.nodes.first().map_or("", |node| &node.cluster);
    let cluster = ClusterId::new(cluster)?;
    for key in keys {
        for (node, api) in nodes {
            let path = format!("/api/v1/data/{key}?consistency=all");
            let reply = api.send(Method::GET, &path, None).await?;
            let (seen, _) = seen(&cluster, key, &reply)
                .with_context(|| format!("{key} at {node}: {}", reply.text()))?;
            if let Some(of_key) = end.keys.get_mut(key) {
                of_key.reads.push((node.clone(), seen));
            }
        }
    }
    Ok(end)
}

/// Waits until all replicas are equal, but at most for `limit`, and returns the state. No client
/// may write.
pub async fn wait_for_convergence(
    nodes: &[(String, Api)],
    keys: &[String],
    limit: Duration,
) -> FinalState {
    let began = std::time::Instant::now();
    let found = eventually("all nodes respond to queries", limit * 2, async || {
        let end = query_state(nodes, keys).await?;
        let agrees = convergence::check(&end).violations == 0;
        if agrees || began.elapsed() > limit {
            Ok(end)
        } else {
            bail!("the replicas differ")
        }
    });
    found.await
}
