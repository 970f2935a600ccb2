//! What every response has: a request id, the epoch, the one error format, a cache policy, and a count
//! in the metrics. Requests of web pages are refused here.

use std::{
    panic::AssertUnwindSafe,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Router,
    extract::{MatchedPath, Request, State},
    http::{HeaderName, HeaderValue, Method, StatusCode, Uri, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use futures_util::FutureExt;
use ringd_base::time::unix_ms;
use ringd_node::{access::tokens::Token, status::metrics::Metrics};
use ringmaster_shared::{
    api::{HEADER_REQUEST_ID, HEADER_RING_EPOCH},
    error::ErrorCode,
    id::Epoch,
};

use super::{
    browser_guard::BrowserGuard,
    forwarding::{Forwarded, Forwarder},
    login::{Login, NO_ROUTE},
    recording::{Arrival, Recording, Sender, Waited, is_of_client},
};
use crate::api::{
    body,
    error::ApiError,
    routes::data::{key, wait},
    server::client_connection::{Discarded, REPEATED_IN, WAITED},
};

const REQUEST_ID: HeaderName = HeaderName::from_static(HEADER_REQUEST_ID);
const RING_EPOCH: HeaderName = HeaderName::from_static(HEADER_RING_EPOCH);
/// Longest id accepted from a client, characters.
const REQUEST_ID_MAX: usize = 64;

/// What framing needs to know of the node.
pub struct Frame {
    pub metrics: Arc<Metrics>,
    pub epoch: Box<dyn Fn() -> Epoch + Send + Sync>,
    /// How long the response to an overloaded request waits.
    pub refusal_wait: Box<dyn Fn() -> Duration + Send + Sync>,
    pub recording: Recording,
    pub guard: BrowserGuard,
    pub login: Option<Login>,
    pub forwarder: Option<Forwarder>,
}

pub fn wrap(routes: Router, frame: Arc<Frame>) -> Router {
    routes
        .fallback(no_such_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(frame, around_route))
}

async fn no_such_path(method: Method, uri: Uri) -> ApiError {
    if let Some(refusal) = key::with_plain_slashes(&method, &uri) {
        return refusal;
    }
    let path: String = uri.path().chars().take(200).collect();
    ApiError::new(
        ErrorCode::NotFound,
        format!("there is nothing at {method} {path}; /api/v1/openapi.json lists all paths"),
    )
}

async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    let path: String = uri.path().chars().take(200).collect();
    ApiError::new(
        ErrorCode::MethodNotAllowed,
        format!("{path} does not support {method}; the Allow header lists the supported methods"),
    )
}

async fn around_route(State(frame): State<Arc<Frame>>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map_or(NO_ROUTE, MatchedPath::as_str);
    around(&frame, route, request, |request| next.run(request)).await
}

/// Answers a request for `route`, the pattern of its path.
pub async fn around<F: Future<Output = Response>>(
    frame: &Frame,
    route: &str,
    mut request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    let started = Instant::now();
    let in_flight = frame.metrics.request_guard();
    let method = method_name(request.method());
    let is_blocking_read = wait::is_requested(request.uri());
    let id = request_id(&request);
    let request_id = id.to_str().unwrap_or_default();
    // errors of inner layers name the same request
    request.headers_mut().insert(REQUEST_ID, id.clone());
    let login = frame.login.as_ref().filter(|login| login.is_needed());
    let login = login.map(|login| (login, login.token(&request)));
    let token = login.as_ref().and_then(|(_, token)| token.as_ref());
    let arrival = Arrival::of(&request, route, token);
    let unrecorded = arrival.is_none() && is_of_client(route);
    let unrecorded = unrecorded.then(|| Sender::of(request.headers(), token));
    let answer = AssertUnwindSafe(if_allowed(
        frame,
        login,
        (route, arrival.as_ref()),
        request,
        handler,
    ))
    .catch_unwind()
    .await;
    let mut response = answer.unwrap_or_else(|_| {
        tracing::error!("a bug: {method} {route} panicked (request {request_id})");
        ApiError::internal(format!(
            "a bug in ringd; its log says more about request {request_id}"
        ))
        .into_response()
    });
    if response.status() == StatusCode::SERVICE_UNAVAILABLE
        && REPEATED_IN.try_with(|hold| hold.is_active()) == Ok(true)
    {
        response.extensions_mut().insert(Discarded);
        return response;
    }
    let waited = response
        .extensions()
        .get()
        .map_or(Duration::ZERO, |Waited(time)| *time);
    let took = started.elapsed().saturating_sub(waited);
    if let Some(arrival) = arrival {
        frame
            .recording
            .record(&arrival, &response, request_id, took);
    }
    let error = response.extensions().get::<ApiError>();
    if let Some((sender, error)) = unrecorded.zip(error.filter(|e| is_mistake_of_client(e))) {
        sender.log_failure(route, error, request_id);
    }
    let overloaded = error.is_some_and(ApiError::is_overloaded);
    // a response that this node only passes on has no `ApiError`: its coordinator has counted it
    if let Some(error) = error.filter(|error| error.reaches_client() && !error.is_limited())
        && frame
            .forwarder
            .as_ref()
            .is_some_and(|f| f.is_for_keys(route))
    {
        frame.metrics.rates.record_error(unix_ms(), error.code());
    }
    let mut response = in_one_format(response, request_id);
    let headers = response.headers_mut();
    if is_blocking_read {
        // a cache would add `If-None-Match` to the next one, which then waits for a change
        headers.remove(header::CACHE_CONTROL);
    }
    // without it, caches may keep some responses for any time
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    // a forwarded request keeps the epoch of its coordinator
    headers
        .entry(RING_EPOCH)
        .or_insert_with(|| HeaderValue::from((frame.epoch)()));
    headers.insert(REQUEST_ID, id);
    if response.status() == StatusCode::UPGRADE_REQUIRED {
        let upgrade = HeaderValue::from_static("upgrade");
        response.headers_mut().insert(header::CONNECTION, upgrade);
    }
    let code = response.status().as_u16();
    frame.metrics.answered(method, route, code, took);
    drop(in_flight);
    if overloaded {
        // rare, so boxed: its state would enlarge the future of every request
        Box::pin(tokio::time::sleep((frame.refusal_wait)())).await;
    }
    response
}

async fn if_allowed<F: Future<Output = Response>>(
    frame: &Frame,
    login: Option<(&Login, Option<Arc<Token>>)>,
    (route, arrival): (&str, Option<&Arrival>),
    mut request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    if let Err(refusal) = frame.guard.check(&request) {
        return refusal.into_response();
    }
    let permit = login.map(|(login, token)| login.admit(&request, route, token));
    let permit = match permit.transpose() {
        Ok(permit) => permit,
        Err(refusal) => {
            // a client that is still sending would get a reset instead of the response
            let refusal = Box::pin(body::refuse_unread(request, refusal)).await;
            return refusal.close().into_response();
        }
    };
    if let Some(arrival) = arrival
        && let Err(refusal) = arrival.admit(
            &frame.recording.recorder,
            request.headers(),
            permit.as_ref(),
        )
    {
        // rare, so boxed: its state would enlarge the future of every request
        return Box::pin(body::refuse_unread(request, refusal))
            .await
            .into_response();
    }
    if let Some(permit) = &permit {
        request.extensions_mut().insert(permit.clone());
    }
    // pinned, so that `run` takes a reference instead of a second copy
    let answer = pin!(here_or_forwarded(frame, route, request, handler));
    match permit {
        Some(permit) => permit.run(answer).await,
        None => answer.await,
    }
}

/// Whether an error of a request without keys is logged. The others are results of admin commands, which have events.
fn is_mistake_of_client(error: &ApiError) -> bool {
    use ErrorCode::{BadKey, MethodNotAllowed, NotAllowed, NotAuthenticated, NotFound};
    matches!(
        error.code(),
        NotAuthenticated | NotAllowed | NotFound | MethodNotAllowed | BadKey
    )
}

async fn here_or_forwarded<F: Future<Output = Response>>(
    frame: &Frame,
    route: &str,
    request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    if let Some(forwarder) = frame.forwarder.as_ref().filter(|f| f.is_needed(route)) {
        // rare, so boxed: its state would enlarge the future of every request
        match Box::pin(forwarder.forward(request)).await {
            Forwarded::Answered(answer) => return answer,
            Forwarded::Here(request, arrived) => {
                return Box::pin(WAITED.scope(arrived.elapsed(), handler(request))).await;
            }
        }
    }
    handler(request).await
}

/// Renders [`ApiError`]s, and errors that axum made by itself.
fn in_one_format(mut response: Response, request_id: &str) -> Response {
    if let Some(error) = response.extensions_mut().remove::<ApiError>() {
        let mut rendered = error.render(request_id);
        // keep what the handler added, except the length of its empty body
        for (name, value) in response.headers() {
            if name != header::CONTENT_LENGTH && !rendered.headers().contains_key(name) {
                rendered.headers_mut().append(name, value.clone());
            }
        }
        return rendered;
    }
    let status = response.status();
    let typed = response.headers().contains_key(header::CONTENT_TYPE) && !is_plain_text(&response);
    if typed || !(status.is_client_error() || status.is_server_error()) {
        return response;
    }
    let code = match status {
        StatusCode::NOT_FOUND => ErrorCode::NotFound,
        StatusCode::REQUEST_TIMEOUT => ErrorCode::RequestTimeout,
        StatusCode::PAYLOAD_TOO_LARGE => ErrorCode::TooLarge,
        StatusCode::URI_TOO_LONG => ErrorCode::UriTooLong,
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => ErrorCode::HeadTooLarge,
        StatusCode::MISDIRECTED_REQUEST => ErrorCode::WrongCluster,
        StatusCode::UPGRADE_REQUIRED => ErrorCode::UpgradeRequired,
        StatusCode::SERVICE_UNAVAILABLE => ErrorCode::NotServing,
        s if s.is_client_error() => ErrorCode::BadRequest,
        _ => ErrorCode::Internal,
    };
    let reason = status.canonical_reason().unwrap_or("error");
    ApiError::new(code, format!("the request was refused: {reason}")).render(request_id)
}

fn is_plain_text(response: &Response) -> bool {
    let kind = response.headers().get(header::CONTENT_TYPE);
    kind.is_some_and(|k| k.as_bytes().starts_with(b"text/plain"))
}

/// The client's own id if it is harmless, otherwise a new one.
fn request_id(request: &Request) -> HeaderValue {
    let harmless = |b: &u8| b.is_ascii_alphanumeric() || b"-_.:".contains(b);
    let given = request.headers().get(REQUEST_ID).filter(|id| {
        (1..=REQUEST_ID_MAX).contains(&id.len()) && id.as_bytes().iter().all(harmless)
    });
    if let Some(id) = given {
        return id.clone();
    }
    // the generator of the thread saves a system call for each request
    let drawn = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
    let mut text = uuid::Uuid::encode_buffer();
    let text = drawn.simple().encode_lower(&mut text);
    HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static("none"))
}

