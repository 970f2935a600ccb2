//! Skips tests whose requirements are missing, such as a tracer, mounts or network namespaces.

use std::{fs::OpenOptions, io::Write};

/// Reports why the test is skipped. Panics if `RINGD_TEST_NO_SKIPS` is set.
pub fn skipped(why: &str) {
    let required = std::env::var_os("RINGD_TEST_NO_SKIPS").is_some();
    assert!(!required, "RINGD_TEST_NO_SKIPS is set, but {why}");
    report(why);
}

/// Like [`skipped`], but also allowed with `RINGD_TEST_NO_SKIPS`.
pub fn report(why: &str) {
    eprintln!("skipped: {why}");
    // the harness hides the output of a test that passes, so `tests/run` reads this file
    if let Some(path) = std::env::var_os("RINGD_TEST_SKIP_LOG") {
        let line = why.trim().replace('\n', " ") + "\n";
        let log = OpenOptions::new().append(true).open(path);
        let written = log.and_then(|mut log| log.write_all(line.as_bytes()));
        written.expect("RINGD_TEST_SKIP_LOG names a writable file");
    }
}

/// Skips the test if this program is not installed.
pub fn missing(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).any(|dir| dir.join(program).is_file());
    if !found {
        skipped(&format!("{program} is not installed"));
    }
    !found
}
