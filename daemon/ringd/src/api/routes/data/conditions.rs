//! Contexts and conditions in headers: `X-Ring-Context`, `ETag`, `If-Match`, `If-None-Match`.

use axum::{
    http::{HeaderMap, HeaderName, HeaderValue, header},
    response::Response,
};
use ringd_replication::coordinator::Condition;
use ringmaster_shared::{api::HEADER_SIBLINGS, key::Key, version::VersionVector};

use super::service::{DataService, RAW_SUFFIX};
use crate::api::error::{ApiError, ApiResult};

/// The context of raw bytes, in requests and responses.
const HEADER_CONTEXT: HeaderName = HeaderName::from_static("x-ring-context");

/// The form in which a value is returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Json,
    Raw,
}

/// The condition and the context of a write. `in_body` is the context in the body, which takes
/// precedence over the header.
pub fn of_write(
    service: &DataService,
    key: &Key,
    headers: &HeaderMap,
    in_body: Option<&str>,
) -> ApiResult<(Condition, Option<VersionVector>)> {
    let condition = match (
        tag(headers, &header::IF_MATCH)?,
        tag(headers, &header::IF_NONE_MATCH)?,
    ) {
        (None, None) => Condition::Always,
        (Some("*"), None) => Condition::Present,
        (Some(token), None) => Condition::Exactly(service.seen(key, token)?),
        (None, Some("*")) => Condition::Absent,
        (None, Some(_)) => {
            return Err(ApiError::bad_request(
                "If-None-Match of a write takes only *: write when the key is absent",
            ));
        }
        (Some(_), Some(_)) => {
            return Err(ApiError::bad_request(
                "give either If-Match or If-None-Match, not both",
            ));
        }
    };
    let in_header = headers
        .get(HEADER_CONTEXT)
        .map(|v| v.to_str().unwrap_or("?"));
    let context = in_body.or(in_header);
    if matches!(condition, Condition::Exactly(_)) && context.is_some() {
        return Err(ApiError::bad_request(
            "give the context once: If-Match already supersedes exactly what it names",
        ));
    }
    let context = context.map(|token| service.seen(key, token)).transpose()?;
    Ok((condition, context))
}

/// A batch that ignored these headers would overwrite what the client meant to keep.
pub fn refuse_in_batch(headers: &HeaderMap) -> ApiResult<()> {
    let why = if headers.contains_key(header::IF_MATCH)
        || headers.contains_key(header::IF_NONE_MATCH)
    {
        "a batch takes neither If-Match nor If-None-Match; send each conditional write as a request of its own"
    } else if headers.contains_key(HEADER_CONTEXT) {
        "a batch takes no X-Ring-Context; give each entry its \"context\""
    } else {
        return Ok(());
    };
    Err(ApiError::bad_request(why))
}

/// Whether the client already has this version in this form (RFC 9110, 13.1.2).
pub fn is_known(headers: &HeaderMap, token: &str, form: Form) -> ApiResult<bool> {
    let token = token.as_bytes();
    is_listed(headers, &header::IF_NONE_MATCH, |listed| match listed {
        Listed::Tag(tag) | Listed::Weak(tag) | Listed::Bare(tag) => match form {
            Form::Json => tag == token,
            Form::Raw => tag.strip_suffix(RAW_SUFFIX.as_bytes()) == Some(token),
        },
    })
}

/// Whether a read may return this version (RFC 9110, 13.1.1). As for a write, its form does not matter.
pub fn is_expected(headers: &HeaderMap, token: &str) -> ApiResult<bool> {
    let token = token.as_bytes();
    let name = header::IF_MATCH;
    Ok(!headers.contains_key(&name)
        || is_listed(headers, &name, |listed| match listed {
            Listed::Tag(tag) | Listed::Bare(tag) => {
                tag.strip_suffix(RAW_SUFFIX.as_bytes()).unwrap_or(tag) == token
            }
            Listed::Weak(_) => false,
        })?)
}

/// Whether the header lists `*` or a tag that fits.
fn is_listed(
    headers: &HeaderMap,
    name: &HeaderName,
    fits: impl Fn(Listed) -> bool,
) -> ApiResult<bool> {
    let mut found = false;
    for line in headers.get_all(name) {
        let mut rest = line.as_bytes();
        while let Some(listed) = next_listed(&mut rest)? {
            found |= matches!(listed, Listed::Bare(b"*")) || fits(listed);
        }
    }
    Ok(found)
}

