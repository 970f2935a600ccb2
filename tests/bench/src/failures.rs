//! Failed requests, counted by the code that the target returned.

use std::{collections::BTreeMap, fmt};

use hyper::{Response, body::Bytes};
use serde_json::Value;

/// Prints as `0`, or as `597 (OVERLOADED 590, TIMEOUT 7)`.
#[derive(Clone, Default)]
pub struct Failures(BTreeMap<String, usize>);

impl Failures {
    pub fn record(&mut self, code: String) {
        *self.0.entry(code).or_default() += 1;
    }

    pub fn add(&mut self, other: &Self) {
        for (code, count) in &other.0 {
            *self.0.entry(code.clone()).or_default() += count;
        }
    }

    pub fn count(&self) -> usize {
        self.0.values().sum()
    }

    /// For the end of a table's row, whose column has only the count. Empty without failures.
    pub fn note(&self) -> String {
        match self.count() {
            0 => String::new(),
            _ => format!("  failed: {}", self.codes()),
        }
    }

    fn codes(&self) -> String {
        let codes = self.0.iter().map(|(code, n)| format!("{code} {n}"));
        codes.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count() {
            0 => f.write_str("0"),
            count => write!(f, "{count} ({})", self.codes()),
        }
    }
}

/// The code of `ringd`'s error, or of a batch's first failed key; otherwise the HTTP status.
pub fn code_of(response: &Response<Bytes>) -> String {
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let results = body["results"].as_array().into_iter().flatten();
    let mut errors = [&body].into_iter().chain(results.map(|r| &r["answer"]));
    let code = errors.find_map(|error| error["code"].as_str());
    code.map_or_else(|| format!("HTTP {}", response.status()), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_named_by_their_codes() {
        let batch = r#"{"results": [{"answer": {"key": "a"}}, {"answer": {"code": "TIMEOUT"}}]}"#;
        let mut failures = Failures::default();
        assert_eq!(failures.to_string(), "0");
        for (status, body) in [
            (429, r#"{"code": "OVERLOADED"}"#),
            (429, r#"{"code": "OVERLOADED"}"#),
            (200, batch),
            (502, "<html>"),
        ] {
            let response = Response::builder().status(status).body(Bytes::from(body));
            failures.record(code_of(&response.expect("valid")));
        }
        assert_eq!(
            failures.to_string(),
            "4 (HTTP 502 Bad Gateway 1, OVERLOADED 2, TIMEOUT 1)"
        );
    }
}
