//! `ringmaster sync` and `list --values` with real nodes: what they change, print and refuse.

mod backups;
mod change_sets;
mod checkouts;
mod edits;
mod exclusions;
mod gate;
mod interruptions;
mod revert_order;
mod stalls;

use std::{fs, os::unix::fs::symlink, path::Path};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    access::AccessFiles,
    binaries::binaries,
    cluster::Cluster,
    command::{Ended, bash, endpoints, ringmaster, succeeds, wait},
    dashboard::{self, COLUMNS, ROWS, is_well, quits},
    pty::Terminal,
    wait::GENEROUS,
};

/// A cluster, and a working directory for the console.
struct Site {
    cluster: Cluster,
    dir: TempDir,
}

impl Site {
    async fn start(nodes: usize) -> Self {
        Self::of(Cluster::start(nodes).await)
    }

    fn of(cluster: Cluster) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { cluster, dir }
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().expect("below the directory")).expect("created");
        fs::write(path, bytes).expect("written");
    }

    fn link(&self, name: &str, target: &str) {
        symlink(target, self.dir.path().join(name)).expect("linked");
    }

    fn spawn(&self, script: &str) -> tokio::process::Child {
        let mut shell = bash(&self.cluster, &format!("set -eo pipefail; {script}"));
        let state = self.dir.path().join(".state");
        shell.current_dir(&self.dir).env("XDG_STATE_HOME", state);
        shell.spawn().expect("bash starts")
    }

    async fn exits(&self, code: i32, script: &str) -> Ended {
        let ended = wait(self.spawn(script)).await;
        assert_eq!(ended.code, Some(code), "{script}: {ended:?}");
        ended
    }

    async fn run(&self, script: &str) -> String {
        self.exits(0, script).await.out
    }

    async fn import(&self, lines: impl IntoIterator<Item = Value>) {
        let lines: Vec<String> = lines.into_iter().map(|line| line.to_string()).collect();
        self.write(".import", lines.join("\n"));
        self.run("ringmaster import .import --yes").await;
    }

    /// Runs the command that a sync has printed, through the nodes themselves.
    async fn undo(&self, sync: &Ended) {
        let (_, line) = sync.err.split_once("to undo it: ").expect("a command");
        let (line, _) = line.split_once(" --endpoint").expect("its endpoints");
        self.run(line).await;
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[tokio::test]
async fn a_sync_changes_only_its_prefix_and_no_lock() {
    let site = Site::start(1).await;
    site.import([
        json!({"key": "prod/db", "value": {"pool": 10}}),
        json!({"key": "prod/old", "value": true}),
        json!({"key": "prod/same", "value": 1}),
        json!({"key": "production/x", "value": 1}),
    ])
    .await;
    site.write("files/db.json", r#"{"pool": 20}"#);
    site.write("files/same", "1\n");
    site.write("files/\x1b[2J\n", "\u{9b}31m\nred\n");
    let before = site.run("ringmaster export").await;
    let sync = "ringmaster sync --prefix prod/ --from-dir files";

    let plan = site.run(&format!("{sync} --delete")).await;
    let name = r#""prod/\u001b[2J\n""#;
    let keys = format!("add      {name}\nreplace  prod/db\ndelete   prod/old\nequal    1\n");
    assert_eq!(plan, keys);
    let diff = site.run(&format!("{sync} --delete --diff")).await;
    for line in [
        r"+ \u009b31m",
        r#"-   "pool": 10"#,
        r#"+   "pool": 20"#,
        "- true",
    ] {
        assert!(diff.contains(&format!("\n  {line}\n")), "{line}: {diff}");
    }
    let check = site.exits(5, &format!("{sync} --check -o json")).await;
    let last: Value = serde_json::from_str(check.out.lines().last().expect("lines")).expect("JSON");
    assert_eq!((&last["added"], &last["replaced"]), (&json!(1), &json!(1)));
    site.exits(4, &format!("{sync} --yes --read-only")).await;
    assert_eq!(site.run("ringmaster export").await, before);

    let first = site.exits(0, &format!("{sync} --yes")).await;
    assert_eq!(first.out, "added     1\nequal     1\nreplaced  1\n");
    let check = site.exits(0, &format!("{sync} --check")).await;
    assert!(check.err.contains("the source lacks 1 key"), "{check:?}");
    site.exits(5, &format!("{sync} --check --delete")).await;
    // `lock` fails if another client changes its key
    let locked = format!("ringmaster lock prod/lock -- {sync} --delete");
    let second = site.exits(0, &format!("{locked} --yes")).await;
    assert!(second.err.contains("1 lock alone"), "{second:?}");
    site.run(&format!("{locked} --check")).await;
    let keys = format!("{name}\nprod/db\nprod/same\nproduction/x\n");
    assert_eq!(site.run("ringmaster list").await, keys);

    let contexts = "ringmaster get prod/db prod/same -o json | grep context";
    let versions = site.run(contexts).await;
    let again = site
        .exits(0, &format!("{sync} --delete --yes -o json"))
        .await;
    let again = again.json();
    assert_eq!(again["equal"], 3);
    assert_eq!(site.run(contexts).await, versions);

    site.write("files/lock", "1");
    for (flag, code) in [("--check", 5), ("", 1), ("--yes", 1)] {
        let blocked = site.exits(code, &format!("{locked} {flag}")).await;
        assert!(blocked.err.contains("cannot replace a lock"), "{blocked:?}");
    }
    let copy =
        "ringmaster lock prod/lock -- ringmaster sync --prefix copy: --from-prefix prod/ --yes";
    assert!(site.run(copy).await.starts_with("added     3\n"));
    site.run("ringmaster del --prefix copy: --yes").await;

    site.undo(&second).await;
    site.undo(&first).await;
    assert_eq!(site.run("ringmaster export").await, before);
}

#[tokio::test]
async fn an_empty_or_invalid_source_changes_nothing() {
    let limit = [("RINGD_LIMITS_VALUE_BYTES", "4096")];
    let site = Site::of(Cluster::start_with(1, &limit).await);
    site.run("ringmaster put a/kept 1; ringmaster put a/b/kept 1")
        .await;
    let before = site.run("ringmaster export").await;
    let sync = "ringmaster sync --delete --yes --prefix";
    // each directory has a valid file that is read first
    for (n, (fault, why)) in [
        ("rm 0; mkdir .git empty; echo 1 > .git/HEAD", "has no files"),
        (
            r#"echo '{"a": 1,}' > db.json"#,
            "db.json\": it is not valid JSON: trailing comma",
        ),
        ("touch db.json", "db.json\": it is not valid JSON: EOF"),
        (
            "echo 'a: 1' > .ours; echo 'a: 2' > .theirs; git merge-file -p .ours /dev/null .theirs > db.yaml || true",
            "db.yaml\": it has a merge conflict at line 1",
        ),
        ("echo 1 | tee db db.json", "db.json\" give the same key"),
        (
            r"echo 1 | tee $'e\xcc\x81' $'\xc3\xa9'",
            "give the same key",
        ),
        (r"echo 1 > $'caf\xe9'", "caf\\xE9\": its name is not UTF-8"),
        ("ln -s a b; ln -s b a", "cannot follow the symlink"),
        ("mkdir d; ln -s .. d/up", "up\": the symlink forms a loop"),
        ("ln -s gone db", "db\": cannot follow the symlink"),
        (
            "echo 1 > ../outside; ln -s ../outside db",
            "leaves the directory",
        ),
        (
            "mkdir .git; echo 1 > .git/config; ln -s .git/config db",
            "which is hidden",
        ),
        ("mkfifo pipe", "pipe\": it is neither"),
        (r"printf '\xff\xfea\0' > wide", "wide\": it is UTF-16"),
        ("seq 2000 > large", "large\": the value has"),
        ("truncate -s 1G huge", "huge\": it is larger than 16 MiB"),
        (
            "d=$(printf '%0250d/' 1 2 3 4 5); mkdir -p $d; touch $d/k",
            "a key needs",
        ),
        (
            "ringmaster lock k -- ringmaster get k > held",
            "would be a lock",
        ),
        ("rm -r $PWD", "No such file"),
    ]
    .into_iter()
    .enumerate()
    {
        site.write(&format!("{n}/0"), "1");
        let script = format!("(cd {n}; {fault}); {sync} a/ --from-dir {n}");
        let refused = site.exits(4, &script).await;
        assert!(refused.err.contains(why), "{fault}: {refused:?}");
    }
    // root reads a file of any mode, unless it drops its capabilities
    site.write("closed/secret", "1");
    let unreadable = format!(
        "chmod 0 closed/secret; ((EUID)) || drop='setpriv --bounding-set=-all --inh-caps=-all'
         $drop {sync} a/ --from-dir closed"
    );
    let refused = site.exits(4, &unreadable).await;
    assert!(
        refused.err.contains("secret\": Permission denied"),
        "{refused:?}"
    );

    let port = endpoints(&site.cluster)[0].replace("localhost", "127.0.0.1");
    site.write(
        "config.toml",
        format!("[clusters.twin]\nendpoints = ['{port}']"),
    );
    for (arguments, code, why) in [
        ("a --from-dir 0", 2, "must end with"),
        ("'' --from-dir 0", 2, "must end with"),
        ("b/ --from-prefix a", 2, "must end with"),
        ("a/ --from-cluster unknown", 2, "known are twin"),
        ("a/ --from-prefix none/", 4, "has no keys"),
        ("a/b/ --from-prefix a/", 4, "overlap"),
        ("a/ --from-prefix a/b/", 4, "overlap"),
        ("a/b/ --from-prefix a/ --from-cluster twin", 4, "overlap"),
        ("a/ --from-cluster twin", 4, "overlap"),
    ] {
        let script =
            format!("RINGMASTER_CONFIG=config.toml {sync} {arguments} -e $RINGMASTER_ENDPOINTS");
        let refused = site.exits(code, &script).await;
        assert!(refused.err.contains(why), "{arguments}: {refused:?}");
    }
    let only_a_lock = format!("ringmaster lock l/k -- {sync} a/ --from-prefix l/");
    site.exits(4, &only_a_lock).await;
    assert_eq!(site.run("ringmaster export").await, before);
}

#[tokio::test]
async fn files_give_their_keys_once() {
    let site = Site::start(1).await;
    // as Kubernetes mounts a ConfigMap
    site.write("map/..2027_01_31/db.json", "\u{feff}{\"v\": 1.10}\r\n");
    site.write("map/..2027_01_31/tls/cafe\u{301}", "secret\r\n");
    site.link("map/..data", "..2027_01_31");
    site.link("map/db.json", "..data/db.json");
    site.link("map/tls", "..data/tls");
    // 0.10.0 may have left an undo backup there
    site.run("ringmaster put old 1; ringmaster export > in; ringmaster put old 2; ringmaster import in --overwrite --yes --undo-dir map; ringmaster del old").await;
    let sync = "cd map; ringmaster sync --from-dir . --yes --prefix";
    site.run(&format!("{sync} a/")).await;
    site.run(&format!("{sync} b/ --raw; ls -d undo-*")).await;
    let expected = "a/db\t{\"v\":1.10}\na/tls/caf\u{e9}\t\"secret\"\n\
                    b/db.json\t\"\u{feff}{\\\"v\\\": 1.10}\\r\\n\"\nb/tls/cafe\u{301}\t\"secret\\r\\n\"\n";
    assert_eq!(site.run("ringmaster list --values").await, expected);

    site.write("app/version", "1.10\n");
    let plan = site
        .exits(0, "ringmaster sync --prefix c/ --from-dir app")
        .await;
    assert!(
        plan.err.contains("version\": 1.10 is stored as a number"),
        "{plan:?}"
    );
}

#[tokio::test]
async fn list_prints_and_searches_values() {
    let site = Site::start(1).await;
    site.import([
        json!({"key": "a/bytes", "base64": "/2RiLTE="}),
        json!({"key": "a/hash", "value": {"host": "db-1"}, "type": "hash"}),
        json!({"key": "a/other", "value": "DB-1\u{9b}\n"}),
        json!({"key": "a/siblings", "siblings": [{"value": 1}, {"value": "db-1"}]}),
        json!({"key": "b\tdb-1", "value": 1}),
    ])
    .await;
    site.run(r#"ringmaster put c '["caf\u00e9"]'"#).await;
    for (flags, expected) in [
        ("--contains db-1", "a/bytes\na/hash\na/siblings\n"),
        (
            "--contains db-1 --limit 1 -o json",
            "{\"key\":\"a/bytes\"}\n",
        ),
        ("--contains café", "c\n"),
        (r#"--contains '"host": "db'"#, "a/hash\n"),
        ("--contains none", ""),
        ("a/b --values", "a/bytes\t{\"base64\":\"/2RiLTE=\"}\n"),
        ("a/o --values", "a/other\t\"DB-1\\u009b\\n\"\n"),
        ("b --values", "\"b\\tdb-1\"\t1\n"),
        (
            "a/s --values --contains db | sort",
            "a/siblings\t\"db-1\"\na/siblings\t1\n",
        ),
    ] {
        let listed = site.run(&format!("ringmaster list {flags}")).await;
        assert_eq!(listed, expected, "{flags}");
    }
    let export = site.run("ringmaster export a/").await;
    assert_eq!(
        site.run("ringmaster list a/ --values -o json").await,
        export
    );
    site.exits(2, "ringmaster list --contains ''").await;
}

#[tokio::test]
async fn each_cluster_gets_only_its_own_token() {
    // both accept the same tokens, so a token that reached the source would open it
    let files = AccessFiles::create(1);
    files.add_token("deploy", &["--write", "config/"]);
    files.add_token("drift", &["--read", "config/"]);
    let (source, destination) = tokio::join!(
        Cluster::start_secure(1, &files),
        Cluster::start_secure(1, &files)
    );
    let path = |name: &str| text(&files.path(name)).to_owned();
    let (config, ca) = (path("config.toml"), path("certs/ca.crt"));
    let (from, to) = (endpoints(&source), endpoints(&destination));
    let reach = format!("endpoints = {from:?}\nca_file = {ca:?}");
    let clusters = format!(
        "[clusters.anonymous]\n{reach}\n[clusters.test]\n{reach}\ntoken_file = 'drift.token'\nread_only = true"
    );
    fs::write(&config, clusters).expect("written");
    let (deploy, drift) = (path("deploy.token"), path("drift.token"));
    let access = |token| ["--config", &config, "--ca-file", &ca, "--token-file", token];
    succeeds(
        &from,
        &[&["put", "config/k", "1"][..], &access(&deploy)].concat(),
    )
    .await;
    let exits = async |code, token, arguments: &str| {
        let line = format!("sync --prefix config/ --delete --from-cluster {arguments}");
        let words: Vec<&str> = line.split(' ').chain(access(token)).collect();
        let ended = ringmaster(&to, &words).await;
        assert_eq!(ended.code, Some(code), "{arguments}: {ended:?}");
        ended.err
    };
    let anonymous = exits(1, &deploy, "anonymous --yes").await;
    assert!(anonymous.contains("cannot read the source"), "{anonymous}");
    exits(5, &drift, "test --check --diff").await;
    for arguments in ["test", "test --yes"] {
        let refused = exits(4, &drift, arguments).await;
        assert!(refused.contains("lacks write access"), "{refused}");
    }

    // the dashboard passes its config file on, and needs no more than the permission to write
    let flags = [&["-e", &to[0]][..], &access(&deploy)].concat();
    let mut console = Terminal::spawn(&binaries().ringmaster, &flags, ROWS, COLUMNS);
    console.wait_for("the token", GENEROUS, |screen| {
        is_well(screen, 1) && dashboard::footer(screen).contains("RW config/")
    });
    console.press(":sync --prefix config/ --from-cluster test\r");
    console.wait_for("the plan", GENEROUS, |screen| {
        screen.contains("add      config/k") && screen.contains("apply it")
    });
    exits(5, &drift, "test --check").await;
    console.press("\r");
    dashboard::types_what_is_asked(&mut console);
    console.wait_for("the result", GENEROUS, |screen| {
        screen.contains("added     1") && screen.contains("Enter close")
    });
    console.press("\r");
    quits(&mut console);
    exits(0, &drift, "test --check").await;
}
