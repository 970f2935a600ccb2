//! The routes that wait for changes.

use std::time::Duration;

use hyper::{StatusCode, header::IF_NONE_MATCH};
use ringmaster_shared::api::watch::{HEADER_LAST_EVENT_ID, SILENCE_MAX, WATCH_PATH};

use super::{Node, data::key_path, encode, get};
use crate::{ErrorCode, Result, pool::Body, value::Versions};

/// How long after its time a blocking read may be answered.
const WAIT_GRACE: Duration = Duration::from_secs(5);

/// The keys of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    Key(String),
    Prefix(String),
}

/// The parameters of a watch.
#[derive(Debug, Clone)]
pub struct WatchQuery {
    pub scope: Scope,
    pub values: bool,
    pub initial: bool,
    pub once: bool,
    pub last_id: Option<String>,
}

/// The result of one blocking read.
#[derive(Debug)]
pub enum Waited {
    Unchanged,
    /// `None` if the key has no value.
    Changed(Option<Versions>),
}

impl Node<'_> {
    /// Waits while the key has the version `known`, or without one, while it has no value.
    pub(crate) async fn wait(
        self,
        key: &str,
        known: Option<&str>,
        time: Duration,
    ) -> Result<Waited> {
        let mut request = get(format!("{}?wait={}", key_path(key), time.as_secs()));
        let tag = known.map(|known| (IF_NONE_MATCH.as_str(), format!("\"{known}\"")));
        request.headers.extend(tag);
        // the node is meant to be silent for that time
        let held = Node {
            on_silence: None,
            ..self.with_timeout(time + WAIT_GRACE)
        };
        let response = held.call(request).await;
        let read: Versions = match response {
            Err(error) if error.status() == Some(StatusCode::NOT_MODIFIED.as_u16()) => {
                return Ok(Waited::Unchanged);
            }
            Err(error) if error.is(ErrorCode::KeyNotFound) => {
                let is_known = known.is_none_or(|known| error.details()["context"] == known);
                return Ok(if is_known {
                    Waited::Unchanged
                } else {
                    Waited::Changed(None)
                });
            }
            response => response?,
        };
        // a proxy may drop the condition
        if known == Some(&read.context) {
            return Ok(Waited::Unchanged);
        }
        Ok(Waited::Changed(Some(read)))
    }

    /// The body has a `WatchEvent` in each line.
    pub(crate) async fn watch(self, query: &WatchQuery) -> Result<Body> {
        let mut parameters = vec![match &query.scope {
            Scope::Key(key) => format!("key={}", encode(key)),
            Scope::Prefix(prefix) => format!("prefix={}", encode(prefix)),
        }];
        parameters.extend((!query.values).then(|| "values=false".to_owned()));
        parameters.extend((!query.initial).then(|| "initial=false".to_owned()));
        parameters.extend(query.once.then(|| "once=true".to_owned()));
        let mut request = get(format!("{WATCH_PATH}?{}", parameters.join("&")));
        let last_id = query.last_id.clone();
        request
            .headers
            .extend(last_id.map(|id| (HEADER_LAST_EVENT_ID, id)));
        self.check_identity().await?;
        self.transport
            .open(self.address, &request, SILENCE_MAX)
            .await
    }
}
