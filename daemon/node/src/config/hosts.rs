//! Host names as an operator writes them: without scheme, port or path.

use ringd_base::failure::Failure;

use super::layers::{Given, checked_parts};

/// All names in the order given, each once, in lower case.
pub fn collect(given: &[Given]) -> Result<Vec<String>, Failure> {
    checked_parts(given, check)
}

fn check(text: &str) -> Result<String, String> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.is_empty() || text.len() > 253 || !text.chars().all(is_name) {
        return Err("a host name without scheme and port is needed, e.g. ring.example.net".into());
    }
    Ok(text.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::layers::Origin;

    #[test]
    fn names_are_collected_from_all_places() {
        let hosts = |texts: &[&str]| {
            let given = texts.iter().map(|text| Given {
                text: (*text).to_owned(),
                origin: Origin::Flag("allowed-hosts".to_owned()),
            });
            collect(&given.collect::<Vec<_>>()).map_err(|e| e.to_string())
        };
        let want = ["a.b", "c"].map(str::to_owned).to_vec();
        assert_eq!(hosts(&["A.b, c", "a.b"]), Ok(want));
        for bad in ["", "a:80", "http://a", "a/b", "*", "a,,b"] {
            let error = hosts(&[bad]).expect_err(bad);
            assert!(error.contains("--allowed-hosts"), "{error}");
        }
    }
}
