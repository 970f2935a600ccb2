//! Free ports for test servers.

use std::{
    net::Ipv4Addr,
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
    sync::{Mutex, PoisonError},
};

use tokio::net::TcpSocket;

/// Below the range for outgoing connections, which could otherwise take a port while its node restarts.
const PORTS: Range<u16> = 10_000..32_000;
/// A process reserves so many ports at a time.
const BLOCK: u16 = 50;

/// A port that is free for TCP and UDP. No other test gets it while this process runs.
pub fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        match unused.find(|port| is_free(*port)) {
            Some(port) => return port,
            None => *unused = reserve_block(),
        }
    }
}

/// The lock is an abstract socket: all users of the network see it, and it ends with the process.
fn reserve_block() -> Range<u16> {
    let lock = |first: &u16| {
        let name = SocketAddr::from_abstract_name(format!("ringd-test-ports-{first}"));
        let socket = UnixDatagram::bind_addr(&name.expect("a short name"));
        socket.map(std::mem::forget).is_ok()
    };
    let first = PORTS.step_by(BLOCK.into()).find(lock);
    let first = first.unwrap_or_else(|| panic!("no port is free in {PORTS:?}"));
    first..first + BLOCK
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
