//! Sends the handshakes between nodes in packets that pass any path, so that nodes connect despite a wrong MTU.
//!
//! Certificates, lineages and start flags have no useful bound, so the limit is on the socket, below TLS and HTTP.
//! The bytes stay the same, so the receiver may run any release.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use rustix::net::{SendFlags, send};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::{TcpStream, tcp::OwnedWriteHalf},
};

/// With the headers of TCP and IP, this is below 1280 bytes, the least MTU of IPv6.
const PAYLOAD_BYTES_MAX: usize = 1024;

/// The switch that limits the packets of one connection; off at first. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct SmallPackets(Arc<AtomicBool>);

impl SmallPackets {
    pub fn set(&self, is_on: bool) {
        self.0.store(is_on, Ordering::Relaxed);
    }

    fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A TCP stream, or its writing half.
pub trait TcpWriter: AsyncWrite + Unpin {
    fn tcp(&self) -> &TcpStream;
}

impl TcpWriter for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl TcpWriter for OwnedWriteHalf {
    fn tcp(&self) -> &TcpStream {
        self.as_ref()
    }
}

/// A socket that obeys a [`SmallPackets`].
#[derive(Debug)]
pub struct Socket<S = TcpStream> {
    stream: S,
    pub small_packets: SmallPackets,
}

impl<S: TcpWriter> Socket<S> {
    pub fn new(stream: S) -> Self {
        let small_packets = SmallPackets::default();
        Self {
            stream,
            small_packets,
        }
    }

    /// With small packets, until the caller turns them off.
    pub fn for_handshake(stream: S) -> Self {
        let socket = Self::new(stream);
        socket.small_packets.set(true);
        socket
    }

    pub fn tcp(&self) -> &TcpStream {
        self.stream.tcp()
    }

    fn poll_send_packet(&self, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let (tcp, payload) = (self.tcp(), &buf[..buf.len().min(PAYLOAD_BYTES_MAX)]);
        // with `EOR`, the kernel appends no later write to this packet, not even in a retransmission
        let flags = SendFlags::EOR | SendFlags::NOSIGNAL;
        loop {
            ready!(tcp.poll_write_ready(cx))?;
            match tcp.try_io(Interest::WRITABLE, || Ok(send(tcp, payload, flags)?)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: TcpWriter> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.small_packets.is_on() {
            return self.poll_send_packet(cx, buf);
        }
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.small_packets.is_on()
            && let Some(first) = bufs.iter().find(|buf| !buf.is_empty())
        {
            return self.poll_send_packet(cx, first);
        }
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
