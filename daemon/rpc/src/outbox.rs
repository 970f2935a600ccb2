//! The send buffer of one socket: frames are encoded straight into it and written in batches.
//!
//! Senders encode under a short lock. The task that owns the socket takes the whole buffer and
//! writes it with as few system calls as possible.
//! - The buffer is bounded, but an empty one takes any valid frame.
//! - Frames are written whole and in order.
//! - Deadlines and write errors are up to the caller.

use std::io;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    sync::Notify,
};

use super::codec::{self, CodecError};

/// Larger buffers are freed after the write instead of reused.
const KEEP_BYTES: usize = 256 * 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushError {
    Closed,
    /// The buffer has no room for the frame.
    Full,
    /// The frame cannot be sent at all.
    Frame(CodecError),
}

pub struct Outbox {
    waiting: Mutex<Waiting>,
    bytes_max: usize,
    /// Wakes the writer.
    filled: Notify,
    /// Wakes senders that wait for room, and waiters for a batch.
    drained: Notify,
}

struct Waiting {
    open: bool,
    bytes: Vec<u8>,
    taken: u64,
    /// Batches that were written, or never will be.
    settled: u64,
}

/// The number of the batch that contains a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch(u64);

impl Outbox {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            waiting: Mutex::new(Waiting {
                open: true,
                bytes: Vec::new(),
                taken: 0,
                settled: 0,
            }),
            bytes_max,
            filled: Notify::new(),
            drained: Notify::new(),
        }
    }

    pub fn push<F: Serialize>(&self, frame: &F) -> Result<Batch, PushError> {
        let mut waiting = self.waiting.lock();
        if !waiting.open {
            return Err(PushError::Closed);
        }
        let before = waiting.bytes.len();
        if before > self.bytes_max {
            return Err(PushError::Full);
        }
        codec::encode_into(frame, &mut waiting.bytes).map_err(PushError::Frame)?;
        if before > 0 && waiting.bytes.len() > self.bytes_max {
            waiting.bytes.truncate(before);
            return Err(PushError::Full);
        }
        let batch = Batch(waiting.taken + 1);
        drop(waiting);
        if before == 0 {
            self.filled.notify_one();
        }
        Ok(batch)
    }

    /// Adds one frame, waiting for room until the outbox closes. The caller sets the deadline.
    pub async fn push_wait<F: Serialize>(&self, frame: &F) -> Result<Batch, PushError> {
        loop {
            // created before the attempt, so that no wake-up is missed
            let room = self.drained.notified();
            match self.push(frame) {
                Err(PushError::Full) => room.await,
                settled => return settled,
            }
        }
    }

    /// Returns once the batch has been written to the socket, or never will be.
    pub async fn written(&self, Batch(batch): Batch) {
        loop {
            let settled = self.drained.notified();
            if self.waiting.lock().settled >= batch {
                return;
            }
            settled.await;
        }
    }

    /// Refuses further frames; queued ones are still written.
    pub fn finish(&self) {
        self.waiting.lock().open = false;
        self.filled.notify_one();
        self.drained.notify_waiters();
    }

    /// Refuses further frames and drops queued ones.
    pub fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.open = false;
        waiting.bytes = Vec::new();
        waiting.settled = u64::MAX;
        drop(waiting);
        self.filled.notify_one();
        self.drained.notify_waiters();
    }

    /// Waits for frames and takes all of them; `None` once closed. `emptied` is the previous batch,
    /// which has been written; its memory is reused. `is_busy`: other requests are pending, so more frames are likely.
    pub async fn take(&self, mut emptied: Vec<u8>, is_busy: impl Fn() -> bool) -> Option<Vec<u8>> {
        emptied.clear();
        if emptied.capacity() > KEEP_BYTES {
            emptied = Vec::new();
        }
        {
            let mut waiting = self.waiting.lock();
            waiting.settled = waiting.settled.max(waiting.taken);
        }
        self.drained.notify_waiters();
        loop {
            {
                let mut waiting = self.waiting.lock();
                if !waiting.bytes.is_empty() {
                    let bytes = std::mem::replace(&mut waiting.bytes, emptied);
                    waiting.taken += 1;
                    drop(waiting);
                    self.drained.notify_waiters();
                    return Some(bytes);
                }
                if !waiting.open {
                    return None;
                }
            }
            self.filled.notified().await;
            // Tasks that are about to add a frame run first, to save system calls. For a lone frame, that would only
            // poll the sockets once more and wake another thread.
            if is_busy() {
                tokio::task::yield_now().await;
            }
        }
    }
}

