//! What handlers know of the connection on which their request came.

pub mod sending_half;

use std::{
    cell::Cell,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use tokio::time::Instant;

use self::sending_half::SendingHalf;

/// Where a request comes from.
#[derive(Debug, Clone, Copy)]
pub struct ClientConnection {
    pub from: SocketAddr,
    pub is_encrypted: bool,
}

tokio::task_local! {
    /// Of the connection that this task serves. As an extension of each request, it would cost a read 2 % more.
    pub static CONNECTED_FROM: IpAddr;
    pub static SENDING_HALF: SendingHalf;
    /// For how long the request has waited for this node to serve.
    pub static WAITED: Duration;
    /// Whether the next write on this connection has waited for a restart, in the node or in the listener's queue.
    pub static IS_DELAYED: Cell<bool>;
}

/// From when the timeout of the current request counts. That includes its wait for the node, but not its upload.
pub fn arrival() -> Instant {
    Instant::now() - WAITED.try_get().unwrap_or_default()
}
