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
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, ReadBuf, ReadHalf},
    net::{TcpStream, tcp::OwnedReadHalf},
};
use tokio_rustls::server::TlsStream;

pub type TlsReadHalf = ReadHalf<Box<TlsStream<TcpStream>>>;

pub enum Half {
    Tcp(OwnedReadHalf),
    /// With a byte that was read ahead: a peek at the socket would see the last record of a client that
    /// closes, and not its end.
    Tls(TlsReadHalf, Option<u8>),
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
}

/// Cheap handle. Only one task may wait on it at a time: the half wakes the last one that asked. That is the
/// task of the connection, and after an upgrade the one that took it over.
#[derive(Clone)]
pub struct SendingHalf(Arc<Mutex<Half>>);

impl SendingHalf {
    pub fn new(half: Half) -> Self {
        Self(Arc::new(Mutex::new(half)))
    }

    /// Returns when the client closes this half or the connection breaks.
    pub async fn closed(&self) {
        poll_fn(|cx| {
            match ready!(self.0.lock().poll_peek(cx)) {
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
        self.0.lock().poll_read(cx, buf)
    }
}
