//! `sync --exclude`: an excluded key is neither written, deleted nor reported as drift.

use std::collections::BTreeSet;

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;
use test_support::markdown::blocks_in;

use super::Site;

const PAGE: &str = include_str!("../../../../docs/using/sync.md");

#[tokio::test]
async fn excluded_files_are_not_read_and_excluded_keys_stay() {
    let site = Site::start(1).await;
    let old = ["README.md", "docs/a", "local", "old", "app/local"];
    site.import(old.map(|name| json!({"key": format!("config/{name}"), "value": 0})))
        .await;
    site.run("ringmaster put config/session 0 --ttl 1h").await;
    site.write("config/db.json", "1");
    site.write("config/db.json~", b"\xff\xfe");
    site.write("config/README.md", "new");
    site.write("config/app/NOTES.md", "new");
    site.write("config/app/local.json", "{invalid");
    site.link("config/docs", "/nowhere");

    let manual = blocks_in(PAGE, "Exclude files")[0].trim();
    let sync = format!("{manual} --exclude docs --exclude local.json");
    let plan = site.exits(0, &sync).await;
    let changes = "add      config/db\ndelete   config/old\nequal    0\n";
    assert_eq!(plan.out, changes);
    let done = site.exits(0, &format!("{sync} --yes")).await;
    for ended in [plan, done] {
        let warning = "1 key with a TTL alone";
        assert!(ended.err.contains(warning), "{ended:?}");
    }
    let kept = "config/README.md\t0\nconfig/app/local\t0\nconfig/db\t1\nconfig/docs/a\t0\nconfig/local\t0\n";
    site.run("ringmaster del config/session").await;
    assert_eq!(site.run("ringmaster list --values").await, kept);
    for check in [sync.clone(), sync.replace("--delete", "")] {
        let ended = site.exits(0, &format!("{check} --check")).await;
        assert_eq!((&*ended.out, &*ended.err), ("equal    1\n", ""));
    }

    for (dir, pattern) in [
        ("./config", "config/db.json"),
        ("config", "./config/db.json"),
        ("$PWD/config/", "config/db"),
        ("config", "$PWD/config/db"),
    ] {
        let others = "--exclude '*~' --exclude docs --exclude app";
        let sync = format!("ringmaster sync --prefix other/ --from-dir {dir} {others}");
        let plan = site.run(&format!("{sync} --exclude {pattern}")).await;
        assert_eq!(
            plan, "add      other/README.md\nequal    0\n",
            "{dir} {pattern}"
        );
    }

    site.run("ringmaster put app:session:1 0; ringmaster put app:a:tmp 0")
        .await;
    site.write("flat/x", "1");
    let sync = "ringmaster sync --prefix app: --from-dir flat --delete --exclude tmp";
    for pattern in ["app:session:", "session:", "session", "'session:*'"] {
        let plan = site.run(&format!("{sync} --exclude {pattern}")).await;
        assert_eq!(plan, "add      app:x\nequal    0\n", "{pattern}");
    }
    let copy = "ringmaster sync --prefix copy/ --from-prefix config/ --exclude 'app/*.json'";
    let left_out =
        "leaves out 1 key whose name with .json matches a pattern, such as config/app/local";
    assert!(site.exits(0, copy).await.err.contains(left_out));

    site.run("ringmaster put prod/local 5; ringmaster put prod/own 5")
        .await;
    let promote = "ringmaster sync --prefix prod/ --from-prefix config/ --delete --yes";
    site.exits(4, &format!("{promote} --exclude '*'")).await;
    site.exits(2, &format!("{promote} --exclude ''")).await;
    let patterns = "--exclude local --exclude prod/own --exclude docs/ --exclude '*.md'";
    site.run(&format!("{promote} {patterns}")).await;
    assert_eq!(
        site.run("ringmaster list prod/ --values").await,
        "prod/db\t1\nprod/local\t5\nprod/own\t5\n"
    );
}

fn path(rng: &mut StdRng, folders: &[&str], names: &[&str]) -> String {
    let mut path = String::new();
    for _ in 0..rng.random_range(0..3) {
        path.extend([*folders.choose(rng).expect("some"), "/"]);
    }
    path + names.choose(rng).expect("some")
}

#[tokio::test]
async fn patterns_exclude_the_files_that_git_ignores() {
    let site = Site::start(1).await;
    let rng = &mut StdRng::seed_from_u64(1);
    let names = ["a.md", "b.txt", "a1", "#x#", "x y", "x~", "!n", "é"];
    let files = (0..60).map(|_| path(rng, &["d", "e", "d.md"], &names));
    let files: BTreeSet<String> = files.chain(["kept".to_owned()]).collect();
    for file in &files {
        site.write(&format!("tree/{file}"), "1");
    }
    site.write("files", Vec::from_iter(files.clone()).join("\0"));
    site.run("git init -q tree").await;

    // a leading `*/` would also match the prefix, in the whole key
    let folders = ["d", "e", "d/*", "**", "d*"];
    let ends = r"d|e/|d/|*.md|*.md/|*|**|*/|a?|a[0-9]|a[[:digit:]]|[!a]*|[^ab]*|\#*|x\ y|x y |*~|\!n|é|b.txt";
    let ends: Vec<&str> = ends.split('|').collect();
    let mut outcomes = BTreeSet::new();
    for _ in 0..60 {
        let mut patterns = Vec::new();
        for _ in 0..rng.random_range(1..4) {
            let start = *["", "", "", "/", "!", "!/"].choose(rng).expect("some");
            patterns.push(format!("{start}{}", path(rng, &folders, &ends)));
        }
        // a source without files is refused
        patterns.push("!/kept".to_owned());
        site.write("tree/.gitignore", patterns.join("\n"));
        let git = "git -C tree -c core.excludesFile= check-ignore -z --stdin < files || [ $? = 1 ]";
        let ignored = site.run(git).await;
        let mut expected = files.clone();
        expected.retain(|file| ignored.split('\0').all(|other| other != file));

        let flags = patterns.iter().map(|line| format!(" --exclude '{line}'"));
        let flags: String = flags.collect::<Vec<_>>().concat();
        let sync = format!("cd tree; ringmaster sync --prefix c/ --from-dir . {flags}");
        let plan = site.run(&sync).await;
        let added = plan.lines().filter_map(|line| line.split_once(" c/"));
        let added: BTreeSet<String> = added.map(|(_, file)| file.to_owned()).collect();
        assert_eq!(added, expected, "{patterns:?}");
        outcomes.insert(added);
    }
    assert!(outcomes.len() > 20, "the patterns rarely match");
}
