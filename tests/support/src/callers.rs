//! Clients that never retry, so each failed request counts.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::sleep,
};

use crate::{
    cluster::Cluster,
    redis::{Redis, Resp},
    wait::{GENEROUS, eventually, holds},
};

/// Between two requests of a client.
const PACE: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// Opens a connection for each PUT.
    Curl,
    /// Connects again only after a response that says so.
    KeptAlive,
    /// Increments a counter on one connection, and checks each result.
    Redis,
}

#[derive(Debug, Default)]
pub struct Calls {
    pub sent: usize,
    pub failures: Vec<String>,
    /// How often a node ended a kept-alive connection.
    pub closed: usize,
    /// The longest that a request took.
    pub longest: Duration,
    /// The longest time in which no request succeeded.
    pub outage: Duration,
    last_success: Option<Instant>,
}

/// One HTTP connection.
pub struct Http(BufReader<TcpStream>);

impl Http {
    pub async fn connect(address: &str) -> anyhow::Result<Self> {
        Ok(Self(BufReader::new(TcpStream::connect(address).await?)))
    }

    pub async fn send_put(&mut self, key: &str) -> anyhow::Result<()> {
        let request = format!(
            "PUT /api/v1/data/{key} HTTP/1.1\r\nhost: h\r\ncontent-type: application/json\r\n\
             content-length: 11\r\n\r\n{{\"value\":1}}"
        );
        Ok(self.0.write_all(request.as_bytes()).await?)
    }

    /// A node cannot tell this from the end of the client.
    pub async fn close_sending_half(&mut self) {
        self.0.shutdown().await.expect("closed");
    }

    /// Fails unless the status is 200. Returns whether the connection stays open.
    pub async fn success(&mut self) -> anyhow::Result<bool> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(
                self.0.read_line(&mut head).await? > 0,
                "closed without a response"
            );
        }
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.context("no length")?.parse()?];
        self.0.read_exact(&mut body).await?;
        ensure!(
            head.starts_with("HTTP/1.1 200"),
            "{}",
            String::from_utf8_lossy(&body)
        );
        Ok(!head.contains("connection: close"))
    }
}

struct Client {
    kind: Caller,
    address: String,
    key: String,
    http: Option<Http>,
    redis: Option<(Redis, i64)>,
}

impl Client {
    /// Returns whether the node has ended a connection that the client would have kept.
    async fn call(&mut self) -> anyhow::Result<bool> {
        if self.kind == Caller::Redis {
            let (mut redis, last) = match self.redis.take() {
                Some((redis, last)) => (redis, Some(last)),
                None => (Redis::connect(&self.address).await?, None),
            };
            match redis.send(&["INCR", &self.key]).await? {
                Resp::Integer(now) if last.is_none_or(|last| now == last + 1) => {
                    self.redis = Some((redis, now));
                }
                other => anyhow::bail!("{other:?} after {last:?}"),
            }
            return Ok(false);
        }
        let mut http = match self.http.take() {
            Some(http) => http,
            None => Http::connect(&self.address).await?,
        };
        http.send_put(&self.key).await?;
        let (is_open, keeps) = (http.success().await?, self.kind == Caller::KeptAlive);
        self.http = (is_open && keeps).then_some(http);
        Ok(keeps && !is_open)
    }
}

/// Runs `work` while each member has a client of each kind. Each client also sends a request before it and after it.
pub async fn during(cluster: &Cluster, kinds: &[Caller], work: impl Future<Output = ()>) -> Calls {
    let (calls, running, is_over) = (
        RefCell::new(Calls::default()),
        Cell::new(0),
        Cell::new(false),
    );
    let run = async |index: usize, kind: Caller| {
        let node = &cluster.nodes[index];
        let address = if kind == Caller::Redis {
            node.redis_address()
        } else {
            node.address()
        };
        let key = format!("{kind:?}-{index}");
        let mut client = Client {
            kind,
            address,
            key,
            http: None,
            redis: None,
        };
        client.call().await.expect("the first request");
        calls.borrow_mut().last_success = Some(Instant::now());
        running.set(running.get() + 1);
        let mut is_last = false;
        while !is_last {
            sleep(PACE).await;
            is_last = is_over.get();
            let began = Instant::now();
            let result = client.call().await;
            let mut calls = calls.borrow_mut();
            calls.sent += 1;
            calls.longest = calls.longest.max(began.elapsed());
            match result {
                Ok(is_closed) => {
                    calls.closed += usize::from(is_closed);
                    let previous = calls.last_success.replace(Instant::now());
                    calls.outage = calls.outage.max(previous.unwrap_or(began).elapsed());
                }
                Err(why) => calls.failures.push(format!("{}: {why}", client.key)),
            }
        }
    };
    let members = cluster.members().into_iter();
    let clients: Vec<_> = members
        .flat_map(|index| kinds.iter().map(move |kind| (index, *kind)))
        .collect();
    let work = async {
        eventually("all clients run", GENEROUS, async || {
            holds(running.get() == clients.len(), "not yet")
        })
        .await;
        Box::pin(work).await;
        is_over.set(true);
    };
    tokio::join!(
        join_all(clients.iter().map(|&(index, kind)| run(index, kind))),
        work
    );
    calls.take()
}
