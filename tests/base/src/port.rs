//! Free ports for test servers.

use std::{
    net::Ipv4Addr,
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering},
};

use tokio::net::TcpSocket;

/// A port that is free for TCP and UDP, and returned only once. It is below the range for outgoing
/// connections, which could otherwise take it while a node restarts.
pub fn free_port() -> u16 {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let ports = range();
    // other test processes start at other ports
    let offset = std::process::id() as usize % 997 * 20;
    for _ in ports.clone() {
        let step = NEXT.fetch_add(1, Ordering::Relaxed);
        let port = ports.start + ((offset + step) % ports.len()) as u16;
        if is_free(port) {
            return port;
        }
    }
    panic!("no port is free in {ports:?}");
}

/// Unit tests run beside the process tests, and must not take the port of a node that is down.
fn range() -> Range<u16> {
    let program = std::env::current_exe().expect("the test knows its own path");
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    // Cargo names the process tests `it-HASH`
    if name.starts_with("it-") || name == "bench" {
        10_000..30_000
    } else {
        30_000..32_000
    }
}

/// Opens no socket that could block the port. A process that another thread is starting has a copy of
/// every socket until its `exec`, so a socket may stay open after it was dropped.
fn is_free(port: u16) -> bool {
    // with `SO_REUSEADDR` and without `listen`, it does not hinder a server
    let tcp = TcpSocket::new_v4().expect("a socket");
    tcp.set_reuseaddr(true).expect("SO_REUSEADDR is set");
    // addresses stand there as `0100007F:1F90`
    let udp = std::fs::read_to_string("/proc/net/udp").unwrap_or_default();
    tcp.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok() && !udp.contains(&format!(":{port:04X} "))
}
