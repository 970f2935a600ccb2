//! Chooses the node for a request.
//!
//! - Reads are hedged: the next endpoint is asked as soon as the one before fails or is silent for a moment. The first
//!   good response counts. An only endpoint may be a balancer, so it is asked again, on a new connection.
//! - A write must reach only one node. It goes to an endpoint that has just responded, and to another one only if the
//!   first certainly did nothing.
//! - A watch or a blocking read is slow to respond by design, so it is not hedged. It chooses its node as a write does.
//!
//! All begin at the endpoint that responded last, unless that is silent. `call.rs` says when a whole round is repeated.

use std::{ops::ControlFlow, pin::pin, time::Duration};

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until, timeout};

use crate::{
    Client, Error, Outcome, Result,
    call::Call,
    endpoint::SILENCE,
    node::Node,
    queue::Kind,
    race::{Race, RaceStep},
    retry::Effect,
};

const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// The request had no effect, and another node may serve it. A new token reaches the nodes one after the other.
fn is_for_next_node(error: &Error) -> bool {
    error.may_try_next_node() || error.is_denied()
}

/// See [`crate::admin`].
#[doc(hidden)]
impl Client {
    /// Sends a request that changes nothing. A node's error is a response too, unless another node may do better.
    pub async fn read<'a, T, F>(&'a self, request: impl Fn(Node<'a>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.read_as(Kind::Read, request).await
    }

    pub(crate) async fn read_as<'a, T, F>(
        &'a self,
        kind: Kind,
        request: impl Fn(Node<'a>) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let call = Call::queued(self, kind);
        let round = || self.read_once(&call, &request);
        call.run(Effect::Reads, round).await
    }

    /// Sends a request that changes something, so that at most one node carries it out.
    pub async fn write<'a, T, F>(&'a self, request: impl Fn(Node<'a>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let call = Call::queued(self, Kind::Write);
        let round = || self.in_turn(&call, call.order(), &request, is_for_next_node);
        call.run(Effect::Writes, round).await
    }

