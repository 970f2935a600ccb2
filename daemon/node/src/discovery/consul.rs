//! Consul: nodes are instances of one service with a TTL check, the founding record is a KV entry.
//!
//! All calls use the HTTP API of the configured agent.

use std::{collections::HashMap, fmt::Display};

use hyper::{
    Method, StatusCode,
    header::{HeaderName, HeaderValue},
};
use ringd_base::{failure::Failure, secret as secret_file};
use serde::Deserialize;
use serde_json::json;

use super::{
    Candidate, FOUNDING_KEY, Founding, Problem, Registration, TTL, Variables,
    http::{Call, Client, HttpResponse, secret},
    switch,
    tls::{self, Tls},
};
use crate::config::service::escaped;

const TLS: tls::Names = tls::Names {
    ca: "CONSUL_CACERT",
    certificate: "CONSUL_CLIENT_CERT",
    key: "CONSUL_CLIENT_KEY",
    server_name: Some("CONSUL_TLS_SERVER_NAME"),
};
const TOKEN: HeaderName = HeaderName::from_static("x-consul-token");
/// `true` if ACLs removed entries from the result.
const FILTERED: &str = "x-consul-results-filtered-by-acls";
/// Consul deletes an instance whose check has failed for this long. Long enough that nodes still find each
/// other after the cluster was down for a weekend.
const DEREGISTER_AFTER: &str = "72h";

pub struct Consul {
    http: Client,
    agent: String,
    name: String,
    token: Option<HeaderValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Host,
    service: Entry,
    checks: Vec<Check>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Host {
    address: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    address: String,
    port: u16,
    meta: Option<HashMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    status: String,
}

impl Consul {
    pub fn new(agent: &str, name: &str, variables: Variables<'_>) -> Result<Self, Failure> {
        let encrypted = switch(variables, "CONSUL_HTTP_SSL")?.unwrap_or(false);
        let tls = encrypted.then(|| Tls::load(&TLS, variables)).transpose()?;
        Ok(Self {
            http: Client { tls },
            agent: agent.to_owned(),
            name: name.to_owned(),
            token: token(variables)?,
        })
    }

    pub async fn find(&self) -> Result<Vec<Candidate>, Problem> {
        let path = format!("/v1/health/service/{}", escaped(&self.name));
        let answer = self.call(Method::GET, &path, String::new()).await?;
        let answer = answer.accepted()?;
        let mut instances: Vec<Instance> = answer.json()?;
        let filtered = answer.headers.get(FILTERED).is_some_and(|v| v == "true");
        if instances.is_empty() && filtered {
            return Err(answer.refusal("the token may not read this service"));
        }
        let failing = |i: &Instance| i.checks.iter().any(|c| c.status != "passing");
        instances.sort_by_key(failing);
        Ok(instances.into_iter().map(Candidate::from).collect())
    }

    /// Sends the heartbeat, or registers the node if the agent does not know it. An agent that lost its data
    /// directory has lost its registrations.
    pub async fn renew(&self, me: &Registration, registered: &mut bool) -> Result<(), Problem> {
        if *registered {
            let path = format!("/v1/agent/check/pass/{}", escaped(&self.check_id(me)));
            let answer = self.call(Method::PUT, &path, String::new()).await?;
            if answer.status.is_success() {
                return Ok(());
            }
        }
        let (host, port) = me.host_and_port();
        let service = json!({
            "ID": self.service_id(me),
            "Name": self.name,
            "Address": host,
            "Port": port,
            "Meta": {"node_id": me.node_id},
            "Check": {
                "CheckID": self.check_id(me),
                "TTL": format!("{}s", TTL.as_secs()),
                "Status": "passing",
                "DeregisterCriticalServiceAfter": DEREGISTER_AFTER,
            },
        });
        let path = "/v1/agent/service/register?replace-existing-checks=true";
        let answer = self.call(Method::PUT, path, service.to_string()).await?;
        answer.accepted()?;
        *registered = true;
        Ok(())
    }

    pub async fn deregister(&self, me: &Registration) -> Result<(), Problem> {
        let id = self.service_id(me);
        let path = format!("/v1/agent/service/deregister/{}", escaped(&id));
        self.call(Method::PUT, &path, String::new())
            .await?
            .accepted()?;
        Ok(())
    }

