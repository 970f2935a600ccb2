//! A command line for each subcommand in clap's tree, for the tests of rules that hold for all of them.

use std::{collections::BTreeSet, fs};

use test_support::{binaries::binaries, process};

/// What names the cluster of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Endpoints,
    Directory,
    /// Its own arguments, such as `--into`.
    Own,
    /// It only changes files.
    Files,
    /// It only reads files.
    Nothing,
}

/// What a command does with `--dry-run`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DryRun {
    Reads,
    Plans,
    Refuses,
}

/// Creates the files that the lines name, apart from the backup `saved` and the directory `ring`.
pub const FILES: &str = r#"mkdir files; echo 1 > files/new; echo '{"key":"c:new","value":1}' > keys.jsonl
    echo '{"c:new":1}' > batch.json; ringmaster keyring generate > gossip.key"#;

/// The lines of each kind, separated by `;`. Each would change something without `--dry-run`, unless it reads.
#[rustfmt::skip]
const LINES: [(Target, DryRun, &str); 10] = [
    (Target::Endpoints, DryRun::Reads,
        "status; members; ring; quorum; check; doctor; top; du; limit list; events; logs; wait; get c:k; list; history c:k;
         export; replicas; jobs; keyring list; token list; ring plan join node-4; ring plan leave node-1;
         ring plan remove node-1; ring plan replace node-1 node-4; ring plan rebalance; ring plan replicas 1; ring plan cancel;
         sync --prefix c: --from-dir files --check"),
    (Target::Endpoints, DryRun::Plans,
        "del --prefix c: --yes; history c:k --purge --yes; revert c:k --yes; revert c:k --plan plan.jsonl;
         sync --prefix c: --from-dir files --delete --yes; restore saved --overwrite --yes; import keys.jsonl --yes;
         restart node-1 --yes; restart --rolling --yes; restart --clean --yes; standby node-1 --yes; join node-4 --yes;
         leave node-1 --yes; remove node-1 --yes; replace node-1 node-4 --yes; rebalance --yes; replicas 1 --yes;
         refill node-1 --accept-loss --yes; enable-databases --yes"),
    (Target::Endpoints, DryRun::Refuses,
        "put c:k other; put --batch batch.json; renew c:k --ttl 1h; del c:k; lock job -- touch ran; watch c:k -- touch ran;
         backup new-$$ --keep 1; bundle; limit add --prefix c: --rate 0; limit remove --prefix c:; ring apply 0123; drain node-1;
         resume node-1; start; restart --dismiss; repair; jobs --share 5; keyring install --key-file gossip.key;
         keyring use aabbccddeeff; keyring remove aabbccddeeff"),
    (Target::Directory, DryRun::Plans, "init --renew; deploy; token create new; token revoke metrics"),
    (Target::Own, DryRun::Plans, "adopt --endpoints $RINGMASTER_ENDPOINTS --into $RINGMASTER_ENDPOINTS --yes"),
    (Target::Files, DryRun::Plans,
        "install ring/console --root image; token create new --file ring/tokens.toml; token revoke metrics --file ring/tokens.toml"),
    (Target::Files, DryRun::Refuses,
        "cert create --dir certs a; kubernetes update ringd; kubernetes zone machine zone.toml; demo --no-console --data-dir demo"),
    (Target::Own, DryRun::Reads, "verify saved"),
    (Target::Nothing, DryRun::Reads, "open absent.json.gz; completions bash; man; keyring generate"),
    (Target::Nothing, DryRun::Refuses, "man pages"),
];

pub fn all() -> impl Iterator<Item = (Target, DryRun, &'static str)> {
    LINES.into_iter().flat_map(|(target, dry_run, lines)| {
        lines
            .split(';')
            .map(move |line| (target, dry_run, line.trim()))
    })
}

#[test]
fn every_subcommand_has_a_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut man = process::command(&binaries().ringmaster);
    assert!(
        man.arg("man")
            .arg(dir.path())
            .status()
            .expect("it runs")
            .success()
    );
    let pages = fs::read_dir(dir.path()).expect("readable").flatten();
    let mut names: BTreeSet<String> = pages
        .filter_map(|page| Some(page.file_name().to_str()?.strip_suffix(".1")?.to_owned() + "-"))
        .collect();
    assert!(names.contains("ringmaster-ring-plan-cancel-"), "{names:?}");
    for (.., line) in all() {
        let line = format!("ringmaster-{}-", line.replace(' ', "-"));
        names.retain(|name| !line.starts_with(name));
    }
    assert!(names.is_empty(), "add these to LINES: {names:?}");
}
