//! Starts the binary itself. Because this test exists, `cargo test` builds the binary for the tests in `tests/`.

#[test]
fn help_and_version_succeed() {
    let version = &*format!(
        "ringd {} (commit {})",
        env!("CARGO_PKG_VERSION"),
        ringmaster_commit::commit!()
    );
    for (flag, want) in [("--help", "--seed-node"), ("--version", version)] {
        let mut ringd = test_base::process::command(env!("CARGO_BIN_EXE_ringd"));
        let output = ringd.arg(flag).output().expect("it runs");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && printed.contains(want),
            "{flag}: {output:?}"
        );
    }
}
