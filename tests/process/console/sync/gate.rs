//! A proxy that holds the console at a chosen request.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use test_support::{port::free_port, wait::GENEROUS};
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::timeout,
};

#[derive(Clone, Copy, PartialEq)]
enum State {
    Counting,
    Holding,
    Open,
}

/// Dropping it discards the requests that it holds.
pub struct Gate {
    pub address: String,
    state: watch::Sender<State>,
    _accepting: JoinSet<()>,
}

impl Gate {
    /// Lets `passing` requests that begin with `start` through to `node`, and holds the further ones.
    pub async fn before(node: String, start: &'static str, passing: usize) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let listener = TcpListener::bind(&address).await.expect("a port");
        let state = watch::Sender::new(State::Counting);
        let (shared, seen) = (state.clone(), Arc::new(AtomicUsize::new(0)));
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((console, _)) = listener.accept().await {
                let (node, state, seen) = (node.clone(), shared.clone(), seen.clone());
                let is_held = move |bytes: &[u8]| {
                    bytes.starts_with(start.as_bytes()) && seen.fetch_add(1, SeqCst) >= passing
                };
                connections.spawn(forward(console, node, state, is_held));
            }
        });
        Self {
            address,
            state,
            _accepting: accepting,
        }
    }

    pub async fn holds_a_request(&self) {
        let mut state = self.state.subscribe();
        let holding = timeout(GENEROUS, state.wait_for(|state| *state == State::Holding));
        holding.await.expect("the request comes").expect("a sender");
    }

    pub fn open(&self) {
        self.state.send_replace(State::Open);
    }
}

/// The console sends a request only after the previous response, so each request begins a read.
async fn forward(
    mut console: TcpStream,
    node: String,
    state: watch::Sender<State>,
    is_held: impl Fn(&[u8]) -> bool,
) -> io::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    let ((mut requests, mut to_console), (mut responses, mut to_node)) =
        (console.split(), node.split());
    let inward = async {
        let mut buffer = vec![0; 1 << 16];
        while let read @ 1.. = requests.read(&mut buffer).await? {
            if is_held(&buffer[..read]) && *state.borrow() != State::Open {
                state.send_replace(State::Holding);
                let mut changes = state.subscribe();
                let opened = changes.wait_for(|state| *state == State::Open);
                opened.await.map(drop).expect("a sender");
            }
            to_node.write_all(&buffer[..read]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = inward => ended,
        ended = io::copy(&mut responses, &mut to_console) => ended.map(drop),
    }
}
