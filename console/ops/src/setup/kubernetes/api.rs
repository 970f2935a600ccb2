//! The few requests to the Kubernetes API server, with the service account of this pod.

use std::{collections::BTreeMap, env, fs, time::Duration};

use anyhow::{Context, bail};
use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::{Method, StatusCode, header::CONTENT_TYPE};
use serde_json::{Value, json};

use super::step::{Pod, StatefulSet};
use crate::cluster::target::set_and_ordinal;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(10);

/// The content of a secret, by key.
pub type Files = BTreeMap<String, Vec<u8>>;

pub struct Api {
    http: reqwest::Client,
    server: String,
    pub namespace: String,
}

fn read(name: &str) -> anyhow::Result<String> {
    let path = format!("{ACCOUNT}/{name}");
    fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
}

impl Api {
    pub fn of_this_pod() -> anyhow::Result<Self> {
        let variable = |name| env::var(name).context("this subcommand runs only in a pod");
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host
        };
        let tls = super::trust::config(&read("ca.crt")?)?;
        let http = reqwest::Client::builder().no_proxy().timeout(TIMEOUT);
        Ok(Self {
            http: http.tls_backend_preconfigured(tls).build()?,
            server: format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT")?),
            namespace: read("namespace")?,
        })
    }

    /// `None` if the object does not exist. A `PATCH` is a server-side apply.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> anyhow::Result<Option<Value>> {
        let kind = match method {
            Method::PATCH => "application/apply-patch+yaml",
            _ => "application/json",
        };
        let request = self.http.request(method, format!("{}{path}", self.server));
        // the kubelet rotates the token
        let mut request = request.bearer_auth(read("token")?.trim());
        if !body.is_null() {
            request = request.header(CONTENT_TYPE, kind).body(body.to_string());
        }
        let response = request.send().await?;
        match response.status() {
            StatusCode::NOT_FOUND => Ok(None),
            status if status.is_success() => Ok(Some(response.json().await?)),
            status => {
                // a throttled request gets plain text
                let body = response.text().await?;
                let json: Value = serde_json::from_str(&body).unwrap_or_default();
                bail!(
                    "{status}: {}",
                    json["message"].as_str().unwrap_or(body.trim())
                )
            }
        }
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let found = self.send(Method::GET, path, &Value::Null).await?;
        found.with_context(|| format!("{path} does not exist"))
    }

    fn core(&self, rest: &str) -> String {
        format!("/api/v1/namespaces/{}/{rest}", self.namespace)
    }

    fn set_path(&self, name: &str) -> String {
        format!(
            "/apis/apps/v1/namespaces/{}/statefulsets/{name}",
            self.namespace
        )
    }

    pub(super) async fn stateful_set(&self, name: &str) -> anyhow::Result<StatefulSet> {
        let set = self.get(&self.set_path(name)).await?;
        let selected = format!("pods?labelSelector=app.kubernetes.io/name={name}");
        let pods = self.get(&self.core(&selected)).await?;
        let pods = items(&pods["items"]).filter_map(|pod| read_pod(pod, &set));
        Ok(StatefulSet {
            job: set["metadata"]["annotations"]["ringmaster/job"]
                .as_str()
                .map(str::to_owned),
            replicas: serde_json::from_value(set["spec"]["replicas"].clone())?,
            is_observed: set["status"]["observedGeneration"] == set["metadata"]["generation"],
            pods: pods.collect(),
        })
    }

    pub(super) async fn scale(&self, name: &str, replicas: u16) -> anyhow::Result<()> {
        let path = format!("{}/scale", self.set_path(name));
        let mut scale = self.get(&path).await?;
        scale["spec"]["replicas"] = replicas.into();
        self.send(Method::PUT, &path, &scale).await.map(drop)
    }

    pub(super) async fn evict(&self, pod: &Pod) -> anyhow::Result<()> {
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name},
            "deleteOptions": not_its_successor(pod),
        });
        let path = self.core(&format!("pods/{}/eviction", pod.name));
        self.send(Method::POST, &path, &eviction).await.map(drop)
    }

    pub(super) async fn delete_pod(&self, pod: &Pod) -> anyhow::Result<()> {
        let (path, options) = (
            self.core(&format!("pods/{}", pod.name)),
            not_its_successor(pod),
        );
        self.send(Method::DELETE, &path, &options).await.map(drop)
    }

    pub(super) async fn delete_claim_of(&self, pod: &str) -> anyhow::Result<()> {
        let path = self.core(&format!("persistentvolumeclaims/data-{pod}"));
        self.send(Method::DELETE, &path, &Value::Null)
            .await
            .map(drop)
    }

    pub(super) async fn secret(&self, name: &str) -> anyhow::Result<Option<Files>> {
        let path = self.core(&format!("secrets/{name}"));
        let Some(secret) = self.send(Method::GET, &path, &Value::Null).await? else {
            return Ok(None);
        };
        let data = secret["data"].as_object().into_iter().flatten();
        let files = data.map(|(key, value)| Ok((key.clone(), STANDARD.decode(text(value))?)));
        files.collect::<anyhow::Result<_>>().map(Some)
    }

    /// Unlike a `POST`, this needs permission for that name alone. A field manager of its own makes it fail if the
    /// secret has been created meanwhile.
    pub(super) async fn create_secret(&self, name: &str, files: &Files) -> anyhow::Result<()> {
        let data = files.iter().map(|(key, file)| (key, STANDARD.encode(file)));
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": name},
            "data": data.collect::<BTreeMap<_, _>>(),
        });
        let manager: u32 = rand::random();
        let path = self.core(&format!(
            "secrets/{name}?fieldManager=ringmaster-{manager:x}"
        ));
        self.send(Method::PATCH, &path, &secret).await.map(drop)
    }

    /// The zone of a machine of the Kubernetes cluster.
    pub async fn zone_of(&self, machine: &str) -> anyhow::Result<String> {
        const LABEL: &str = "topology.kubernetes.io/zone";
        let found = self.get(&format!("/api/v1/nodes/{machine}")).await?;
        let zone = found["metadata"]["labels"][LABEL]
            .as_str()
            .map(str::to_owned);
        zone.with_context(|| format!("the machine {machine} has no label {LABEL}"))
    }
}

fn not_its_successor(pod: &Pod) -> Value {
    json!({"preconditions": {"uid": pod.uid}})
}

fn read_pod(pod: &Value, set: &Value) -> Option<Pod> {
    let (metadata, status) = (&pod["metadata"], &pod["status"]);
    let name = text(&metadata["name"]);
    let mut owners = items(&metadata["ownerReferences"]);
    owners.find(|owner| owner["uid"] == set["metadata"]["uid"])?;
    Some(Pod {
        name: name.to_owned(),
        uid: text(&metadata["uid"]).to_owned(),
        ordinal: set_and_ordinal(name)?.1,
        is_outdated: metadata["labels"]["controller-revision-hash"]
            != set["status"]["updateRevision"],
        is_running: items(&status["containerStatuses"]).any(|container| {
            container["name"] == "ringd" && container["state"]["running"].is_object()
        }),
        is_ready: items(&status["conditions"])
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
        is_terminating: !metadata["deletionTimestamp"].is_null(),
    })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
