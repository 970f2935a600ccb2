//! The server side of one connection.
//!
//! - Reads of the local store are answered at once. Other requests run concurrently and are
//!   answered in order of completion. Each gets exactly one response.
//! - Requests over the limits are refused, not queued, so a slow disk never delays probe responses.
//! - Only a few responses that grow with the cluster exist at a time, even if the client does not
//!   read them.
//! - An invalid frame closes the connection.

use std::{
    future::Future,
    io::ErrorKind,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::StreamExt;
use parking_lot::Mutex;
use ringmaster_shared::id::Epoch;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Semaphore, SemaphorePermit},
    time::{self, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::handshake::Caller;
use crate::{
    codec,
    frames::{RefusalCode, Request, RequestFrame, Response, ResponseFrame},
    outbox::{self, Batch, Outbox, PushError},
};

/// Maximum number of pending requests on one connection.
const IN_FLIGHT_MAX: usize = 4096;
/// Limits pending requests on all connections of this process.
static IN_FLIGHT: Semaphore = Semaphore::const_new(16_384);
/// Limits the memory of these requests, KiB.
static IN_FLIGHT_KIB: Semaphore = Semaphore::const_new(512 * 1024);
/// Size of the response buffer. When it is full, handlers wait, and so does reading further
/// requests.
const ANSWER_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of unwritten responses on one connection that grow with the cluster.
const LONG_ANSWERS_MAX: usize = 2;
const FIRST_FRAME: Duration = Duration::from_secs(10);
/// An unused connection is closed after this; longer than the client's idle timeout.
const IDLE: Duration = Duration::from_secs(60);
/// Timeout for writing a batch of responses.
const WRITE: Duration = Duration::from_secs(30);
/// Timeout for pending responses when this node stops.
const LAST_ANSWERS: Duration = Duration::from_secs(2);
/// Invalid frames are logged at most this often, on all connections together.
const WARN_EVERY: Duration = Duration::from_secs(60);
static WARNINGS: Mutex<WarningLimit> = Mutex::new(WarningLimit::none());

pub trait Handler: Send + Sync + 'static {
    fn handle(
        &self,
        caller: &Caller,
        epoch: Epoch,
        request: Request,
    ) -> impl Future<Output = Response> + Send;

    /// The response, if it needs no waiting beyond a local lookup.
    fn at_once(&self, _caller: &Caller, _epoch: Epoch, _request: &Request) -> Option<Response> {
        None
    }

    /// The limit for requests whose response grows with the cluster. A permit is held from before
    /// the response is created until it is written; without one the request is refused. `None` for
    /// short responses.
    fn large_response_limit(&self, _caller: &Caller, _request: &Request) -> Option<&Semaphore> {
        None
    }
}

/// Serves frames until the client disconnects, sends an invalid frame or is idle, or until `stop`.
pub async fn run<S, H>(stream: S, caller: Caller, handler: Arc<H>, stop: CancellationToken)
where
    S: AsyncRead + AsyncWrite + Send + 'static,
    H: Handler,
{
    let (read_half, write_half) = tokio::io::split(stream);
    let answers = Arc::new(Outbox::new(ANSWER_BYTES));
    let broken = CancellationToken::new();
    let pending = Arc::new(AtomicUsize::new(0));
    let writer = write_answers(
        write_half,
        Arc::clone(&answers),
        Arc::clone(&pending),
        broken.clone(),
    );
    let writer = tokio::spawn(writer);
    let session = Arc::new(Session {
        caller,
        handler,
        answers,
        pending,
        long: Semaphore::new(LONG_ANSWERS_MAX),
    });
    let reading = session.read(read_half);
    tokio::select! {
        () = stop.cancelled() => {}
        () = broken.cancelled() => {}
        () = reading => {}
    }
    // pending handlers hold the session; the writer ends with the last of them
    drop(session);
    if timeout(LAST_ANSWERS, writer).await.is_err() {
        broken.cancel();
    }
}

impl<H> Drop for Session<H> {
    fn drop(&mut self) {
        self.answers.finish();
    }
}

struct Session<H> {
    caller: Caller,
    handler: Arc<H>,
    answers: Arc<Outbox>,
    /// Requests that are being handled.
    pending: Arc<AtomicUsize>,
    /// Limits responses that grow with the cluster.
    long: Semaphore,
}

/// Permits for one request, released after its response.
struct Room<'a, H> {
    session: &'a Session<H>,
    _request: SemaphorePermit<'static>,
    _bytes: SemaphorePermit<'static>,
}

