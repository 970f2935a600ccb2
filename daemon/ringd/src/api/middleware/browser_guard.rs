//! Refuses requests of web pages. A page in the operator's browser can reach every address that the
//! browser can, `localhost` included.
//!
//! Two rules, decided from the head of the request alone:
//!
//! - **`Origin`** names the page that sends the request. It must be this node itself or a
//!   configured host. Programs send none.
//! - **`Host`** must be a name of this node. A page can point its own domain at this node (DNS
//!   rebinding), and is then of the same origin. Such a page always uses a domain name that its
//!   owner controls, so IP addresses and names without a dot are safe.
//!
//! Nodes and consoles send headers that no browser lets a page set. These take the place of a known
//! `Host`, so that both may use any name.

use std::borrow::Cow;

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Uri, header, uri::Authority},
};
use ringd_node::{config::Config, container::host_name};
use ringd_rpc::frames::PROTOCOL;
use ringmaster_shared::{
    api::{HEADER_CONSOLE, HEADER_FORWARDED_BY},
    error::ErrorCode,
};

use crate::api::error::ApiError;

const CONSOLE: HeaderName = HeaderName::from_static(HEADER_CONSOLE);
const FORWARDED_BY: HeaderName = HeaderName::from_static(HEADER_FORWARDED_BY);
/// Characters of a refused header that the error shows.
const SHOWN_MAX: usize = 100;

/// The names of this node.
#[derive(Debug, Clone, Default)]
pub struct BrowserGuard {
    /// The advertised name and the machine's name.
    own: Vec<String>,
    /// `allowed_hosts`.
    configured: Vec<String>,
}

/// The refused header.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Refused {
    header: HeaderName,
    value: String,
}

impl BrowserGuard {
    pub fn new(config: &Config) -> Self {
        let own = [&config.advertise, &host_name()].map(|name| host_of(name).to_owned());
        Self {
            own: own.into(),
            configured: config.allowed_hosts.clone(),
        }
    }

    /// The refusal closes the connection, because the body is not read.
    pub fn check(&self, request: &Request) -> Result<(), ApiError> {
        let judged = self.judge(request.uri(), request.headers());
        judged.map_err(|refused| ApiError::from(refused).close())
    }

    fn judge(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), Refused> {
        let hosts = || {
            let target = uri.authority().map(|t| Cow::from(Authority::as_str(t)));
            let named = headers.get_all(header::HOST).iter().map(text);
            target.into_iter().chain(named)
        };
        for origin in headers.get_all(header::ORIGIN).iter().map(text) {
            if !self.allows_origin(&origin, &hosts().collect::<Vec<_>>()) {
                return Err(Refused::new(header::ORIGIN, &origin));
            }
        }
        if has_header_no_page_can_set(headers) {
            return Ok(());
        }
        match hosts().find(|host| !self.allows_host(host)) {
            Some(host) => Err(Refused::new(header::HOST, &host)),
            None => Ok(()),
        }
    }

    /// The same origin, whatever the scheme: a proxy may speak HTTPS for this node.
    fn allows_origin(&self, origin: &str, hosts: &[Cow<str>]) -> bool {
        let Some((_, authority)) = origin.split_once("://") else {
            return false;
        };
        let is_own = |host: &Cow<str>| host.eq_ignore_ascii_case(authority);
        is_one_of(&self.configured, host_of(authority))
            || (!hosts.is_empty() && hosts.iter().all(is_own))
    }

    fn allows_host(&self, host: &str) -> bool {
        let host = host_of(host);
        let last = host.rsplit('.').next().unwrap_or_default();
        // no top-level domain begins with a digit, so this is an IPv4 address in one of its forms
        let is_address = host.starts_with('[') || last.starts_with(|c: char| c.is_ascii_digit());
        let is_local = !host.contains('.');
        is_address || is_local || is_one_of(&self.own, host) || is_one_of(&self.configured, host)
    }
}

impl Refused {
    fn new(header: HeaderName, value: &str) -> Self {
        let shown = value.chars().filter(|c| !c.is_control()).take(SHOWN_MAX);
        Self {
            header,
            value: shown.collect(),
        }
    }
}

impl From<Refused> for ApiError {
    fn from(refused: Refused) -> Self {
        let Refused { header, value } = refused;
        let what = if header == header::ORIGIN {
            format!("a web page of another origin sent this request (Origin: {value})")
        } else {
            format!("this node is not known by the name in the request (Host: {value})")
        };
        let cure = "if that is intended, add the host name to allowed_hosts (--allowed-hosts)";
        Self::new(ErrorCode::NotAllowed, format!("{what}; {cure}"))
            .because("allowed_hosts lacks its Host or Origin")
            .details(serde_json::json!({"header": header.as_str(), "value": value}))
    }
}

/// Whether it is one of these host names, in any case.
fn is_one_of(names: &[String], host: &str) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(host))
}

/// Host name or address, without the port and the dot of the root.
fn host_of(authority: &str) -> &str {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => authority,
    };
    host.strip_suffix('.').unwrap_or(host)
}

