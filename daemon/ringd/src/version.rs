//! The version and commit of this binary.

use std::sync::{LazyLock, OnceLock};

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Only `main.rs` knows the commit, so that a new one does not recompile this library.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

pub fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"unknown")
}

/// For `--version`.
pub fn text() -> &'static str {
    static TEXT: LazyLock<String> =
        LazyLock::new(|| format!("{} (commit {})", env!("CARGO_PKG_VERSION"), commit()));
    &TEXT
}
