//! etcd: each node is a key with a lease, the founding record a key without one.
//!
//! Uses the JSON gateway of etcd 3.4 and later: keys and values are base64, 64-bit numbers are strings, and
//! zero or empty fields are omitted. The endpoints are members of one etcd cluster; the one that responded
//! last is tried first.

use std::sync::atomic::{AtomicUsize, Ordering};

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::{
    Method,
    header::{AUTHORIZATION, HeaderValue},
};
use parking_lot::Mutex;
use ringd_base::failure::Failure;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    Candidate, FOUND_MAX, FOUNDING_KEY, Founding, Problem, Registration, TTL, Variables,
    http::{Call, Client, HttpResponse, printable, secret},
    switch,
    tls::{self, Tls},
};

const TLS: tls::Names = tls::Names {
    ca: "ETCDCTL_CACERT",
    certificate: "ETCDCTL_CERT",
    key: "ETCDCTL_KEY",
    server_name: None,
};

/// Part of the answer to a login while users are not in use.
const AUTHENTICATION_OFF: &str = "authentication is not enabled";

pub struct Etcd {
    http: Client,
    endpoints: Vec<String>,
    /// Index of the endpoint that responded last.
    preferred: AtomicUsize,
    name: String,
    login: Option<Login>,
}

struct Login {
    user: String,
    password: String,
    /// Expires after some minutes.
    token: Mutex<Option<HeaderValue>>,
}

/// A lease that etcd granted; its keys are deleted when it expires.
pub type EtcdLease = String;

#[derive(Deserialize)]
struct Range {
    #[serde(default)]
    kvs: Vec<KeyValue>,
}

#[derive(Deserialize)]
struct KeyValue {
    key: String,
    #[serde(default)]
    value: String,
}

#[derive(Deserialize)]
struct Txn {
    #[serde(default)]
    succeeded: bool,
    #[serde(default)]
    responses: Vec<TxnResponse>,
}

#[derive(Deserialize)]
struct TxnResponse {
    response_range: Option<Range>,
}

#[derive(Deserialize)]
struct Granted {
    #[serde(rename = "ID")]
    id: EtcdLease,
}

#[derive(Deserialize)]
struct KeptAlive {
    result: TimeToLive,
}

#[derive(Deserialize)]
struct TimeToLive {
    #[serde(rename = "TTL")]
    ttl: Option<String>,
}

#[derive(Deserialize)]
struct Token {
    token: String,
}

#[derive(Deserialize)]
struct EtcdRefusal {
    message: String,
}

impl Etcd {
    pub fn new(
        endpoints: &[String],
        name: &str,
        variables: Variables<'_>,
    ) -> Result<Self, Failure> {
        // the rule of etcdctl for endpoints without a scheme
        let encrypted = [TLS.ca, TLS.certificate, TLS.key]
            .iter()
            .any(|v| variables(v).is_some())
            || switch(variables, "ETCDCTL_INSECURE_TRANSPORT")? == Some(false);
        let tls = encrypted.then(|| Tls::load(&TLS, variables)).transpose()?;
        Ok(Self {
            http: Client { tls },
            endpoints: endpoints.to_vec(),
            preferred: AtomicUsize::new(0),
            name: name.to_owned(),
            login: login(variables)?,
        })
    }

    pub async fn find(&self) -> Result<Vec<Candidate>, Problem> {
        let prefix = self.key("nodes/");
        // the end of the prefix range: '0' follows '/'
        let end = self.key("nodes0");
        let range = json!({
            "key": encoded(&prefix),
            "range_end": encoded(&end),
            "limit": FOUND_MAX.to_string(),
        });
        let range: Range = self.call("kv/range", &range).await?;
        let candidates = range.kvs.into_iter().map(|entry| {
            let key = decoded(&entry.key)?;
            Ok(Candidate {
                address: decoded(&entry.value)?,
                node_id: key.strip_prefix(&prefix).map(str::to_owned),
            })
        });
        candidates.collect()
    }

    /// Keeps the lease alive, or requests a new one. Writes the node's key if it is missing or has another
    /// lease, as after a restart.
    pub async fn renew(
        &self,
        me: &Registration,
        lease: &mut Option<EtcdLease>,
    ) -> Result<(), Problem> {
        if let Some(held) = lease
            && !self.keep_alive(held).await?
        {
            *lease = None;
        }
        let held = if let Some(held) = lease {
            held
        } else {
            let wanted = json!({"TTL": TTL.as_secs().to_string()});
            let granted: Granted = self.call("lease/grant", &wanted).await?;
            lease.insert(granted.id)
        };
        let key = encoded(&self.key(&format!("nodes/{}", me.node_id)));
        let put = json!({"key": key, "value": encoded(&me.address), "lease": held});
        let txn = json!({
            "compare": [{"key": key, "target": "LEASE", "lease": held, "result": "EQUAL"}],
            "failure": [{"request_put": put}],
        });
        self.call::<Txn>("kv/txn", &txn).await.map(|_| ())
    }

    /// Whether etcd still knows the lease.
    async fn keep_alive(&self, lease: &EtcdLease) -> Result<bool, Problem> {
        let answer = self.ask("lease/keepalive", &json!({"ID": lease})).await?;
        // a stream of JSON objects, one per line
        let first = answer.body.split(|b| *b == b'\n').next();
        let kept: KeptAlive = serde_json::from_slice(first.unwrap_or_default())
            .map_err(|e| Problem::BadAnswer(e.to_string()))?;
        Ok(kept.result.ttl.is_some_and(|ttl| ttl != "0"))
    }

