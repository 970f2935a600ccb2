//! Accepts connections of other nodes: the handshake over HTTP, then frames.

pub mod handshake;
mod session;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::{extract::Request as HttpRequest, response::Response as HttpResponse};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::handshake::{Handshake, HandshakeRefusal};
use crate::{peers::handshake::HEADER_LINEAGE, small_packets::SmallPackets, tls::Admitted};

pub use self::session::Handler;

/// Path of the upgrade.
pub const PEER_PATH: &str = "/internal/peer";
/// Peer connections to this process.
static OPEN: AtomicUsize = AtomicUsize::new(0);
/// Their limit: four classes per node, with room for far more nodes than a cluster can have.
static OPEN_MAX: AtomicUsize = AtomicUsize::new(4096);
/// Timeout of the switch from HTTP to frames.
const SWITCH: Duration = Duration::from_secs(10);

/// Limits the peer connections to this process, which may have few file descriptors. A node that
/// restarts within its process sets the limit again.
pub fn limit_connections(most: usize) {
    OPEN_MAX.store(most, Ordering::Relaxed);
}

/// Counts a connection until it is dropped.
struct Slot(&'static AtomicUsize);

impl Slot {
    /// `None` at the limit.
    fn take(open: &'static AtomicUsize, most: usize) -> Option<Self> {
        let one_more = |open| (open < most).then_some(open + 1);
        let taken = open.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        taken.ok().map(|_| Self(open))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Accepts or refuses a connection; an accepted one is served by its own task.
pub fn accept<H: Handler>(
    handshake: &Handshake,
    request: HttpRequest,
    handler: impl FnOnce() -> H,
    stop: CancellationToken,
) -> HttpResponse {
    if stop.is_cancelled() {
        return handshake.refuse(HandshakeRefusal::stopping(), request.headers());
    }
    let caller = match handshake.check(request.method(), request.headers()) {
        Ok(caller) => caller,
        Err(refusal) => {
            tracing::debug!(reason = %refusal.message, "peer connection refused");
            return handshake.refuse(refusal, request.headers());
        }
    };
    let Some(slot) = Slot::take(&OPEN, OPEN_MAX.load(Ordering::Relaxed)) else {
        let full = HandshakeRefusal::busy("too many peer connections");
        return handshake.refuse(full, request.headers());
    };
    let handler = Arc::new(handler());
    let admitted = request.extensions().get::<Arc<Admitted>>().cloned();
    let small_packets = request.extensions().get::<SmallPackets>().cloned();
    // a refused process may still connect without a lineage, to report its move
    let has_lineage = request.headers().contains_key(HEADER_LINEAGE);
    let forks = handshake.forks.clone().filter(|_| has_lineage);
    let upgrade = hyper::upgrade::on(request);
    tokio::spawn(async move {
        let _slot = slot;
        match timeout(SWITCH, upgrade).await {
            Ok(Ok(stream)) => {
                if let Some(small_packets) = small_packets {
                    small_packets.set(false);
                }
                let (node, generation) = (caller.node_id.clone(), caller.generation);
                let session = session::run(TokioIo::new(stream), caller, handler, stop);
                // two connected nodes can later meet different copies of a third
                let session = async {
                    let Some(forks) = forks else {
                        return session.await;
                    };
                    tokio::select! {
                        () = session => {}
                        () = forks.until_refused(&node, generation) => {}
                    }
                };
                let Some(admitted) = admitted else {
                    return session.await;
                };
                tokio::select! {
                    biased;
                    () = admitted.revoked.cancelled() => {
                        tracing::warn!(%node, "disconnected: its certificate is not accepted any more");
                    }
                    () = session => {}
                }
            }
            Ok(Err(error)) => tracing::debug!(node = %caller.node_id, %error, "upgrade failed"),
            Err(_) => tracing::debug!(node = %caller.node_id, "upgrade timed out"),
        }
    });
    handshake.welcome()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_frees_no_slot() {
        static OPEN: AtomicUsize = AtomicUsize::new(0);
        for _ in 0..2 {
            let slots = [(); 4].map(|()| Slot::take(&OPEN, 2));
            assert_eq!(slots.iter().flatten().count(), 2);
        }
    }
}
