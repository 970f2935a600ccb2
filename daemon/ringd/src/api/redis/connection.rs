//! Answers the commands of one connection, which take effect in the order in which they were sent.
//!
//! - A command starts when the previous one has ended. Only consecutive updates of one key run together.
//! - A command that has begun always gets its reply, also during a drain. An error of the cluster leaves the
//!   connection open, because clients resend after a disconnect.
//! - Requests and replies count against the node's memory for bodies, and hold it for a limited time.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::join_all;
use ringd_base::time::unix_ms;
use ringd_node::redis::fetch_script;
use ringd_redis::{Action, Decoder, Following, Login, Reply, Session, Work};
use ringd_rpc::tls::Tls;
use ringmaster_shared::{error::ErrorCode, member::Lifecycle};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    RedisApi, Transport,
    credentials::Credentials,
    error_reply,
    execute::{self, Answer},
    recording, updates,
};
use crate::api::{
    body::busy,
    client_connection::ClientConnection,
    data::service::abandoned,
    error::{ApiError, ApiResult, not_serving},
    server::ConnectionSlot,
};

/// Of requests, and of a reply: the connection itself takes about as much memory.
const UNCOUNTED_BYTES: usize = 16 << 10;
/// Faster commands are no stall, however long their pipeline is.
const SLOW: Duration = Duration::from_millis(200);

pub struct Connection<'a> {
    api: &'a RedisApi,
    transport: Transport,
    decoder: Decoder,
    session: Session<'a>,
    credentials: Credentials<'a>,
    slot: ConnectionSlot,
    closing: CancellationToken,
    /// For the input, the running command and the open transaction.
    memory: Option<OwnedSemaphorePermit>,
    /// The time of the slow commands since the input was last empty. The commands that follow have waited for them.
    stalled: Duration,
}

/// The connection closes, after this reply if there is one.
struct End(Option<Reply>);

impl From<Reply> for End {
    fn from(reply: Reply) -> Self {
        Self(Some(reply))
    }
}

impl From<ApiError> for End {
    fn from(error: ApiError) -> Self {
        error_reply(&error).into()
    }
}

impl<'a> Connection<'a> {
    pub fn new(
        api: &'a RedisApi,
        transport: Transport,
        client: ClientConnection,
        slot: ConnectionSlot,
        closing: CancellationToken,
    ) -> Self {
        Self {
            api,
            transport,
            decoder: Decoder::default(),
            session: Session::new(&api.port),
            credentials: Credentials::new(api.node(), client),
            slot,
            closing,
            memory: None,
            stalled: Duration::ZERO,
        }
    }

    pub async fn serve(mut self) {
        let End(last) = loop {
            if let Err(end) = self.exchange().await {
                break end;
            }
        };
        if let Some(reply) = last {
            let _ = self.send(reply).await;
        }
        tokio::select! {
            () = self.transport.close() => {}
            () = self.slot.dropped() => {}
        }
    }

    async fn exchange(&mut self) -> Result<(), End> {
        let (words, node) = (self.next_request().await?, self.api.node());
        let (began, in_flight) = (Instant::now(), node.metrics.request_guard());
        if self.closing.is_cancelled() {
            return Err(End(None));
        }
        if !self.credentials.client.is_encrypted
            && node.access.tls.as_ref().is_some_and(Tls::is_enforced)
        {
            let why = "TLS is required here: connect with rediss:// and the CA of the cluster";
            return Err(ApiError::bad_request(why).into());
        }
        self.credentials.refresh();
        let missing = node.redis.scripts.missing(&words);
        if !missing.is_empty() && self.credentials.is_logged_in() {
            join_all(missing.iter().map(|digest| fetch_script(node, digest))).await;
        }
        let (name, action) = self.session.handle(
            &words,
            &mut self.credentials,
            self.api.abilities(),
            unix_ms(),
        );
        drop(words);
        self.take_slot()?;
        let work = match action {
            Action::Quit => return Err(Reply::OK.into()),
            Action::Work(work) => work,
            Action::Reply(reply) => {
                let client = recording::client(&self.credentials, &self.session);
                let is_logged_in = self.credentials.is_logged_in();
                recording::record_reply(node, client, is_logged_in, name, &reply, began.elapsed());
                drop(in_flight);
                let _memory = self.memory_for_reply(&reply, false)?;
                return self.send(reply).await;
            }
        };
        self.await_turn(&work).await?;
        let permit = self.credentials.permit.as_ref();
        if let Work::Job(job) = &work
            && let following = self.session.following_updates(job, &self.transport.input)
            && !following.is_empty()
        {
            let result = Box::pin(updates::run(node, permit, job, &following, began)).await;
            drop(in_flight);
            self.note_stall(began.elapsed());
            let answering = self.answer_all((name, work), following, result, began.elapsed());
            return Box::pin(answering).await;
        }
        let result = execute::run(&work, node, permit, began).await;
        drop(in_flight);
        let took = began.elapsed();
        self.note_stall(took);
        self.answer(name, work, result, took).await
    }

