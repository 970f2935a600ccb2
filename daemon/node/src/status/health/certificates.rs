//! Problems of access: an open port, files that are not in use, and certificates and tokens that expire.

use std::cmp::Reverse;

use jiff::Timestamp;
use ringmaster_shared::{
    api::health::{ChainCertificate, ExpiringToken, ProblemCode},
    event::Severity,
    id::NodeId,
};

use super::{Finding, HealthInput, finding};

/// An incomplete set of files is normal for a moment.
const NOT_LOADED_AFTER_MS: u64 = 30_000;

pub(super) fn findings(input: &HealthInput) -> Vec<Finding> {
    let (access, id) = (&input.look.access, input.node_id);
    let mut found = Vec::new();
    if access.listens_to_network && !access.status.enforced {
        let message = format!(
            "{id} accepts every connection to its port: anyone in its network can read, write and act as a node. Set --tls-dir"
        );
        found.push(finding(ProblemCode::OpenToNetwork, Severity::Info, message));
    }
    if let Some(not_loaded) = access.not_loaded.first() {
        let message = format!("{id} does not use a new file: {}", not_loaded.why);
        found.push(Finding {
            since: Some(not_loaded.since),
            after_ms: NOT_LOADED_AFTER_MS,
            ..finding(ProblemCode::FileNotLoaded, Severity::Warning, message)
        });
    }
    found.extend(of_chain(id, &access.status.chain, input.look.now));
    found.extend(of_tokens(&access.status.expiring_tokens, input.look.now));
    for finding in &mut found {
        finding.subject = Some(id.clone());
    }
    found
}

/// Names the most urgent certificate. Of two with the same end that is the CA, as a renewal by it would gain nothing.
fn of_chain(id: &NodeId, chain: &[ChainCertificate], now: Timestamp) -> Option<Finding> {
    let due = chain.iter().filter(|c| c.warning_from <= now);
    let first = due.max_by_key(|c| (urgency(c, now), Reverse(c.expires), c.ca))?;
    let ChainCertificate {
        subject,
        file,
        expires,
        ..
    } = first;
    let name = if first.ca {
        format!("the CA \"{subject}\" in {file} of {id}")
    } else {
        format!("the certificate of {id}")
    };
    let (verb, hint) = match (*expires < now, first.ca) {
        (true, true) => ("expired", "clients refuse new connections"),
        (true, false) => ("expired", "other nodes refuse new connections"),
        (false, true) => ("expires", "renew or replace that CA"),
        (false, false) => ("expires", "put new files into --tls-dir"),
    };
    let message = format!("{name} {verb} at {expires}: {hint}");
    Some(finding(
        ProblemCode::CertificateExpires,
        urgency(first, now),
        message,
    ))
}

/// An error in the last quarter of the warning.
fn urgency(certificate: &ChainCertificate, now: Timestamp) -> Severity {
    let warning = certificate.warning_from.duration_until(certificate.expires);
    if now.duration_until(certificate.expires) > warning / 4 {
        Severity::Warning
    } else {
        Severity::Error
    }
}

/// Never an error: the cluster serves all other clients.
fn of_tokens(tokens: &[ExpiringToken], now: Timestamp) -> Option<Finding> {
    let ExpiringToken { name, expires } = tokens.first()?;
    let state = if now < *expires {
        format!("expires at {expires}")
    } else {
        format!("expired at {expires}, and a client still sends it")
    };
    let more = if tokens.len() > 1 {
        "; see access.expiring_tokens for the others"
    } else {
        ""
    };
    let message = format!("the token {name} {state}: replace or remove it{more}");
    Some(finding(
        ProblemCode::TokenExpires,
        Severity::Warning,
        message,
    ))
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    fn day(days: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * days)
    }

    #[test]
    fn the_most_urgent_certificate_of_the_chain_is_named() {
        let certificate = |ca, (warning_from, expires)| ChainCertificate {
            subject: "CN=Ring".into(),
            ca,
            file: "ca.crt".into(),
            expires: day(expires),
            warning_from: day(warning_from),
        };
        let (own, ca) = ("the certificate of a", "the CA \"CN=Ring\" in ca.crt of a");
        let (warning, error) = (Severity::Warning, Severity::Error);
        // the warning and the end of the node's certificate and of the CA, and the day
        for (of_node, of_ca, now, want) in [
            ((335, 365), (970, 1000), 334, None),
            (
                (335, 365),
                (970, 1000),
                336,
                Some((warning, own, "expires")),
            ),
            ((335, 365), (970, 1000), 358, Some((error, own, "expires"))),
            ((335, 365), (970, 1000), 366, Some((error, own, "expired"))),
            ((335, 365), (70, 100), 71, Some((warning, ca, "expires"))),
            ((335, 365), (70, 100), 101, Some((error, ca, "expired"))),
            ((77, 79), (70, 100), 72, Some((warning, ca, "expires"))),
            ((70, 100), (70, 100), 72, Some((warning, ca, "expires"))),
        ] {
            let chain = [certificate(false, of_node), certificate(true, of_ca)];
            let found = of_chain(&NodeId::new("a").expect("valid"), &chain, day(now));
            let found = found
                .as_ref()
                .and_then(|f| Some((f.severity, f.message.split_once(" at ")?.0.to_owned())));
            let want = want.map(|(severity, name, verb)| (severity, format!("{name} {verb}")));
            assert_eq!(found, want, "day {now}");
        }
    }
}
