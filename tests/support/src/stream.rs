//! Reads the stream of a watch. It does not use `ringmaster-client`, so that a bug of the client cannot hide one of a node.

use std::{fmt, time::Duration};

use anyhow::bail;
use reqwest::{Method, Response};
use ringmaster_shared::{
    api::watch::{HEADER_LAST_EVENT_ID, WATCH_PATH, WatchEvent},
    error::ErrorBody,
};
use tokio::time::timeout;

use crate::{
    client::{Api, Reply},
    cluster::Cluster,
    wait::{GENEROUS, eventually, same},
};

/// Replaces the timeout of the HTTP client, which includes the whole body.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug)]
pub struct Stream {
    response: Response,
    received: Vec<u8>,
    /// Where the next line begins in `received`.
    start: usize,
}

#[derive(Debug)]
pub enum NoStream {
    /// Any status but 200.
    Refused(Box<Reply>),
    Unreachable(reqwest::Error),
}

impl fmt::Display for NoStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(reply) => write!(f, "status {}: {}", reply.status, reply.text()),
            Self::Unreachable(error) => write!(f, "{error:?}"),
        }
    }
}

impl std::error::Error for NoStream {}

impl Api {
    /// `query` is that of the route, such as `prefix=config/`.
    pub async fn stream(&self, query: &str, last_id: Option<&str>) -> Result<Stream, NoStream> {
        let mut request = self.request(Method::GET, &format!("{WATCH_PATH}?{query}"));
        if let Some(id) = last_id {
            request = request.header(HEADER_LAST_EVENT_ID, id);
        }
        let response = request.timeout(LIFETIME).send().await;
        let response = response.map_err(NoStream::Unreachable)?;
        if response.status() != 200 {
            let reply = Reply::read(response).await;
            let reply = reply.map_err(NoStream::Unreachable)?;
            return Err(NoStream::Refused(Box::new(reply)));
        }
        Ok(Stream {
            response,
            received: Vec::new(),
            start: 0,
        })
    }

    /// The error of a stream that the node must refuse.
    pub async fn refused_stream(&self, query: &str) -> ErrorBody {
        match self.stream(query, None).await {
            Err(NoStream::Refused(reply)) => reply.error(),
            other => panic!("{query} was not refused: {other:?}"),
        }
    }

    /// A stream that the node must accept, after its first `synced`.
    pub async fn synced_stream(&self, query: &str) -> Stream {
        let mut stream = self.stream(query, None).await.expect("a stream");
        stream.until_synced().await;
        stream
    }

    /// Waits until the node has this many streams and blocking reads.
    pub async fn counts_watchers(&self, count: u32) {
        eventually("the number of watchers", GENEROUS, async || {
            let watchers = self.metric_sum("ringd_watchers").await?;
            same("ringd_watchers", &watchers, &count.into())
        })
        .await;
    }
}

impl Cluster {
    /// Waits until a node has a watcher, and returns its index. All nodes must run.
    pub async fn node_with_watcher(&self) -> usize {
        eventually("a node has a watcher", GENEROUS, async || {
            for index in self.members() {
                if self.api(index).metric_sum("ringd_watchers").await? > 0.0 {
                    return Ok(index);
                }
            }
            bail!("none has")
        })
        .await
    }
}

impl Stream {
    /// `None` once the connection has ended, in any way. No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        loop {
            let unread = &self.received[self.start..];
            if let Some(length) = unread.iter().position(|byte| *byte == b'\n') {
                let line = &unread[..length];
                let event = serde_json::from_slice(line)
                    .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(line)));
                self.start += length + 1;
                return Some(event);
            }
            self.received.drain(..self.start);
            self.start = 0;
            let chunk = self.response.chunk().await.ok()??;
            self.received.extend_from_slice(&chunk);
        }
    }

    /// The events before the first one that `is_wanted`, and that one. Panics if it does not come.
    pub async fn until(&mut self, is_wanted: impl Fn(&WatchEvent) -> bool) -> Vec<WatchEvent> {
        let mut events = Vec::new();
        let found = timeout(GENEROUS, async {
            while let Some(event) = self.next().await {
                let is_last = is_wanted(&event);
                events.push(event);
                if is_last {
                    return true;
                }
            }
            false
        });
        let found = found.await == Ok(true);
        assert!(
            found,
            "the awaited event did not follow {:?}",
            events.last()
        );
        events
    }

    pub async fn until_synced(&mut self) -> Vec<WatchEvent> {
        self.until(|event| matches!(event, WatchEvent::Synced { .. }))
            .await
    }

    /// Reads on until a `put` has this value.
    pub async fn until_value(&mut self, wanted: &serde_json::Value) -> Vec<WatchEvent> {
        self.until(|event| {
            matches!(event, WatchEvent::Put { value: Some(value), .. } if value.to_value() == *wanted)
        })
        .await
    }
}
