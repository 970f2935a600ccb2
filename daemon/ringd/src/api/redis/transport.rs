//! The byte stream of a connection, with or without TLS.

use std::{io, pin::pin, time::Duration};

use bytes::{BufMut, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink},
    time::timeout,
};

use crate::api::data::service::READ_AHEAD_TIME;

const READ_BYTES: usize = 4 << 10;
/// A larger buffer is freed when it is no longer needed.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// Of commands that wait while the client reads no reply.
const PIPELINE_BYTES_MAX: usize = 32 << 20;
const LINGER: Duration = Duration::from_millis(250);

pub struct Transport {
    reads: Box<dyn AsyncRead + Send + Sync + Unpin>,
    writes: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    /// Received, and not yet decoded.
    pub input: BytesMut,
    has_grown: bool,
}

impl Transport {
    pub fn new(
        reads: impl AsyncRead + Send + Sync + Unpin + 'static,
        writes: impl AsyncWrite + Send + Sync + Unpin + 'static,
    ) -> Self {
        Self {
            reads: Box::new(reads),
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

    /// Whether the client has closed the connection behind the commands that wait. A long pipeline hides that.
    pub async fn has_ended(&mut self) -> bool {
        while self.input.len() < KEPT_BYTES_MAX
            && let Ok(is_open) = timeout(READ_AHEAD_TIME, self.receive()).await
        {
            if !is_open {
                return true;
            }
        }
        false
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
                self.input.reserve(KEPT_BYTES_MAX);
                let mut room = (&mut self.input).limit(KEPT_BYTES_MAX);
                if !matches!(self.reads.read_buf(&mut room).await, Ok(1..)) {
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
