//! The stream of one node, read line by line. Every way in which it can end is an error.

use http_body_util::BodyExt;
use hyper::body::Bytes;
use ringmaster_shared::api::watch::{SILENCE_MAX, WatchEvent};
use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::{
    Error, ErrorKind, Outcome, Result,
    endpoint::Endpoints,
    http::RESPONSE_BYTES_MAX,
    node::{Node, WatchQuery},
    pool::Body,
};

pub struct Connection {
    pub address: String,
    pub opened: Instant,
    /// When the node last sent something.
    heard: Instant,
    body: Body,
    /// Received, and not read yet.
    unread: Bytes,
}

impl Connection {
    pub async fn open(node: Node<'_>, query: &WatchQuery) -> Result<Self> {
        let body = node.watch(query).await?;
        Ok(Self {
            address: node.address().to_owned(),
            opened: Instant::now(),
            heard: Instant::now(),
            body,
            unread: Bytes::new(),
        })
    }

    /// Never returns the events `Error` and `Unknown`.
    pub async fn next(&mut self, endpoints: &Endpoints) -> Result<WatchEvent> {
        loop {
            let line = self.line(endpoints).await?;
            let status = match serde_json::from_slice(&line) {
                Ok(WatchEvent::Unknown) => continue,
                Ok(WatchEvent::Error { code, .. }) => code.http_status(),
                Ok(event) => return Ok(event),
                // the code is of a later release; the response to the next request decides
                Err(_) if is_error(&line) => 503,
                Err(why) => return Err(self.invalid(format!("unexpected event: {why}"))),
            };
            // the event has the fields of an error's body
            return Err(Error::of_response(&self.address, status, &line).without_effect());
        }
    }

    async fn line(&mut self, endpoints: &Endpoints) -> Result<Vec<u8>> {
        let mut line = Vec::new();
        loop {
            let end = self.unread.iter().position(|&byte| byte == b'\n');
            let part = self
                .unread
                .split_to(end.map_or(self.unread.len(), |end| end + 1));
            if line.len() + part.len() > RESPONSE_BYTES_MAX {
                return Err(self.invalid("an event is too large".to_owned()));
            }
            line.extend_from_slice(&part);
            if end.is_some() {
                return Ok(line);
            }
            self.unread = self.receive(endpoints).await?;
        }
    }

    async fn receive(&mut self, endpoints: &Endpoints) -> Result<Bytes> {
        let closed = || Error::new(ErrorKind::Unreachable, &self.address, "connection closed");
        let silence = endpoints.until_deserted(&self.address, self.heard);
        let frame = tokio::select! {
            biased;
            frame = self.body.frame() => frame.and_then(Result::ok).ok_or_else(closed)?,
            _ = timeout(SILENCE_MAX, silence) => return Err(Error::timeout(&self.address, Outcome::NotStored)),
        };
        self.heard = Instant::now();
        Ok(frame.into_data().unwrap_or_default())
    }

    fn invalid(&self, why: String) -> Error {
        Error::invalid_response(&self.address, 200, why).without_effect()
    }
}

fn is_error(line: &[u8]) -> bool {
    serde_json::from_slice::<Value>(line).is_ok_and(|event| event["type"] == "error")
}
