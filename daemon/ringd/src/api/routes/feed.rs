//! `/ws`: the live feed. First a snapshot, then the changes, and a heartbeat every second.
//!
//! A receiver that falls behind gets a `gap` frame and a new snapshot; one that reads nothing is
//! disconnected. [`session`] decides what a connection sends next.

mod session;

use std::time::Duration;

use axum::{
    extract::{
        State,
        ws::{
            CloseFrame, Message, WebSocket, WebSocketUpgrade, rejection::WebSocketUpgradeRejection,
        },
    },
    http::{Extensions, HeaderMap, header},
    response::{IntoResponse, Response},
};
use ringd_node::SharedNode;
use ringmaster_shared::{
    error::ErrorCode,
    event::Event,
    feed::{CLIENT_FRAME_MAX_BYTES, FrameBody, HEARTBEAT_MS},
};
use tokio::{
    sync::broadcast::{self, error::RecvError},
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_tungstenite::tungstenite::{self, error::ProtocolError};
use tokio_util::sync::CancellationToken;

use crate::api::{
    body::busy,
    error::{ApiError, ApiResult},
    middleware::login::Permit,
    query::{NoParameters, Query},
    server::client_connection::sending_half::SendingHalf,
    state::SharedApi,
};
use session::Session;

/// A frame that is not sent within this time ends the feed.
const SEND_TIME: Duration = Duration::from_secs(10);
const CLOSE_TIME: Duration = Duration::from_secs(1);
const PING_EVERY: Duration = Duration::from_secs(15);
/// A client that answers no ping for this long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Bytes buffered for a slow receiver.
const WRITE_BUFFER_MAX: usize = 4 * 1024 * 1024;

// RFC 6455, 7.4.1
const GOING_AWAY: u16 = 1001;
const PROTOCOL_ERROR: u16 = 1002;
const NOT_UTF8: u16 = 1007;
const POLICY: u16 = 1008;
const TOO_BIG: u16 = 1009;
const TRY_LATER: u16 = 1013;

/// The live feed: a WebSocket of text frames, described in docs/reference/api.md.
#[utoipa::path(get, path = "/ws", tag = "health", security(("token" = ["observe"])),
    responses(
        (status = 101, description = "The feed begins with a snapshot"),
        (status = 426, description = "Says how to connect", headers(("upgrade" = String), ("connection" = String))),
        (status = 429, description = "All live feeds are in use")))]
