//! Makes a local cluster slow in the two ways that count across zones: a relay delays its messages, and `strace` its syncs.

use std::{
    collections::{HashMap, hash_map::Entry},
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket},
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use test_support::port::free_port;

const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Default)]
pub struct Delays {
    pub round_trip: Duration,
    /// Added to each sync.
    pub sync: Duration,
}

impl Delays {
    /// The words before a server's command. A preloaded library would miss the syncs of etcd and of a static binary.
    pub fn wrapper(self) -> Vec<String> {
        if self.sync.is_zero() {
            return Vec::new();
        }
        // strace stops a thread at every call until its first traced one. Threads of Rust and Go begin with `sigaltstack`.
        let command = format!(
            "strace -D -f --seccomp-bpf -qq -o /dev/null --trace=sigaltstack,fsync,fdatasync --inject=fsync,fdatasync:delay_exit={}",
            self.sync.as_micros()
        );
        command.split(' ').map(str::to_owned).collect()
    }

    /// The port that a server should advertise instead of its own. Its threads last as long as this process, because
    /// tokio's timers are too coarse. Datagrams pass without delay: only gossip uses them.
    pub fn relay(self, port: u16) -> io::Result<u16> {
        if self.round_trip.is_zero() {
            return Ok(port);
        }
        let (own, one_way) = (free_port(), self.round_trip / 2);
        let (listener, socket) = (
            TcpListener::bind((HOST, own))?,
            UdpSocket::bind((HOST, own))?,
        );
        thread::spawn(move || relay_datagrams(&Arc::new(socket), port));
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                if let Ok(far) = TcpStream::connect((HOST, port)) {
                    drop(carry(&near, &far, one_way).and(carry(&far, &near, one_way)));
                }
            }
        });
        Ok(own)
    }
}

/// One direction of a connection.
fn carry(from: &TcpStream, to: &TcpStream, delay: Duration) -> io::Result<()> {
    let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
    to.set_nodelay(true)?;
    let (sender, queue) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender
                .send((Instant::now() + delay, buffer[..length].to_vec()))
                .is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, bytes) in queue {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}

/// Each sender gets a socket of its own, to which the server answers.
fn relay_datagrams(front: &Arc<UdpSocket>, port: u16) -> io::Result<()> {
    let (mut sockets, mut buffer) = (HashMap::new(), vec![0; BUFFER_BYTES]);
    loop {
        let (length, sender) = front.recv_from(&mut buffer)?;
        let socket = match sockets.entry(sender) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let socket = UdpSocket::bind((HOST, 0))?;
                let (back, front) = (socket.try_clone()?, Arc::clone(front));
                thread::spawn(move || {
                    let mut buffer = vec![0; BUFFER_BYTES];
                    while let Ok(length) = back.recv(&mut buffer) {
                        drop(front.send_to(&buffer[..length], sender));
                    }
                });
                new.insert(socket)
            }
        };
        socket.send_to(&buffer[..length], (HOST, port))?;
    }
}
