//! Keys in paths. Strict: a key that cannot be decoded is refused.

use axum::http::{Method, Uri};
use percent_encoding::percent_decode_str;
use ringmaster_shared::{
    error::ErrorCode,
    key::{HIDDEN_PREFIX, Key, is_hidden},
};

use crate::api::error::{ApiError, ApiResult};

const PREFIX: &str = "/api/v1/data/";
/// The route of one key.
pub const ROUTE: &str = "/api/v1/data/{key}";
/// What follows the key in the path of a POST.
const ACTIONS: [&str; 3] = ["/put", "/delete", "/renew"];

/// Whether the path matches [`ROUTE`].
pub fn matches_route(path: &str) -> bool {
    let segment = path.strip_prefix(PREFIX);
    segment.is_some_and(|segment| !segment.is_empty() && !segment.contains('/'))
}

/// The part of a routed path that names a key, still encoded.
pub fn segment(path: &str) -> Option<&str> {
    path.strip_prefix(PREFIX)?.split('/').next()
}

/// The key in a path that matches [`ROUTE`], or a route below it.
pub fn from_path(path: &str) -> ApiResult<Key> {
    decode(segment(path).unwrap_or_default())
}

pub fn empty() -> ApiError {
    bad("the key is missing: a key is 1 to 1024 bytes in the path after /api/v1/data/".to_owned())
}

/// The refusal of a path below the keys that matches no route. A 404 would read as "no such key".
pub fn with_plain_slashes(method: &Method, uri: &Uri) -> Option<ApiError> {
    let rest = uri.path().strip_prefix(PREFIX)?;
    let mut actions = ACTIONS.into_iter().filter(|_| method == Method::POST);
    let split = actions.find_map(|action| Some((rest.strip_suffix(action)?, action)));
    let (key, action) = split.unwrap_or((rest, ""));
    if let Err(error) = decode(key) {
        return Some(error);
    }
    let query = uri.query().map(|query| format!("?{query}"));
    Some(bad(format!(
        "a '/' inside a key is written %2F: use {PREFIX}{}{action}{}. A proxy must not decode it \
         (docs/operations/load-balancer.md, \"A path prefix\")",
        key.replace('/', "%2F"),
        query.unwrap_or_default(),
    )))
}

/// A key in a body.
pub fn parse(text: &str) -> ApiResult<Key> {
    if is_hidden(text) {
        return Err(bad(format!(
            "keys that begin with {HIDDEN_PREFIX} are reserved for the nodes"
        )));
    }
    Key::new(text).map_err(|e| bad(e.to_string()))
}

fn decode(segment: &str) -> ApiResult<Key> {
    if segment.is_empty() {
        return Err(empty());
    }
    if let Some(at) = bad_escape(segment) {
        return Err(bad(format!(
            "the key is not percent-encoded: at byte {at}, '%' is not followed by two hex digits"
        )));
    }
    let text = percent_decode_str(segment)
        .decode_utf8()
        .map_err(|_| bad("the key is not UTF-8 once it is decoded".to_owned()))?;
    parse(&text)
}

fn bad(why: String) -> ApiError {
    ApiError::new(ErrorCode::BadKey, why)
}

fn bad_escape(segment: &str) -> Option<usize> {
    let bytes = segment.as_bytes();
    bytes.iter().enumerate().find_map(|(at, b)| {
        let hex = |i: usize| bytes.get(i).is_some_and(u8::is_ascii_hexdigit);
        (*b == b'%' && !(hex(at + 1) && hex(at + 2))).then_some(at)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_segment_matches_the_route() {
        for segment in ["k", "a%2Fb", "%", "replicas"] {
            assert!(matches_route(&format!("{PREFIX}{segment}")), "{segment}");
        }
        for other in ["", "/", "/k/", "//k", "/k/replicas", "k"] {
            assert!(!matches_route(&format!("/api/v1/data{other}")), "{other}");
        }
    }

    #[test]
    fn a_key_with_plain_slashes_is_refused_with_its_url() {
        for (method, typed, right) in [
            (Method::GET, "config/db?wait=5", "config%2Fdb?wait=5"),
            (Method::DELETE, "/a%20b/c/", "%2Fa%20b%2Fc%2F"),
            (Method::PUT, "a/b/renew", "a%2Fb%2Frenew"),
            (Method::POST, "a/b/renew", "a%2Fb/renew"),
            (Method::POST, "a/delete/put", "a%2Fdelete/put"),
        ] {
            let uri = format!("{PREFIX}{typed}").parse().expect("a URI");
            let error = with_plain_slashes(&method, &uri).expect("refused");
            assert_eq!(error.code(), ErrorCode::BadKey);
            let text = format!("{error:?}");
            assert!(text.contains(&format!("use {PREFIX}{right}. ")), "{text}");
        }
        let other = Uri::from_static("/api/v1/other/a");
        assert!(with_plain_slashes(&Method::GET, &other).is_none());
    }

    #[test]
    fn keys_are_decoded_once_and_checked() {
        let long = "k".repeat(1024);
        let good = [
            ("test:cluster", "test:cluster"),
            ("a%2Fb", "a/b"),
            ("a%2fb%20c", "a/b c"),
            ("a+b", "a+b"),
            ("%25", "%"),
            ("%2525", "%25"),
            ("%C3%A9", "é"),
            // URL libraries would resolve these as steps of a path; here they are keys
            ("%2E", "."),
            ("%2E%2E", ".."),
            ("..", ".."),
            (long.as_str(), long.as_str()),
        ];
        for (path, wants) in good {
            let key = from_path(&format!("{PREFIX}{path}")).expect(path);
            assert_eq!(key.as_str(), wants);
        }
        let longer = "k".repeat(1025);
        for path in ["", "%", "%2", "%zz", "a%f", "%ff", "%C3", longer.as_str()] {
            let error = from_path(&format!("{PREFIX}{path}")).expect_err(path);
            assert_eq!(error.code(), ErrorCode::BadKey, "{path:?}");
        }
    }
}
