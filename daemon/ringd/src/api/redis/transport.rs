//! The byte stream of a connection, with or without TLS.

use std::{io, pin::pin, time::Duration};

use bytes::{BufMut, BytesMut};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink},
    time::timeout,
};

use crate::api::server::client_connection::{READ_AHEAD_TIME, sending_half::SendingHalf};

const READ_BYTES: usize = 4 << 10;
/// A larger buffer is freed when it is no longer needed.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// Of commands that wait while the client reads no reply.
const PIPELINE_BYTES_MAX: usize = 32 << 20;
const LINGER: Duration = Duration::from_millis(250);

pub struct Transport {
    reads: SendingHalf,
    writes: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    /// Received, and not yet decoded.
    pub input: BytesMut,
    has_grown: bool,
}

impl Transport {
    pub fn new(
        reads: SendingHalf,
        writes: impl AsyncWrite + Send + Sync + Unpin + 'static,
    ) -> Self {
        Self {
            reads,
            writes: Box::new(writes),
            input: BytesMut::new(),
            has_grown: false,
        }
    }

    /// Adds to the input; returns `false` at its end. Safe to cancel.
    pub async fn receive(&mut self) -> bool {
        if self.has_grown && self.input.len() < KEPT_BYTES_MAX / 2 {
            (self.input, self.has_grown) = (BytesMut::from(&self.input[..]), false);
        }
        self.input.reserve(READ_BYTES);
        self.has_grown |= self.input.capacity() > KEPT_BYTES_MAX;
        matches!(self.reads.read_buf(&mut self.input).await, Ok(1..))
    }

    /// Whether the client has closed the connection behind the commands that wait. The end of a long pipeline may still be
    /// with the client's kernel, so this receives as long as `has_room` accepts the next size of the input.
    pub async fn has_ended(&mut self, mut has_room: impl FnMut(usize) -> bool) -> bool {
        while !self.reads.has_closed() {
            let bytes = self.input.len();
            let received = if bytes < KEPT_BYTES_MAX {
                timeout(READ_AHEAD_TIME, self.receive()).await
            } else if bytes < PIPELINE_BYTES_MAX && has_room(bytes + KEPT_BYTES_MAX) {
                self.has_grown = true;
                timeout(
                    READ_AHEAD_TIME,
                    receive_part(&mut self.reads, &mut self.input),
                )
                .await
            } else {
                return false;
            };
            if received != Ok(true) {
                return received.is_ok();
            }
        }
        true
    }

    /// Some clients read no reply until they have sent their whole pipeline. So this receives while it is blocked, as
    /// long as `has_room` accepts the next size of the input.
    pub async fn send(
        &mut self,
        bytes: &[u8],
        mut has_room: impl FnMut(usize) -> bool,
    ) -> io::Result<()> {
        let mut sending = pin!(async {
            self.writes.write_all(bytes).await?;
            self.writes.flush().await
        });
        let receiving = async {
            while self.input.len() < PIPELINE_BYTES_MAX
                && has_room(self.input.len() + KEPT_BYTES_MAX)
            {
                self.has_grown = true;
                if !receive_part(&mut self.reads, &mut self.input).await {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            sent = &mut sending => sent,
            () = receiving => sending.await,
        }
    }

    /// Unread input would reset the connection, and the client could lose its last replies.
    pub async fn close(mut self) {
        let closing = async {
            self.writes.shutdown().await?;
            copy(&mut self.reads, &mut sink()).await
        };
        let _ = timeout(LINGER, closing).await;
    }
}

/// Adds at most [`KEPT_BYTES_MAX`] to `input`; returns `false` at its end. Safe to cancel.
async fn receive_part(reads: &mut SendingHalf, input: &mut BytesMut) -> bool {
    input.reserve(KEPT_BYTES_MAX);
    matches!(
        reads.read_buf(&mut input.limit(KEPT_BYTES_MAX)).await,
        Ok(1..)
    )
}
