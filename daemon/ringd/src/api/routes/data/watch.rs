//! `GET /api/v1/watch`: the state and the changes of a key or prefix, as a stream.

mod events;
pub mod watching;

use std::convert::Infallible;

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, header, request::Parts},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ringd_node::{SharedNode, access::tokens::Need, usage::Watching};
use ringd_replication::watch::{Digest, Event, Form, Lag, Scope, Subject, Watcher};
use ringmaster_shared::{
    api::{
        top::WatchKind,
        watch::{HEADER_LAST_EVENT_ID, WatchEvent},
    },
    id::ClusterId,
    key::KEY_MAX_BYTES,
};
use serde::Deserialize;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_128;

use self::{events::Format, watching::Interruptions};
use super::{key, lifetime::milliseconds, service::DataService};
use crate::api::{
    error::{ApiError, ApiResult},
    middleware::{
        login,
        recording::{StreamedError, Waited, client_of},
    },
    query::Query,
    state::SharedApi,
};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    key: Option<String>,
    prefix: Option<String>,
    values: Option<bool>,
    initial: Option<bool>,
    once: bool,
}

impl Options {
    fn subject(&self) -> ApiResult<Subject> {
        let refused = |why: &str| Err(ApiError::bad_request(format!("query string: {why}")));
        let scope = match (&self.key, &self.prefix) {
            (Some(key), None) => Scope::Key(key::parse(key)?),
            (None, Some(prefix)) if prefix.len() <= KEY_MAX_BYTES => Scope::Prefix(prefix.clone()),
            (None, Some(_)) => {
                return refused(&format!(
                    "prefix may have {KEY_MAX_BYTES} bytes, like a key"
                ));
            }
            _ => return refused("give either key or prefix; an empty prefix watches all keys"),
        };
        Ok(Subject {
            scope,
            form: Form::Event {
                has_values: self.values.unwrap_or(true),
            },
            has_state: self.initial.unwrap_or(true),
        })
    }
}

/// Follows a key or a prefix: its state, then each change.
#[utoipa::path(get, path = "/api/v1/watch", tag = "data", security(("token" = ["read"])),
    params(("key" = Option<String>, Query, description = "The key to watch; give this or prefix"),
           ("prefix" = Option<String>, Query, description = "Watch all keys with this prefix; empty for all keys"),
           ("values" = Option<bool>, Query, description = "false: leave out values and siblings"),
           ("initial" = Option<bool>, Query, description = "false: send only changes; each connection and each gap gives a reset"),
           ("once" = Option<bool>, Query, description = "End after the first synced event"),
           ("Last-Event-ID" = Option<String>, Header, description = "The id of the last synced event, from any node")),
    responses(
        (status = 200, description = "One event on each line; as Server-Sent Events for a client that prefers text/event-stream",
            content((WatchEvent = "application/x-ndjson"), (String = "text/event-stream")),
            headers(("x-accel-buffering" = String))),
        (status = 413, description = "The keys do not fit into the memory for watches")))]
pub async fn watch(
    State(node): State<SharedNode>,
    State(api): State<SharedApi>,
    Query(options): Query<Options>,
    request: Request,
) -> ApiResult<Response> {
    let (request, _) = request.into_parts();
    let subject = options.subject()?;
    let need = match &subject.scope {
        Scope::Key(key) => Need::Read(key.as_str()),
        Scope::Prefix(prefix) => Need::List(prefix),
    };
    login::check(request.extensions.get(), need)?;
    let format = Format::accepted(&request.headers);
    let began = Instant::now();
    let mut response = match open(node, &api, subject, options.once, format, &request).await {
        Ok(body) => streamed(format, body),
        Err(error) => {
            refusal_as_event(&request.headers, &error).unwrap_or_else(|| error.into_response())
        }
    };
    response.extensions_mut().insert(Waited(began.elapsed()));
    Ok(response)
}

/// A temporary refusal for `EventSource`, which never connects again after any other status than 200.
pub fn refusal_as_event(headers: &HeaderMap, error: &ApiError) -> Option<Response> {
    let format = Format::accepted(headers);
    let is_temporary = matches!(error.code().http_status(), 429 | 503);
    (is_temporary && format == Format::ServerSentEvents).then(|| {
        let mut event = streamed(format, format.event(&error_event(error)).into());
        event.extensions_mut().insert(StreamedError(error.clone()));
        event
    })
}

fn streamed(format: Format, body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE.as_str(), format.content_type()),
        // nginx would hold events back
        ("x-accel-buffering", "no"),
    ];
    (headers, body).into_response()
}

