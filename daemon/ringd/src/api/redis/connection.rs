//! Answers the commands of one connection, in the order in which they were sent.
//!
//! - A command starts when the previous one has ended, unless they share a [`Window`].
//! - A command that has begun always gets its reply, also during a drain. An error of the cluster leaves the
//!   connection open, because clients resend after a disconnect.
//! - Requests and replies count against the node's memory for bodies, and hold it for a limited time.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::join_all;
use jiff::Timestamp;
use ringd_node::{lifecycle::hold::Pass, queries::scripts, status::metrics::connections::Holder};
use ringd_redis::{
    Action, Decoder, Following, Login, PIPELINE_BYTES_MAX, Reply, Session, UNNAMED, Work,
};
use ringd_rpc::tls::Tls;
use ringmaster_shared::{api::limits::agent_name, clock::Now, error::ErrorCode, member::Lifecycle};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    RedisApi, Transport, UNCOUNTED_BYTES,
    admission::Sender,
    backlog::Backlog,
    credentials::Credentials,
    ended::{self, Ended},
    error_reply, execute,
    parked::{Held, Parked},
    pipeline::Window,
    recording,
};
use crate::api::{
    body::busy,
    error::{ApiError, ApiResult, not_serving},
    middleware::login::NO_TLS,
    routes::data::service::abandoned,
    server::{ConnectionSlot, NO_CONNECTION, client_connection::ClientConnection},
};

/// A connection while it uses one generation.
pub struct Connection<'a, 'p> {
    api: &'a RedisApi,
    transport: Transport,
    decoder: Decoder,
    session: Session<'p>,
    credentials: Credentials<'a>,
    slot: &'a ConnectionSlot,
    closing: &'a CancellationToken,
    /// For the input, the running command and the open transaction.
    memory: Option<OwnedSemaphorePermit>,
    backlog: Backlog,
    held: Option<Held>,
    /// The client has closed the connection during a hold.
    has_left: bool,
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

impl<'a, 'p> Connection<'a, 'p> {
    pub fn resume(
        parked: Parked<'p>,
        api: &'a RedisApi,
        client: ClientConnection,
        slot: &'a ConnectionSlot,
        closing: &'a CancellationToken,
    ) -> Self {
        // each generation has its own budget
        drop(parked.memory);
        Self {
            api,
            transport: parked.transport,
            decoder: parked.decoder,
            session: parked.session,
            credentials: Credentials::new(api.node(), client, parked.secret),
            slot,
            closing,
            memory: None,
            backlog: Backlog::default(),
            held: parked.held,
            has_left: false,
        }
    }