/// An element of a list of entity tags.
#[derive(Clone, Copy)]
enum Listed<'a> {
    /// The text between the quotes.
    Tag(&'a [u8]),
    /// The same of a tag that begins with `W/`.
    Weak(&'a [u8]),
    /// `*`, or a tag without its quotes.
    Bare(&'a [u8]),
}

/// Takes the first element off a list; empty ones are skipped.
fn next_listed<'a>(list: &mut &'a [u8]) -> ApiResult<Option<Listed<'a>>> {
    let blank = |byte: &u8| matches!(byte, b' ' | b'\t' | b',');
    let Some(start) = list.iter().position(|byte| !blank(byte)) else {
        return Ok(None);
    };
    let text = &list[start..];
    let weak = text.strip_prefix(b"W/");
    let Some(open) = weak.unwrap_or(text).strip_prefix(b"\"") else {
        let end = text.iter().position(blank).unwrap_or(text.len());
        *list = &text[end..];
        return Ok(Some(Listed::Bare(&text[..end])));
    };
    let end = open.iter().position(|byte| *byte == b'"');
    let end =
        end.ok_or_else(|| ApiError::bad_request("a quote in a list of ETags is not closed"))?;
    *list = &open[end + 1..];
    let tag = &open[..end];
    Ok(Some(weak.map_or(Listed::Tag(tag), |_| Listed::Weak(tag))))
}

/// The single entity tag in a header of a write, without its quotes.
fn tag<'a>(headers: &'a HeaderMap, name: &HeaderName) -> ApiResult<Option<&'a str>> {
    let mut all = headers.get_all(name).iter();
    let Some(first) = all.next() else {
        return Ok(None);
    };
    let wrong = || {
        ApiError::bad_request(format!(
            "{name} of a write takes one ETag of an earlier answer, in quotes, or *; no list, and no weak tag (W/)"
        ))
    };
    if all.next().is_some() {
        return Err(wrong());
    }
    let text = first.to_str().map_err(|_| wrong())?.trim();
    let quoted = text.strip_prefix('"').and_then(|t| t.strip_suffix('"'));
    let bare = quoted.unwrap_or(text);
    let odd = |c: char| c == '"' || c == ',' || c.is_whitespace();
    if bare.is_empty() || bare.contains(odd) || (quoted.is_some() && bare == "*") {
        return Err(wrong());
    }
    Ok(Some(bare))
}

/// Adds the `ETag` of a version.
pub fn mark(mut answer: Response, token: &str, form: Form) -> Response {
    let suffix = match form {
        Form::Json => "",
        Form::Raw => RAW_SUFFIX,
    };
    if let Ok(tag) = HeaderValue::try_from(["\"", token, suffix, "\""].concat()) {
        answer.headers_mut().insert(header::ETAG, tag);
    }
    answer
}

/// Adds the headers of a read: a cache may store the response, but must revalidate it each time.
pub fn mark_read(answer: Response, token: &str, siblings: usize, form: Form) -> Response {
    let mut answer = mark(answer, token, form);
    let headers = answer.headers_mut();
    let ask = HeaderValue::from_static("no-cache");
    headers.insert(header::CACHE_CONTROL, ask);
    headers.insert(header::VARY, HeaderValue::from_static("accept"));
    if form == Form::Raw
        && let Ok(token) = HeaderValue::from_str(token)
    {
        headers.insert(HEADER_CONTEXT, token);
        if siblings > 1 {
            headers.insert(HEADER_SIBLINGS, siblings.into());
        }
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_read_strictly() {
        let read = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(header::IF_MATCH, value.parse().expect("a header"));
            }
            let tag = tag(&headers, &header::IF_MATCH).map_err(|_| ());
            tag.map(|t| t.map(str::to_owned))
        };
        assert_eq!(read(&[]), Ok(None));
        for good in ["\"abc-_\"", "abc-_", " \"abc-_\" "] {
            assert_eq!(read(&[good]), Ok(Some("abc-_".to_owned())), "{good}");
        }
        assert_eq!(read(&["*"]), Ok(Some("*".to_owned())));
        for bad in ["", "\"\"", "\"*\"", "\"a\", \"b\"", "W/\"a\"", "\"a", "a b"] {
            assert_eq!(read(&[bad]), Err(()), "{bad}");
        }
        assert_eq!(read(&["a", "b"]), Err(()));
    }
}
