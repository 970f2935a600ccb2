//! Which releases work in one cluster: this one, and the one before it.

use std::fmt::Display;

use semver::Version;

pub const CURRENT: &str = env!("CARGO_PKG_VERSION");
/// The oldest release whose nodes work beside those of this one.
///
/// It is only for the refusal of older nodes. A check for what one release lacks names that release's version, or
/// else the next release would inherit the check.
pub const PREVIOUS: Version = Version::new(0, 10, 0);

/// Sorts versions by their numbers, so that 0.10.0 follows 0.9.0. Any other text sorts first.
pub fn sort_key(version: &str) -> Option<Version> {
    Version::parse(version).ok()
}

/// Whether a node that reports this version is older than [`PREVIOUS`].
pub fn is_too_old(version: &str) -> bool {
    sort_key(version).is_some_and(|version| version < PREVIOUS)
}

/// Why this release does not work with a node of this version.
pub fn refusal(older: impl Display, version: &str) -> String {
    let advice = upgrade_advice();
    format!("{older} runs {version}, which is too old for {CURRENT}: {advice}")
}

/// What the operator can do about nodes that are too old. Every refusal of such a node ends with it.
pub fn upgrade_advice() -> String {
    format!(
        "upgrade the older nodes to {PREVIOUS} first, or stop them all and then start them with {CURRENT}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_by_their_numbers() {
        let sorted = ["", "0.1.0", "0.8.12", "0.9.0", "0.10.0", "1.0.0"];
        assert!(sorted.is_sorted_by_key(|version| sort_key(version)));
        assert_eq!(
            sorted.map(is_too_old),
            [false, true, true, true, false, false]
        );
        assert!(sort_key(CURRENT) > Some(PREVIOUS));
    }
}
