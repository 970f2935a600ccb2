//! The client side of one pipelined connection.
//!
//! A writer task sends all queued requests at once. A reader task passes each response to the
//! caller that waits for its ID. A third task checks the health of the connection, and ends the other two.
//! - When a connection fails, all its callers fail at once.
//! - A peer that sends nothing for [`PeerLimits::silence`] while callers wait is disconnected.
//! - Timeouts are up to the callers, reconnecting to the pool.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::StreamExt;
use parking_lot::Mutex;
use ringmaster_shared::id::Epoch;
use rustc_hash::FxHashMap;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{Notify, oneshot},
    time::{Instant, sleep, timeout_at},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::AbortOnDropHandle,
};

use super::{PeerLimits, RemotePeer, millis};
use crate::{
    codec::{self, CodecError},
    frames::{Request, RequestFrame, Response, ResponseFrame},
    outbox::{self, Outbox, PushError},
};

/// Request ID of keep-alives; other IDs start at 1.
const PING_ID: u64 = 0;

/// Why a call over this connection failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The connection was closed before the request was queued; nothing was sent.
    Closed,
    /// The connection failed; the request may have been executed.
    Lost,
    /// Too many requests or bytes are pending.
    Full,
    Timeout,
    /// The request cannot be encoded; nothing was sent.
    Frame(CodecError),
}

/// Cheap to clone; the connection closes when the last clone is dropped.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
    _close_when_unused: Arc<DropGuard>,
}

struct Shared {
    address: String,
    peer: RemotePeer,
    limits: PeerLimits,
    outbox: Outbox,
    waiters: Mutex<Waiters>,
    closed: CancellationToken,
    opened: Instant,
    /// Milliseconds after `opened` at which bytes last arrived.
    active_ms: AtomicU64,
    /// Why the pending requests fail, if not with [`Fault::Lost`].
    /// Notified by the first request after [`Health::Quiet`].
    resume_checks: Notify,
}

struct Waiters {
    /// False once the connection is closed.
    open: bool,
    /// Whether a caller ever tried to send. A peer closes a connection that stays unused, which is no refusal.
    asked: bool,
    /// Whether the peer ever answered; if not, the pool treats the connection as refused.
    answered: bool,
    by_id: FxHashMap<u64, oneshot::Sender<Response>>,
    last_used: Instant,
    /// The health check is paused until the next request.
    quiet: bool,
    /// When the first request was sent since bytes last arrived. A timeout does not clear it;
    /// otherwise a dead peer with rare requests would never be noticed.
    unanswered_since: Option<Instant>,
}

