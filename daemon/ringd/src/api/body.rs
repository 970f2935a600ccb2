//! Request bodies: limits on size, time and total memory, then strict parsing.

pub mod outline;

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, HeaderName, header, response::Parts},
    response::Response,
};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use ringd_node::admission::{Admission, Overloaded};
use ringmaster_shared::{error::ErrorCode, json_text::rejection_reason, text};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::{ApiError, ApiResult, abridged, unwritable};

/// Largest body of an operator's command, bytes.
pub const ORDER_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a too large body that are read and discarded, so that the client sees the response instead
/// of a reset connection.
const DISCARD_MAX: u64 = 8 * 1024 * 1024;
const DISCARD_TIME: Duration = Duration::from_secs(2);
/// Responses up to this size are not counted: the connection itself takes more memory.
const UNCOUNTED_MAX: u64 = 4 * 1024;

/// Bounds on bodies; shared by all requests.
#[derive(Clone)]
pub struct BodyBudget {
    /// Kibibytes of bodies that may be in memory at once.
    budget: Arc<Semaphore>,
    deadline: Duration,
}

/// A whole body, counted against the budget until it is dropped.
#[derive(Debug)]
pub struct BufferedBody {
    pub bytes: Bytes,
    share: OwnedSemaphorePermit,
}

/// Bytes with their share of the budget, which is released with the last slice of them.
struct Counted<Share> {
    bytes: Bytes,
    _share: Share,
}

impl<Share> AsRef<[u8]> for Counted<Share> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn counted(bytes: Bytes, share: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Counted {
        bytes,
        _share: share,
    })
}

/// The response to a write, which repeats its keys or its value. It keeps `share`, that of the request's body.
///
/// It needs no room of its own: a 429 would tell the client that a stored write was not stored.
pub async fn answer_write(response: Response, share: impl Send + 'static) -> ApiResult<Response> {
    let (parts, bytes) = whole(response).await?;
    Ok(Response::from_parts(parts, counted(bytes, share).into()))
}

fn is_uncounted(response: &Response) -> bool {
    let length = response.body().size_hint().exact();
    length.is_some_and(|bytes| bytes <= UNCOUNTED_MAX)
}

async fn whole(response: Response) -> ApiResult<(Parts, Bytes)> {
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.map_err(unwritable)?;
    Ok((parts, bytes.to_bytes()))
}

impl BufferedBody {
    /// The body; its share is released with the last slice of it.
    pub fn into_bytes(self) -> Bytes {
        counted(self.bytes, self.share)
    }

    /// Passes the share on to a response that repeats the body.
    pub async fn answer(self, response: Response) -> ApiResult<Response> {
        if is_uncounted(&response) {
            return Ok(response);
        }
        answer_write(response, self.share).await
    }
}

impl BodyBudget {
    pub fn new(total_bytes: usize, deadline: Duration) -> Self {
        Self {
            budget: Arc::new(Semaphore::new(total_bytes / 1024)),
            deadline,
        }
    }

    fn take(&self, kibibytes: u32) -> Option<OwnedSemaphorePermit> {
        self.budget.clone().try_acquire_many_owned(kibibytes).ok()
    }

    /// Lets a share cover so many bytes. Without room, it returns `false` and changes nothing.
    pub fn resize(&self, share: &mut Option<OwnedSemaphorePermit>, bytes: usize) -> bool {
        let (held, wanted) = (
            share.as_ref().map_or(0, OwnedSemaphorePermit::num_permits),
            bytes.div_ceil(1024),
        );
        if wanted <= held {
            *share = share
                .take()
                .filter(|_| wanted > 0)
                .and_then(|mut all| all.split(wanted));
            return true;
        }
        let Some(mut all) = self.take((wanted - held) as u32) else {
            return false;
        };
        if let Some(earlier) = share.take() {
            all.merge(earlier);
        }
        *share = Some(all);
        true
    }

    /// Refuses a write before its body takes memory, if its length is known and there is no room for it.
    /// A body that is not too long is read and discarded, so that the connection can be reused.
    pub async fn if_room(
        &self,
        admission: &Admission,
        headers: &HeaderMap,
        body: Body,
    ) -> ApiResult<Body> {
        let Some(length) = announced(headers) else {
            return Ok(body);
        };
        let bytes = usize::try_from(length).unwrap_or(usize::MAX);
        if let Err(refusal) = admission.check(bytes) {
            return Err(refused(body, length, refusal.into()).await);
        }
        Ok(body)
    }