/// Pages may set neither headers that begin with `Sec-` nor `Upgrade`.
fn has_header_no_page_can_set(headers: &HeaderMap) -> bool {
    let is_peer = |value: &HeaderValue| value.as_bytes() == PROTOCOL.as_bytes();
    headers.contains_key(CONSOLE)
        || headers.contains_key(FORWARDED_BY)
        || headers.get(header::UPGRADE).is_some_and(is_peer)
}

fn text(value: &HeaderValue) -> Cow<'_, str> {
    String::from_utf8_lossy(value.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: (&str, &str) = ("upgrade", PROTOCOL);

    fn check(uri: &str, headers: &[(&'static str, &str)]) -> Option<&'static str> {
        let guard = BrowserGuard {
            own: vec!["node-1.example.net".to_owned(), "db1.local".to_owned()],
            configured: vec!["ring.example.net".to_owned()],
        };
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, HeaderValue::from_str(value).expect("valid"));
        }
        let uri: Uri = uri.parse().expect("valid");
        let refused = guard.judge(&uri, &map).err()?;
        Some(if refused.header == header::ORIGIN {
            "origin"
        } else {
            "host"
        })
    }

    #[test]
    fn hosts_are_those_of_this_node() {
        let cases = [
            ("localhost:8081", true),
            ("LOCALHOST", true),
            ("127.0.0.1:8081", true),
            ("127.1:8081", true),
            ("192.168.7.9", true),
            ("[::1]:8081", true),
            ("[fe80::1]", true),
            ("node-2:8081", true),
            ("node-1.example.net:8081", true),
            ("Node-1.Example.NET.:8081", true),
            ("db1.local:8081", true),
            ("ring.example.net", true),
            ("evil.example", false),
            ("evil.example:8081", false),
            ("evil.example.:8081", false),
            ("localhost.evil.example:8081", false),
            ("127.0.0.1.evil.example", false),
            ("127.0.0.1@evil.example", false),
            ("x.ring.example.net", false),
            ("evil.example:", false),
        ];
        for (host, allowed) in cases {
            let refused = (!allowed).then_some("host");
            assert_eq!(check("/", &[("host", host)]), refused, "{host}");
        }
        // an HTTP/1.0 client sends none, a browser always does
        assert_eq!(check("/", &[]), None);
        assert_eq!(check("http://evil.example/", &[]), Some("host"));
        let two = [("host", "localhost"), ("host", "evil.example")];
        assert_eq!(check("/", &two), Some("host"));
    }

    #[test]
    fn origins_are_this_node_or_configured() {
        let cases = [
            ("http://localhost:8081", "localhost:8081", true),
            // another program on the same machine
            ("http://localhost:3000", "localhost:8081", false),
            ("http://localhost", "localhost:8081", false),
            ("http://example.org", "localhost:8081", false),
            ("null", "localhost:8081", false),
            ("", "localhost:8081", false),
            ("file://", "localhost:8081", false),
            ("chrome-extension://abc", "localhost:8081", false),
            // a proxy that keeps the name, and one that does not
            ("https://ring.example.net", "ring.example.net", true),
            ("https://ring.example.net", "10.0.0.7:8081", true),
            ("https://evil.example", "ring.example.net", false),
        ];
        for (origin, host, allowed) in cases {
            let refused = (!allowed).then_some("origin");
            let headers = [("origin", origin), ("host", host)];
            assert_eq!(check("/", &headers), refused, "{origin} at {host}");
        }
        // rebinding makes a page of the same origin; its name is still not this node's
        let rebound = [
            ("origin", "http://evil.example:8081"),
            ("host", "evil.example:8081"),
        ];
        assert_eq!(check("/", &rebound), Some("host"));
        let two = [
            ("origin", "http://localhost"),
            ("origin", "http://example.org"),
            ("host", "localhost"),
        ];
        assert_eq!(check("/", &two), Some("origin"));
    }

    #[test]
    fn programs_may_use_any_name_but_no_foreign_origin() {
        let host = ("host", "ring.internal.example");
        let foreign = ("origin", "http://example.org");
        for proof in [PEER, (HEADER_CONSOLE, "1"), (HEADER_FORWARDED_BY, "node-2")] {
            assert_eq!(check("/", &[host, proof]), None, "{proof:?}");
            assert_eq!(check("/", &[host, proof, foreign]), Some("origin"));
        }
        assert_eq!(check("/", &[host, ("upgrade", "websocket")]), Some("host"));
    }

    #[test]
    fn a_refusal_names_the_value_and_the_setting() {
        let long = format!("a\tb{}", "c".repeat(10_000));
        let error = ApiError::from(Refused::new(header::HOST, &long)).body("id");
        assert_eq!(error.code, ErrorCode::NotAllowed);
        assert!(error.error.contains("Host: abccc"), "{}", error.error);
        assert!(error.error.contains("--allowed-hosts"), "{}", error.error);
        assert!(error.error.len() < 400);
    }
}