impl Connection {
    /// Starts the tasks on an upgraded stream.
    pub fn start<S>(stream: S, address: String, peer: RemotePeer, limits: PeerLimits) -> Self
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let closed = CancellationToken::new();
        let now = Instant::now();
        let shared = Arc::new(Shared {
            address,
            peer,
            limits,
            outbox: Outbox::new(limits.bytes_in_flight),
            waiters: Mutex::new(Waiters {
                open: true,
                asked: false,
                answered: false,
                by_id: FxHashMap::default(),
                last_used: now,
                quiet: false,
                unanswered_since: None,
            }),
            closed: closed.clone(),
            opened: now,
            active_ms: AtomicU64::new(0),
            resume_checks: Notify::new(),
        });
        let (read_half, write_half) = tokio::io::split(stream);
        let tasks = [
            tokio::spawn(write_frames(Arc::clone(&shared), write_half)),
            tokio::spawn(read_frames(Arc::clone(&shared), read_half)),
        ];
        tokio::spawn(supervise(
            Arc::clone(&shared),
            tasks.map(AbortOnDropHandle::new),
        ));
        Self {
            shared,
            _close_when_unused: Arc::new(closed.drop_guard()),
        }
    }

    pub fn address(&self) -> &str {
        &self.shared.address
    }

    pub fn peer(&self) -> &RemotePeer {
        &self.shared.peer
    }

    pub fn is_open(&self) -> bool {
        self.shared.waiters.lock().open
    }

    /// Returns when the connection has ended.
    pub async fn closed(&self) {
        self.shared.closed.cancelled().await;
    }

    /// For how long requests have waited without any response.
    pub fn unanswered_for(&self) -> Duration {
        let since = self.shared.waiters.lock().unanswered_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Whether the connection closed, other than idle, without a single response to its requests.
    pub fn never_answered(&self) -> bool {
        let waiters = self.shared.waiters.lock();
        !waiters.open && waiters.asked && !waiters.answered
    }

    /// Closes the connection; pending calls fail with [`Fault::Lost`].
    pub fn close(&self) {
        self.shared.shut_down();
    }

    /// Queues one request under a new ID. The returned future has no timeout of its own.
    pub fn send(
        &self,
        id: u64,
        epoch: Epoch,
        deadline_ms: u32,
        request: &Request,
    ) -> Result<Pending, Fault> {
        let answer = self.shared.wait_for(id)?;
        let pending = Pending {
            connection: self.clone(),
            id: Some(id),
            answer,
        };
        let frame = RequestFrame {
            id,
            epoch,
            deadline_ms,
            request,
        };
        match self.shared.outbox.push(&frame) {
            Ok(_) => Ok(pending),
            Err(PushError::Closed) => Err(Fault::Closed),
            Err(PushError::Full) => Err(Fault::Full),
            Err(PushError::Frame(error)) => Err(Fault::Frame(error)),
        }
    }
}

/// A pending response. Dropping it removes the waiter.
pub struct Pending {
    connection: Connection,
    /// `None` once the waiter is gone.
    id: Option<u64>,
    answer: oneshot::Receiver<Response>,
}

impl Pending {
    pub fn address(&self) -> &str {
        self.connection.address()
    }
}

impl Future for Pending {
    type Output = Result<Response, Fault>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Pin::new(&mut self.answer).poll(cx);
        if polled.is_ready() {
            self.id = None;
        }
        polled.map(|answer| answer.map_err(|_| Fault::Lost))
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.connection.shared.waiters.lock().by_id.remove(&id);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Fine,
    /// Silent for half the limit: send a keep-alive.
    Silent,
    /// Silent for the whole limit.
    Dead,
    /// Unused for a while: no check before this time, unless a request is sent.
    Quiet(Instant),
    /// Unused for the idle timeout.
    Idle,
}

impl Shared {
    fn wait_for(&self, id: u64) -> Result<oneshot::Receiver<Response>, Fault> {
        let (sender, receiver) = oneshot::channel();
        let now = Instant::now();
        let mut waiters = self.waiters.lock();
        waiters.asked = true;
        if !waiters.open {
            return Err(Fault::Closed);
        }
        if waiters.by_id.len() >= self.limits.in_flight {
            return Err(Fault::Full);
        }
        waiters.by_id.insert(id, sender);
        waiters.last_used = now;
        if std::mem::take(&mut waiters.quiet) {
            self.resume_checks.notify_one();
        }
        waiters.unanswered_since.get_or_insert(now);
        Ok(receiver)
    }

    fn deliver(&self, frame: ResponseFrame) {
        let waiter = {
            let mut waiters = self.waiters.lock();
            let waiter = waiters.by_id.remove(&frame.id);
            waiters.answered = true;
            waiters.unanswered_since = (!waiters.by_id.is_empty()).then(Instant::now);
            waiter
        };
        // without a waiter it is a late response or the keep-alive's
        if let Some(waiter) = waiter {
            let _ = waiter.send(frame.response);
        }
    }

    fn shut_down(&self) {
        let waiters = {
            let mut waiters = self.waiters.lock();
            waiters.open = false;
            std::mem::take(&mut waiters.by_id)
        };
        self.outbox.close();
        self.closed.cancel();
        // dropping the senders wakes every caller with `Lost`
        drop(waiters);
    }

