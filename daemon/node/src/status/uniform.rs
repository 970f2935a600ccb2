//! What must be equal on all nodes, in a form that the console can compare: `uniform` of the status.
//!
//! A value follows what the node uses at this moment, not how its files spell it, and reveals no secret.
//! Names and values are compared between releases, so their form never changes.

use std::collections::BTreeMap;

use ringd_base::duration::in_words;
use ringd_gossip::encryption::Encryption;
use ringmaster_shared::summary::{fingerprint, set};

use crate::{
    access::Access,
    config::{Config, history::spelled},
};

/// What the node does not use is absent: tokens, TLS and gossip keys are introduced one node at a time.
pub fn of(
    config: &Config,
    access: &Access,
    encryption: Option<&Encryption>,
) -> BTreeMap<String, String> {
    let authorities = access.tls.as_ref().map(|tls| {
        let certificates = tls.certificates();
        set(certificates.authorities.iter().map(|ca| fingerprint(ca)))
    });
    // the primary key may differ, as every key decrypts
    let keys = encryption.map(|keys| set(keys.fingerprints().iter().map(ToString::to_string)));
    let prefixes = set(config
        .history
        .prefixes
        .iter()
        .map(|prefix| spelled(prefix).to_owned()));
    let files = [
        (
            "history.prefixes",
            Some(if prefixes.is_empty() {
                "none".to_owned()
            } else {
                prefixes
            }),
        ),
        ("tokens", access.token_summary()),
        ("trusted_cas", authorities),
        ("gossip_keys", keys),
    ];
    let files = files
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    let all = files.chain(settings(config));
    all.map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Limits of capacity, such as `limits.requests`, may follow the size of each machine.
fn settings(config: &Config) -> [(&'static str, String); 7] {
    let (limits, gossip) = (&config.limits, &config.gossip);
    let grace = config.storage.tombstone_grace;
    [
        // one node would refuse a value that another accepts
        ("limits.value_bytes", limits.value_bytes.to_string()),
        // a forwarding node would time out before the coordinator, and leave the outcome unknown
        ("limits.request_timeout", in_words(limits.request_timeout)),
        // the longest one applies to the whole cluster
        ("storage.tombstone_grace", in_words(grace)),
        // the node with the shortest timeouts marks members dead for all
        ("gossip.probe_interval", in_words(gossip.probe_interval)),
        ("gossip.probe_timeout", in_words(gossip.probe_timeout)),
        ("gossip.suspicion_mult", gossip.suspicion_mult.to_string()),
        (
            "gossip.suspicion_max_mult",
            gossip.suspicion_max_mult.to_string(),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use ringd_gossip::encryption::Verify;

    use super::*;
    use crate::config::{settings::SETTINGS, tests::config};

    fn uniform(settings: &[(&str, &str)], keys: &[u8]) -> BTreeMap<String, String> {
        let config = config(&[&[("node_id", "a")], settings].concat()).expect("valid");
        let verify = Verify {
            incoming: true,
            outgoing: true,
        };
        let keys = (!keys.is_empty()).then(|| Encryption::for_tests(keys, verify, 1));
        of(&config, &Access::default(), keys.as_ref())
    }

    #[test]
    fn settings_are_reported_by_name_and_value() {
        let usual = uniform(&[], &[]);
        for name in usual.keys() {
            assert!(SETTINGS.iter().any(|s| s.key == name), "{name}");
        }
        let respelled = [
            ("limits.value_bytes", "1MiB"),
            ("limits.request_timeout", "5000ms"),
            ("limits.requests", "7"),
        ];
        assert_eq!(uniform(&respelled, &[]), usual);
        let smaller = uniform(&[("limits.value_bytes", "1KiB")], &[]);
        assert_eq!(smaller["limits.value_bytes"], "1024");
    }

    #[test]
    fn the_order_of_gossip_keys_does_not_count() {
        assert_eq!(uniform(&[], &[1, 2]), uniform(&[], &[2, 1]));
        assert_ne!(uniform(&[], &[1, 2]), uniform(&[], &[1]));
    }
}