pub async fn connect(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    _: Query<NoParameters>,
    extensions: Extensions,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> ApiResult<Response> {
    let upgrade = upgrade.map_err(|e| not_a_websocket(&node, &headers, &e))?;
    let slot = api
        .feeds
        .clone()
        .try_acquire_owned()
        .map_err(|_| busy("all live feeds of this node are in use"))?;
    Ok(upgrade
        .max_message_size(CLIENT_FRAME_MAX_BYTES)
        .max_frame_size(CLIENT_FRAME_MAX_BYTES)
        .max_write_buffer_size(WRITE_BUFFER_MAX)
        .on_upgrade(async move |socket| {
            let mut extensions = extensions;
            // a permit would keep the node alive
            let permit = extensions.remove::<Permit>();
            let _open = node.metrics.feed_guard();
            let events = node.events.subscribe();
            let token = permit.as_ref().and_then(|permit| permit.token());
            let _uses_token = token.map(|token| token.last_use.open_stream());
            let feed = Feed {
                socket,
                session: Session::default(),
                node,
                events,
                client: extensions.get().cloned(),
                revoked: match token {
                    Some(token) => token.revoked.clone(),
                    None => CancellationToken::new(),
                },
            };
            drop(permit);
            feed.run().await;
            // frees the slot of the connection
            drop((slot, extensions));
        })
        .into_response())
}

fn not_a_websocket(
    node: &SharedNode,
    headers: &HeaderMap,
    rejection: &WebSocketUpgradeRejection,
) -> ApiError {
    let address = &node.facts.address;
    let message = if headers.contains_key(header::UPGRADE) {
        format!("the upgrade to WebSocket failed: {rejection}")
    } else {
        format!(
            "the live feed is a WebSocket: connect to ws://{address}/ws, e.g. with ringmaster --endpoint {address}"
        )
    };
    ApiError::new(ErrorCode::UpgradeRequired, message)
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
}

/// After an error nothing more can be read.
fn unreadable(error: axum::Error) -> Ended {
    use tungstenite::Error::{Capacity, Protocol, Utf8};
    let error = error.into_inner().downcast::<tungstenite::Error>();
    match error.as_deref() {
        Ok(Protocol(ProtocolError::ResetWithoutClosingHandshake)) => Ended::Gone,
        Ok(Protocol(_)) => Ended::Closed(PROTOCOL_ERROR, "the frame is not valid WebSocket"),
        Ok(Utf8(_)) => Ended::Closed(NOT_UTF8, "the text is not UTF-8"),
        Ok(Capacity(_)) => Ended::Closed(TOO_BIG, "the frame is too large"),
        _ => Ended::Gone,
    }
}

struct Feed {
    socket: WebSocket,
    session: Session,
    node: SharedNode,
    events: broadcast::Receiver<Event>,
    client: Option<SendingHalf>,
    /// Cancelled when the token of the client is not valid any more.
    revoked: CancellationToken,
}

/// Why a feed ended.
enum Ended {
    /// The client disconnected, or the connection failed.
    Gone,
    /// This node closes the feed, with a code and a reason.
    Closed(u16, &'static str),
}

type Step = Result<(), Ended>;

impl Feed {
    async fn run(mut self) {
        let stop = self.node.stop.clone();
        let ended = stop.run_until_cancelled(self.serve()).await;
        let ended = ended.unwrap_or(Err(Ended::Closed(GOING_AWAY, "the node is stopping")));
        // the next generation must not wait for a slow client
        drop(self.node);
        let Err(Ended::Closed(code, reason)) = ended else {
            return;
        };
        let frame = CloseFrame {
            code,
            reason: reason.into(),
        };
        // a stuck receiver does not get to read it
        let close = self.socket.send(Message::Close(Some(frame)));
        let _ = timeout(CLOSE_TIME, close).await;
        // closes the sending half; a reset for what the client still sends would overtake the frame
        drop(self.socket);
        if let Some(client) = self.client {
            let _ = timeout(CLOSE_TIME, client.discard()).await;
        }
    }

    async fn serve(&mut self) -> Step {
        let revoked = self.revoked.clone();
        let mut board = self.node.published_views.subscribe();
        let mut heartbeat = interval(Duration::from_millis(HEARTBEAT_MS));
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut ping = interval(PING_EVERY);
        let mut last_received = Instant::now();
        self.snapshot().await?;
        loop {
            tokio::select! {
                () = revoked.cancelled() => {
                    return Err(Ended::Closed(POLICY, "the token of this client was changed or removed"));
                }
                changed = board.changed() => {
                    changed.map_err(|_| Ended::Closed(GOING_AWAY, "the node is stopping"))?;
                    let views = board.borrow_and_update().clone();
                    if let Some(delta) = self.session.delta(&views) {
                        self.send(FrameBody::Delta(Box::new(delta))).await?;
                    }
                }
                event = self.events.recv() => self.event(event).await?,
                _ = heartbeat.tick() => {
                    let node_id = self.node.facts.id.clone();
                    self.send(FrameBody::Heartbeat { node_id }).await?;
                }
                _ = ping.tick() => {
                    if last_received.elapsed() > SILENCE_MAX {
                        return Err(Ended::Closed(GOING_AWAY, "no answer to pings"));
                    }
                    self.put(Message::Ping(bytes::Bytes::new())).await?;
                }
                message = self.socket.recv() => {
                    last_received = Instant::now();
                    self.message(message).await?;
                }
            }
        }
    }

    async fn snapshot(&mut self) -> Step {
        let events = self.node.events.newest(session::SNAPSHOT_EVENTS);
        let snapshot = self.session.snapshot(&self.node.views(), events);
        self.send(FrameBody::Snapshot(Box::new(snapshot))).await
    }

    async fn event(&mut self, event: Result<Event, RecvError>) -> Step {
        match event {
            Ok(event) if self.session.wants_event(&event) => {
                self.send(FrameBody::Event { event }).await
            }
            Ok(_) => Ok(()),
            Err(RecvError::Lagged(dropped)) => {
                self.send(FrameBody::Gap { dropped }).await?;
                self.snapshot().await
            }
            Err(RecvError::Closed) => Err(Ended::Closed(GOING_AWAY, "the node is stopping")),
        }
    }

    async fn message(&mut self, message: Option<Result<Message, axum::Error>>) -> Step {
        let text = match message {
            None => return Err(Ended::Gone),
            Some(Ok(Message::Close(_))) => {
                // sends the answer, which the library has prepared
                let _ = timeout(CLOSE_TIME, self.socket.recv()).await;
                return Err(Ended::Gone);
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => return Ok(()),
            Some(Ok(Message::Text(text))) => text,
            Some(Ok(Message::Binary(_))) => {
                let error = "frames of this feed are text".to_owned();
                return self.send(FrameBody::Error { error }).await;
            }
            Some(Err(error)) => return Err(unreadable(error)),
        };
        match self.session.order(text.as_str()) {
            Ok(()) => self.snapshot().await,
            Err(error) => self.send(FrameBody::Error { error }).await,
        }
    }

    async fn send(&mut self, body: FrameBody) -> Step {
        let frame = self.session.frame(body);
        let text = serde_json::to_string(&frame).map_err(|e| {
            tracing::error!("a bug: a feed frame cannot be written: {e}");
            Ended::Gone
        })?;
        self.put(Message::Text(text.into())).await
    }

    async fn put(&mut self, message: Message) -> Step {
        match timeout(SEND_TIME, self.socket.send(message)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Ended::Gone),
            Err(_) => Err(Ended::Closed(TRY_LATER, "the receiver is stuck")),
        }
    }
}
