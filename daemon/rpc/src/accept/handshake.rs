//! The handshake of `/internal/peer`: accepts or refuses a node by its request headers alone.

use std::sync::Arc;

use axum::{
    Json,
    response::{IntoResponse, Response as HttpResponse},
};
use hyper::{
    Method, StatusCode,
    header::{CONNECTION, HOST, HeaderMap, HeaderValue, RETRY_AFTER, UPGRADE},
};
use ringmaster_shared::{
    api::{HEADER_REQUEST_ID, health::ProcessInfo},
    error::{ErrorBody, ErrorCode},
    id::{ClusterId, DirectoryId, Generation, NodeId},
    topology::Topology,
};
use serde_json::{Value, json};

use crate::{
    frames::PROTOCOL,
    lineage::{ForkGuard, Forked},
    peers::handshake::{
        HEADER_CLUSTER, HEADER_DIRECTORY, HEADER_GENERATION, HEADER_NODE, HEADER_SET_BACK,
        HEADER_TARGET, HEADER_WRITTEN, add_identity_headers, add_lineage_header,
        add_process_header, add_state_headers, lineage_of, older_release,
    },
    written::{Written, WrittenMarks},
};

/// The identity of the client node, from its handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    pub node_id: NodeId,
    pub generation: Generation,
    /// `None` while it has no cluster.
    pub cluster: Option<ClusterId>,
    pub directory: Option<DirectoryId>,
    pub written: Option<Written>,
}

/// Checks handshakes for this node.
#[derive(Debug, Clone)]
pub struct Handshake {
    pub node_id: NodeId,
    pub cluster: Option<ClusterId>,
    pub directory: DirectoryId,
    pub ring: Option<Arc<Topology>>,
    pub written: Option<Written>,
    /// What other members have written.
    pub marks: Arc<WrittenMarks>,
    pub forks: Option<ForkGuard>,
    /// How this process was started, for when it is down.
    pub process: Option<Arc<ProcessInfo>>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct HandshakeRefusal {
    pub code: ErrorCode,
    pub message: String,
    pub details: Value,
}

impl HandshakeRefusal {
    fn new(code: ErrorCode, sentence: impl Into<String>) -> Self {
        Self {
            code,
            message: sentence.into(),
            details: json!({}),
        }
    }

    /// This node has too many connections.
    pub fn busy(sentence: &str) -> Self {
        Self::new(ErrorCode::TooBusy, sentence)
    }

    /// A node that wants to join shows the code at the end in its status.
    fn too_old(sentence: &str) -> Self {
        Self::new(ErrorCode::UpgradeRequired, format!("{sentence} [TOO_OLD]"))
    }

    pub fn stopping() -> Self {
        Self::new(ErrorCode::NotServing, "this node is stopping")
    }
}

impl From<Forked> for HandshakeRefusal {
    fn from(forked: Forked) -> Self {
        Self::new(ErrorCode::WrongCluster, forked.to_string())
    }
}

impl Handshake {
    pub fn check(&self, method: &Method, headers: &HeaderMap) -> Result<Caller, HandshakeRefusal> {
        if method != Method::GET {
            let sentence = format!("this path requires GET with an upgrade, not {method}");
            return Err(HandshakeRefusal::new(ErrorCode::MethodNotAllowed, sentence));
        }
        let upgrade = text(headers, UPGRADE.as_str()).unwrap_or_default();
        if !has_token(headers, CONNECTION.as_str(), "upgrade") || upgrade.is_empty() {
            return Err(HandshakeRefusal::new(
                ErrorCode::UpgradeRequired,
                format!(
                    "this path is for nodes, by HTTP upgrade to {PROTOCOL}; clients use /api/v1"
                ),
            ));
        }
        if !has_token(headers, UPGRADE.as_str(), PROTOCOL) {
            let mut refusal = HandshakeRefusal::new(
                ErrorCode::UpgradeRequired,
                format!("this node supports {PROTOCOL}, not {upgrade:?}"),
            );
            refusal.details = json!({ "protocol": PROTOCOL });
            return Err(refusal);
        }
        let caller = caller(headers)?;
        if let (Some(ours), Some(theirs)) = (&self.cluster, &caller.cluster)
            && ours != theirs
        {
            let sentence = format!(
                "{} belongs to cluster {ours}, {} to cluster {theirs}",
                self.node_id, caller.node_id
            );
            return Err(self.misdirected(sentence));
        }
        if let Some(sentence) = older_release(&caller.node_id, headers) {
            return Err(HandshakeRefusal::too_old(&sentence));
        }
        if let Some(target) = text(headers, HEADER_TARGET)
            && target != self.node_id.as_str()
        {
            return Err(self.misdirected(format!("this is {}, not {target:?}", self.node_id)));
        }
        self.check_data(&caller, headers)?;
        Ok(caller)
    }

