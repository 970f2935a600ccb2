//! The node's ports: TCP and UDP on the same number, and the Redis port.
//!
//! A killed process holds its port until the kernel has released it, so binding a taken port is retried
//! briefly. After a boot, an address can come later than the node: from DHCP, a VPN, or a failover. Neither is
//! misuse, so a supervisor may start the node again.

use std::{
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use ringd_base::failure::Failure;
use tokio::{
    net::{TcpListener, TcpSocket},
    time::{Instant, sleep},
};

use crate::listeners::Listeners;

/// The kernel releases the ports of a killed process within tens of milliseconds, later when it used much
/// memory.
const PATIENCE: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_millis(20);
/// For an address that this machine does not have yet.
const ADDRESS_PATIENCE: Duration = Duration::from_secs(30);
const ADDRESS_RETRY: Duration = Duration::from_millis(250);
/// Connections that the kernel keeps until they are accepted. It drops those beyond, and their clients try
/// again a second later. The system may allow fewer (`net.core.somaxconn`).
const BACKLOG: u32 = 4096;

#[derive(Debug)]
pub struct Sockets {
    pub tcp: Vec<TcpListener>,
    pub udp: UdpSocket,
}

pub async fn bind(ip: IpAddr, port: u16, inherited: Listeners) -> Result<Sockets, Failure> {
    let (at, what) = (SocketAddr::new(ip, port), "UDP");
    let tcp = match inherited.adopt(at) {
        Some(tcp) => tcp,
        None => with_retries(ip, "--port", || try_listen(at)).await?,
    };
    let try_udp = || UdpSocket::bind(at).map_err(|error| Refused { at, what, error });
    let udp = with_retries(ip, "--port", try_udp).await?;
    Ok(Sockets { tcp, udp })
}

pub async fn bind_redis(ip: IpAddr, port: u16) -> Result<Vec<TcpListener>, Failure> {
    with_retries(ip, "--redis-port", || try_listen(SocketAddr::new(ip, port))).await
}

async fn with_retries<T>(
    ip: IpAddr,
    flag: &str,
    attempt: impl Fn() -> Result<T, Refused>,
) -> Result<T, Failure> {
    let began = Instant::now();
    let mut said = false;
    loop {
        let refused = match attempt() {
            Ok(sockets) => return Ok(sockets),
            Err(refused) => refused,
        };
        let (patience, pause) = match refused.error.kind() {
            io::ErrorKind::AddrInUse => (PATIENCE, RETRY),
            io::ErrorKind::AddrNotAvailable => (ADDRESS_PATIENCE, ADDRESS_RETRY),
            _ => return Err(refused.failure(flag)),
        };
        if began.elapsed() >= patience {
            return Err(refused.failure(flag));
        }
        if patience == ADDRESS_PATIENCE && !std::mem::replace(&mut said, true) {
            let seconds = patience.as_secs();
            tracing::warn!(
                "--bind {ip}: this machine has no such address; waiting {seconds} s for it"
            );
        }
        sleep(pause).await;
    }
}

/// A socket that could not be bound.
struct Refused {
    at: SocketAddr,
    /// TCP or UDP.
    what: &'static str,
    error: io::Error,
}

fn try_listen(at: SocketAddr) -> Result<Vec<TcpListener>, Refused> {
    let what = "TCP";
    let mut tcp = vec![listen(at).map_err(|error| Refused { at, what, error })?];
    if at.ip() == IpAddr::from([127, 0, 0, 1]) {
        tcp.extend(also_on_ipv6(at.port())?);
    }
    Ok(tcp)
}

/// `localhost` may also mean `::1`. Skipped on machines without IPv6.
fn also_on_ipv6(port: u16) -> Result<Option<TcpListener>, Refused> {
    let at = SocketAddr::new(Ipv6Addr::LOCALHOST.into(), port);
    match listen(at) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && has_listener(at) => {
            let what = "TCP";
            Err(Refused { at, what, error })
        }
        Err(_) => Ok(None),
    }
}

/// An outgoing connection may use the same port number, which does no harm.
fn has_listener(at: SocketAddr) -> bool {
    TcpStream::connect_timeout(&at, Duration::from_millis(200)).is_ok()
}

pub fn listen(at: SocketAddr) -> io::Result<TcpListener> {
    bound(at)?.listen(BACKLOG)
}

/// A socket that refuses connections, and keeps other programs from taking its port.
pub fn reserve(at: SocketAddr) -> io::Result<TcpSocket> {
    let socket = bound(at)?;
    socket.set_reuseaddr(false)?;
    Ok(socket)
}

fn bound(at: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if at.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // a restarted node need not wait for the connections of its predecessor
    socket.set_reuseaddr(true)?;
    socket.bind(at)?;
    Ok(socket)
}

impl Refused {
    fn failure(&self, flag: &str) -> Failure {
        let Self { at, what, error } = self;
        let port = at.port();
        match error.kind() {
            io::ErrorKind::AddrInUse => Failure::Failed(format!(
                "port {port} is taken: another program uses it for {what} on {}; stop that program or choose another {flag}",
                at.ip()
            )),
            io::ErrorKind::AddrNotAvailable => Failure::Failed(format!(
                "--bind {}: this machine has no such address; 127.0.0.1 and 0.0.0.0 always work",
                at.ip()
            )),
            io::ErrorKind::PermissionDenied => Failure::Usage(format!(
                "this user may not use port {port}; choose a {flag} above 1023"
            )),
            _ => Failure::Failed(format!("cannot listen on {at} ({what}): {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use test_base::port::free_port;

    use super::*;

    const LOCAL: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[tokio::test(start_paused = true)]
    async fn binding_waits_for_a_port_to_be_released() {
        let port = free_port();
        let tcp = TcpListener::bind((LOCAL, port)).expect("a port");
        let udp = UdpSocket::bind((LOCAL, port)).expect("a port");
        let free = async {
            sleep(PATIENCE / 4).await;
            drop(tcp);
            sleep(PATIENCE / 4).await;
            drop(udp);
        };
        let (bound, ()) = tokio::join!(bind(LOCAL, port, Listeners::default()), free);
        bound.expect("free in time");
    }

    #[tokio::test(start_paused = true)]
    async fn a_taken_port_is_reported() {
        let tcp = TcpListener::bind((LOCAL, 0)).expect("a port");
        let port = tcp.local_addr().expect("bound").port();
        let error = bind(LOCAL, port, Listeners::default())
            .await
            .expect_err("taken")
            .to_string();
        assert!(error.contains(&format!("port {port} is taken")), "{error}");

        let port = free_port();
        let _udp = UdpSocket::bind((LOCAL, port)).expect("a port");
        let error = bind(LOCAL, port, Listeners::default())
            .await
            .expect_err("taken")
            .to_string();
        assert!(error.contains("for UDP on"), "{error}");

        let elsewhere = "203.0.113.7".parse().expect("an address");
        let began = Instant::now();
        let error = bind(elsewhere, 1, Listeners::default())
            .await
            .expect_err("not ours");
        assert!(began.elapsed() >= ADDRESS_PATIENCE);
        // it may come later, as the port may be released
        assert_eq!(error.exit_code(), 1);
    }
}
