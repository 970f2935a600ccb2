//! The half of a connection on which the client sends.
//!
//! A client may close it after a request and still wait for the response, so the server reads nothing
//! while a request is in flight. Code that must know whether the client is still connected checks here.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use ringd_base::failpoints::broken;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::{
    io::{AsyncRead, AsyncReadExt, ReadBuf},
    net::{TcpStream, tcp::OwnedReadHalf},
    time::Instant,
};

use super::shared_tls::SharedTls;

/// After a request that took so long, the client may have left without waiting for those behind it.
const SLOW_REQUEST: Duration = Duration::from_secs(1);

pub enum Half {
    Tcp(OwnedReadHalf),
    /// With a byte that was read ahead: a peek at the socket would see the last record of a client that
    /// closes, and not its end.
    Tls(SharedTls, Option<u8>),
}

impl Half {
    /// The number of bytes that can be read, 0 at the end; at least one byte stays to be read.
    fn poll_peek(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut byte = [0; 1];
        let mut buffer = ReadBuf::new(&mut byte);
        match self {
            Self::Tcp(half) => half.poll_peek(cx, &mut buffer),
            Self::Tls(_, Some(_)) => Poll::Ready(Ok(1)),
            Self::Tls(half, ahead) => {
                ready!(Pin::new(half).poll_read(cx, &mut buffer))?;
                *ahead = buffer.filled().first().copied();
                Poll::Ready(Ok(buffer.filled().len()))
            }
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(half) => Pin::new(half).poll_read(cx, buf),
            Self::Tls(_, ahead @ Some(_)) if buf.remaining() > 0 => {
                buf.put_slice(ahead.take().as_slice());
                Poll::Ready(Ok(()))
            }
            Self::Tls(half, _) => Pin::new(half).poll_read(cx, buf),
        }
    }

    /// Whether the kernel reports one of these events, or a broken connection. The runtime may not know that yet.
    fn has(&self, events: PollFlags) -> bool {
        let ask = |socket: &TcpStream| {
            let found = poll(
                &mut [PollFd::new(socket, events)],
                Some(&Timespec::default()),
            );
            found.is_ok_and(|count| count > 0)
        };
        match self {
            Self::Tcp(half) => ask(half.as_ref()),
            Self::Tls(tls, _) => tls.with_socket(ask),
        }
    }
}

/// Where an HTTP connection is.
#[derive(Clone, Copy)]
enum Phase {
    New,
    InRequest { since: Instant },
    Answered,
}

struct Inner {
    half: Half,
    phase: Phase,
    delay: Delay,
    /// Since when reads have found nothing, in the current request.
    starved_since: Option<Instant>,
}

/// Whether the next request has waited in the node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delay {
    No,
    Yes,
    /// Only if the server has read it already: at the last response, the socket was open and empty.
    IfBuffered,
}

/// Cheap handle. Only one task may wait on it at a time: the half wakes the last one that asked. That is the
/// task of the connection, and after an upgrade the one that took it over.
#[derive(Clone)]
pub struct SendingHalf(Arc<Mutex<Inner>>);

impl SendingHalf {
    pub fn new(half: Half) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            half,
            phase: Phase::New,
            delay: Delay::No,
            starved_since: None,
        })))
    }

    pub fn begin_request(&self, now: Instant) {
        self.0.lock().phase = Phase::InRequest { since: now };
    }

    pub fn end_request(&self) {
        let mut inner = self.0.lock();
        if let Phase::InRequest { since } = std::mem::replace(&mut inner.phase, Phase::Answered) {
            inner.starved_since = None;
            if inner.delay != Delay::No || since.elapsed() >= SLOW_REQUEST {
                let has_more = inner.half.has(PollFlags::IN | PollFlags::RDHUP);
                inner.delay = if has_more {
                    Delay::Yes
                } else {
                    Delay::IfBuffered
                };
            }
        }
    }

    /// Records that the requests sent so far have waited. That lasts until all of them are answered.
    pub fn mark_delayed(&self) {
        self.0.lock().delay = Delay::Yes;
    }

    pub fn is_delayed(&self) -> bool {
        self.0.lock().delay != Delay::No
    }

    /// Whether the client has closed this half, even behind bytes that are not read yet.
    pub fn has_closed(&self) -> bool {
        self.0.lock().half.has(PollFlags::RDHUP) && !broken("closed-connection")
    }

    /// [`Self::has_closed`], for a task that must not keep the socket open.
    pub fn close_check(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let weak = Arc::downgrade(&self.0);
        move || weak.upgrade().is_none_or(|inner| Self(inner).has_closed())
    }

    /// Whether the client has yet to send the rest of a body, or to make room for a response.
    pub fn waits_for_client(&self) -> bool {
        let inner = self.0.lock();
        match inner.phase {
            Phase::New => false,
            Phase::InRequest { .. } if inner.starved_since.is_some() => true,
            Phase::InRequest { .. } | Phase::Answered => !inner.half.has(PollFlags::OUT),
        }
    }

    /// For how long the client has sent nothing of an incomplete body.
    pub fn upload_pause(&self) -> Duration {
        let since = self.0.lock().starved_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns when the client closes this half or the connection breaks. Unread bytes hide that.
    pub async fn closed(&self) {
        poll_fn(|cx| {
            match ready!(self.0.lock().half.poll_peek(cx)) {
                // the rest of the body or another request; reading it wakes this task again
                Ok(1..) => Poll::Pending,
                Ok(0) | Err(_) => Poll::Ready(()),
            }
        })
        .await;
    }

    /// Reads and discards until the client closes this half or the connection breaks.
    pub async fn discard(mut self) {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(1..) = self.read(&mut buffer).await {}
    }
}

impl AsyncRead for SendingHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        let read = inner.half.poll_read(cx, buf);
        match (inner.phase, read.is_pending()) {
            (Phase::InRequest { .. }, true) => {
                inner.starved_since.get_or_insert_with(Instant::now);
            }
            (Phase::InRequest { .. }, false) => inner.starved_since = None,
            (Phase::Answered, false) if inner.delay == Delay::IfBuffered => inner.delay = Delay::No,
            _ => {}
        }
        read
    }
}