    /// Refuses a caller of another copy of the cluster, or with a store that was set back.
    fn check_data(&self, caller: &Caller, headers: &HeaderMap) -> Result<(), HandshakeRefusal> {
        let lineages = self.fork_guard().zip(lineage_of(headers));
        // first, because the log positions of two copies say nothing about each other
        if let Some((forks, theirs)) = &lineages {
            forks.check(&caller.node_id, theirs)?;
        }
        if !self.marks.accept(&caller.node_id, caller.written.as_ref()) {
            let sentence = format!(
                "the data of {} was set back to an earlier state",
                caller.node_id
            );
            let mut refusal = HandshakeRefusal::new(ErrorCode::Conflict, sentence);
            let listed = self
                .ring
                .as_ref()
                .and_then(|ring| ring.member(&caller.node_id));
            refusal.details = json!({ "address": listed.map(|member| &member.address) });
            return Err(refusal);
        }
        // last, or a refused snapshot would count as a move of its original
        if let Some((forks, theirs)) = &lineages {
            forks.accept(&caller.node_id, theirs)?;
        }
        Ok(())
    }

    fn fork_guard(&self) -> Option<&ForkGuard> {
        self.cluster.as_ref().and(self.forks.as_ref())
    }

    /// The node ID and cluster of a caller from another cluster.
    pub fn caller_of_other_cluster(&self, headers: &HeaderMap) -> Option<(NodeId, ClusterId)> {
        let ours = self.cluster.as_ref()?;
        let caller = caller(headers).ok()?;
        let theirs = caller.cluster.filter(|theirs| theirs != ours)?;
        Some((caller.node_id, theirs))
    }

    fn misdirected(&self, sentence: String) -> HandshakeRefusal {
        let mut refusal = HandshakeRefusal::new(ErrorCode::WrongCluster, sentence);
        let cluster = self.cluster.as_ref().map(ClusterId::as_str);
        refusal.details = json!({ "node_id": self.node_id, "cluster_id": cluster });
        refusal
    }

    pub fn welcome(&self) -> HttpResponse {
        let headers = [(CONNECTION, "Upgrade"), (UPGRADE, PROTOCOL)];
        let mut response = (StatusCode::SWITCHING_PROTOCOLS, headers).into_response();
        let headers = response.headers_mut();
        add_identity_headers(headers, &self.node_id, self.cluster.as_ref());
        add_state_headers(headers, self.directory, self.written.as_ref());
        if let Some(process) = &self.process {
            add_process_header(headers, process);
        }
        if let Some(forks) = self.fork_guard() {
            add_lineage_header(headers, forks);
        }
        response
    }

