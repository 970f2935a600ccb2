//! One WebSocket connection of the live feed.
//!
//! It passes every frame to the driver with the ID of its try; the state machine decides whether that
//! try counts.

use std::time::{Duration, Instant};

use futures_util::{SinkExt, StreamExt};
use ringmaster_client::{
    Client,
    admin::{Stream, innermost, reason},
};
use ringmaster_shared::feed::{ClientFrame, Frame};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, timeout},
};
use tokio_tungstenite::{
    WebSocketStream, client_async_with_config,
    tungstenite::{self, Message, client::IntoClientRequest, protocol::WebSocketConfig},
};

use super::{TryId, seen::TaskReport};
use crate::cluster::link::WS_TRY_TIMEOUT_MS;

/// Largest frame accepted, bytes.
const FRAME_MAX_BYTES: usize = 16 * 1024 * 1024;
/// Interval of pings, which measure the round-trip time.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for sending a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

type Socket = WebSocketStream<Box<dyn Stream>>;

/// Runs one try to its end, and reports the end.
pub(super) async fn run(
    id: TryId,
    address: String,
    client: Client,
    seen: mpsc::Sender<TaskReport>,
) {
    let reason = match open(&client, &address, &seen).await {
        Ok(socket) => read(id, socket, &seen).await,
        Err(reason) => reason,
    };
    // The driver may have ended.
    let _ = seen.send(TaskReport::FeedEnded { id, reason }).await;
}

async fn open(
    client: &Client,
    address: &str,
    seen: &mpsc::Sender<TaskReport>,
) -> Result<Socket, String> {
    let node = client.node(address);
    let (url, headers) = node.feed();
    let mut request = url.into_client_request().map_err(|e| sentence(&e))?;
    // if the token is refused, the REST requests to the same node replace it
    request.headers_mut().extend(headers);
    let config = WebSocketConfig::default()
        .max_message_size(Some(FRAME_MAX_BYTES))
        .max_frame_size(Some(FRAME_MAX_BYTES));
    let connect = async {
        let stream = node.connect().await;
        let stream = stream.map_err(|e| reason(e.as_ref()))?;
        let opened = client_async_with_config(request, stream, Some(config)).await;
        if matches!(&opened, Err(tungstenite::Error::Http(refusal)) if refusal.status() == 429) {
            let _ = seen.send(TaskReport::FeedLimit).await;
        }
        opened.map_err(|e| sentence(&e))
    };
    let opened = timeout(Duration::from_millis(WS_TRY_TIMEOUT_MS), connect).await;
    let (mut socket, _) = opened.map_err(|_| "handshake timed out".to_owned())??;
    let subscription = ClientFrame {
        subscribe: None,
        ring_table: true,
    };
    let subscription = serde_json::to_string(&subscription).map_err(|e| e.to_string())?;
    send(&mut socket, Message::text(subscription)).await?;
    Ok(socket)
}

async fn send(socket: &mut Socket, message: Message) -> Result<(), String> {
    timeout(SEND_TIMEOUT, socket.send(message))
        .await
        .map_err(|_| "sending timed out".to_owned())?
        .map_err(|e| sentence(&e))
}

/// Reads frames until the connection ends; returns the reason.
async fn read(id: TryId, mut socket: Socket, seen: &mpsc::Sender<TaskReport>) -> String {
    let mut pings = interval(PING_INTERVAL);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let started = Instant::now();
    loop {
        let step = tokio::select! {
            message = socket.next() => take(id, message, started, seen).await,
            _ = pings.tick() => {
                let sent_us = started.elapsed().as_micros() as u64;
                let ping = Message::Ping(sent_us.to_be_bytes().to_vec().into());
                send(&mut socket, ping).await
            }
        };
        if let Err(reason) = step {
            return reason;
        }
    }
}

/// An error is the reason why the connection ends.
async fn take(
    id: TryId,
    message: Option<Result<Message, tungstenite::Error>>,
    started: Instant,
    seen: &mpsc::Sender<TaskReport>,
) -> Result<(), String> {
    let report = match message.ok_or("closed")?.map_err(|e| sentence(&e))? {
        Message::Text(text) => {
            let frame = serde_json::from_str::<Box<Frame>>(&text);
            let frame = frame.map_err(|e| format!("invalid frame: {e}"))?;
            TaskReport::Frame { id, frame }
        }
        Message::Pong(payload) => {
            let Ok(sent_us) = <[u8; 8]>::try_from(&payload[..]).map(u64::from_be_bytes) else {
                return Ok(());
            };
            let now_us = started.elapsed().as_micros() as u64;
            let rtt_ms = now_us.saturating_sub(sent_us) / 1000;
            TaskReport::Pong { id, rtt_ms }
        }
        Message::Close(Some(frame)) if !frame.reason.is_empty() => {
            return Err(format!("closed by the node: {}", frame.reason));
        }
        Message::Close(_) => return Err("closed by the node".to_owned()),
        Message::Binary(_) | Message::Ping(_) | Message::Frame(_) => return Ok(()),
    };
    let sent = seen.send(report).await;
    sent.map_err(|_| "the console has ended".to_owned())
}

fn sentence(error: &tungstenite::Error) -> String {
    match error {
        tungstenite::Error::Http(response) => {
            format!(
                "answered HTTP {} instead of the feed",
                response.status().as_u16()
            )
        }
        other => innermost(other),
    }
}