impl<H> Drop for Room<'_, H> {
    fn drop(&mut self) {
        self.session.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<H: Handler> Session<H> {
    async fn read<R: AsyncRead + Unpin>(self: &Arc<Self>, io: R) {
        let mut frames = codec::reader(io);
        // postponing a timer costs less than a new one for each frame
        let (mut unused, mut patience) = (pin!(sleep(FIRST_FRAME)), FIRST_FRAME);
        loop {
            unused.as_mut().reset(time::Instant::now() + patience);
            let next = tokio::select! {
                biased;
                next = frames.next() => next,
                () = &mut unused => {
                    if self.pending.load(Ordering::Relaxed) > 0 {
                        continue;
                    }
                    return;
                }
            };
            let body = match next {
                Some(Ok(body)) => body,
                // an oversized frame, as opposed to a lost connection
                Some(Err(error)) if error.kind() == ErrorKind::InvalidData => {
                    return self.warn_invalid(&error.to_string());
                }
                Some(Err(error)) => {
                    tracing::debug!(node = %self.caller.node_id, %error, "peer connection lost");
                    return;
                }
                None => return,
            };
            patience = IDLE;
            let frame = match codec::decode::<RequestFrame>(&body) {
                Ok(frame) => frame,
                Err(error) => return self.warn_invalid(&error.to_string()),
            };
            if let Request::Echo { padding } = frame.request {
                self.send(frame.id, Response::Echo { padding }).await;
                continue;
            }
            let at_once = self
                .handler
                .at_once(&self.caller, frame.epoch, &frame.request);
            if let Some(response) = at_once {
                self.send(frame.id, response).await;
                continue;
            }
            let (session, size) = (Arc::clone(self), body.len());
            if self.has_room(size) {
                // boxed, because tokio copies the state of a task several times
                tokio::spawn(Box::pin(async move { session.answer(frame, size).await }));
            } else {
                self.send(frame.id, too_busy()).await;
            }
        }
    }

    /// A cheap check before a task is spawned; [`Session::room`] takes the permits.
    fn has_room(&self, size: usize) -> bool {
        self.pending.load(Ordering::Relaxed) < IN_FLIGHT_MAX
            && IN_FLIGHT.available_permits() > 0
            && IN_FLIGHT_KIB.available_permits() > size / 1024
    }

    fn room(&self, size: usize) -> Option<Room<'_, H>> {
        let kib = u32::try_from(size / 1024 + 1).ok()?;
        let request = IN_FLIGHT.try_acquire().ok()?;
        let bytes = IN_FLIGHT_KIB.try_acquire_many(kib).ok()?;
        self.pending.fetch_add(1, Ordering::Relaxed);
        Some(Room {
            session: self,
            _request: request,
            _bytes: bytes,
        })
    }

    async fn answer(&self, frame: RequestFrame, size: usize) {
        let Some(_room) = self.room(size) else {
            return self.send(frame.id, too_busy()).await;
        };
        let places = self
            .handler
            .large_response_limit(&self.caller, &frame.request);
        let permits = match places {
            None => None,
            Some(places) => match (self.long.try_acquire(), places.try_acquire()) {
                (Ok(here), Ok(there)) => Some((here, there)),
                _ => return self.send(frame.id, too_busy()).await,
            },
        };
        let response = self
            .handler
            .handle(&self.caller, frame.epoch, frame.request);
        let Some(batch) = self.push(frame.id, response.await).await else {
            return;
        };
        if permits.is_some() {
            // otherwise a client that does not read could accumulate large responses
            self.answers.written(batch).await;
        }
    }

    async fn send(&self, id: u64, response: Response) {
        self.push(id, response).await;
    }

    async fn push(&self, id: u64, response: Response) -> Option<Batch> {
        let frame = ResponseFrame { id, response };
        match self.answers.push_wait(&frame).await {
            Err(PushError::Frame(error)) => {
                let response = Response::Refused {
                    code: RefusalCode::BadRequest,
                    reason: format!("cannot send the response: {error}"),
                };
                let frame = ResponseFrame { id, response };
                self.answers.push_wait(&frame).await.ok()
            }
            pushed => pushed.ok(),
        }
    }

    fn warn_invalid(&self, error: &str) {
        let due = WARNINGS.lock().due(Instant::now());
        if let Some(suppressed) = due {
            tracing::warn!(
                node = %self.caller.node_id, error, not_told = suppressed,
                "invalid request from a peer; closing the connection (logged at most once a minute)"
            );
        }
    }
}

/// Rate limit of the warning about invalid frames.
struct WarningLimit {
    last: Option<Instant>,
    /// Warnings suppressed since then.
    suppressed: u64,
}

impl WarningLimit {
    const fn none() -> Self {
        Self {
            last: None,
            suppressed: 0,
        }
    }

