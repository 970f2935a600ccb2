//! The recipes that copy configuration: a deploy job, several settings at once, and a standby cluster.

use std::{fs, path::Path};

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use test_support::{
    access::AccessFiles,
    cluster::Cluster,
    command::{Ended, bash, endpoints, wait},
    markdown::blocks_in,
    program::Program,
    wait::{GENEROUS, eventually, holds, same},
};

const SYNC: &str = include_str!("../../../docs/using/sync.md");
const RECIPES: &str = include_str!("../../../docs/using/recipes.md");
const BACKUP: &str = include_str!("../../../docs/operations/backup.md");

/// Runs a script in `dir`, with the variables of the file `environment` in it.
async fn exits(code: i32, cluster: &Cluster, dir: &Path, script: &str) -> Ended {
    let mut shell = bash(cluster, script);
    shell
        .current_dir(dir)
        .env("BASH_ENV", dir.join("environment"));
    let ended = wait(shell.spawn().expect("bash starts")).await;
    assert_eq!(ended.code, Some(code), "{script}: {ended:?}");
    ended
}

fn time_of(field: &Value) -> Option<Timestamp> {
    field.as_str()?.parse().ok()
}

#[tokio::test]
async fn a_deploy_job_runs_in_a_checkout_and_is_reverted() {
    let files = AccessFiles::create(1);
    let tokens = blocks_in(SYNC, "Deploy from Git")[0];
    for line in tokens.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        files.add_token(words[3], &words[4..6]);
    }
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "config/");
    cluster.form_secure(1, &files).await;
    let dir = files.path("");
    let environment =
        "export RINGMASTER_CA_FILE=$PWD/certs/ca.crt RINGMASTER_TOKEN_FILE=$PWD/admin.token
        export DEPLOY_TOKEN=$(cat deploy.token) GIT_{AUTHOR,COMMITTER}_{NAME,EMAIL}=test";
    fs::write(dir.join("environment"), environment).expect("written");
    let run = async |code, script: &str| exits(code, &cluster, &dir, script).await;
    let repository = r#"set -e; git init -q origin; mkdir -p origin/config/mail; cd origin
        echo '{"pool": 20}' > config/db.json; printf 'a: 1\nb: 2\n' > config/mail/rules.yaml
        git add .; git commit -qm Configure; git clone -q -c core.autocrlf=true . ../checkout
        ringmaster put config/db 10; ringmaster put config/old true"#;
    run(0, repository).await;
    let values = async || run(0, "ringmaster list --values").await.out;
    let before = values().await;
    eventually(
        "a series can be told from its pause",
        GENEROUS,
        async || {
            let found = run(0, "ringmaster history config/db -o json").await.json();
            let times = time_of(&found["read_at"]).zip(time_of(&found["complete_since"]));
            let age = times.map(|(now, since)| now.duration_since(since).as_millis());
            holds(age > Some(2_100), &found)
        },
    )
    .await;

    let check = blocks_in(SYNC, "Detect drift")[0];
    let check = format!("RINGMASTER_TOKEN_FILE=$PWD/drift.token; cd checkout; {check}");
    run(5, &check).await;
    let job = blocks_in(SYNC, "Deploy from Git")[1];
    run(
        0,
        &format!("unset RINGMASTER_TOKEN_FILE; cd checkout; {job}"),
    )
    .await;
    let deployed = "config/db\t{\"pool\":20}\nconfig/mail/rules.yaml\t\"a: 1\\nb: 2\\n\"\n";
    assert_eq!(values().await, deployed);
    run(0, &check).await;

    let [history, revert] = blocks_in(SYNC, "Undo")[0].lines().collect::<Vec<_>>()[..] else {
        panic!("two commands")
    };
    eventually("the history has the token", GENEROUS, async || {
        let listed = run(0, history).await.out;
        same("changes", &listed.matches(" deploy ").count(), &3)
    })
    .await;
    let found = run(0, &format!("{history} -o json")).await.json();
    // the revert refuses a client that may still be writing
    eventually("the series has ended", GENEROUS, async || {
        let attempt = run(0, &format!("{revert}\necho exit $?")).await;
        holds(attempt.out.ends_with("exit 0\n"), attempt.err)
    })
    .await;
    // a stalled machine splits the deploy into several series
    let times = [0, 1, 2].map(|n| time_of(&found["changes"][n]["at"]).expect("a time"));
    for pair in times.windows(2) {
        if pair[0].duration_since(pair[1]) > SignedDuration::from_secs(2) {
            run(0, &format!("{revert} --series {}", pair[1])).await;
        }
    }
    assert_eq!(values().await, before);
}