    /// Reads the whole body of at most `max_bytes` bytes.
    pub async fn read(
        &self,
        headers: &HeaderMap,
        body: Body,
        max_bytes: usize,
    ) -> ApiResult<BufferedBody> {
        let announced = announced(headers);
        if let Err(refusal) = whole_and_plain(headers) {
            let length = announced.unwrap_or(u64::MAX);
            return Err(refused(body, length, refusal).await);
        }
        if let Some(length) = announced.filter(|n| *n > max_bytes as u64) {
            return Err(refused(body, length, too_large(max_bytes)).await);
        }
        // without a length, the largest size allowed
        let share = announced.unwrap_or(max_bytes as u64).div_ceil(1024).max(1) as u32;
        let share = self
            .take(share)
            .ok_or_else(|| busy("the memory for request bodies is full").close())?;
        let whole = Limited::new(body, max_bytes).collect();
        match tokio::time::timeout(self.deadline, whole).await {
            Ok(Ok(bytes)) => Ok(BufferedBody {
                bytes: bytes.to_bytes(),
                share,
            }),
            Ok(Err(e)) if e.is::<LengthLimitError>() => Err(too_large(max_bytes).close()),
            Ok(Err(_)) => Err(ApiError::new(ErrorCode::BadBody, "the body ended early").close()),
            Err(_) => Err(ApiError::new(
                ErrorCode::RequestTimeout,
                format!(
                    "the body did not arrive within {}",
                    ringd_base::duration::in_words(self.deadline)
                ),
            )
            .close()),
        }
    }

    /// Counts the response to a read against the budget until the client has taken all of it, so that clients that
    /// request much and read nothing cannot fill the memory.
    pub async fn answer(&self, response: Response) -> ApiResult<Response> {
        if is_uncounted(&response) {
            return Ok(response);
        }
        let (parts, bytes) = whole(response).await?;
        let share = bytes.len().div_ceil(1024) as u32;
        let share = self.take(share).ok_or_else(|| {
            busy("the memory for responses is full of those that clients have not read")
        })?;
        Ok(Response::from_parts(parts, counted(bytes, share).into()))
    }

    /// An omitted body means `T::default()`. Generated clients send `null` for it.
    pub async fn optional_json<T: DeserializeOwned + Default>(
        &self,
        headers: &HeaderMap,
        body: Body,
    ) -> ApiResult<T> {
        let held = self.read(headers, body, ORDER_BYTES_MAX).await?;
        if matches!(text::strip_bom(&held.bytes).trim_ascii(), b"" | b"null") {
            return Ok(T::default());
        }
        parse(headers, &held.bytes)
    }

    /// The body of a request that needs one.
    pub async fn json<T: DeserializeOwned>(&self, headers: &HeaderMap, body: Body) -> ApiResult<T> {
        let held = self.read(headers, body, ORDER_BYTES_MAX).await?;
        parse(headers, &held.bytes)
    }
}

/// Parses a body that is declared as JSON.
pub fn parse<'a, T: Deserialize<'a>>(headers: &HeaderMap, bytes: &'a [u8]) -> ApiResult<T> {
    if media_type(headers)? != Media::Json {
        return Err(unsupported("application/octet-stream"));
    }
    object(bytes)
}

/// Requires an object, because serde would also accept an array for a struct.
pub fn object<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> ApiResult<T> {
    let text = decoded(bytes)?;
    if !text.trim_ascii_start().starts_with('{') {
        return Err(invalid("it must be a JSON object, {...}"));
    }
    if text.len() > ORDER_BYTES_MAX {
        outline::check(text)?;
    }
    serde_json::from_str(text).map_err(|error| with_field::<T>(text, &error))
}

/// Parses again to name the field, because tracking it would slow every request.
fn with_field<'a, T: Deserialize<'a>>(text: &'a str, error: &serde_json::Error) -> ApiError {
    let mut from = serde_json::Deserializer::from_str(text);
    match serde_path_to_error::deserialize::<_, T>(&mut from) {
        Err(in_field) if error.is_data() => invalid(&in_field.to_string()),
        _ => bad_json(error),
    }
}

fn decoded(bytes: &[u8]) -> ApiResult<&str> {
    let text = match bytes {
        // JSON begins with two ASCII characters, so a zero is half of one
        [0, ..] | [_, 0, ..] => Err(text::NotUtf8::Utf16),
        _ => text::decode(bytes),
    };
    text.map_err(|why| {
        ApiError::new(
            ErrorCode::BadBody,
            format!("the body cannot be read: {why}"),
        )
    })
}

pub fn bad_json(error: &serde_json::Error) -> ApiError {
    let why = rejection_reason(error).map_or_else(|| error.to_string(), str::to_owned);
    invalid(&why)
}