/// A fixed set, so that clients cannot grow the metrics.
fn method_name(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::PUT => "PUT",
        Method::POST => "POST",
        Method::DELETE => "DELETE",
        _ => "OTHER",
    }
}

#[cfg(test)]
mod tests {
    use axum::{body::Body, routing::get};
    use http_body_util::BodyExt;
    use ringmaster_shared::error::ErrorBody;
    use tower::ServiceExt;

    use super::*;

    const WAIT: Duration = Duration::from_millis(700);

    fn router() -> Router {
        let routes = Router::new()
            .route("/ok", get(async || "fine").put(async || "put"))
            .route(
                "/panic",
                get(async || -> &'static str { panic!("on purpose") }),
            )
            .route("/text", get(async || (StatusCode::BAD_REQUEST, "plain")))
            .route(
                "/named",
                get(async || {
                    let refusal = ApiError::new(ErrorCode::NotServing, "not yet");
                    ([("x-ring-node", "node-1")], refusal)
                }),
            )
            .route(
                "/overloaded",
                get(async || ApiError::new(ErrorCode::TooBusy, "no").overloaded()),
            )
            .route(
                "/busy",
                get(async || ApiError::new(ErrorCode::TooBusy, "no").retry_after(3)),
            );
        let frame = Frame {
            metrics: Arc::default(),
            epoch: Box::new(|| 7),
            refusal_wait: Box::new(|| WAIT),
            recording: Recording {
                node: ringmaster_shared::id::NodeId::new("n").expect("valid"),
                recorder: Arc::default(),
            },
            guard: BrowserGuard::default(),
            login: None,
            forwarder: None,
        };
        wrap(routes, Arc::new(frame))
    }

    async fn ask(method: &str, path: &str, id: &str) -> Response {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HEADER_REQUEST_ID, id)
            .body(Body::empty())
            .expect("valid");
        router().oneshot(request).await.expect("infallible")
    }