    pub async fn record_founding(&self, founding: &Founding) -> Result<Founding, Problem> {
        let path = format!("{}?cas=0", self.founding_path());
        let answer = self.call(Method::PUT, &path, founding.to_json()).await?;
        let written: bool = self.accepted_name(answer)?.json()?;
        if written {
            return Ok(founding.clone());
        }
        let existing = self.founding().await?;
        existing.ok_or_else(|| Problem::BadAnswer("the founding record was just deleted".into()))
    }

    pub async fn founding(&self) -> Result<Option<Founding>, Problem> {
        // without `consistent`, a server that has just lost its leadership may return stale data
        let path = format!("{}?raw=true&consistent=true", self.founding_path());
        let answer = self.call(Method::GET, &path, String::new()).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Founding::from_json(&self.accepted_name(answer)?.body).map(Some)
    }

    /// Later versions of Consul refuse keys that earlier ones take.
    fn accepted_name(&self, answer: HttpResponse) -> Result<HttpResponse, Problem> {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if answer.status == StatusCode::BAD_REQUEST && !self.name.chars().all(plain) {
            return Err(answer.refusal(
                "this version takes only letters, digits, '-', '_' and '.' in a cluster's name; \
                 choose another one on all nodes",
            ));
        }
        answer.accepted()
    }

    pub fn forget_founding_command(&self) -> String {
        format!(
            "consul kv delete -http-addr={}://{} {}",
            self.http.scheme(),
            self.agent,
            super::quoted(&founding_key(&self.name)),
        )
    }

    fn founding_path(&self) -> String {
        format!("/v1/kv/{}", founding_key(&escaped(&self.name).to_string()))
    }

    /// Unique even if one agent serves several clusters, because a node ID has no colon.
    fn service_id(&self, me: &Registration) -> String {
        format!("{}:{}", self.name, me.node_id)
    }

    fn check_id(&self, me: &Registration) -> String {
        format!("service:{}", self.service_id(me))
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<HttpResponse, Problem> {
        let call = Call {
            method,
            path,
            credentials: self.token.clone().map(|token| (TOKEN, token)),
            body,
        };
        self.http.send(&self.agent, call).await
    }
}

fn founding_key(name: &str) -> String {
    format!("ringd/{name}/{FOUNDING_KEY}")
}

impl From<Instance> for Candidate {
    fn from(instance: Instance) -> Self {
        let Instance { node, service, .. } = instance;
        let host = if service.address.is_empty() {
            node.address
        } else {
            service.address
        };
        let address = if host.contains(':') {
            format!("[{host}]:{}", service.port)
        } else {
            format!("{host}:{}", service.port)
        };
        let node_id = service.meta.and_then(|mut meta| meta.remove("node_id"));
        Self { address, node_id }
    }
}

/// The file takes precedence, as in Consul's own client.
fn token(variables: Variables<'_>) -> Result<Option<HeaderValue>, Failure> {
    let (variable, text) = if let Some(file) = variables("CONSUL_HTTP_TOKEN_FILE") {
        let unusable = |why: &dyn Display| {
            Failure::Usage(format!(
                "CONSUL_HTTP_TOKEN_FILE: cannot read {file:?}: {why}"
            ))
        };
        let bytes = ringd_base::permissions::read(file.as_ref()).map_err(|e| unusable(&e))?;
        let text = secret_file::decode(&bytes).map_err(|why| unusable(&why))?;
        ("CONSUL_HTTP_TOKEN_FILE", text.to_owned())
    } else if let Some(text) = variables("CONSUL_HTTP_TOKEN") {
        ("CONSUL_HTTP_TOKEN", text)
    } else {
        return Ok(None);
    };
    match secret(text.trim()) {
        Some(token) => Ok(Some(token)),
        None => Err(Failure::Usage(format!(
            "{variable}: the token has characters that are invalid in an HTTP header"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_file_may_have_a_byte_order_mark_and_line_breaks() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let path = file.path().display().to_string();
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).expect("written");
            token(&|name| (name == "CONSUL_HTTP_TOKEN_FILE").then(|| path.clone()))
        };
        let found = read(b"\xef\xbb\xbf0b9c7c1e \r\n\r\n").expect("readable");
        assert_eq!(found, Some(HeaderValue::from_static("0b9c7c1e")));
        let error = read(b"\xff\xfe0\0b\0").expect_err("UTF-16").to_string();
        assert!(error.contains("UTF-16") && error.contains(&path), "{error}");
    }
}