pub fn invalid(why: &str) -> ApiError {
    let why = format!("the body is not valid here: {}", abridged(why));
    ApiError::new(ErrorCode::BadBody, why)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Media {
    Json,
    Raw,
}

/// JSON if there is no Content-Type.
pub fn media_type(headers: &HeaderMap) -> ApiResult<Media> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else {
        return Ok(Media::Json);
    };
    let text = value.to_str().unwrap_or("?");
    let mut parts = text.split(';').map(str::trim);
    let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
    let utf8 = parts
        .filter_map(|p| p.split_once('='))
        .filter(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))
        .all(|(_, set)| {
            let set = set.trim().trim_matches('"');
            set.eq_ignore_ascii_case("utf-8") || set.eq_ignore_ascii_case("utf8")
        });
    match kind.as_str() {
        "application/octet-stream" => Ok(Media::Raw),
        "application/json" if utf8 => Ok(Media::Json),
        _ => Err(unsupported(text)),
    }
}

fn unsupported(given: &str) -> ApiError {
    let given: String = given.chars().take(100).collect();
    ApiError::new(
        ErrorCode::UnsupportedMediaType,
        format!(
            "Content-Type {given:?} is not supported here; send application/json in UTF-8 (curl: -H 'Content-Type: application/json'), or a value as application/octet-stream"
        ),
    )
}

/// Refuses encoded bodies, which would be stored or parsed as they are, and parts of a value, which
/// would replace all of it.
fn whole_and_plain(headers: &HeaderMap) -> ApiResult<()> {
    let other = |name: HeaderName, plain: &str| {
        let lines = headers.get_all(name).iter();
        lines
            .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
            .map(<[u8]>::trim_ascii)
            .any(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(plain.as_bytes()))
    };
    if other(header::CONTENT_ENCODING, "identity") {
        let why = "a body with a Content-Encoding is not supported; send it uncompressed, without that header";
        return Err(ApiError::new(ErrorCode::UnsupportedMediaType, why)
            .header(header::ACCEPT_ENCODING, "identity"));
    }
    if other(header::TRANSFER_ENCODING, "chunked") {
        let why = "a body with a Transfer-Encoding other than chunked is not supported; send it uncompressed";
        return Err(ApiError::bad_request(why));
    }
    if headers.contains_key(header::CONTENT_RANGE) {
        let why = "a part of a value (Content-Range) is not supported; send the whole value";
        return Err(ApiError::bad_request(why));
    }
    Ok(())
}

impl From<Overloaded> for ApiError {
    fn from(refusal: Overloaded) -> Self {
        busy(&refusal.to_string()).overloaded()
    }
}

pub fn busy(why: &str) -> ApiError {
    ApiError::new(ErrorCode::TooBusy, format!("{why}; try again shortly")).retry_after(1)
}

fn too_large(max_bytes: usize) -> ApiError {
    ApiError::new(
        ErrorCode::TooLarge,
        format!("the body is larger than the {max_bytes} bytes allowed here"),
    )
    .details(serde_json::json!({"limit_bytes": max_bytes}))
}