    /// Returns the connection if it has to wait for a restart. `turn` is that of the held command.
    pub async fn serve(mut self, turn: Option<Pass<'_>>) -> Option<Parked<'p>> {
        let Err(End(last)) = self.exchange_until_held(turn).await else {
            return Some(Parked {
                transport: self.transport,
                decoder: self.decoder,
                session: self.session,
                secret: self.credentials.secret,
                held: self.held,
                memory: self.memory,
            });
        };
        if let Some(reply) = last {
            let _ = self.send(reply).await;
        }
        tokio::select! {
            () = self.transport.close() => {}
            () = self.slot.dropped() => {}
        }
        None
    }

    async fn exchange_until_held(&mut self, turn: Option<Pass<'_>>) -> Result<(), End> {
        let node = self.api.node();
        if let Some(Held { words, arrived }) = self.held.take() {
            self.has_left = Box::pin(self.has_ended(true)).await;
            if self.closing.is_cancelled() {
                return Err(self.refuse(not_serving(node)));
            }
            Box::pin(self.exchange(words, arrived)).await?;
        }
        drop(turn);
        while let Some(words) = self.next_request().await? {
            let arrived = Instant::now();
            let Some(_pass) = node.hold.try_pass() else {
                self.take_slot()?;
                self.held = Some(Held { words, arrived });
                break;
            };
            self.exchange(words, arrived).await?;
        }
        Ok(())
    }

    async fn exchange(&mut self, words: Vec<Bytes>, began: Instant) -> Result<(), End> {
        let node = self.api.node();
        let in_flight = node.metrics.request_guard();
        self.check_connection()?;
        let missing = node.redis.scripts.missing(&words);
        if !missing.is_empty() && self.credentials.is_logged_in() {
            // a node that is starting cannot ask the others yet
            self.await_turn(true).await?;
            join_all(missing.iter().map(|digest| scripts::fetch(node, digest))).await;
        }
        let (name, action) =
            self.session
                .handle(&words, &mut self.credentials, self.api.abilities());
        drop(words);
        self.take_slot()?;
        if matches!(name, "AUTH" | "CLIENT" | "HELLO") {
            self.slot.rename_client(self.holder());
        }
        let work = match action {
            Action::Quit => return Err(Reply::OK.into()),
            Action::Work(work) => work,
            Action::WithTime(program) => {
                let now = Now::exactly(Box::pin(node.cluster_time_ms()).await);
                drop(in_flight);
                return self.reply(name, program.reply(None, now), began).await;
            }
            Action::Reply(reply) => {
                if let ("SCRIPT", Reply::Bulk(digest)) = (name, &reply) {
                    Box::pin(scripts::share(node, digest)).await;
                }
                drop(in_flight);
                return self.reply(name, reply, began).await;
            }
        };
        self.await_turn(work.is_write()).await?;
        if self.transport.input.is_empty() {
            self.backlog = Backlog::default();
        }
        let work = match work {
            Work::Job(job) if !job.runs_alone() => {
                let following = self.session.following_updates(&job, &self.transport.input);
                if node.config.redis_overlap || !following.is_empty() {
                    let mut window = Window::new(name, job);
                    self.take(following, &mut window);
                    drop(in_flight);
                    return Box::pin(self.run_pipeline(window, began)).await;
                }
                Work::Job(job)
            }
            work => work,
        };
        let permit = self.credentials.permit.as_ref();
        let may_keep_lock = matches!(&work, Work::Job(job) if job.may_keep_lock(name));
        let admitted = self
            .sender()
            .admit(node, may_keep_lock, work.is_write(), work.names());
        let result = match admitted {
            Ok(()) => execute::run(&work, node, permit, began).await,
            Err(refusal) => Err(refusal),
        };
        drop(in_flight);
        let took = began.elapsed();
        self.note_step(took);
        let ended = Ended::new(
            &self.api.state,
            result,
            work.is_write(),
            took,
            UNCOUNTED_BYTES,
        );
        self.answer(name, work, ended).await
    }

    /// For a command without keys.
    async fn reply(&mut self, name: &'static str, reply: Reply, began: Instant) -> Result<(), End> {
        let sender = (&self.credentials, &self.session);
        recording::record_reply(self.api.node(), sender, name, &reply, began.elapsed());
        let _memory = ended::memory_for(&self.api.state, &reply, UNCOUNTED_BYTES)?;
        self.send(reply).await
    }

    fn sender(&self) -> Sender<'_> {
        Sender {
            client: recording::client(&self.credentials, &self.session),
            permit: self.credentials.permit.as_ref(),
        }
    }

    /// Fails if the connection may begin no further command. Also takes over a change of its token.
    fn check_connection(&mut self) -> Result<(), End> {
        if self.closing.is_cancelled() {
            return Err(End(None));
        }
        let tls = self.api.node().access.tls.as_ref();
        if !self.credentials.client.is_encrypted && tls.is_some_and(Tls::is_enforced) {
            let why = "TLS is required here: connect with rediss:// and the CA of the cluster";
            return Err(self.refuse(ApiError::bad_request(why).because(NO_TLS)));
        }
        self.credentials.refresh();
        Ok(())
    }

    /// Moves these requests from the input into the window.
    fn take(&mut self, requests: Vec<Following>, window: &mut Window) {
        self.session.count_commands(requests.len());
        let length = requests.iter().map(|request| request.length).sum();
        self.transport.input.advance(length);
        window.extend(requests);
    }

    /// Runs until the window is empty. With `redis_overlap`, further commands join it as they arrive.
    async fn run_pipeline(&mut self, mut window: Window, arrived: Instant) -> Result<(), End> {
        let (mut may_receive, mut since) = (self.api.node().config.redis_overlap, Instant::now());
        let mut arrived = Some(arrived);
        while window.len() > 0 {
            self.take_overlapping(&mut window);
            let began = arrived.take().unwrap_or_else(Instant::now);
            self.start_waiting(&mut window, began).await?;
            if self.transport.input.is_empty() && window.waiting().next().is_none() {
                self.backlog = Backlog::default();
            }
            let has_room = self.transport.input.len() < PIPELINE_BYTES_MAX;
            tokio::select! {
                biased;
                ended = window.collect() => ended.ok_or(End(None))?,
                is_open = self.transport.receive(), if may_receive && has_room => {
                    may_receive = is_open;
                    continue;
                }
            }
            self.note_step(since.elapsed());
            while let Some((request, ended)) = window.pop_ended() {
                self.answer(request.name, Work::Job(request.job), ended)
                    .await?;
                // frees the memory of a large first request
                drop(self.count_memory());
            }
            since = Instant::now();
        }
        Ok(())
    }

