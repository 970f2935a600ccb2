//! The I/O of the Redis port. Crate `ringd-redis` decides what each request means; this runs it through the same
//! admission control, coordinator, tokens and memory limits as a REST request.

mod admission;
mod backlog;
mod connection;
mod credentials;
mod ended;
mod execute;
mod pipeline;
mod recording;
mod several_keys;
mod transport;

use std::sync::Arc;

use ringd_node::SharedNode;
use ringd_redis::{Abilities, Identity, Port, Reply};
use ringmaster_shared::error::ErrorCode;

pub use self::{connection::Connection, transport::Transport};
use super::{error::ApiError, state::ApiState};

/// Of the requests of a connection, and of its replies: the connection itself takes about as much memory.
const UNCOUNTED_BYTES: usize = 16 << 10;

/// What the connections of the port share.
pub struct RedisApi {
    state: ApiState,
    port: Port,
}

impl RedisApi {
    pub fn new(state: ApiState) -> Arc<Self> {
        let (node, measured) = (&state.node, state.node.clone());
        let identity = Identity {
            node_id: node.facts.id.to_string(),
            version: node.facts.build.version,
            memory_bytes: Box::new(move || measured.memory_bytes().unwrap_or(0)),
        };
        let (value_bytes, scripts) = (node.config.limits.value_bytes, node.redis.scripts.clone());
        let port = Port::new(identity, value_bytes, scripts, rand::random());
        Arc::new(Self { state, port })
    }

    pub fn node(&self) -> &SharedNode {
        &self.state.node
    }

    fn abilities(&self) -> Abilities {
        let topology = self.node().topology.current();
        topology.map_or_else(Abilities::default, |topology| Abilities {
            has_databases: topology.has_redis_databases,
            has_collections: topology.accepts_format_6,
        })
    }
}

/// `TRYAGAIN` promises that nothing was stored.
fn error_reply(error: &ApiError) -> Reply {
    let code = match error.code() {
        _ if error.may_have_written() => "ERR outcome unknown:",
        ErrorCode::NotAuthenticated => "NOAUTH",
        ErrorCode::NotAllowed => "NOPERM",
        code if code == ErrorCode::TooBusy || code.http_status() > 500 => "TRYAGAIN",
        _ => "ERR",
    };
    Reply::Error(format!("{code} {}", error.message()))
}