    pub async fn deregister(&self, lease: Option<EtcdLease>) -> Result<(), Problem> {
        let Some(lease) = lease else { return Ok(()) };
        self.ask("lease/revoke", &json!({"ID": lease})).await?;
        Ok(())
    }

    pub async fn record_founding(&self, founding: &Founding) -> Result<Founding, Problem> {
        let key = encoded(&self.key(FOUNDING_KEY));
        let put = json!({"key": key, "value": encoded(&founding.to_json())});
        let txn = json!({
            "compare": [{"key": key, "target": "CREATE", "create_revision": "0", "result": "EQUAL"}],
            "success": [{"request_put": put}],
            "failure": [{"request_range": {"key": key}}],
        });
        let txn: Txn = self.call("kv/txn", &txn).await?;
        if txn.succeeded {
            return Ok(founding.clone());
        }
        let found = txn.responses.into_iter().find_map(|r| r.response_range);
        let existing = found.map(recorded).transpose()?.flatten();
        existing.ok_or_else(|| Problem::BadAnswer("it has no founding record".into()))
    }

    pub async fn founding(&self) -> Result<Option<Founding>, Problem> {
        let range = json!({"key": encoded(&self.key(FOUNDING_KEY))});
        recorded(self.call("kv/range", &range).await?)
    }

    pub fn forget_founding_command(&self) -> String {
        let scheme = self.http.scheme();
        let urls: Vec<String> = self
            .endpoints
            .iter()
            .map(|endpoint| format!("{scheme}://{endpoint}"))
            .collect();
        format!(
            "etcdctl --endpoints={} del {}",
            urls.join(","),
            super::quoted(&self.key(FOUNDING_KEY)),
        )
    }

    fn key(&self, last: &str) -> String {
        format!("ringd/{}/{last}", self.name)
    }

    async fn call<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, Problem> {
        self.ask(path, body).await?.json()
    }

    /// Logs in if there is no token, and again after a refusal, because the token may have expired.
    async fn ask(&self, path: &str, body: &Value) -> Result<HttpResponse, Problem> {
        let Some(login) = &self.login else {
            return self.ask_any(path, body, None).await;
        };
        let old = login.token.lock().clone();
        if let Some(token) = old {
            match self.ask_any(path, body, Some(token)).await {
                Err(Problem::Refused { .. }) => *login.token.lock() = None,
                answer => return answer,
            }
        }
        let credentials = json!({"name": login.user, "password": login.password});
        let answer = match self.ask_any("auth/authenticate", &credentials, None).await {
            // etcdctl ignores the user then, too
            Err(Problem::Refused { message, .. }) if message.contains(AUTHENTICATION_OFF) => {
                return self.ask_any(path, body, None).await;
            }
            answer => answer?,
        };
        let token = secret(&answer.json::<Token>()?.token)
            .ok_or_else(|| Problem::BadAnswer("its token is not usable".into()))?;
        *login.token.lock() = Some(token.clone());
        self.ask_any(path, body, Some(token)).await
    }

    /// Tries the endpoints in turn until one responds.
    async fn ask_any(
        &self,
        path: &str,
        body: &Value,
        token: Option<HeaderValue>,
    ) -> Result<HttpResponse, Problem> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for offset in 0..self.endpoints.len() {
            let index = (first + offset) % self.endpoints.len();
            let call = Call {
                method: Method::POST,
                path: &format!("/v3/{path}"),
                credentials: token.clone().map(|token| (AUTHORIZATION, token)),
                body: body.to_string(),
            };
            match self.http.send(&self.endpoints[index], call).await {
                Err(Problem::Unreachable(why)) => failures.push(why),
                Err(other) => return Err(other),
                // a member without a leader; the others may have one
                Ok(answer) if answer.status.is_server_error() => {
                    failures.push(format!("{}: {}", self.endpoints[index], message(&answer)));
                }
                Ok(answer) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    if answer.status.is_success() {
                        return Ok(answer);
                    }
                    return Err(answer.refusal(&message(&answer)));
                }
            }
        }
        Err(Problem::Unreachable(failures.join("; ")))
    }
}

/// `ETCDCTL_USER` is `user` or `user:password`, as for etcdctl.
fn login(variables: Variables<'_>) -> Result<Option<Login>, Failure> {
    let Some(user) = variables("ETCDCTL_USER") else {
        return Ok(None);
    };
    let (user, password) = match (user.split_once(':'), variables("ETCDCTL_PASSWORD")) {
        (_, Some(password)) => (user.clone(), password),
        (Some((user, password)), None) => (user.to_owned(), password.to_owned()),
        (None, None) => {
            return Err(Failure::Usage(
                "ETCDCTL_USER is set without a password; set ETCDCTL_PASSWORD as well".into(),
            ));
        }
    };
    Ok(Some(Login {
        user,
        password,
        token: Mutex::new(None),
    }))
}

/// The error message in a response of etcd.
fn message(answer: &HttpResponse) -> String {
    let refusal = answer.json::<EtcdRefusal>();
    let text = refusal.map_or_else(|_| answer.text(), |refusal| refusal.message);
    if text.contains("CommonName") {
        let cure = "give this node a client certificate without a CommonName";
        return format!("{}; {cure}", printable(&text));
    }
    printable(&text)
}

fn recorded(range: Range) -> Result<Option<Founding>, Problem> {
    let Some(entry) = range.kvs.into_iter().next() else {
        return Ok(None);
    };
    Founding::from_json(decoded(&entry.value)?.as_bytes()).map(Some)
}

fn encoded(text: &str) -> String {
    STANDARD.encode(text)
}

fn decoded(text: &str) -> Result<String, Problem> {
    let bytes = STANDARD.decode(text).ok();
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or_else(|| Problem::BadAnswer("a key or value is not text".into()))
}