    /// A hedged read, in the given order of the endpoints, until `accept` breaks. `None` if no endpoint is left.
    pub async fn read_until<'a, T, R, F>(
        &'a self,
        request: impl Fn(Node<'a>) -> F,
        accept: impl FnMut(&'a str, Result<T>) -> ControlFlow<R>,
    ) -> Option<R>
    where
        F: Future<Output = Result<T>>,
    {
        let order = self.endpoints().iter().map(String::as_str).collect();
        self.hedged(order, self.timeout, request, accept).await
    }

    async fn read_once<'a, T, F>(
        &'a self,
        call: &Call<'a>,
        request: impl Fn(Node<'a>) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut last = Error::no_endpoint();
        let accept = |address, response: Result<T>| match call.note(address, response) {
            // during an upgrade, another node may have the feature
            Err(error)
                if error.reached_no_node()
                    || is_for_next_node(&error)
                    || error.is_unsupported() =>
            {
                if error.is_timeout() {
                    self.retry.report(&error.to_string());
                }
                last.keep_more_informative(error);
                ControlFlow::Continue(())
            }
            response => ControlFlow::Break(response),
        };
        let order = call.order();
        // each request has a timeout of its own, which its route may extend
        let timeout = if self.outlasts_waits {
            Duration::MAX
        } else {
            self.timeout
        };
        let round = self.hedged(order, timeout, request, accept);
        let response = self.retry.reporting_silence(self.endpoints(), round).await;
        response.unwrap_or(Err(last))
    }

    /// One round for a read that the node holds. Each node has its own limit of watchers, and its own version.
    pub(crate) async fn hold<'a, T, F>(
        &'a self,
        call: &Call<'a>,
        order: Vec<&'a str>,
        request: impl Fn(Node<'a>) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let is_for_next =
            |error: &Error| error.is_temporary() || error.is_denied() || error.is_unsupported();
        let response = self.in_turn(call, order, request, is_for_next).await;
        response.map_err(Error::without_effect)
    }

    async fn in_turn<'a, T, F>(
        &'a self,
        call: &Call<'a>,
        mut left: Vec<&'a str>,
        request: impl Fn(Node<'a>) -> F,
        is_for_next: fn(&Error) -> bool,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut last = Error::no_endpoint();
        while !left.is_empty() {
            let address = match self.responding(&left).await {
                Ok(address) => address,
                Err(error) => {
                    last.keep_more_informative(error);
                    break;
                }
            };
            if call.is_queued() {
                self.endpoints.asked(address);
            }
            let (sent, mut response) = (Instant::now(), pin!(request(self.node(address))));
            let early = timeout(SILENCE, &mut response).await;
            if early.is_err() && call.is_queued() {
                // the call that gets its place checks the node first
                self.endpoints.failed(address);
                if self.may_ask_again(address) {
                    self.transport.drop_idle(sent);
                }
                call.leave_queue();
            }
            let response = match early {
                Ok(response) => response,
                Err(_) => response.await,
            };
            match call.note(address, response) {
                Err(error) if !is_for_next(&error) => return Err(error),
                // the refusal of a newer node may pass
                Err(error)
                    if error.is_unsupported() && last.is_temporary() && !last.reached_no_node() => {
                }
                Err(error) => last.keep_more_informative(error),
                response => return response,
            }
            left.retain(|other| *other != address);
        }
        Err(last)
    }

    /// The first endpoint that responds. A write to a silent one would have an unknown outcome.
    async fn responding<'a>(&'a self, order: &[&'a str]) -> Result<&'a str> {
        if self
            .endpoints
            .has_responded_within(order[0], self.check_after)
        {
            return Ok(order[0]);
        }
        let mut last = Error::no_endpoint();
        let accept = |address, response: Result<()>| match response {
            Err(error) if error.reached_no_node() => {
                last.keep_more_informative(error);
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(address),
        };
        let timeout = HEALTH_TIMEOUT.min(self.timeout);
        let found = self
            .hedged(order.to_vec(), timeout, Node::health, accept)
            .await;
        found.ok_or_else(|| last.without_effect())
    }

    /// One try of a hedged read. The first response counts, so a slow node keeps its whole timeout.
    async fn ask<'a, F: Future>(
        &'a self,
        address: &'a str,
        request: impl Fn(Node<'a>) -> F,
    ) -> F::Output {
        // the console drops no call, and a slow one of its jobs is no reason to move the others
        if self.queues.is_some() {
            self.endpoints.asked(address);
        }
        if !self.may_ask_again(address) {
            return request(self.node(address)).await;
        }
        let (mut attempts, mut patience) = (FuturesUnordered::new(), SILENCE);
        loop {
            let sent = Instant::now();
            attempts.push(request(self.node(address)));
            if let Ok(Some(response)) = timeout(patience, attempts.next()).await {
                return response;
            }
            // they may lead to the same silent node
            self.transport.drop_idle(sent);
            patience = patience.saturating_mul(2);
        }
    }

    async fn hedged<'a, T, R, F>(
        &'a self,
        order: Vec<&'a str>,
        timeout: Duration,
        request: impl Fn(Node<'a>) -> F,
        mut accept: impl FnMut(&'a str, Result<T>) -> ControlFlow<R>,
    ) -> Option<R>
    where
        F: Future<Output = Result<T>>,
    {
        let began = Instant::now();
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let mut race = Race::new(order, 0, ms(timeout)).hedging_after(self.hedge_ms);
        let mut next_id = 0;
        let mut running = FuturesUnordered::new();
        loop {
            for step in race.advance(ms(began.elapsed()), &mut next_id) {
                match step {
                    RaceStep::Start { id, address } => {
                        let response = self.ask(address, &request);
                        running.push(async move { (id, response.await) });
                    }
                    RaceStep::TimedOut { address, .. } => {
                        let silence = Error::timeout(address, Outcome::Unknown);
                        if let ControlFlow::Break(found) = accept(address, Err(silence)) {
                            return Some(found);
                        }
                    }
                    RaceStep::Exhausted => return None,
                }
            }
            // a timeout without end must not overflow the clock
            let due = Duration::from_millis(race.deadline_ms().min(u32::MAX.into()));
            tokio::select! {
                Some((id, response)) = running.next() => {
                    // a try that has timed out was judged already
                    if let Some(address) = race.lost(id)
                        && let ControlFlow::Break(found) = accept(address, response)
                    {
                        return Some(found);
                    }
                }
                () = sleep_until(began + due) => {}
            }
        }
    }
}
