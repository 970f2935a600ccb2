//! Parses endpoints.

use ringmaster_client::admin::parse_endpoint;

/// Written before an endpoint, it means TLS for the whole cluster.
const HTTPS: &str = "https://";

/// One element of a list; empty after a trailing comma.
pub fn endpoint_or_nothing(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Ok(String::new());
    }
    endpoint(text)
}

/// `host:port`, a URL, or a port on this machine. `https://` stays for [`take_https`].
pub fn endpoint(text: &str) -> Result<String, String> {
    let (address, https) = parse_endpoint(text)?;
    Ok(if https {
        format!("{HTTPS}{address}")
    } else {
        address
    })
}

/// An [`endpoint`], or the name of a cluster of the config file. A name has no colon and is no number.
pub fn endpoint_or_name(text: &str) -> Result<String, String> {
    let is_name =
        !text.is_empty() && !text.contains([':', '/', ';']) && !text.contains(char::is_whitespace);
    endpoint(text).or_else(|why| {
        if is_name {
            Ok(text.to_owned())
        } else {
            Err(why)
        }
    })
}

/// Leaves only `host:port`; true if one of them had `https://`.
pub fn take_https(endpoints: &mut [String]) -> bool {
    let mut found = false;
    for endpoint in endpoints {
        if let Some(address) = endpoint.strip_prefix(HTTPS) {
            *endpoint = address.to_owned();
            found = true;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_parsed_in_every_form() {
        let cases = [
            ("localhost:8081", "localhost:8081"),
            ("8081", "localhost:8081"),
            ("http://node-1:8081/", "node-1:8081"),
            ("ws://10.0.0.1:9000", "10.0.0.1:9000"),
            ("[::1]:8081", "[::1]:8081"),
            ("https://node-1:8081/", "https://node-1:8081"),
            ("https://a", "https://a:443"),
            ("http://[::1]/ring/", "[::1]:80/ring"),
            ("http://8081", "localhost:8081"),
            ("wss://node-1:8081", "https://node-1:8081"),
        ];
        for (text, want) in cases {
            assert_eq!(endpoint(text).as_deref(), Ok(want), "{text}");
        }
        for bad in [
            "",
            "node-1",
            "node-1:",
            ":8081",
            "a:0",
            "a:99999",
            "::1:80",
            "ftp://a:1",
            "a:1/api/v1/status",
            "http://a?b",
            "https://http://a:1",
            "a/b:1",
        ] {
            assert!(endpoint(bad).is_err(), "{bad:?}");
        }
    }
}
