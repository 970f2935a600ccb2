//! The parts of the manual that are generated from the code.

use std::{env, fs, path::PathBuf};

/// A page below `docs/`.
pub fn path(page: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../../docs", page]
        .iter()
        .collect()
}

/// Asserts that the page has `text` between the lines `begin` and `end`. With `UPDATE_DOCS` set, it writes that there.
pub fn check_generated(page: &str, begin: &str, end: &str, text: &str) {
    let found = fs::read_to_string(path(page)).expect("the page can be read");
    let (before, rest) = found
        .split_once(begin)
        .expect("a line that begins the part");
    let (_, after) = rest.split_once(end).expect("a line that ends the part");
    let expected = format!("{before}{begin}{text}\n{end}{after}");
    if env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(path(page), expected).expect("the page can be written");
    }
    assert!(
        found == expected,
        "docs/{page} is out of date: run this test with UPDATE_DOCS=1"
    );
}
