//! `tests/deferred.txt` names tests of this binary that `.ci/run` leaves to the release checklist.

use std::{collections::BTreeSet, env, fs};

use test_support::{binaries::workspace, process};

/// The marks of tests that only other steps of the checklist run.
const OUTSIDE_CI: [&str; 2] = ["long_run", "manual_run"];

fn read(file: &str) -> String {
    fs::read_to_string(workspace().join(file)).expect("readable")
}

fn deferred() -> BTreeSet<String> {
    let list = read("tests/deferred.txt");
    let names = list
        .lines()
        .filter(|l| !l.is_empty() && !l.starts_with('#'));
    names.map(str::to_owned).collect()
}

/// The tests of `tests/run` and `tests/run --system`.
fn tests() -> BTreeSet<String> {
    let mut binary = process::command(env::current_exe().expect("its own path"));
    let listed = binary.arg("--list").output().expect("it runs").stdout;
    let listed = String::from_utf8(listed).expect("text");
    let names = listed.lines().filter_map(|l| l.strip_suffix(": test"));
    let names = names.filter(|name| !OUTSIDE_CI.iter().any(|mark| name.contains(mark)));
    names.map(str::to_owned).collect()
}

#[test]
fn each_entry_is_a_test() {
    let stale = &deferred() - &tests();
    assert!(stale.is_empty(), "not tests of tests/run: {stale:#?}");
}

#[test]
fn no_test_of_a_guarantee_is_deferred() {
    let (page, mut named) = (read("tests/guarantees.md"), deferred());
    named.retain(|test| {
        let name = test.rsplit("::").next().expect("a name");
        page.contains(&format!("[`{name}`]"))
    });
    assert!(named.is_empty(), "tests/guarantees.md names {named:#?}");
}

#[test]
fn each_top_level_module_keeps_a_test_in_ci() {
    let modules = |tests: &BTreeSet<String>| -> BTreeSet<String> {
        let first = tests.iter().filter_map(|test| test.split("::").next());
        first.map(str::to_owned).collect()
    };
    let all = tests();
    assert_eq!(modules(&(&all - &deferred())), modules(&all));
}
