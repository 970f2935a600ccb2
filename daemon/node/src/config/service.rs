//! The setting `--discovery-service`: the registry and the cluster's name in it.
//!
//! A [`Service`] has no credentials, so it can be logged. They come from the environment variables of each
//! service. Errors never repeat the given text, because an invalid URL may contain a password.

use std::{fmt, str::FromStr};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use ringd_base::address::check_address;

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const NAME_CHARS_MAX: usize = 128;
/// More endpoints than any etcd cluster has members.
const ENDPOINTS_MAX: usize = 9;
const DEFAULT_PORT: u16 = 8081;

const FORMS: &str =
    "use consul://HOST:PORT/NAME, etcd://HOST:PORT[,HOST:PORT]/NAME or dns://NAME[:PORT]";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Service {
    Consul {
        agent: String,
        name: String,
    },
    Etcd {
        endpoints: Vec<String>,
        name: String,
    },
    Dns {
        name: String,
        port: u16,
    },
}

impl FromStr for Service {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((scheme, rest)) = text.split_once("://") else {
            return Err(format!("this is not a URL; {FORMS}"));
        };
        if rest.contains('@') {
            return Err("a URL with credentials shows them to every user of this machine; set CONSUL_HTTP_TOKEN, or ETCDCTL_USER and ETCDCTL_PASSWORD, instead".into());
        }
        if rest.contains(['?', '#']) {
            return Err(format!("the URL takes no parameters; {FORMS}"));
        }
        match scheme {
            "consul" => {
                let (agent, name) = host_and_name(rest)?;
                let agent = check_address(agent)?;
                Ok(Self::Consul { agent, name })
            }
            "etcd" => {
                let (hosts, name) = host_and_name(rest)?;
                let endpoints = hosts.split(',').map(check_address);
                let endpoints = endpoints.collect::<Result<Vec<_>, _>>()?;
                if endpoints.len() > ENDPOINTS_MAX {
                    return Err(format!("at most {ENDPOINTS_MAX} endpoints are accepted"));
                }
                Ok(Self::Etcd { endpoints, name })
            }
            "dns" => dns(rest),
            _ => Err(format!("the service is unknown; {FORMS}")),
        }
    }
}

fn host_and_name(rest: &str) -> Result<(&str, String), String> {
    let Some((host, name)) = rest.split_once('/') else {
        return Err(format!("the cluster's name is missing; {FORMS}"));
    };
    let name = percent_decode_str(name)
        .decode_utf8()
        .map_err(|_| "the cluster's name is not UTF-8 text".to_owned())?;
    // `.` and `..` would change the path of a request, and `/` the key
    let fits = name.starts_with(char::is_alphanumeric)
        && !name.contains(|c: char| c == '/' || c.is_control())
        && name.chars().count() <= NAME_CHARS_MAX;
    if !fits {
        return Err(format!(
            "the cluster's name begins with a letter or digit and has up to {NAME_CHARS_MAX} characters, no '/' among them; {FORMS}"
        ));
    }
    Ok((host, name.into_owned()))
}

fn dns(rest: &str) -> Result<Service, String> {
    let with_port = if rest.contains(':') {
        rest.to_owned()
    } else {
        format!("{rest}:{DEFAULT_PORT}")
    };
    let checked = check_address(&with_port)
        .map_err(|_| format!("this is not a DNS name with an optional port; {FORMS}"))?;
    let parts = checked.rsplit_once(':');
    match parts.and_then(|(name, port)| Some((name, port.parse().ok()?))) {
        Some((name, port)) if !name.contains([':', '[', ']', '%']) => Ok(Service::Dns {
            name: name.to_owned(),
            port,
        }),
        _ => Err(format!("this is not a DNS name; {FORMS}")),
    }
}

/// A URL that parses to the same service and needs no quotes in a shell.
impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Consul { agent, name } => write!(f, "consul://{agent}/{}", escaped(name)),
            Self::Etcd { endpoints, name } => {
                write!(f, "etcd://{}/{}", endpoints.join(","), escaped(name))
            }
            Self::Dns { name, port } => write!(f, "dns://{name}:{port}"),
        }
    }
}

/// Escapes one segment of a URL path.
pub fn escaped(text: &str) -> impl fmt::Display {
    utf8_percent_encode(text, ESCAPED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_service_parses_to_the_same() {
        for (text, printed) in [
            ("consul://localhost:8500/ring", None),
            ("consul://[::1]:8500/ring", None),
            (
                "consul://h:8500/my ring é",
                Some("consul://h:8500/my%20ring%20%C3%A9"),
            ),
            ("etcd://a:2379,b:2379/r%25%27x", None),
            (
                "dns://ring.example.net",
                Some("dns://ring.example.net:8081"),
            ),
            ("dns://_ring._tcp.example.net:9000", None),
        ] {
            let service: Service = text.parse().expect(text);
            assert_eq!(service.to_string(), printed.unwrap_or(text));
            assert_eq!(service.to_string().parse(), Ok(service));
        }
    }

    #[test]
    fn errors_do_not_repeat_the_given_text() {
        for bad in [
            "secret",
            "secret://h:1/ring",
            "consul://me:secret@h:8500/ring",
            "consul://h:8500/ring?token=secret",
            "consul://h:8500/secret/ring",
            "consul://h:8500/secret%2Fring",
            "consul://h:8500/secret%0A",
            "consul://h:8500/..secret",
            "consul://h:8500/%FFsecret",
            "consul://h:8500/",
            "consul://h:8500",
            "consul://secret/ring",
            "etcd://secret:2379,/ring",
            "etcd://a:1,a:2,a:3,a:4,a:5,a:6,a:7,a:8,a:9,a:10/secret",
            "dns://secret/ring",
            "dns://secret:0",
            "dns://[::1]:8081",
            "dns://",
        ] {
            let why = bad.parse::<Service>().expect_err(bad);
            assert!(!why.contains("secret"), "{why}");
            assert!(!why.contains('\n'), "{why}");
        }
    }
}