    /// The response for a refused node, in the common error format. The request ID comes from the
    /// request's header.
    pub fn refuse(&self, refusal: HandshakeRefusal, asked: &HeaderMap) -> HttpResponse {
        let status = StatusCode::from_u16(refusal.code.http_status())
            .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let listed_at = refusal.details["address"].as_str().unwrap_or("");
        let listed_at = HeaderValue::from_str(listed_at);
        // the caller learns from the lineage whether a move has left it behind
        let forks = self
            .fork_guard()
            .filter(|_| refusal.code == ErrorCode::WrongCluster);
        let body = ErrorBody {
            error: refusal.message,
            code: refusal.code,
            details: refusal.details,
            request_id: text(asked, HEADER_REQUEST_ID)
                .unwrap_or_default()
                .to_owned(),
        };
        let mut response = (status, Json(body)).into_response();
        let headers = response.headers_mut();
        add_identity_headers(headers, &self.node_id, self.cluster.as_ref());
        if let Some(forks) = forks {
            add_lineage_header(headers, forks);
        }
        match status {
            StatusCode::CONFLICT => {
                let listed_at = listed_at.unwrap_or(HeaderValue::from_static(""));
                headers.insert(HEADER_SET_BACK, listed_at);
            }
            StatusCode::UPGRADE_REQUIRED => {
                headers.insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
            }
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
            }
            _ => {}
        }
        response
    }
}

pub fn caller(headers: &HeaderMap) -> Result<Caller, HandshakeRefusal> {
    let bad = |name: &str| {
        let sentence = format!("the header {name} is missing or invalid");
        HandshakeRefusal::new(ErrorCode::BadRequest, sentence)
    };
    let node_id = text(headers, HEADER_NODE).and_then(|id| NodeId::new(id).ok());
    let generation = text(headers, HEADER_GENERATION).and_then(|g| g.parse().ok());
    let cluster = match headers.get(HEADER_CLUSTER) {
        None => None,
        Some(_) => Some(
            text(headers, HEADER_CLUSTER)
                .and_then(|id| ClusterId::new(id).ok())
                .ok_or_else(|| bad(HEADER_CLUSTER))?,
        ),
    };
    Ok(Caller {
        node_id: node_id.ok_or_else(|| bad(HEADER_NODE))?,
        generation: generation.ok_or_else(|| bad(HEADER_GENERATION))?,
        cluster,
        directory: text(headers, HEADER_DIRECTORY).and_then(|id| id.parse().ok()),
        written: text(headers, HEADER_WRITTEN).and_then(|written| written.parse().ok()),
    })
}

