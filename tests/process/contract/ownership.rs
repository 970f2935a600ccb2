//! Root and the data directory of a service: its files there belong to the service's user, and it checks as that user.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, chown},
    path::Path,
};

use test_support::{
    access::AccessFiles,
    binaries::binaries,
    cluster::Cluster,
    port::free_port,
    process::{self, require_root},
};

const SERVICE: u32 = 61235;

/// The exit code and the output of `ringd` as root.
fn ringd(data: &Path, flags: &[&str]) -> (Option<i32>, String) {
    let output = process::command("timeout")
        .arg("60")
        .arg(&binaries().ringd)
        .args(["--node-id=node-1", &format!("--port={}", free_port())])
        .arg(format!("--data-dir={}", data.display()))
        .args(flags)
        .output()
        .expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into())
}

fn give_to_service(dir: &Path) {
    let mut give = process::command("chown");
    give.args(["-R", &format!("{SERVICE}:{SERVICE}")]).arg(dir);
    assert!(give.status().expect("it runs").success());
}

fn listing(dir: &Path) -> Vec<u8> {
    let mut find = process::command("find");
    find.arg(dir).args(["-printf", "%p %u %m %s %C@\n"]);
    find.output().expect("it runs").stdout
}

/// As in a container that runs as root on a new volume. Only root may read the secrets.
#[tokio::test]
#[ignore = "needs root"]
async fn root_starts_in_the_new_directory_of_another_user_and_creates_files_as_that_user() {
    require_root();
    let files = AccessFiles::create(1);
    let mut cluster = Cluster::start_secure(1, &files).await;
    assert!(cluster.nodes[0].stop().await.success());
    let (data, config) = (cluster.data_dir(0), files.path("ringd.toml"));
    fs::remove_dir_all(&data).expect("removed");
    fs::create_dir(&data).expect("created");
    give_to_service(&data);
    fs::write(&config, files.settings(1)).expect("written");
    let flag = format!("--config={}", config.display());
    let keyring = format!("--gossip-keyring-file={}", files.path("keyring").display());
    let check_passes = || {
        let (code, text) = ringd(&data, &["--check", &flag, &keyring]);
        let warns = text.contains("warning: a start as user 61235 would fail");
        assert!(code == Some(0) && warns, "{text}");
    };
    for _ in 0..2 {
        check_passes();
        cluster.run(0, &[]).await;
        check_passes();
        cluster.api(0).restart().await;
        assert!(cluster.nodes[0].stop().await.success());
        let mut find = process::command("find");
        find.arg(&data).args(["!", "-uid", &SERVICE.to_string()]);
        let of_others = find.output().expect("it runs").stdout;
        assert_eq!(String::from_utf8_lossy(&of_others), "");
    }
}

