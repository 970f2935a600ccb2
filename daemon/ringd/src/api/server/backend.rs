//! Connects the server, which lasts as long as the process, to the current generation of the node.
//!
//! A connection takes what it needs for one request, because the next generation begins only when nothing uses the last.

use std::sync::Arc;

use ringd_node::lifecycle::hold::Hold;
use ringd_rpc::tls::Tls;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::Routes;
use crate::api::redis::RedisApi;

/// What the server takes from one generation.
pub struct Backend {
    pub routes: Routes,
    /// `None`: connections are not encrypted.
    pub tls: Option<Tls>,
    pub redis: Option<Arc<RedisApi>>,
}

pub struct Backends {
    /// `None` between two generations.
    pub current: watch::Sender<Option<Backend>>,
    pub hold: Arc<Hold>,
    /// Ends the connections that still use a detached backend.
    pub stragglers: Notify,
    /// Of the server.
    pub stop: CancellationToken,
}

impl Backends {
    /// A part of the current backend, if there is one.
    pub fn peek<T>(&self, part: impl Fn(&Backend) -> T) -> Option<T> {
        self.current.borrow().as_ref().map(part)
    }

    /// A part of the current or the next backend; `None` if the server stops first.
    pub async fn get<T>(&self, part: impl Fn(&Backend) -> T) -> Option<T> {
        if let Some(found) = self.peek(&part) {
            return Some(found);
        }
        let next = async {
            let mut backends = self.current.subscribe();
            let next = backends.wait_for(Option::is_some).await.ok()?;
            next.as_ref().map(part)
        };
        // rare, so boxed: its state would enlarge the future of every request
        Box::pin(self.stop.run_until_cancelled(next)).await?
    }
}