/// Waits for the first event, so that a watch without a quorum is refused with a status.
async fn open(
    node: SharedNode,
    api: &SharedApi,
    subject: Subject,
    once: bool,
    format: Format,
    request: &Parts,
) -> ApiResult<Body> {
    let service = DataService::open(&node)?;
    let ids = subject
        .has_state
        .then(|| Ids::new(service.cluster(), &subject));
    let known = ids.and_then(|ids| ids.known(&request.headers));
    let kind = match subject.scope {
        Scope::Key(_) => WatchKind::Key,
        Scope::Prefix(_) => WatchKind::Prefix,
    };
    let mut events = Events {
        _counted: node
            .recorder
            .watching(subject.scope.text(), kind, client_of(request)),
        watcher: watching::open(&service, api, subject, known)?,
        interruptions: Interruptions::new(&request.extensions),
        node: node.clone(),
        ids,
        once,
        format,
    };
    let first = match events.next().await {
        Some(Ok(Event::Stale(lag @ Lag::NoQuorum { .. }))) => {
            return Err(watching::lag_error(&lag));
        }
        Some(Ok(Event::TooLarge)) => return Err(watching::too_large()),
        Some(first) => first?,
        None => return Ok(Body::empty()),
    };
    let (first, events) = events.encode(Ok(first));
    let rest = stream::unfold(events, async |events| {
        let mut events = events?;
        let event = events.next().await?;
        Some(events.encode(event))
    });
    let all = stream::iter([first]).chain(rest);
    Ok(Body::from_stream(all.map(Ok::<_, Infallible>)))
}

struct Events {
    _counted: Watching,
    watcher: Watcher,
    interruptions: Interruptions,
    node: SharedNode,
    /// `None` with `initial=false`.
    ids: Option<Ids>,
    once: bool,
    format: Format,
}

impl Events {
    /// `None` if the client is gone.
    async fn next(&mut self) -> Option<ApiResult<Event>> {
        tokio::select! {
            biased;
            error = self.interruptions.error(&self.node) => Some(Err(error)),
            event = self.watcher.next() => Some(Ok(event)),
            // a client may close its sending half, and wait for a response that ends by itself
            () = self.interruptions.client_closed(), if !self.once => None,
        }
    }

    /// The text of an event, and the stream if it goes on.
    fn encode(self, event: ApiResult<Event>) -> (Bytes, Option<Self>) {
        let event = match event {
            Ok(Event::Changed(state)) => return (self.format.change(state), Some(self)),
            Ok(Event::Reset) => WatchEvent::Reset,
            Ok(Event::Waiting) => WatchEvent::Waiting,
            Ok(Event::Synced { digest, age }) => WatchEvent::Synced {
                id: self.ids.zip(digest).map(|(ids, digest)| ids.text(digest)),
                // rounded up, because it is a promise
                age_ms: milliseconds(age.as_nanos()),
            },
            Ok(Event::Stale(lag)) => WatchEvent::Stale {
                error: lag.to_string(),
            },
            Ok(Event::TooLarge) => error_event(&watching::too_large()),
            Err(error) => error_event(&error),
        };
        let is_last = match event {
            WatchEvent::Synced { .. } => self.once,
            WatchEvent::Error { .. } => true,
            _ => false,
        };
        (self.format.event(&event), (!is_last).then_some(self))
    }
}

fn error_event(error: &ApiError) -> WatchEvent {
    WatchEvent::Error {
        code: error.code(),
        error: error.message().to_owned(),
    }
}

/// Turns the digests of one subject into IDs and back. The ID of another subject or cluster matches no digest.
#[derive(Clone, Copy)]
struct Ids {
    mask: u128,
}

impl Ids {
    fn new(cluster: &ClusterId, subject: &Subject) -> Self {
        let has_values = subject.form == Form::Event { has_values: true };
        let (is_key, text) = (subject.scope.is_key(), subject.scope.text());
        let mask = xxh3_128(format!("{cluster} {has_values} {is_key} {text}").as_bytes());
        Self { mask }
    }

    fn text(self, digest: Digest) -> String {
        URL_SAFE_NO_PAD.encode((digest ^ self.mask).to_le_bytes())
    }

    fn known(self, headers: &HeaderMap) -> Option<Digest> {
        let bytes = URL_SAFE_NO_PAD
            .decode(headers.get(HEADER_LAST_EVENT_ID)?)
            .ok()?;
        Some(u128::from_le_bytes(bytes.try_into().ok()?) ^ self.mask)
    }
}