    /// If a warning is due, the number suppressed since the last one.
    fn due(&mut self, now: Instant) -> Option<u64> {
        if self
            .last
            .is_some_and(|at| now.duration_since(at) < WARN_EVERY)
        {
            self.suppressed += 1;
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

fn too_busy() -> Response {
    Response::Refused {
        code: RefusalCode::TooBusy,
        reason: "too many pending requests from other nodes".into(),
    }
}

async fn write_answers<W>(
    mut io: W,
    answers: Arc<Outbox>,
    pending: Arc<AtomicUsize>,
    broken: CancellationToken,
) where
    W: AsyncWrite + Unpin,
{
    let write = async {
        let mut batch = Vec::new();
        let is_busy = || pending.load(Ordering::Relaxed) > 0;
        while let Some(next) = answers.take(batch, is_busy).await {
            if !matches!(
                timeout(WRITE, outbox::write(&mut io, &next)).await,
                Ok(Ok(()))
            ) {
                return;
            }
            batch = next;
        }
    };
    tokio::select! {
        () = write => {}
        () = broken.cancelled() => {}
    }
    answers.close();
    broken.cancel();
}

#[cfg(test)]
mod tests {
    use test_base::ids::id;
    use tokio::io::DuplexStream;

    use super::*;

    const GENEROUS: Duration = Duration::from_secs(60);

    /// Answers all requests but pings with a large response.
    struct Large {
        places: Semaphore,
        made: AtomicUsize,
        pings: AtomicUsize,
    }

    impl Handler for Large {
        async fn handle(&self, _: &Caller, _: Epoch, request: Request) -> Response {
            if request == Request::Ping {
                self.pings.fetch_add(1, Ordering::Relaxed);
                return Response::Pong;
            }
            self.made.fetch_add(1, Ordering::Relaxed);
            Response::NotReady {
                reason: "x".repeat(1 << 20),
            }
        }

        fn large_response_limit(&self, _: &Caller, request: &Request) -> Option<&Semaphore> {
            (*request != Request::Ping).then_some(&self.places)
        }
    }

    /// A connection whose client does not have to read.
    fn connect(handler: &Arc<Large>) -> DuplexStream {
        let (io, there) = tokio::io::duplex(64 * 1024);
        let caller = Caller {
            node_id: id("stranger"),
            generation: 1,
            cluster: None,
            directory: None,
            written: None,
        };
        let session = run(there, caller, Arc::clone(handler), CancellationToken::new());
        tokio::spawn(session);
        io
    }

    async fn ask(io: &mut DuplexStream, requests: impl Iterator<Item = Request>) {
        for (id, request) in requests.enumerate() {
            let frame = RequestFrame {
                id: id as u64,
                epoch: 0,
                deadline_ms: 0,
                request,
            };
            let mut bytes = Vec::new();
            codec::encode_into(&frame, &mut bytes).expect("small");
            outbox::write(io, &bytes).await.expect("open");
        }
    }

    /// Reads `count` responses: how many were answered, and how many refused.
    async fn read(io: &mut DuplexStream, count: usize) -> (usize, usize) {
        let mut frames = codec::reader(io);
        let (mut given, mut refused) = (0, 0);
        while given + refused < count {
            let body = frames.next().await.expect("open").expect("whole");
            match codec::decode::<ResponseFrame>(&body)
                .expect("sane")
                .response
            {
                Response::Refused { code, .. } => {
                    assert_eq!(code, RefusalCode::TooBusy);
                    refused += 1;
                }
                _ => given += 1,
            }
        }
        (given, refused)
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_gets_few_large_responses() {
        const EACH: usize = 500;
        let handler = Arc::new(Large {
            places: Semaphore::new(5),
            made: AtomicUsize::default(),
            pings: AtomicUsize::default(),
        });
        let made = || handler.made.load(Ordering::Relaxed);
        let mut connections: Vec<_> = (0..4).map(|_| connect(&handler)).collect();
        for (n, connection) in connections.iter_mut().enumerate() {
            let flood = std::iter::repeat_n(Request::Members, EACH);
            ask(connection, flood.chain([Request::Ping])).await;
            let looked_at = async {
                while handler.pings.load(Ordering::Relaxed) <= n {
                    tokio::task::yield_now().await;
                }
            };
            timeout(GENEROUS, looked_at).await.expect("all looked at");
            // two per connection, up to the common limit
            assert_eq!(made(), [2, 4, 5, 5][n]);
        }
        let mut given = 0;
        for connection in &mut connections {
            let answers = timeout(GENEROUS, read(connection, EACH + 1)).await;
            given += answers.expect("all are answered").0 - 1;
        }
        assert_eq!(given, made());
        // reading releases the permits
        for round in 0..10 {
            ask(&mut connections[0], std::iter::once(Request::Members)).await;
            let answers = timeout(GENEROUS, read(&mut connections[0], 1)).await;
            assert_eq!(answers.expect("answered"), (1, 0), "{round}");
        }
    }

    #[test]
    fn invalid_frames_are_logged_once_a_minute_and_counted() {
        let (mut warnings, start) = (WarningLimit::none(), Instant::now());
        let mut at = |seconds| warnings.due(start + Duration::from_secs(seconds));
        assert_eq!(at(0), Some(0));
        let warned = (0..5000).filter_map(|n| at(n / 100)).count();
        assert_eq!(warned, 0);
        assert_eq!(at(60), Some(5000));
        assert_eq!(at(119), None);
        assert_eq!(at(500), Some(1));
    }
}
