//! What handlers know of the connection on which their request came.

pub mod sending_half;
pub mod shared_tls;

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use ringd_node::lifecycle::hold::Hold;

use tokio::time::Instant;

use self::sending_half::SendingHalf;

/// For the runtime to report what the kernel has already received.
pub const READ_AHEAD_TIME: Duration = Duration::from_millis(1);

/// An extension of a response that no client gets, because the server repeats its request.
#[derive(Clone, Copy)]
pub struct Discarded;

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
    /// Set for a watch that the server repeats if this hold interrupts it.
    pub static REPEATED_IN: Arc<Hold>;
    /// For how long the request has waited for this node to serve.
    pub static WAITED: Duration;
}

/// From when the timeout of the current request counts. That includes its wait for the node, but not its upload.
pub fn arrival() -> Instant {
    Instant::now() - WAITED.try_get().unwrap_or_default()
}