    #[tokio::test]
    async fn every_error_has_the_one_format() {
        let cases = [
            ("GET", "/nothing", 404, ErrorCode::NotFound),
            ("POST", "/ok", 405, ErrorCode::MethodNotAllowed),
            ("GET", "/panic", 500, ErrorCode::Internal),
            ("GET", "/text", 400, ErrorCode::BadRequest),
            ("GET", "/busy", 429, ErrorCode::TooBusy),
        ];
        for (method, path, status, code) in cases {
            let response = ask(method, path, "my-id").await;
            assert_eq!(response.status(), status, "{method} {path}");
            let header = |name: &str| {
                let value = response.headers().get(name)?;
                value.to_str().ok().map(str::to_owned)
            };
            assert_eq!(header("x-request-id").as_deref(), Some("my-id"));
            assert_eq!(header("x-ring-epoch").as_deref(), Some("7"));
            let allow = (status == 405).then_some("GET,HEAD,PUT");
            assert_eq!(header("allow").as_deref(), allow);
            let retry = (status == 429).then_some("3");
            assert_eq!(header("retry-after").as_deref(), retry);
            let bytes = response.into_body().collect().await.expect("whole");
            let body: ErrorBody = serde_json::from_slice(&bytes.to_bytes()).expect("the format");
            assert_eq!((body.code, body.request_id.as_str()), (code, "my-id"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_sent_after_its_wait() {
        let began = tokio::time::Instant::now();
        assert_eq!(ask("GET", "/busy", "id").await.status(), 429);
        assert_eq!(began.elapsed(), Duration::ZERO);
        assert_eq!(ask("GET", "/overloaded", "id").await.status(), 429);
        assert!(began.elapsed() >= WAIT);
    }

    #[tokio::test]
    async fn headers_of_a_refusal_are_kept_but_not_its_length() {
        let response = ask("GET", "/named", "id").await;
        assert_eq!(response.status(), 503);
        let headers = response.headers().clone();
        assert_eq!(headers.get("x-ring-node").expect("kept"), "node-1");
        let body = response.into_body().collect().await.expect("whole");
        let length = body.to_bytes().len().to_string();
        let stated = headers.get(header::CONTENT_LENGTH);
        assert!(stated.is_none_or(|stated| *stated == *length), "{stated:?}");
    }

    #[tokio::test]
    async fn odd_request_ids_are_replaced() {
        let response = ask("GET", "/ok", "a b\"c").await;
        assert_eq!(response.status(), 200);
        let id = response.headers().get("x-request-id").expect("an id");
        assert_eq!(id.len(), 32);
    }
}