#[tokio::test]
async fn other_users_cannot_read_a_new_store_or_token() {
    let mode = |path: &Path| path.metadata().expect("it exists").permissions().mode() & 0o777;
    let mut cluster = Cluster::empty();
    cluster.prepare(2);
    let (new, prepared) = (cluster.data_dir(0), cluster.data_dir(1));
    fs::create_dir_all(&prepared).expect("created");
    fs::set_permissions(&prepared, Permissions::from_mode(0o755)).expect("set");
    for index in 0..2 {
        let umask = ["sh", "-c", r#"umask 022; exec "$@""#, "sh"];
        cluster.nodes[index].add_wrapper(umask.map(String::from).into());
        cluster.run(index, &[]).await;
        cluster.nodes[index].serves().await;
    }
    let modes = [&new, &prepared, &prepared.join("store")].map(|path| mode(path));
    assert_eq!(modes, [0o700, 0o755, 0o750]);

    let dir = tempfile::tempdir().expect("a temporary directory");
    let create = r#"umask 022; "$0" token create shop --write shop: --file tokens.toml >token"#;
    let mut shell = process::command("sh");
    shell.args(["-c", create]).arg(&binaries().ringmaster);
    let output = shell.current_dir(&dir).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(mode(&dir.path().join("token")), 0o600);
}

#[test]
fn the_check_refuses_what_the_start_refuses() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let link = dir.path().join("link");
    std::os::unix::fs::symlink("missing/disk", &link).expect("linked");
    for (data, flag) in [(&link, "--zone=a"), (&dir.path().join("data"), "--adopt")] {
        for flags in [&["--check", flag][..], &[flag]] {
            let (code, text) = ringd(data, flags);
            assert_eq!(code, Some(2), "{flags:?}: {text}");
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn root_checks_every_file_as_the_user_of_the_data_directory() {
    require_root();
    let files = AccessFiles::create(1);
    let mut cluster = Cluster::start_secure(1, &files).await;
    assert!(cluster.nodes[0].stop().await.success());
    let (data, config) = (cluster.data_dir(0), files.path("ringd.toml"));
    fs::write(&config, files.settings(1)).expect("written");
    give_to_service(data.ancestors().nth(2).expect("the cluster's directory"));
    give_to_service(&files.path(""));
    let flag = format!("--config={}", config.display());
    let keyring = format!("--gossip-keyring-file={}", files.path("keyring").display());
    let check = || ringd(&data, &["--check", &flag, &keyring]);

    // the store needs no rights to a foreign file
    fs::write(data.join("store/notes"), "").expect("written");
    let before = listing(&data);
    let (code, text) = check();
    assert!(
        code == Some(0) && text.contains("can start as user 61235"),
        "{text}"
    );
    assert_eq!(listing(&data), before);

    let own = [
        "identity.json",
        "lock",
        "store/log",
        "store/checkpoint",
        "store/table/db",
    ];
    let mut needed = own.map(|name| data.join(name)).to_vec();
    for (name, value) in files.environment(1) {
        let path = Path::new(&value);
        if name == "RINGD_TLS_DIR" {
            needed.extend(["tls.crt", "tls.key", "ca.crt"].map(|name| path.join(name)));
        } else if path.is_file() {
            needed.push(path.to_owned());
        }
    }
    needed.push(config.clone());
    assert_eq!(needed.len(), 11, "{needed:?}");
    for file in needed {
        let mode = fs::metadata(&file).expect("there").permissions();
        chown(&file, Some(0), Some(0)).expect("given");
        fs::set_permissions(&file, Permissions::from_mode(0o700)).expect("set");
        let (code, text) = check();
        let named = format!(
            "{} belongs to user 0 (root) and group 0 (root), with mode 0700",
            file.display()
        );
        assert!(code != Some(0) && text.contains(&named), "{named}: {text}");
        assert!(!text.contains("can start"), "{text}");
        chown(&file, Some(SERVICE), Some(SERVICE)).expect("given");
        fs::set_permissions(&file, mode).expect("set");
    }

    // a start by root has the same permissions, so a link of the service reaches no file of root
    let of_root = tempfile::NamedTempFile::new().expect("a file");
    fs::remove_file(data.join("lock")).expect("removed");
    std::os::unix::fs::symlink(&of_root, data.join("lock")).expect("linked");
    let (code, text) = ringd(&data, &[&flag, &keyring]);
    assert!(matches!(code, Some(1 | 2)), "{code:?}: {text}");
    assert_eq!(fs::read(&of_root).expect("readable"), b"");
}

/// As in a container that runs as root, on a volume of the host's user.
#[tokio::test]
#[ignore = "needs root"]
async fn a_node_that_ran_as_root_goes_on_in_a_directory_of_another_user() {
    require_root();
    let mut cluster = Cluster::start(1).await;
    assert!(cluster.nodes[0].stop().await.success());
    let data = cluster.data_dir(0);
    chown(&data, Some(SERVICE), Some(SERVICE)).expect("given");
    let (code, text) = ringd(&data, &["--check"]);
    assert!(
        code == Some(0) && text.contains("warning: a start as user 61235 would fail"),
        "{text}"
    );
    cluster.run(0, &[]).await;
    cluster.api(0).restart().await;
}
