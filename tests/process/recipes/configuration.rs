//! The recipes that copy configuration: a deploy job, several settings at once, and a standby cluster.

use std::{fs, path::Path};

use serde_json::Value;
use test_support::{
    access::AccessFiles,
    cluster::Cluster,
    command::{Ended, bash, endpoints, wait},
    markdown::blocks_in,
    program::Program,
    wait::{GENEROUS, eventually, same},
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

#[tokio::test]
async fn a_deploy_job_runs_in_a_checkout_and_is_reverted() {
    let files = AccessFiles::create(1);
    let tokens = blocks_in(SYNC, "Deploy from Git")[0];
    for line in tokens.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        files.add_token(words[3], &words[4..6]);
    }
    let mut cluster = Cluster::empty();
    cluster.form_secure(1, &files).await;
    let dir = files.path("");
    let environment =
        "export RINGMASTER_CA_FILE=$PWD/certs/ca.crt RINGMASTER_TOKEN_FILE=$PWD/admin.token
        export CI_PIPELINE_ID=4711 DEPLOY_TOKEN=$(cat deploy.token) GIT_{AUTHOR,COMMITTER}_{NAME,EMAIL}=test";
    fs::write(dir.join("environment"), environment).expect("written");
    let run = async |code, script: &str| exits(code, &cluster, &dir, script).await;
    let repository = r#"set -e; git init -q origin; mkdir -p origin/config/mail; cd origin
        echo '{"pool": 20}' > config/db.json; printf 'a: 1\nb: 2\n' > config/mail/rules.yaml
        git add .; git commit -qm Configure; git clone -q -c core.autocrlf=true . ../checkout
        ringmaster put config/db 10; ringmaster put config/old true"#;
    run(0, repository).await;
    let values = async || run(0, "ringmaster list --values").await.out;
    let before = values().await;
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

    for _ in 0..2 {
        run(0, blocks_in(SYNC, "Undo")[0]).await;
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
    let mut shell = bash(&cluster, reader);
    let shell = shell.current_dir(&dir).as_std_mut();
    let _reader = Program::start_group(shell, &dir.path().join("reader.log"));
    for number in 1..=3 {
        let script = format!(
            "mkdir -p settings; echo {number} | tee settings/host settings/port; {publish}"
        );
        exits(0, &cluster, dir.path(), &script).await;
        eventually("the reader has the version", GENEROUS, async || {
            let lines = fs::read_to_string(dir.path().join("settings.jsonl"))?;
            let value = |line| serde_json::from_str::<Value>(line).expect("JSON")["value"].clone();
            let values: Vec<Value> = lines.lines().map(value).collect();
            assert!(
                values.is_empty() || (values.len() == 2 && values[0] == values[1]),
                "{lines}"
            );
            same("the version", &values.first(), &Some(&Value::from(number)))
        })
        .await;
    }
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
