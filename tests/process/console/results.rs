//! Exit code 0 means that the thing asked for is so, on the cluster that was named.

use test_support::{
    cluster::Cluster,
    command::{self, bash, endpoints, ringmaster, succeeds},
};

use super::history::words;

/// Runs each line in one directory, and expects its exit code and a part of its output.
async fn expect(cluster: &Cluster, lines: &[(&str, i32, &str)]) {
    let dir = tempfile::tempdir().expect("a directory");
    for &(line, code, part) in lines {
        let mut shell = bash(cluster, line);
        shell.current_dir(&dir).env("XDG_CONFIG_HOME", dir.path());
        let ended = command::wait(shell.spawn().expect("bash starts")).await;
        let has_part = ended.out.contains(part) || ended.err.contains(part);
        assert!(ended.code == Some(code) && has_part, "{line}: {ended:?}");
    }
}

#[tokio::test]
async fn a_key_that_was_left_as_it_is_fails_the_command() {
    let cluster = Cluster::start(1).await;
    #[rustfmt::skip]
    let lines = [
        ("ringmaster put k good; ringmaster backup saved; ringmaster put k bad", 0, ""),
        ("ringmaster restore saved --key k", 0, ""),
        ("ringmaster restore saved --key k --yes", 1, "not restored"),
        ("ringmaster restore saved --key k --overwrite --yes && ringmaster get k", 0, "good"),
        ("ringmaster restore saved --key k --yes", 0, ""),
        ("ringmaster del --prefix '*' --yes", 2, "all keys"),
        ("ringmaster del --prefix 'k*' --yes", 2, r#"write "k""#),
        ("ringmaster del k --if-match ''", 2, "--if-match"),
        ("ringmaster lock job -- sh -c 'ringmaster list | ringmaster del --batch -'", 1, "kept the lock"),
        ("ringmaster get k", 1, ""),
    ];
    expect(&cluster, &lines).await;
}

#[tokio::test]
async fn verify_takes_the_backup_of_the_named_cluster() {
    let (cluster, staging) = (Cluster::start(1).await, Cluster::start(1).await);
    let staging = format!("ringmaster -e {}", endpoints(&staging)[0]);
    let first = "ringmaster put a 1; ringmaster put b 1; ringmaster backup shared";
    let lines = [
        (first, 0, ""),
        ("ringmaster -e localhost:1 verify shared", 0, "2 keys"),
        (
            &format!("{staging} put c 1; {staging} backup shared --new-baseline"),
            0,
            "",
        ),
        (
            "ringmaster verify shared -o json | jq -e '.manifest.keys == 2'",
            0,
            "",
        ),
        (
            &format!("{staging} verify shared -o json | jq -e '.manifest.keys == 1'"),
            0,
            "",
        ),
        (
            "ringmaster -e localhost:1 verify shared",
            2,
            "name one backup",
        ),
    ];
    expect(&cluster, &lines).await;
}

#[tokio::test]
async fn a_printed_command_keeps_a_cluster_read_only() {
    let cluster = Cluster::start_with(1, &[("RINGD_HISTORY_PREFIXES", "*")]).await;
    let config = r#"ringmaster put k 1; ringmaster put k 2
        printf '[clusters.prod]\nendpoints = ["%s"]\nread_only = true\n' "$RINGMASTER_ENDPOINTS" > c.toml"#;
    let undo = |flags| {
        format!(
            r#"eval "$(ringmaster {flags} history k 2>&1 | grep '^ *ringmaster revert') --yes""#
        )
    };
    let lines = [
        (config, 0, ""),
        (&undo("--config c.toml --cluster prod"), 4, "read-only"),
        (
            &undo("--read-only -e $RINGMASTER_ENDPOINTS"),
            4,
            "read-only",
        ),
        (&undo(""), 0, ""),
        ("test $(ringmaster get k) = 1", 0, ""),
    ];
    expect(&cluster, &lines).await;
}

#[tokio::test]
async fn keys_stay_with_the_majority_of_a_split_and_an_outage_is_no_absent_key() {
    let mut cluster = Cluster::start(2).await;
    let stray = Cluster::start(1).await;
    let (own, other) = (endpoints(&cluster), endpoints(&stray));
    succeeds(&own, &words("put k right")).await;
    succeeds(&other, &words("put k wrong")).await;
    let all = [other.clone(), own.clone()].concat();
    for line in ["get k", "list --values", "export"] {
        let ended = succeeds(&all, &words(line)).await;
        assert!(ended.out.contains("right"), "{line}: {ended:?}");
    }
    for line in ["put new 1", "del k"] {
        succeeds(&all, &words(line)).await;
        assert_eq!(
            ringmaster(&all[..2], &words(line)).await.code,
            Some(4),
            "{line}"
        );
    }
    assert_eq!(succeeds(&own, &["list"]).await.out, "new\n");
    assert_eq!(succeeds(&other, &["list"]).await.out, "k\n");
    for line in ["status", "quorum"] {
        assert_eq!(ringmaster(&all, &[line]).await.code, Some(1), "{line}");
    }

    for line in ["get k", "get k new"] {
        assert_eq!(ringmaster(&own, &words(line)).await.code, Some(1), "{line}");
    }
    cluster.nodes[1].kill9();
    for line in ["get k", "get k new", "list", "watch k"] {
        let ended = ringmaster(&own[..1], &words(line)).await;
        assert_eq!(ended.code, Some(3), "{line}: {ended:?}");
    }
}

#[tokio::test]
async fn a_history_without_a_quorum_fails() {
    let mut cluster = Cluster::start_with(3, &[("RINGD_HISTORY_PREFIXES", "kept/")]).await;
    let first = &endpoints(&cluster)[..1];
    for (node, code) in [(2, 0), (1, 3)] {
        cluster.nodes[node].kill9();
        for key in ["kept/k", "other"] {
            let ended = ringmaster(first, &["history", key]).await;
            assert_eq!(ended.code, Some(code), "{key}: {ended:?}");
        }
    }
}
