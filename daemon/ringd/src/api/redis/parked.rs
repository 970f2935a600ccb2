//! A connection apart from any generation: before its first command, and during a clean restart.

use bytes::Bytes;
use ringd_node::lifecycle::hold::{Hold, Pass};
use ringd_redis::{Decoder, Port, Reply, Session};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use zeroize::Zeroizing;

use super::Transport;

pub struct Parked<'p> {
    pub(super) transport: Transport,
    pub(super) decoder: Decoder,
    pub(super) session: Session<'p>,
    pub(super) secret: Option<Zeroizing<String>>,
    pub(super) held: Option<Held>,
    pub(super) memory: Option<OwnedSemaphorePermit>,
}

/// A command that waits for the end of a hold.
pub(super) struct Held {
    pub words: Vec<Bytes>,
    pub arrived: Instant,
}

impl<'p> Parked<'p> {
    pub fn new(transport: Transport, port: &'p Port) -> Self {
        Self {
            transport,
            decoder: Decoder::default(),
            session: Session::new(port),
            secret: None,
            held: None,
            memory: None,
        }
    }

    /// Waits until the held command may run, if there is one.
    pub async fn turn<'h>(&self, hold: &'h Hold) -> Option<Pass<'h>> {
        let command = self.held.as_ref()?;
        let bytes = command.words.iter().map(Bytes::len).sum();
        Some(hold.wait(command.arrived, bytes).await)
    }

    /// Refuses the held command, because the process ends.
    pub async fn close(mut self) {
        if self.held.is_some() {
            let mut bytes = Vec::new();
            let reply = Reply::Error("TRYAGAIN this node is restarting".to_owned());
            self.session.encode(&reply, &mut bytes);
            let _ = self.transport.send(&bytes, |_| false).await;
        }
        self.transport.close().await;
    }
}
