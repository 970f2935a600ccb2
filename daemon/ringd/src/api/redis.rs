//! The I/O of the Redis port. Crate `ringd-redis` decides what each request means; this runs it through the same
//! admission control, coordinator, tokens and memory limits as a REST request.

mod connection;
mod credentials;
mod execute;
mod recording;
mod transport;
mod updates;

use std::sync::Arc;

use ringd_node::SharedNode;
use ringd_redis::{Identity, Port, Reply};
use ringmaster_shared::error::ErrorCode;

pub use self::{connection::Connection, transport::Transport};
use super::{error::ApiError, state::ApiState};

/// What the connections of the port share.
pub struct RedisApi {
    state: ApiState,
    port: Port,
}

impl RedisApi {
    pub fn new(state: ApiState) -> Arc<Self> {
        let node = &state.node;
        let identity = Identity {
            node_id: node.facts.id.to_string(),
            version: node.facts.build.version,
        };
        let port = Port::new(identity, node.config.limits.value_bytes);
        Arc::new(Self { state, port })
    }

    pub fn node(&self) -> &SharedNode {
        &self.state.node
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
