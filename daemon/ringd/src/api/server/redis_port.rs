//! The listeners of the Redis port. Its connections share the slots and the TLS settings of HTTP.
//!
//! The protocol has no redirect. So the port is open only while the node serves or is about to, and a balancer's
//! connection to any other node fails before it carries a command.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use ringd_base::lifecycle::LifecycleState;
use ringd_rpc::tls::Accepted;
use ringmaster_shared::member::Lifecycle;
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_util::{either::Either, sync::CancellationToken};

use super::{Acceptor, ConnectionSlot, Server, Stalling, WRITE_STALL};
use crate::{
    api::{
        client_connection::ClientConnection,
        redis::{Connection, RedisApi, Transport},
    },
    run::bind,
};

const REOPEN_PAUSE: Duration = Duration::from_secs(1);

impl Server {
    pub fn serve_redis(&self, listeners: Vec<TcpListener>, api: Arc<RedisApi>) {
        let acceptor = self.acceptor.clone();
        let stop = acceptor.stop.clone();
        let following = acceptor.follow_lifecycle(listeners, api);
        self.acceptor
            .connections
            .spawn(stop.run_until_cancelled_owned(following));
    }
}

fn is_open(state: &LifecycleState) -> bool {
    matches!(state.lifecycle, Lifecycle::Serving | Lifecycle::Joining)
}

impl Acceptor {
    async fn follow_lifecycle(self, mut listeners: Vec<TcpListener>, api: Arc<RedisApi>) {
        let addresses: Vec<_> = listeners.iter().flat_map(TcpListener::local_addr).collect();
        let mut lifecycle = api.node().lifecycle.watch();
        loop {
            let closing = self.stop.child_token();
            let serve = |acceptor: Self, stream, from, slot| {
                acceptor.serve_redis(stream, from, slot, Arc::clone(&api), closing.clone())
            };
            let accepting = listeners
                .into_iter()
                .map(|listener| self.clone().accept(listener, serve));
            tokio::select! {
                biased;
                _ = lifecycle.wait_for(|state| !is_open(state)) => {}
                _ = join_all(accepting) => return,
            }
            let reserved: Vec<_> = addresses.iter().map(|at| bind::reserve(*at)).collect();
            closing.cancel();
            drop(lifecycle.wait_for(is_open).await);
            drop(reserved);
            listeners = reopen(&addresses).await;
        }
    }

    async fn serve_redis(
        self,
        stream: TcpStream,
        from: SocketAddr,
        slot: ConnectionSlot,
        api: Arc<RedisApi>,
        closing: CancellationToken,
    ) {
        let _open = self.metrics.connection_guard();
        let accepted = match &self.tls {
            None => Ok(Ok(Accepted::Plain(stream))),
            Some(tls) => tokio::select! {
                accepted = timeout(self.header_timeout, tls.accept(stream)) => accepted,
                () = slot.dropped() => return,
                () = closing.cancelled() => return,
            },
        };
        let (stream, is_encrypted) = match accepted {
            Ok(Ok(Accepted::Plain(stream))) => (Either::Left(stream), false),
            Ok(Ok(Accepted::Client(stream))) => (Either::Right(stream), true),
            _ => return tracing::debug!("{from}: no TLS handshake of a client on the Redis port"),
        };
        let (reads, writes) = tokio::io::split(stream);
        let transport = Transport::new(reads, Stalling::new(writes, WRITE_STALL));
        let client = ClientConnection { from, is_encrypted };
        Connection::new(&api, transport, client, slot, closing)
            .serve()
            .await;
    }
}

async fn reopen(addresses: &[SocketAddr]) -> Vec<TcpListener> {
    let mut is_reported = false;
    loop {
        match addresses.iter().map(|at| bind::listen(*at)).collect() {
            Ok(listeners) => return listeners,
            Err(error) if !is_reported => {
                tracing::error!("cannot open the Redis port again: {error}; retrying");
            }
            Err(_) => {}
        }
        is_reported = true;
        sleep(REOPEN_PAUSE).await;
    }
}
