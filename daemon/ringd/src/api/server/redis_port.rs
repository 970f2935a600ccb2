//! The listeners of the Redis port. Its connections share the slots and the TLS settings of HTTP.
//!
//! The protocol has no redirect. So the port is open only while the node serves, starts or holds requests, and a balancer's
//! connection to any other node fails before it carries a command.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use ringd_node::Node;
use ringd_redis::{Identity, Port};
use ringd_rpc::tls::Accepted;
use ringmaster_shared::member::Lifecycle;
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_util::{either::Either, sync::CancellationToken};

use super::{
    Arrival, Backend, ConnectionSlot, Server, Stalling, WRITE_STALL,
    client_connection::{
        ClientConnection, SENDING_HALF,
        sending_half::{Half, SendingHalf},
        shared_tls::SharedTls,
    },
};
use crate::{
    api::redis::{Connection, Parked, Transport},
    run::bind,
};

const REOPEN_PAUSE: Duration = Duration::from_secs(1);

impl Server {
    pub fn serve_redis(&self, listeners: Vec<TcpListener>, node: &Node) {
        let backends = self.backends.clone();
        let memory_bytes = |backend: &Backend| backend.redis.as_ref()?.node().memory_bytes();
        let identity = Identity {
            node_id: node.facts.id.to_string(),
            version: node.facts.build.version,
            memory_bytes: Box::new(move || backends.peek(memory_bytes).flatten().unwrap_or(0)),
        };
        let (value_bytes, scripts) = (node.config.limits.value_bytes, node.redis.scripts.clone());
        let port = Arc::new(Port::new(identity, value_bytes, scripts, rand::random()));
        let following = self.clone().follow_lifecycle(listeners, port);
        let following = self.stop.clone().run_until_cancelled_owned(following);
        self.connections.spawn(following);
    }

    /// Returns when the port should be open, or closed.
    async fn until_open_is(&self, wanted: bool) {
        let (hold, mut backends) = (&self.backends.hold, self.backends.current.subscribe());
        let of_node = |backend: &Backend| Some(backend.redis.as_ref()?.node().lifecycle.watch());
        loop {
            let Some(Some(mut states)) = self.backends.get(of_node).await else {
                return std::future::pending().await;
            };
            // the borrow keeps the lifecycle from changing, so both are of one moment
            let (lifecycle, holds) = (states.borrow_and_update().lifecycle, hold.is_active());
            if (holds || matches!(lifecycle, Lifecycle::Serving | Lifecycle::Joining)) == wanted {
                return;
            }
            tokio::select! {
                _ = backends.changed() => {}
                _ = states.changed() => {}
                () = hold.ended(), if holds => {}
            }
        }
    }

    async fn follow_lifecycle(self, mut listeners: Vec<TcpListener>, port: Arc<Port>) {
        let addresses: Vec<_> = listeners.iter().flat_map(TcpListener::local_addr).collect();
        loop {
            let closing = self.stop.child_token();
            let serve = |server: Self, stream, arrival: Arrival| {
                server.serve_redis_client(
                    stream,
                    arrival.from,
                    arrival.place,
                    Arc::clone(&port),
                    closing.clone(),
                )
            };
            let accepting = listeners
                .into_iter()
                .map(|listener| self.clone().accept(listener, serve));
            tokio::select! {
                biased;
                () = self.until_open_is(false) => {}
                _ = join_all(accepting) => return,
            }
            let reserved: Vec<_> = addresses.iter().map(|at| bind::reserve(*at)).collect();
            closing.cancel();
            self.until_open_is(true).await;
            drop(reserved);
            listeners = reopen(&addresses).await;
        }
    }

    async fn serve_redis_client(
        self,
        stream: TcpStream,
        from: SocketAddr,
        slot: ConnectionSlot,
        port: Arc<Port>,
        closing: CancellationToken,
    ) {
        let _open = self.metrics.connection_guard();
        let backends = &self.backends;
        let Some(tls) = backends.get(|backend| backend.tls.clone()).await else {
            return;
        };
        let accepted = match tls {
            None => Ok(Ok(Accepted::Plain(stream))),
            Some(tls) => tokio::select! {
                accepted = timeout(self.header_timeout, tls.accept(stream)) => accepted,
                () = slot.dropped() => return,
                () = closing.cancelled() => return,
            },
        };
        let (reads, writes, is_encrypted) = match accepted {
            Ok(Ok(Accepted::Plain(stream))) => {
                let (reads, writes) = stream.into_split();
                (Half::Tcp(reads), Either::Left(writes), false)
            }
            Ok(Ok(Accepted::Client(stream))) => {
                let stream = SharedTls::new(*stream);
                (Half::Tls(stream.clone(), None), Either::Right(stream), true)
            }
            _ => return tracing::debug!("{from}: no TLS handshake of a client on the Redis port"),
        };
        let reads = SendingHalf::new(reads);
        let transport = Transport::new(reads.clone(), Stalling::new(writes, WRITE_STALL));
        let client = ClientConnection { from, is_encrypted };
        let mut next = Some(Parked::new(transport, &port));
        while let Some(parked) = next {
            let turn = tokio::select! {
                turn = parked.turn(&backends.hold) => turn,
                () = slot.dropped() => return,
            };
            let Some(Some(api)) = backends.get(|backend| backend.redis.clone()).await else {
                return parked.close().await;
            };
            let connection = Connection::resume(parked, &api, client, &slot, &closing);
            next = tokio::select! {
                biased;
                next = SENDING_HALF.scope(reads.clone(), connection.serve(turn)) => next,
                () = backends.stragglers.notified() => None,
            };
        }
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
