//! When the node warns of the end of a certificate or a token. Pure.

use jiff::{SignedDuration, Timestamp};
use ringmaster_pki::{CERTIFICATE, Chain};
use ringmaster_shared::api::health::ChainCertificate;

/// A certificate is reported this long before it expires, or in the last quarter of a shorter lifetime.
const CERTIFICATE_WARNING: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The same for a token.
const TOKEN_WARNING: SignedDuration = SignedDuration::from_hours(7 * 24);
/// An expired token is reported for this long after a client has sent it.
const TOKEN_IN_USE: SignedDuration = SignedDuration::from_hours(1);

/// A certificate of the chain is not valid at this time.
pub struct Lapse {
    /// Nodes check the dates of the node's own certificate only. Clients check those of the CAs, too.
    pub for_nodes: bool,
    pub why: String,
}

impl Lapse {
    pub fn of(chain: &Chain, now: Timestamp) -> Option<Self> {
        let start = chain.first().valid_from;
        if now < start {
            let why = format!(
                "the certificate in {CERTIFICATE} is valid from {start} on, which is in the future for the clock of this node"
            );
            return Some(Self {
                for_nodes: true,
                why,
            });
        }
        let expired = of_chain(chain).into_iter().find(|c| c.expires < now)?;
        Some(Self {
            for_nodes: !expired.ca,
            why: format!("{} expired at {}", name(&expired), expired.expires),
        })
    }
}

/// A sentence for each certificate that is still valid, and due for renewal.
pub fn ends_soon(chain: &Chain, now: Timestamp) -> Vec<String> {
    let mut due = of_chain(chain);
    due.retain(|c| (c.warning_from..=c.expires).contains(&now));
    let sentence = |c: &ChainCertificate| format!("{} expires at {}: renew it", name(c), c.expires);
    due.iter().map(sentence).collect()
}

fn name(certificate: &ChainCertificate) -> String {
    let ChainCertificate { subject, file, .. } = certificate;
    if certificate.ca {
        format!("the CA \"{subject}\" in {file}")
    } else {
        format!("the certificate in {file}")
    }
}

/// Each certificate has its own warning: a CA needs weeks of notice, even if the node's certificate lasts a day.
pub fn of_chain(chain: &Chain) -> Vec<ChainCertificate> {
    let links = chain.links().iter().enumerate();
    let described = links.map(|(n, link)| {
        let certificate = &link.certificate;
        ChainCertificate {
            subject: certificate.subject.clone(),
            ca: n > 0,
            file: link.file.to_owned(),
            expires: certificate.expires,
            warning_from: warning_from(
                certificate.valid_from,
                certificate.expires,
                CERTIFICATE_WARNING,
            ),
        }
    });
    described.collect()
}

fn warning_from(valid_from: Timestamp, expires: Timestamp, longest: SignedDuration) -> Timestamp {
    let quarter = SignedDuration::from_secs(valid_from.duration_until(expires).as_secs() / 4);
    expires - quarter.clamp(SignedDuration::ZERO, longest)
}

/// `last_refused`: when a client last sent the token after its end.
pub fn is_token_reported(
    valid_from: Timestamp,
    expires: Timestamp,
    last_refused: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    if now < expires {
        warning_from(valid_from, expires, TOKEN_WARNING) <= now
    } else {
        last_refused.is_some_and(|then| then.duration_until(now) < TOKEN_IN_USE)
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_pki::Credentials;
    use test_base::openssl::Openssl;

    use super::*;

    #[test]
    #[ignore = "needs openssl"]
    fn the_certificate_that_is_not_valid_is_named() {
        let openssl = Openssl::new();
        openssl.root("root", "-days 100");
        openssl.node("node", "root", "");
        let [own, key, ca] = ["node.crt", "node.key", "root.crt"].map(|file| openssl.bytes(file));
        let chain = Credentials::new(&own, &key, &ca).expect("usable").chain;
        let day = |days: i64| chain.first().valid_from + SignedDuration::from_hours(24 * days);
        for (days, for_nodes, words) in [
            (-1, true, "in the future"),
            (101, false, "the CA \"CN=root\" in ca.crt expired"),
            (366, true, "the certificate in tls.crt expired"),
        ] {
            let lapse = Lapse::of(&chain, day(days)).expect(words);
            assert!(
                lapse.for_nodes == for_nodes && lapse.why.contains(words),
                "{}",
                lapse.why
            );
        }
        assert!(Lapse::of(&chain, day(99)).is_none());
        assert_eq!(
            [74, 76, 101].map(|days| ends_soon(&chain, day(days)).len()),
            [0, 1, 0]
        );
    }

    #[test]
    fn short_certificates_are_reported_later_than_long_ones() {
        let hour = |hours: i64| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hours);
        for (lifetime, warning) in [
            (3650 * 24, 3620 * 24),
            (40 * 24, 30 * 24),
            (168, 126),
            (24, 18),
        ] {
            let from = warning_from(hour(0), hour(lifetime), CERTIFICATE_WARNING);
            assert_eq!(from, hour(warning));
        }
    }
}
