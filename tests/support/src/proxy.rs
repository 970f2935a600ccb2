//! A TCP proxy whose connections can be cut and led elsewhere.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::AbortHandle,
};

/// Stops when dropped.
pub struct CuttableProxy {
    pub port: u16,
    targets: Arc<Mutex<VecDeque<SocketAddr>>>,
    connected: watch::Sender<bool>,
    accepting: AbortHandle,
}

impl CuttableProxy {
    /// Forwards connections to `127.0.0.1:target`.
    pub async fn to(target: u16) -> Self {
        Self::to_address(local(target)).await
    }

    pub async fn to_address(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let (connected, state) = watch::channel(true);
        let targets = Arc::new(Mutex::new(VecDeque::from([target])));
        let current = targets.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((inward, _)) = listener.accept().await {
                if *state.borrow() {
                    let target = {
                        let mut targets = current.lock().expect("unpoisoned");
                        targets.rotate_left(1);
                        targets[0]
                    };
                    tokio::spawn(pass(inward, target, state.clone()));
                }
                // otherwise dropping the stream closes the connection
            }
        });
        Self {
            port,
            targets,
            connected,
            accepting: accepting.abort_handle(),
        }
    }

    /// Forwards new connections to these ports of `127.0.0.1` in turn.
    pub fn lead_to(&self, targets: &[u16]) {
        *self.targets.lock().expect("unpoisoned") = targets.iter().copied().map(local).collect();
    }

    /// Closes all connections, and new ones at once.
    pub fn cut(&self) {
        self.connected.send_replace(false);
    }

    pub fn restore(&self) {
        self.connected.send_replace(true);
    }
}

impl Drop for CuttableProxy {
    fn drop(&mut self) {
        self.cut();
        self.accepting.abort();
    }
}

fn local(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

async fn pass(mut inward: TcpStream, target: SocketAddr, mut state: watch::Receiver<bool>) {
    let Ok(mut outward) = TcpStream::connect(target).await else {
        return;
    };
    let _ = inward.set_nodelay(true);
    let _ = outward.set_nodelay(true);
    tokio::select! {
        // ends when either side closes
        _ = copy_bidirectional(&mut inward, &mut outward) => {}
        _ = state.wait_for(|connected| !connected) => {}
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn echo() -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut from, mut to) = stream.split();
                    let _ = tokio::io::copy(&mut from, &mut to).await;
                });
            }
        });
        port
    }

    async fn echoes(stream: &mut TcpStream) -> bool {
        let mut answer = [0; 4];
        stream.write_all(b"ping").await.is_ok()
            && stream.read_exact(&mut answer).await.is_ok()
            && &answer == b"ping"
    }

    #[tokio::test]
    async fn forwards_cuts_and_restores() {
        let proxy = CuttableProxy::to(echo().await).await;
        let connect = || TcpStream::connect(("127.0.0.1", proxy.port));
        let mut first = connect().await.expect("listens");
        assert!(echoes(&mut first).await);
        proxy.cut();
        assert!(!echoes(&mut first).await, "cut while open");
        let mut second = connect().await.expect("listens");
        assert!(!echoes(&mut second).await, "cut from the start");
        proxy.restore();
        let mut third = connect().await.expect("listens");
        assert!(echoes(&mut third).await);
    }
}
