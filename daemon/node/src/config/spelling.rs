//! Numbers, sizes and booleans as people write them; [`ringd_base::duration`] has the times.

use bytesize::ByteSize;

pub fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("true or false is needed".into()),
    }
}

pub fn whole(text: &str, least: u64, most: u64) -> Result<u64, String> {
    match text.parse::<u64>() {
        Ok(n) if (least..=most).contains(&n) => Ok(n),
        _ => Err(format!("a whole number from {least} to {most} is needed")),
    }
}

pub fn bytes(text: &str, least: u64, most: u64) -> Result<u64, String> {
    match size(text) {
        Ok(n) if (least..=most).contains(&n) => Ok(n),
        _ => Err(format!(
            "a size from {least} to {most} bytes is needed, with or without a unit such as KiB or MiB"
        )),
    }
}

pub fn size(text: &str) -> Result<u64, String> {
    text.parse::<ByteSize>().map(|size| size.as_u64())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::config::{JoinMode, tests::config};

    #[test]
    fn ordinary_spellings_are_accepted() {
        let with = |key, text| config(&[("node_id", "a"), (key, text)]).expect(text);
        let ms = Duration::from_millis;
        for (text, wants) in [
            ("1h", ms(3_600_000)),
            ("1m30s", ms(90_000)),
            ("5sec", ms(5000)),
            ("0.5s", ms(500)),
        ] {
            let limits = with("limits.request_timeout", text).limits;
            assert_eq!(limits.request_timeout, wants, "{text}");
        }
        for (text, wants) in [
            ("67108864", 64 << 20),
            ("64MiB", 64 << 20),
            ("64 mib", 64 << 20),
            ("64Mi", 64 << 20),
            ("64MB", 64_000_000),
            ("1.5GiB", 3 << 29),
        ] {
            let storage = with("storage.cache_bytes", text).storage;
            assert_eq!(storage.cache_bytes, Some(wants), "{text}");
        }
        assert_eq!(
            with("limits.value_bytes", "2MiB").limits.value_bytes,
            2 << 20
        );
        assert_eq!(with("join", "Manual").join, JoinMode::Manual);
        for (text, wants) in [("YES", true), ("on", true), ("1", true), ("True", true)] {
            assert_eq!(with("adopt", text).adopt, wants, "{text}");
        }
        for text in ["no", "Off", "0", "FALSE"] {
            let verify = with("gossip.verify_incoming", text).encryption.verify;
            assert!(!verify.incoming, "{text}");
        }
        let seeds = with("seed_nodes", "localhost:9699,").seeds;
        assert_eq!(seeds, ["localhost:9699"]);
        assert_eq!(with("allowed_hosts", "a, b,").allowed_hosts, ["a", "b"]);
    }
}