/// The address of the caller, if it is a member of another cluster than `ours`, whose ring lists `node` at `address`.
pub fn caller_that_lists(
    headers: &HeaderMap,
    (node, address): (&NodeId, &str),
    ours: Option<&ClusterId>,
) -> Option<String> {
    let is_for_node =
        text(headers, HEADER_TARGET)? == node.as_str() && text(headers, HOST.as_str())? == address;
    let caller = caller(headers).ok()?;
    let is_listed = caller.written?.past.listed.is_some();
    if !is_for_node || !is_listed || Some(&caller.cluster?) == ours {
        return None;
    }
    let from = lineage_of(headers)?.address().to_owned();
    ringd_base::address::is_address(&from).then_some(from)
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Whether a comma-separated header contains `token`, ignoring case.
fn has_token(headers: &HeaderMap, name: &str, token: &str) -> bool {
    let values = headers.get_all(name);
    let values = values.iter().filter_map(|value| value.to_str().ok());
    values
        .flat_map(|value| value.split(','))
        .any(|part| part.trim().eq_ignore_ascii_case(token))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::handshake::HEADER_VERSION;

    const OURS: &str = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";
    const THEIRS: &str = "1b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";
    const GOOD: [(&str, &str); 7] = [
        (HEADER_VERSION, ringmaster_shared::release::CURRENT),
        ("connection", "keep-alive, Upgrade"),
        ("upgrade", PROTOCOL),
        (HEADER_NODE, "node-2"),
        (HEADER_GENERATION, "17"),
        (HEADER_CLUSTER, OURS),
        (HEADER_TARGET, "node-1"),
    ];

    /// Valid handshake headers with one changed or removed.
    fn headers(edit: (&'static str, Option<&str>)) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in GOOD {
            headers.insert(name, HeaderValue::from_str(value).expect("valid"));
        }
        match edit {
            (name, Some(value)) => {
                headers.insert(name, HeaderValue::from_str(value).expect("valid"));
            }
            (name, None) => {
                headers.remove(name);
            }
        }
        headers
    }

    fn check(method: &Method, edit: (&'static str, Option<&str>)) -> Result<Caller, ErrorCode> {
        let handshake = Handshake {
            node_id: NodeId::new("node-1").expect("valid"),
            cluster: Some(ClusterId::new(OURS).expect("valid")),
            directory: DirectoryId::new(1),
            ring: None,
            written: None,
            marks: Arc::default(),
            forks: None,
            process: None,
        };
        handshake.check(method, &headers(edit)).map_err(|refusal| {
            assert!(!refusal.message.is_empty());
            refusal.code
        })
    }

    #[test]
    fn every_header_is_checked() {
        let no_edit = ("x-other", None);
        let caller = check(&Method::GET, no_edit).expect("valid");
        assert_eq!((caller.node_id.as_str(), caller.generation), ("node-2", 17));
        assert_eq!(
            check(&Method::POST, no_edit),
            Err(ErrorCode::MethodNotAllowed)
        );
        let cases = [
            ("connection", None, ErrorCode::UpgradeRequired),
            ("connection", Some("close"), ErrorCode::UpgradeRequired),
            ("upgrade", None, ErrorCode::UpgradeRequired),
            ("upgrade", Some("websocket"), ErrorCode::UpgradeRequired),
            (
                "upgrade",
                Some("ringmaster-peer/2"),
                ErrorCode::UpgradeRequired,
            ),
            (HEADER_VERSION, None, ErrorCode::UpgradeRequired),
            (HEADER_NODE, None, ErrorCode::BadRequest),
            (HEADER_NODE, Some("no good"), ErrorCode::BadRequest),
            (HEADER_GENERATION, None, ErrorCode::BadRequest),
            (HEADER_GENERATION, Some("-1"), ErrorCode::BadRequest),
            (HEADER_CLUSTER, Some("ours"), ErrorCode::BadRequest),
            (HEADER_CLUSTER, Some(THEIRS), ErrorCode::WrongCluster),
            (HEADER_TARGET, Some("node-3"), ErrorCode::WrongCluster),
        ];
        for (name, value, want) in cases {
            assert_eq!(
                check(&Method::GET, (name, value)),
                Err(want),
                "{name}: {value:?}"
            );
        }
        for absent in [HEADER_CLUSTER, HEADER_TARGET] {
            assert!(check(&Method::GET, (absent, None)).is_ok(), "{absent}");
        }
    }

    #[test]
    fn only_callers_of_another_cluster_are_strangers() {
        let cluster = |id: &str| ClusterId::new(id).expect("valid");
        let stranger = |ours: Option<&str>, edit: (&'static str, Option<&str>)| {
            let handshake = Handshake {
                node_id: NodeId::new("node-1").expect("valid"),
                cluster: ours.map(cluster),
                directory: DirectoryId::new(1),
                ring: None,
                written: None,
                marks: Arc::default(),
                forks: None,
                process: None,
            };
            handshake.caller_of_other_cluster(&headers(edit))
        };
        let met = Some((NodeId::new("node-2").expect("valid"), cluster(THEIRS)));
        let theirs = (HEADER_CLUSTER, Some(THEIRS));
        assert_eq!(stranger(Some(OURS), theirs), met);
        assert_eq!(stranger(None, theirs), None, "this node has no cluster yet");
        for edit in [
            (HEADER_CLUSTER, Some(OURS)),
            (HEADER_CLUSTER, None),
            (HEADER_CLUSTER, Some("no cluster")),
            (HEADER_TARGET, Some("node-3")),
        ] {
            assert_eq!(stranger(Some(OURS), edit), None, "{edit:?}");
        }
    }
}