fn announced(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

/// Keeps the connection usable if the body is not too long.
pub async fn refuse_unread(request: axum::extract::Request, refusal: ApiError) -> ApiError {
    let length = announced(request.headers()).unwrap_or(0);
    refused(request.into_body(), length, refusal).await
}

/// After a refusal the connection can be reused only if the body was read to its end.
async fn refused(mut body: Body, length: u64, refusal: ApiError) -> ApiError {
    if length <= DISCARD_MAX {
        let discard = async { while let Some(Ok(_)) = body.frame().await {} };
        if tokio::time::timeout(DISCARD_TIME, discard).await.is_ok() && body.is_end_stream() {
            return refusal;
        }
    }
    refusal.close()
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use ringmaster_shared::api::admin::StandbyOrder;

    use super::*;

    fn limits() -> BodyBudget {
        BodyBudget::new(64 * 1024, Duration::from_millis(50))
    }

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(k, v)| {
                let name = axum::http::HeaderName::from_static(k);
                (name, v.parse().expect("a header value"))
            })
            .collect()
    }

    #[tokio::test]
    async fn bodies_are_bounded_in_size_and_time() {
        let code = |r: ApiResult<BufferedBody>| r.map(|h| h.bytes.len()).map_err(|e| e.code());
        let none = HeaderMap::new();
        let read = |h: &HeaderMap, b: Body| {
            let (limits, h) = (limits(), h.clone());
            async move { code(limits.read(&h, b, 10).await) }
        };
        assert_eq!(read(&none, Body::from("0123456789")).await, Ok(10));
        assert_eq!(
            read(&none, Body::from("0123456789x")).await,
            Err(ErrorCode::TooLarge)
        );
        let announced = headers(&[("content-length", "11")]);
        assert_eq!(
            read(&announced, Body::from("0123456789x")).await,
            Err(ErrorCode::TooLarge)
        );
        let silent = Body::from_stream(stream::pending::<Result<Bytes, std::io::Error>>());
        assert_eq!(read(&none, silent).await, Err(ErrorCode::RequestTimeout));
        let broken = Body::from_stream(stream::iter([
            Ok(Bytes::from("a")),
            Err(std::io::Error::other("gone")),
        ]));
        assert_eq!(read(&none, broken).await, Err(ErrorCode::BadBody));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_body_is_discarded_only_within_bounds() {
        let silent = || stream::pending::<Result<Bytes, std::io::Error>>();
        let over = (DISCARD_MAX + 1).to_string();
        let cases = [
            ("11", Body::from("0123456789x"), false),
            ("11", Body::from_stream(silent()), true),
            (over.as_str(), Body::from_stream(silent()), true),
        ];
        for (length, body, closes) in cases {
            let announced = headers(&[("content-length", length)]);
            let began = tokio::time::Instant::now();
            let refusal = limits().read(&announced, body, 10).await;
            assert!(began.elapsed() <= DISCARD_TIME, "{length}");
            let answer = refusal.expect_err("too large").render("id");
            assert_eq!(answer.status(), 413);
            let close = answer.headers().contains_key(header::CONNECTION);
            assert_eq!(close, closes, "{length}");
        }
    }

    #[tokio::test]
    async fn the_sum_of_bodies_is_bounded() {
        let limits = limits();
        let big = headers(&[("content-length", "40000")]);
        let body = || Body::from(vec![b'x'; 40_000]);
        let first = limits.read(&big, body(), 50_000).await.expect("fits");
        let second = limits.read(&big, body(), 50_000).await;
        assert_eq!(second.expect_err("full").code(), ErrorCode::TooBusy);
        drop(first);
        assert!(limits.read(&big, body(), 50_000).await.is_ok());
    }

    #[tokio::test]
    async fn responses_count_until_the_client_has_read_them() {
        let limits = limits();
        let answer = || Response::new(Body::from(vec![b'x'; 40_000]));
        let first = limits.answer(answer()).await.expect("fits");
        // as a server does: the body is dropped, its bytes wait to be written
        let waiting = first.into_body().collect().await.expect("whole").to_bytes();
        assert_eq!(waiting.len(), 40_000);
        let second = limits.answer(answer()).await;
        assert_eq!(second.expect_err("full").code(), ErrorCode::TooBusy);
        drop(waiting);
        assert!(limits.answer(answer()).await.is_ok());
    }

    #[tokio::test]
    async fn commands_are_parsed_strictly() {
        let json = headers(&[("content-type", "application/json")]);
        let order = |h: &HeaderMap, text: &'static str| {
            let (limits, h) = (limits(), h.clone());
            async move {
                limits
                    .optional_json::<StandbyOrder>(&h, Body::from(text))
                    .await
                    .map_err(|e| e.code())
            }
        };
        let form = headers(&[("content-type", "application/x-www-form-urlencoded")]);
        assert_eq!(order(&form, "").await, Ok(StandbyOrder::default()));
        assert_eq!(order(&json, "null\n").await, Ok(StandbyOrder::default()));
        let held = order(&json, "{\"hold_seconds\": 5}").await.expect("valid");
        assert_eq!(held.hold_seconds, Some(5));
        assert_eq!(order(&json, "{\"hold\": 5}").await, Err(ErrorCode::BadBody));
        assert_eq!(order(&json, "{").await, Err(ErrorCode::BadBody));
        assert_eq!(order(&json, "[5]").await, Err(ErrorCode::BadBody));
        assert_eq!(
            order(&form, "{}").await,
            Err(ErrorCode::UnsupportedMediaType)
        );
    }

    #[test]
    fn media_types() {
        let kind = |t: &str| media_type(&headers(&[("content-type", t)])).map_err(|e| e.code());
        assert_eq!(kind("application/json"), Ok(Media::Json));
        assert_eq!(kind("Application/JSON; charset=\"UTF-8\""), Ok(Media::Json));
        assert_eq!(kind("application/octet-stream"), Ok(Media::Raw));
        for bad in ["application/json; charset=latin1", "text/plain", ""] {
            assert_eq!(kind(bad), Err(ErrorCode::UnsupportedMediaType), "{bad:?}");
        }
        assert_eq!(
            media_type(&HeaderMap::new()).map_err(|e| e.code()),
            Ok(Media::Json)
        );
    }
}
