//! What only the binary knows of itself.

/// Passed in by the binary, so that a new commit does not rebuild this crate.
#[derive(Debug, Clone, Copy)]
pub struct Build {
    pub version: &'static str,
    pub commit: &'static str,
}
