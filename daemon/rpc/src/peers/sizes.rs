//! Tells a path that loses large packets from a member that stalls, without a handshake.
//!
//! 0.7.0 and earlier answer a handshake in full-sized packets, so it fails on both. Any HTTP response counts here,
//! and `/healthz` needs neither TLS nor a token.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::names;

/// More than a jumbo frame, so that it needs full-sized packets at any MTU.
pub const LARGE_BYTES: usize = 10 * 1024;

/// Whether a small request is answered within `patience`, and a large one that was sent before it is not.
pub async fn only_small_passes(address: &str, patience: Duration) -> bool {
    let overtaken = async {
        let resolved = names::lookup(address, patience).await.ok()?;
        let large = send(&resolved, LARGE_BYTES).await.ok()?;
        let mut small = send(&[large.peer_addr().ok()?], 0).await.ok()?;
        small.read_u8().await.ok().map(|_| large)
    };
    match timeout(patience, overtaken).await {
        Ok(Some(mut large)) => timeout(patience / 2, large.read_u8()).await.is_err(),
        _ => false,
    }
}

async fn send(addresses: &[SocketAddr], padding: usize) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(addresses).await?;
    let (host, padding) = (stream.peer_addr()?, "x".repeat(padding));
    let request = format!("GET /healthz HTTP/1.1\r\nhost: {host}\r\nx-padding: {padding}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    Ok(stream)
}
