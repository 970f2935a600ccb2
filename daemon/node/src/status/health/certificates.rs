//! Problems of access: an open port, and certificates that expire or are not in use.

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::{api::health::ProblemCode, event::Severity};

use super::{Finding, HealthInput, finding};

/// A certificate is reported this long before it expires, or at the last quarter of its lifetime.
const WARN_BEFORE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// An incomplete set of files is normal for a moment.
const NOT_LOADED_AFTER_MS: u64 = 30_000;

pub(super) fn findings(input: &HealthInput) -> Vec<Finding> {
    let (access, id) = (input.access, input.node_id);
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
    if let Some(expires) = access.status.certificate_expires
        && let Some(severity) = urgency(access.valid_from, expires, input.now)
    {
        let (verb, hint) = if expires < input.now {
            ("expired", "other nodes refuse new connections")
        } else {
            ("expires", "put new files into --tls-dir")
        };
        let message = format!("the certificate of {id} {verb} at {expires}: {hint}");
        found.push(finding(ProblemCode::CertificateExpires, severity, message));
    }
    for finding in &mut found {
        finding.subject = Some(id.clone());
    }
    found
}

/// `None` while there is enough time; an error in the last quarter of that time.
fn urgency(from: Option<Timestamp>, expires: Timestamp, now: Timestamp) -> Option<Severity> {
    let lifetime = from.map_or(WARN_BEFORE, |from| from.duration_until(expires));
    let warn = WARN_BEFORE.min(lifetime / 4);
    let left = now.duration_until(expires);
    if left > warn {
        None
    } else if left > warn / 4 {
        Some(Severity::Warning)
    } else {
        Some(Severity::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_certificates_are_reported_later_than_long_ones() {
        let day = |days: i64| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * days);
        // valid from, expires, now
        let cases = [
            (0, 3650, 3619, None),
            (0, 3650, 3621, Some(Severity::Warning)),
            (0, 3650, 3643, Some(Severity::Error)),
            (0, 3650, 3700, Some(Severity::Error)),
            (0, 40, 29, None),
            (0, 40, 31, Some(Severity::Warning)),
            (0, 40, 38, Some(Severity::Error)),
        ];
        for (from, expires, now, want) in cases {
            let urgency = urgency(Some(day(from)), day(expires), day(now));
            assert_eq!(urgency, want, "{now} of {from} to {expires}");
        }
    }
}