    fn health(&self, now: Instant) -> Health {
        let last_active =
            self.opened + Duration::from_millis(self.active_ms.load(Ordering::Relaxed));
        let mut waiters = self.waiters.lock();
        if waiters
            .unanswered_since
            .is_some_and(|since| since <= last_active)
        {
            // bytes arrived since then: measure the silence from there
            waiters.unanswered_since = (!waiters.by_id.is_empty()).then_some(last_active);
        }
        let unused = now.saturating_duration_since(waiters.last_used);
        match waiters.unanswered_since {
            Some(since) => {
                let silent = now.saturating_duration_since(since.max(last_active));
                if silent > self.limits.silence {
                    Health::Dead
                } else if silent > self.limits.silence / 2 {
                    Health::Silent
                } else {
                    Health::Fine
                }
            }
            None if waiters.by_id.is_empty() && unused > self.limits.idle => {
                // closed under the lock, so that no call can be added in between
                waiters.open = false;
                waiters.answered = true;
                Health::Idle
            }
            None if waiters.by_id.is_empty() && unused > self.limits.silence => {
                // set under the lock, so that the next call resumes the checks
                waiters.quiet = true;
                Health::Quiet(waiters.last_used + self.limits.idle)
            }
            None => Health::Fine,
        }
    }
}

async fn write_frames<W>(shared: Arc<Shared>, mut io: W)
where
    W: AsyncWrite + Unpin,
{
    let mut batch = Vec::new();
    let is_busy = || shared.waiters.lock().by_id.len() > 1;
    while let Some(next) = shared.outbox.take(batch, is_busy).await {
        if let Err(error) = outbox::write(&mut io, &next).await {
            tracing::debug!(address = %shared.address, %error, "peer connection: write failed");
            break;
        }
        batch = next;
    }
    shared.shut_down();
}

async fn read_frames<R>(shared: Arc<Shared>, io: R)
where
    R: AsyncRead + Unpin,
{
    let mut frames = codec::reader(ActivityReader {
        io,
        shared: Arc::clone(&shared),
    });
    while let Some(Ok(body)) = frames.next().await {
        match codec::decode::<ResponseFrame>(&body) {
            Ok(frame) => shared.deliver(frame),
            Err(error) => {
                tracing::warn!(address = %shared.address, %error, "invalid response; closing the peer connection");
                break;
            }
        }
    }
    shared.shut_down();
}

/// A task of its own, so that reader and writer poll nothing but their socket for each frame.
async fn supervise(shared: Arc<Shared>, _tasks: [AbortOnDropHandle<()>; 2]) {
    shared
        .closed
        .run_until_cancelled(check_health(&shared))
        .await;
    shared.shut_down();
}

/// Returns when the connection is dead or idle.
async fn check_health(shared: &Shared) {
    loop {
        sleep(shared.limits.silence / 10).await;
        match shared.health(Instant::now()) {
            Health::Fine => {}
            Health::Quiet(until) => {
                let _ = timeout_at(until, shared.resume_checks.notified()).await;
            }
            Health::Silent => send_keep_alive(shared),
            Health::Dead => {
                tracing::debug!(address = %shared.address, "peer connection: silent with pending requests; closing");
                return;
            }
            Health::Idle => return,
        }
    }
}

fn send_keep_alive(shared: &Shared) {
    let ping = RequestFrame {
        id: PING_ID,
        epoch: 0,
        deadline_ms: millis(shared.limits.silence),
        request: &Request::Ping,
    };
    // a full outbox means that the peer does not read; the health check will notice
    let _ = shared.outbox.push(&ping);
}

/// Records when bytes arrive, so that a large response in transfer counts as activity.
struct ActivityReader<R> {
    io: R,
    shared: Arc<Shared>,
}

impl<R: AsyncRead + Unpin> AsyncRead for ActivityReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.io).poll_read(cx, buf);
        if buf.filled().len() > before {
            let elapsed = self.shared.opened.elapsed().as_millis();
            let elapsed = u64::try_from(elapsed).unwrap_or(u64::MAX);
            self.shared.active_ms.store(elapsed, Ordering::Relaxed);
        }
        polled
    }
}