    /// Whatever needs more than a key, such as a new login, waits for [`Self::exchange`].
    fn take_overlapping(&mut self, window: &mut Window) {
        if self.api.node().config.redis_overlap
            && !self.transport.input.is_empty()
            && !self.api.node().hold.is_active()
            && self.check_connection().is_ok()
            && self.credentials.is_logged_in()
            && !self.session.has_moved(self.api.abilities())
        {
            let ((count, bytes), input) = (window.room(), &self.transport.input);
            let requests = self
                .session
                .overlapping(&input[..input.len().min(bytes)], count);
            self.take(requests, window);
        }
    }

    /// Afterwards, a command of the window is running.
    async fn start_waiting(&mut self, window: &mut Window, began: Instant) -> Result<(), End> {
        let node = self.api.node();
        let is_patient = node.config.redis_overlap && !window.is_lone();
        let patience = node.config.limits.request_timeout / 2 * u32::from(is_patient);
        let (until, is_idle) = (window.first_since + patience, window.running() == 0);
        let first_bytes = window.waiting().next().map_or(0, |(_, job)| job.bytes);
        if is_patient && is_idle {
            let _ = timeout_at(until, node.admission.wait_for_slot(first_bytes)).await;
        }
        let is_write = window.waiting().any(|(_, job)| job.is_write());
        match self.await_turn(is_write).await {
            // the client would take the error for the reply of a running command
            Err(_) if !is_idle => return Err(End(None)),
            turn => turn?,
        }
        // a client that reads no reply can keep commands waiting until its token is gone
        self.credentials.refresh();
        let width = node
            .admission
            .spare_slots(window.running())
            .max(usize::from(is_idle));
        let may_refuse = Instant::now() >= until;
        window.start(&self.api.state, &self.sender(), width, may_refuse, began);
        Ok(())
    }

    fn note_step(&mut self, took: Duration) {
        if self.backlog.add(took) && !self.api.node().config.redis_overlap {
            let client = recording::client(&self.credentials, &self.session);
            self.api
                .node()
                .redis
                .note_queue(client.id(), Timestamp::now());
        }
    }

    async fn answer(&mut self, name: &'static str, work: Work, ended: Ended) -> Result<(), End> {
        let node = self.api.node();
        let (mut result, took) = (ended.result, ended.took);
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

    fn holder(&self) -> Holder {
        let client = recording::client(&self.credentials, &self.session);
        let program = match (client.agent, client.token) {
            (UNNAMED, "") => "Redis",
            (UNNAMED, token) => token,
            (name, _) => agent_name(name.as_bytes()),
        };
        Holder {
            address: client.address,
            program: program.to_owned(),
        }
    }

    /// Logs an error that ends the connection.
    fn refuse(&self, error: ApiError) -> End {
        let client = recording::client(&self.credentials, &self.session);
        recording::log_failure(client, "connect", error.cause(), &[]);
        error.into()
    }

    /// Until it has logged in, a client keeps no other one out.
    fn take_slot(&self) -> Result<(), End> {
        if self.credentials.is_logged_in() && !self.slot.admit_client(|| self.holder()) {
            self.slot.count_refusal();
            return Err(self.refuse(busy(NO_CONNECTION).because(NO_CONNECTION)));
        }
        Ok(())
    }

    /// `None` at the end of the generation.
    async fn next_request(&mut self) -> Result<Option<Vec<Bytes>>, End> {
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
                return Ok(Some(words));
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
                () = self.api.detached.cancelled() => return Ok(None),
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
    /// After that, a hold, a pause of the process or a stall of a whole timeout, the client may have closed the connection and
    /// written the key through another node. Its old write would undo that, so it is dropped.
    async fn await_turn(&mut self, is_write: bool) -> Result<(), End> {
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
                return Err(self.refuse(not_serving(node)));
            }
        }
        let has_stalled = self.backlog.stalled >= node.config.limits.request_timeout;
        let has_waited = is_starting || (is_write && node.was_paused());
        // a stall affects many connections at once, and their pipelines would fill the memory
        if is_write
            && (self.has_left
                || ((has_waited || has_stalled) && Box::pin(self.has_ended(has_waited)).await))
        {
            return Err(self.refuse(abandoned()));
        }
        Ok(())
    }

    /// Whether the client has closed the connection. With `may_buffer`, it looks behind a long pipeline too.
    async fn has_ended(&mut self, may_buffer: bool) -> bool {
        let held = self.decoder.held_bytes() + self.session.held_bytes();
        let may_buffer = may_buffer && self.credentials.is_logged_in();
        let (bodies, memory) = (&self.api.state.shared.bodies, &mut self.memory);
        let has_room = |input| may_buffer && bodies.resize(memory, held + input);
        self.transport.has_ended(has_room).await
    }

    async fn send(&mut self, reply: Reply) -> Result<(), End> {
        let mut bytes = Vec::with_capacity(reply.size());
        self.session.encode(&reply, &mut bytes);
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