    fn note_stall(&mut self, took: Duration) {
        if took > SLOW {
            self.stalled += took;
        }
    }

    /// The following requests that have no answer stay in the input.
    async fn answer_all(
        &mut self,
        first: (&'static str, Work),
        mut following: Vec<Following>,
        result: ApiResult<Vec<Answer>>,
        took: Duration,
    ) -> Result<(), End> {
        let results: Vec<_> = match result {
            Ok(answers) => answers.into_iter().map(Ok).collect(),
            Err(error) => (0..=following.len()).map(|_| Err(error.clone())).collect(),
        };
        following.truncate(results.len() - 1);
        self.session.count_commands(following.len());
        self.transport
            .input
            .advance(following.iter().map(|f| f.length).sum());
        let following = following.into_iter().map(|f| (f.name, Work::Job(f.job)));
        for ((name, work), result) in [first].into_iter().chain(following).zip(results) {
            self.answer(name, work, result, took).await?;
        }
        Ok(())
    }

    async fn answer(
        &mut self,
        name: &'static str,
        work: Work,
        result: ApiResult<Answer>,
        took: Duration,
    ) -> Result<(), End> {
        let node = self.api.node();
        let (mut result, _memory) = self.with_memory(result, &work);
        let client = recording::client(&self.credentials, &self.session);
        recording::record(node, client, name, &work, &result, took);
        let revision = result
            .as_mut()
            .ok()
            .and_then(|answer| answer.revision.take());
        if let (Work::Watch(key), Some(revision)) = (work, revision) {
            self.session.watch(key, *revision);
        }
        if result.as_ref().is_err_and(ApiError::is_overloaded) {
            sleep(node.admission.refusal_wait()).await;
        }
        self.send(result.map_or_else(|error| error_reply(&error), |answer| answer.reply))
            .await
    }

    /// Until it has logged in, a client keeps no other one out.
    fn take_slot(&self) -> ApiResult<()> {
        if self.credentials.is_logged_in() && !self.slot.admit_client() {
            return Err(busy("all client connections of this node are in use"));
        }
        Ok(())
    }

    async fn next_request(&mut self) -> Result<Vec<Bytes>, End> {
        let limits = &self.api.node().config.limits;
        let (mut since, mut is_idle) = (Instant::now(), false);
        loop {
            let was_counted = self.memory.is_some();
            self.count_memory()?;
            if let Some(words) = Session::decode(
                &mut self.decoder,
                &mut self.transport.input,
                &self.credentials,
            )? {
                return Ok(words);
            }
            let has_memory = self.memory.is_some();
            if has_memory && !was_counted {
                since = Instant::now();
            }
            let patience = if has_memory {
                limits.body_timeout
            } else {
                limits.header_timeout
            };
            tokio::select! {
                biased;
                is_open = self.transport.receive() => is_open.then_some(()).ok_or(End(None))?,
                () = self.closing.cancelled() => return Err(End(None)),
                () = self.slot.dropped() => return Err(End(None)),
                () = sleep_until(since + patience), if has_memory || !is_idle => {
                    if has_memory {
                        return Err(too_slow(patience).into());
                    }
                    // pools keep their connections, so one closes only when its slot is needed
                    self.slot.set_idle();
                    is_idle = true;
                }
            }
        }
    }

    fn count_memory(&mut self) -> ApiResult<()> {
        let bytes =
            self.transport.input.len() + self.decoder.held_bytes() + self.session.held_bytes();
        let bodies = &self.api.state.shared.bodies;
        let fits = bodies.resize(&mut self.memory, bytes.saturating_sub(UNCOUNTED_BYTES));
        fits.then_some(())
            .ok_or_else(|| busy("the memory for requests is full"))
    }

    /// Waits for a node that is starting.
    ///
    /// After that, a pause of the process or a stall of a whole timeout, the client may have closed the connection and
    /// written the key through another node. Its old write would undo that, so it is dropped.
    async fn await_turn(&mut self, work: &Work) -> Result<(), End> {
        let node = self.api.node();
        let is_starting = node.lifecycle.get() == Lifecycle::Joining;
        if is_starting {
            let mut lifecycle = node.lifecycle.watch();
            let started = lifecycle.wait_for(|state| state.lifecycle != Lifecycle::Joining);
            drop(timeout(node.config.limits.request_timeout, started).await);
            // the node may have learnt only now that its cluster has databases
            if node.lifecycle.get() != Lifecycle::Serving
                || self.session.has_moved(self.api.abilities())
            {
                return Err(not_serving(node).into());
            }
        }
        let has_stalled = self.stalled >= node.config.limits.request_timeout;
        let is_late = || is_starting || has_stalled || node.was_paused(Duration::ZERO);
        if work.is_write() && is_late() && self.transport.has_ended().await {
            return Err(abandoned().into());
        }
        if self.transport.input.is_empty() {
            self.stalled = Duration::ZERO;
        }
        Ok(())
    }

    fn with_memory(
        &self,
        result: ApiResult<Answer>,
        work: &Work,
    ) -> (ApiResult<Answer>, Option<OwnedSemaphorePermit>) {
        match result
            .as_ref()
            .map(|answer| self.memory_for_reply(&answer.reply, work.is_write()))
        {
            Ok(Ok(memory)) => (result, memory),
            Ok(Err(error)) => (Err(error), None),
            Err(_) => (result, None),
        }
    }

    fn memory_for_reply(
        &self,
        reply: &Reply,
        has_written: bool,
    ) -> ApiResult<Option<OwnedSemaphorePermit>> {
        let (answers, mut memory) = (&self.api.state.shared.answers, None);
        if answers.resize(&mut memory, reply.size().saturating_sub(UNCOUNTED_BYTES)) {
            return Ok(memory);
        }
        let why = "the memory for replies is full of those that clients have not read";
        Err(ApiError::new(ErrorCode::TooBusy, why).with_unknown_outcome_if(has_written))
    }

    async fn send(&mut self, reply: Reply) -> Result<(), End> {
        let mut bytes = Vec::with_capacity(reply.size());
        reply.encode(self.session.protocol(), &mut bytes);
        drop(reply);
        let held = self.decoder.held_bytes() + self.session.held_bytes();
        let (bodies, is_logged_in) = (
            &self.api.state.shared.bodies,
            self.credentials.is_logged_in(),
        );
        let has_room = |input| is_logged_in && bodies.resize(&mut self.memory, held + input);
        tokio::select! {
            biased;
            sent = self.transport.send(&bytes, has_room) => sent.map_err(|_| End(None)),
            () = self.slot.dropped() => Err(End(None)),
        }
    }
}

fn too_slow(patience: Duration) -> ApiError {
    let patience = ringd_base::duration::in_words(patience);
    let why = format!("the rest of the request or transaction did not arrive within {patience}");
    ApiError::new(ErrorCode::RequestTimeout, why)
}
