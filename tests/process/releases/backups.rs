//! No release turns a value that expires into one that stays.

use std::{fs, time::Duration};

use ringmaster_client::Client;
use test_support::{
    binaries::Binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster, spawn_with, succeeds, wait},
    released::{Release, V0_2_0},
    with_releases_before_0_3_0,
};

with_releases_before_0_3_0!(its_nodes_get_no_value_that_expires);

async fn its_nodes_get_no_value_that_expires(_: Release, programs: &Binaries) {
    let mut cluster = Cluster::empty();
    cluster.set_program(&programs.ringd);
    cluster.form(1).await;
    let all = endpoints(&cluster);
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("keys.jsonl").display().to_string();
    let write = |year: u16| {
        let expiring = format!(r#"{{"key":"s","value":1,"expires_at":"{year}-01-01T00:00:00Z"}}"#);
        let lasting = format!(r#"{{"key":"k{year}","value":1}}"#);
        fs::write(&file, format!("{lasting}\n{expiring}")).expect("written");
    };

    write(2999);
    let refused = ringmaster(&all, &["import", &file, "--yes"]).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(refused.err.contains("--skip-expiring"), "{refused:?}");
    assert_eq!(ringmaster(&all, &["get", "k2999"]).await.code, Some(1));
    let done = succeeds(&all, &["import", &file, "--skip-expiring", "--yes"]).await;
    assert_eq!(done.out, "added     1\nequal     0\nskipped   1\n");

    write(2021);
    let done = succeeds(&all, &["import", &file, "--yes"]).await;
    assert_eq!(done.out, "added     1\nequal     0\nexpired   1\n");
    assert_eq!(ringmaster(&all, &["get", "s"]).await.code, Some(1));
}

/// The consoles of 0.1.0 have no backups.
#[tokio::test]
#[ignore = "needs the released binaries"]
async fn earlier_release_the_console_of_0_2_0_refuses_files_with_deadlines() {
    let programs = V0_2_0.programs();
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let old = async |args: &[&str]| wait(spawn_with(&programs.ringmaster, &all, args, &[])).await;
    let client = Client::new(&all).expect("a client");
    client.put("a", &1).await.expect("written");
    let session = client.put("session", &1).ttl(Duration::from_secs(3_600));
    session.await.expect("written");
    let dir = tempfile::tempdir().expect("temp dir");
    let [own, new, export] =
        ["own", "new", "export"].map(|name| dir.path().join(name).display().to_string());
    succeeds(&all, &["backup", &new]).await;
    fs::write(&export, succeeds(&all, &["export"]).await.out).expect("written");
    assert_eq!(old(&["backup", &own]).await.code, Some(0));
    succeeds(&all, &["del", "a", "session"]).await;

    for (verb, file, why) in [
        ("restore", &new, "use a newer ringmaster"),
        ("import", &export, "unknown field `expires_at`"),
    ] {
        let refused = old(&[verb, file, "--yes"]).await;
        assert_eq!(refused.code, Some(1), "{refused:?}");
        assert!(refused.err.contains(why), "{refused:?}");
        assert_eq!(succeeds(&all, &["list"]).await.out, "");
    }
    succeeds(&all, &["restore", &own, "--yes"]).await;
    assert_eq!(succeeds(&all, &["list"]).await.out, "a\n");
}
