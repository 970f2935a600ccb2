//! Query strings, parsed strictly: unknown and invalid parameters are reported.

use axum::{
    extract::{FromRequestParts, Query as AxumQuery},
    http::request::Parts,
};
use percent_encoding::percent_decode_str;
use ringmaster_shared::error::ErrorCode;
use serde::{Deserialize, de::DeserializeOwned};

use super::error::{ApiError, abridged};

pub const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

/// Refuses unknown parameters with 400; `T` denies unknown fields.
pub struct Query<T>(pub T);

/// For paths that take no parameters.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NoParameters {}

pub type NoQuery = Query<NoParameters>;

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parse(&parts.uri)
    }
}

/// Entries of one page, from the parameter `limit`.
pub fn page_size(limit: Option<usize>) -> Result<usize, ApiError> {
    within(limit.unwrap_or(LIMIT_DEFAULT), LIMIT_MAX)
}

/// Checks the parameter `limit`.
pub fn within(limit: usize, max: usize) -> Result<usize, ApiError> {
    if !(1..=max).contains(&limit) {
        return Err(ApiError::bad_request(format!(
            "query string: limit must be 1 to {max}"
        )));
    }
    Ok(limit)
}

/// Like [`Query`], for a route whose parameter `name` may be repeated: the other parameters, and its values.
pub fn with_repeated<T: DeserializeOwned>(
    uri: &axum::http::Uri,
    name: &str,
) -> Result<(T, Vec<String>), ApiError> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let others: Vec<&str> = pairs
        .filter(|pair| pair.split('=').next() != Some(name))
        .collect();
    let others = format!("/?{}", others.join("&")).parse();
    let others = others.map_err(|error| ApiError::bad_request(format!("query string: {error}")))?;
    let Query(all) = parse::<Vec<(String, String)>>(uri)?;
    let values = all
        .into_iter()
        .filter(|(key, _)| key == name)
        .map(|(_, value)| value);
    Ok((parse(&others)?.0, values.collect()))
}

pub fn parse<T: DeserializeOwned>(uri: &axum::http::Uri) -> Result<Query<T>, ApiError> {
    check_utf8(uri.query().unwrap_or_default())?;
    match AxumQuery::<T>::try_from_uri(uri) {
        Ok(AxumQuery(query)) => Ok(Query(query)),
        Err(rejection) => {
            let text = std::error::Error::source(&rejection)
                .map_or_else(|| rejection.to_string(), ToString::to_string);
            let text = abridged(&text);
            Err(ApiError::bad_request(format!("query string: {text}")))
        }
    }
}

/// The parser would replace invalid bytes, and so name another key.
fn check_utf8(query: &str) -> Result<(), ApiError> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let invalid = pairs.find(|(_, value)| percent_decode_str(value).decode_utf8().is_err());
    let Some((name, _)) = invalid else {
        return Ok(());
    };
    let code = match name {
        "key" => ErrorCode::BadKey,
        _ => ErrorCode::BadRequest,
    };
    let why = format!("query string: {name} is not UTF-8 once it is decoded");
    Err(ApiError::new(code, abridged(&why)))
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::data::Consistency;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Example {
        #[serde(default)]
        consistency: Consistency,
        limit: Option<usize>,
    }

    #[test]
    fn unknown_and_bad_parameters_are_refused() {
        let ask = |text: &str| parse::<Example>(&text.parse().expect("a uri"));
        let good = ask("/x?consistency=all&limit=5").unwrap_or_else(|_| panic!("valid"));
        assert_eq!(
            (good.0.consistency, good.0.limit),
            (Consistency::All, Some(5))
        );
        for bad in [
            "/x?limit=-1",
            "/x?consistency=two",
            "/x?limt=5",
            "/x?limit=1&limit=2",
        ] {
            assert!(ask(bad).is_err(), "{bad}");
        }
        let none = |text: &str| parse::<NoParameters>(&text.parse().expect("a uri"));
        assert!(none("/x").is_ok() && none("/x?").is_ok() && none("/x?a=1").is_err());
    }
}
