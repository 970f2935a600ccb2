//! The I/O of the Redis port. Crate `ringd-redis` decides what each request means; this runs it through the same
//! admission control, coordinator, tokens and memory limits as a REST request.

mod admission;
mod backlog;
mod connection;
mod credentials;
mod ended;
mod execute;
mod parked;
mod pipeline;
mod recording;
mod rename;
mod several_keys;
mod transport;

use std::sync::Arc;

use ringd_node::SharedNode;
use ringd_redis::{Abilities, Reply};
use ringmaster_shared::error::ErrorCode;
use tokio_util::sync::CancellationToken;

pub use self::{connection::Connection, parked::Parked, transport::Transport};
use super::{error::ApiError, state::ApiState};

/// Of the requests of a connection, and of its replies: the connection itself takes about as much memory.
const UNCOUNTED_BYTES: usize = 16 << 10;

/// One generation, as the connections of the port share it.
pub struct RedisApi {
    state: ApiState,
    /// Cancelled when connections have to move on to the next generation.
    pub detached: CancellationToken,
}

impl RedisApi {
    pub fn new(state: ApiState) -> Arc<Self> {
        let detached = CancellationToken::new();
        Arc::new(Self { state, detached })
    }

    pub fn node(&self) -> &SharedNode {
        &self.state.node
    }

    fn abilities(&self) -> Abilities {
        let topology = self.node().topology.current();
        topology.map_or_else(Abilities::default, |topology| Abilities {
            has_databases: topology.has_redis_databases,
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
