//! `--ready`: a health check for images without a shell or curl. `/readyz` needs neither TLS nor a token.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use ringd_base::failure::Failure;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// Fails with the reason unless the node at `address` is ready. Linux connects an unspecified address to loopback.
pub fn check(address: SocketAddr) -> Result<(), Failure> {
    let response = get(address).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::WouldBlock => "timed out".to_owned(),
            _ => error.to_string(),
        };
        Failure::Failed(format!("no node responds at {address}: {why}"))
    })?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    if head.split(' ').nth(1) == Some("200") {
        return Ok(());
    }
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let why = body["error"].as_str();
    let why = why.unwrap_or("the response is not that of a node");
    Err(Failure::Failed(format!("{address} is not ready: {why}")))
}

fn get(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
    io::read_to_string(stream.take(RESPONSE_BYTES_MAX))
}
