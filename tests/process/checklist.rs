//! `.ci/release` runs its steps in order, ends each at its time limit, and keeps a result while its inputs are the same.

use std::{fs, path::Path};

use tempfile::TempDir;
use test_support::{binaries::workspace, process};

/// A repository with the real script and other steps.
struct Checkout(TempDir);

impl Checkout {
    fn with(steps: &str) -> Self {
        process::require_root();
        let checkout = Self(tempfile::tempdir().expect("a temporary directory"));
        let script = workspace().join(".ci/release");
        checkout.shell(&format!(
            "git init -q; git config user.name test; git config user.email test@example.invalid
             mkdir .ci docs target; cp '{}' .ci; echo /target > .gitignore; touch docs/run.md
             echo 'mkdir -p target/package; [ $# = 1 ] || echo $RANDOM$$ > target/package/SHA256SUMS' > .ci/package
             chmod +x .ci/package",
            script.display()
        ));
        let steps = format!("[first]\n{steps}");
        fs::write(checkout.0.path().join(".ci/release-steps"), steps).expect("written");
        checkout.change("main.rs");
        checkout
    }

    fn shell(&self, script: &str) -> String {
        let mut shell = process::command("bash");
        // rustup's `cargo` needs the user's HOME
        let toolchain = Path::new(env!("CARGO")).parent().expect("a directory");
        let script = format!("PATH='{}':$PATH\n{script}", toolchain.display());
        let ended = shell.args(["-ec", &script]).current_dir(&self.0).output();
        let ended = ended.expect("bash runs");
        assert!(ended.status.success(), "{script}: {ended:?}");
        String::from_utf8(ended.stdout).expect("text")
    }

    fn change(&self, file: &str) {
        self.shell(&format!(
            "echo '#' >> {file}; git add .; git commit -qm change"
        ));
    }

    /// The printed lines without times and paths, and a failing exit code.
    fn release(&self, arguments: &str) -> String {
        let printed = self.shell(&format!(
            "(.ci/release {arguments} || echo exit $?) |
             sed -E 's/.*in an earlier run$/kept/; s/ +/ /; s/ in [0-9:]+//; s/(; see|: the) .*//'"
        ));
        printed.trim_end().replace('\n', " | ")
    }
}

#[test]
#[ignore = "needs root"]
fn a_step_ends_at_its_limit_with_all_its_processes_and_the_next_one_runs() {
    let checkout = Checkout::with(
        "slow 1s - code exec 9> target/lock; flock 9; (setsid sleep 600 &); sleep 600\n\
         bad 1m - code false\n\
         bounded 1m - code echo incomplete: 5 states | tr a-z A-Z\n\
         unlocked 1m - code flock --nonblock target/lock true\n",
    );
    assert_eq!(
        checkout.release(""),
        "slow TIMED OUT | bad FAILED | bounded passed, searches stopped at their bound: 1 | unlocked passed | exit 1"
    );
    assert_eq!(
        checkout.release("bad bounded"),
        "bad FAILED | kept | exit 1"
    );
}

#[test]
#[ignore = "needs root"]
fn a_change_discards_only_the_results_that_depend_on_it() {
    let checkout = Checkout::with(
        "all 1m - commit true\npage 1m - code+docs/run.md true\nlong 1m - code true\n",
    );
    let everything = "all passed | page passed | long passed";
    assert_eq!(checkout.release(""), everything);
    assert_eq!(checkout.release(""), "kept | kept | kept");
    for (file, expected) in [
        ("README.md", "all passed | kept | kept"),
        ("docs/picture.png", "all passed | kept | kept"),
        (".ci/release-steps", "all passed | kept | kept"),
        ("docs/run.md", "all passed | page passed | kept"),
        ("main.rs", everything),
        ("Cargo.lock", everything),
        (".ci/package", everything),
    ] {
        checkout.change(file);
        assert_eq!(checkout.release(""), expected, "{file}");
    }
    checkout.shell("sed -i '/^long/s/true/false/' .ci/release-steps; git commit -qam command");
    assert_eq!(checkout.release("page long"), "kept | long FAILED | exit 1");
}

#[test]
#[ignore = "needs root"]
fn packages_are_tested_only_if_they_are_those_of_the_commit() {
    let checkout =
        Checkout::with("package 1m - commit .ci/package\ninstall 1m - commit .ci/package --test\n");
    let (refused, both) = (
        "install not run | exit 1",
        "package passed | install passed",
    );
    assert_eq!(checkout.release("install"), refused);
    assert_eq!(checkout.release(""), both);
    checkout.change("README.md");
    assert_eq!(checkout.release("install"), refused);
    assert_eq!(checkout.release("package"), "package passed");
    checkout.shell("echo other > target/package/SHA256SUMS");
    assert_eq!(checkout.release("install"), refused);
    assert_eq!(checkout.release(""), both);
}

#[test]
#[ignore = "needs root"]
fn a_group_runs_only_its_steps() {
    let checkout =
        Checkout::with("a 1m - code true\n[second]\nb 1m - code true\nc 1m - code true\n");
    assert_eq!(checkout.release("second"), "b passed | c passed");
    assert_eq!(checkout.release("first c"), "a passed | kept");
    assert_eq!(checkout.release("third"), "exit 2");
}

#[test]
#[ignore = "needs root"]
fn a_random_step_takes_new_seeds_until_its_budget_ends_or_one_fails() {
    let checkout = Checkout::with(
        "fixed 1m - code true\nrandom 1m 0s code echo $SEED >> target/seeds; [ $SEED != 7 ]\n",
    );
    assert_eq!(
        checkout.release("--seed 3"),
        "fixed passed | random passed, budget 0s, rounds: 1, seeds 3 to 3"
    );
    assert_eq!(checkout.release(""), "kept | kept");
    assert_eq!(
        checkout.release("--budget 60m --seed 5"),
        "kept | random FAILED, budget 60m, rounds: 3, seeds 5 to 7 | exit 1"
    );
    checkout.release("--budget 0s");
    checkout.release("--budget 0s");
    let seeds = checkout.shell("cat target/seeds");
    let seeds: Vec<&str> = seeds.lines().collect();
    assert_eq!(seeds[..4], ["3", "5", "6", "7"]);
    assert_ne!(seeds[4], seeds[5]);
    assert_eq!(checkout.release("--budget 5"), "exit 2");
}

#[test]
#[ignore = "needs root"]
fn a_step_of_a_crate_runs_again_only_if_it_or_a_dependency_has_changed() {
    let checkout = Checkout::with("search 1m - crate:store true\n");
    checkout.shell(
        "echo '[workspace]' > Cargo.toml
         for name in base store console; do cargo new -q --lib $name; done
         cargo add -q --offline -p store --path base; cargo add -q --offline -p console --path store",
    );
    checkout.change("main.rs");
    assert_eq!(checkout.release(""), "search passed");
    for (file, expected) in [
        ("console/src/lib.rs", "kept"),
        ("store/README.md", "kept"),
        ("store/src/lib.rs", "search passed"),
        ("base/src/lib.rs", "search passed"),
        ("Cargo.toml", "search passed"),
    ] {
        checkout.change(file);
        assert_eq!(checkout.release(""), expected, "{file}");
    }
}