#[tokio::test]
async fn readers_get_all_settings_of_one_version() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("a directory");
    let [publish, reader] = blocks_in(RECIPES, "Change several settings at once")[..] else {
        panic!("two blocks")
    };
    let run = async |code, script: &str| {
        exits(
            code,
            &cluster,
            dir.path(),
            &format!("set -o pipefail\n{publish}\n{script}"),
        )
        .await
    };
    let has_read = async |number: u64| {
        eventually("the reader has the version", GENEROUS, async || {
            let lines = fs::read_to_string(dir.path().join("settings.jsonl"))?;
            let value = |line| serde_json::from_str::<Value>(line).expect("JSON")["value"].clone();
            let values: Vec<Value> = lines.lines().map(value).collect();
            assert!(values.len() == 2 && values[0] == values[1], "{lines}");
            same("the version", &values[0], &Value::from(number))
        })
        .await;
    };
    let mut shell = bash(&cluster, reader);
    let shell = shell.current_dir(&dir).as_std_mut();
    let _reader = Program::start_group(shell, &dir.path().join("reader.log"));
    for number in 1..=2 {
        run(
            0,
            &format!("mkdir -p new; echo {number} | tee new/host new/port; publish new"),
        )
        .await;
        has_read(number).await;
    }
    let pointer = async || run(0, "ringmaster get settings/current").await.out;
    let second = pointer().await;
    run(4, "echo 3 > new/host; echo { > new/port.json; publish new").await;
    assert_eq!(pointer().await, second);

    // another writer switches the pointer while this one writes its version
    let overtaken = r#"rm new/port.json; ringmaster() {
            [[ $1 != sync ]] || command ringmaster put settings/current "$(command ringmaster get settings/current)"
            command ringmaster "$@"
        }; publish new"#;
    run(4, overtaken).await;
    assert_eq!(pointer().await, second);
    has_read(2).await;
}

#[tokio::test]
async fn a_standby_follows_its_cluster_but_not_into_a_loss() {
    let (mut main, standby) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let dir = tempfile::tempdir().expect("a directory");
    let config = format!(
        "[clusters.main]\nendpoints = {:?}\n[clusters.standby]\nendpoints = {:?}",
        endpoints(&main),
        endpoints(&standby)
    );
    fs::write(dir.path().join("config.toml"), config).expect("written");
    let environment = "export RINGMASTER_CONFIG=config.toml BACKUP_DIR=backups";
    fs::write(dir.path().join("environment"), environment).expect("written");
    let run = async |code, script: &str| exits(code, &standby, dir.path(), script).await;
    let on_main = async |commands: &str| {
        let script = format!("set -e; r() {{ ringmaster --cluster main \"$@\"; }}; {commands}");
        run(0, &script).await
    };
    let values = async || run(0, "ringmaster list --values").await.out;
    let recipe = blocks_in(BACKUP, "A standby cluster in a second site")[0];

    on_main("for key in a b c d; do r put $key 1; done").await;
    run(0, recipe).await;
    run(0, "touch -d '9 days ago' backups/undo-*").await;
    on_main("r put a 2; r del b").await;
    run(0, recipe).await;
    let copied = "a\t2\nc\t1\nd\t1\n";
    assert_eq!(values().await, copied);
    assert_eq!(run(0, "ls -d backups/undo-* | wc -l").await.out, "1\n");

    on_main("r del a c").await;
    // the second run must not take the small backup of the first for normal
    for _ in 0..2 {
        run(1, recipe).await;
    }
    main.nodes[0].kill9();
    run(3, recipe).await;
    assert_eq!(values().await, copied);
}