pub async fn write<W: AsyncWrite + Unpin>(io: &mut W, batch: &[u8]) -> io::Result<()> {
    io.write_all(batch).await?;
    io.flush().await
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, StreamExt};

    use super::*;
    use crate::frames::{Request, RequestFrame};

    fn frame(id: u64) -> RequestFrame {
        RequestFrame {
            id,
            epoch: 7,
            deadline_ms: 5,
            request: Request::Ping,
        }
    }

    #[tokio::test]
    async fn queued_frames_are_written_as_one_batch_in_order() {
        let outbox = Outbox::new(1 << 20);
        for id in 0..100 {
            outbox.push(&frame(id)).expect("room");
        }
        let batch = outbox.take(Vec::new(), || true).await.expect("open");
        assert!(
            outbox.take(Vec::new(), || true).now_or_never().is_none(),
            "all taken"
        );
        let (mut here, there) = tokio::io::duplex(64 * 1024);
        write(&mut here, &batch).await.expect("room");
        drop(here);
        let bodies: Vec<_> = codec::reader(there).collect().await;
        let ids = bodies.into_iter().map(|body| {
            let body = body.expect("whole");
            codec::decode::<RequestFrame>(&body).expect("sane").id
        });
        assert!(ids.eq(0..100));
    }

    #[tokio::test]
    async fn the_buffer_is_bounded_and_waiting_senders_get_room() {
        let outbox = Outbox::new(20);
        let mut pushed = 0;
        while outbox.push(&frame(pushed)).is_ok() {
            pushed += 1;
        }
        assert!((1..20).contains(&pushed));
        assert_eq!(outbox.push(&frame(0)), Err(PushError::Full));
        let large = frame(99);
        let mut waiting = Box::pin(outbox.push_wait(&large));
        assert!((&mut waiting).now_or_never().is_none());
        let batch = outbox.take(Vec::new(), || true).await.expect("open");
        assert!(batch.len() <= 20, "a refused frame leaves no bytes");
        assert!(waiting.await.is_ok());
        outbox.finish();
        assert_eq!(outbox.push(&frame(1)), Err(PushError::Closed));
        assert!(
            outbox.take(Vec::new(), || true).await.is_some(),
            "queued frames are still written"
        );
        assert_eq!(outbox.take(Vec::new(), || true).await, None);
    }

    #[tokio::test]
    async fn a_batch_counts_as_written_when_the_next_is_taken() {
        let outbox = Outbox::new(1 << 20);
        let first = outbox.push(&frame(1)).expect("room");
        let written = |batch| outbox.written(batch).now_or_never().is_some();
        assert!(!written(first), "queued");
        let batch = outbox.take(Vec::new(), || true).await.expect("open");
        let second = outbox.push(&frame(2)).expect("room");
        assert!(!written(first), "being written");
        let mut waiting = Box::pin(outbox.written(first));
        assert!((&mut waiting).now_or_never().is_none());
        let batch = outbox.take(batch, || true).await.expect("open");
        waiting.await;
        assert!(!written(second), "being written");
        assert!(
            outbox.take(batch, || true).now_or_never().is_none(),
            "all taken"
        );
        assert!(written(second));
        let third = outbox.push(&frame(3)).expect("room");
        outbox.close();
        assert!(written(third), "dropped");
    }

    #[tokio::test]
    async fn closing_drops_queued_frames() {
        let outbox = Outbox::new(20);
        outbox.push(&frame(1)).expect("room");
        outbox.close();
        assert_eq!(outbox.take(Vec::new(), || true).await, None);
    }
}
