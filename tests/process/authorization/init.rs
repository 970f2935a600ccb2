//! A cluster from the files of `init` and `install`, through the loss of one machine and of all disks.
//!
//! `tests/package/drill` does the same with the packages and systemd.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Stdio,
};

use tempfile::TempDir;
use test_support::{
    binaries::binaries,
    command::{Ended, ringmaster_with, succeeds},
    port::free_port,
    process,
    wait::{GENEROUS, eventually, holds},
};
use tokio::process::Child;

/// The desk, and a root directory for each machine.
struct Site {
    dir: TempDir,
}

impl Site {
    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Gives each of these nodes a new address.
    async fn init(&self, nodes: &[&str]) {
        let at_new_port = |node| format!("{node}=127.0.0.1:{}", free_port());
        let mut args = ["init", "--dir", &self.path("ring")]
            .map(str::to_owned)
            .to_vec();
        args.extend(nodes.iter().map(at_new_port));
        succeeds(&[], &args.iter().map(String::as_str).collect::<Vec<_>>()).await;
    }

    /// The machine of a node, with what the package installs; an existing one stays as it is.
    async fn install(&self, node: &str) {
        let etc = PathBuf::from(self.path(node)).join("etc");
        if !etc.exists() {
            fs::create_dir_all(etc.join("ringd")).expect("created");
            let settings = include_str!("../../../assets/package/ringd.toml");
            // the paths of the machine, which `install` keeps
            let settings = settings.replace("= \"/", &format!("= \"{}/", self.path(node)));
            fs::write(etc.join("ringd/ringd.toml"), settings).expect("written");
            let group = rustix::process::getegid().as_raw();
            fs::write(etc.join("group"), format!("ringd:x:{group}:\n")).expect("written");
        }
        let source = self.path(&format!("ring/nodes/{node}"));
        succeeds(&[], &["install", &source, "--root", &self.path(node)]).await;
        if !rustix::process::geteuid().is_root() {
            // a node accepts a group only on the secrets of root
            let private = process::async_command("chmod")
                .args(["-R", "g="])
                .arg(etc)
                .status()
                .await;
            assert!(private.expect("chmod runs").success());
        }
    }

    fn start(&self, node: &str) -> Child {
        let log = File::create(self.path(&format!("{node}/log"))).expect("created");
        let mut ringd = process::async_command(&binaries().ringd);
        ringd
            .arg("--config")
            .arg(self.path(&format!("{node}/etc/ringd/ringd.toml")));
        ringd
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a handle"))
            .stderr(log);
        ringd.kill_on_drop(true).spawn().expect("ringd starts")
    }

    /// The console on the machine of a node, without flags.
    async fn on(&self, node: &str, line: &str) -> Ended {
        let config = self.path(&format!("{node}/etc/ringmaster/config.toml"));
        let args: Vec<&str> = line.split(' ').collect();
        ringmaster_with(&[], &args, &[("RINGMASTER_CONFIG", &config)]).await
    }

    async fn succeeds_on(&self, node: &str, line: &str) -> String {
        let ended = self.on(node, line).await;
        let log = fs::read_to_string(self.path(&format!("{node}/log")));
        assert_eq!(
            ended.code,
            Some(0),
            "{line}: {ended:?}\n{}",
            log.unwrap_or_default()
        );
        ended.out
    }

    async fn is_healthy(&self, node: &str) {
        self.succeeds_on(node, "wait --members 3").await;
        eventually("the check passes", GENEROUS, async || {
            let check = self.on(node, "check").await;
            holds(check.code == Some(0), check.out)
        })
        .await;
    }
}

#[tokio::test]
async fn a_cluster_of_init_survives_a_replaced_machine_and_the_loss_of_all_disks() {
    const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
    let site = Site {
        dir: tempfile::tempdir().expect("a directory"),
    };
    site.init(&NODES).await;
    let mut nodes = Vec::new();
    for node in NODES {
        site.install(node).await;
        nodes.push(site.start(node));
    }
    site.is_healthy("node-3").await;
    site.succeeds_on("node-1", "put greeting hello").await;
    let (backups, token) = (
        site.path("backups"),
        site.path("node-1/etc/ringmaster/backup.token"),
    );
    let nightly = format!("--token-file {token} backup {backups} --keep 1");
    site.succeeds_on("node-1", &nightly).await;
    let write = site
        .on("node-1", &format!("--token-file {token} put k v"))
        .await;
    assert!(
        write.code != Some(0) && write.err.contains("backup"),
        "{write:?}"
    );

    nodes[1].kill().await.expect("killed");
    fs::remove_dir_all(site.path("node-2")).expect("removed");
    site.init(&["node-2"]).await;
    for node in NODES {
        site.install(node).await;
    }
    nodes[1] = site.start("node-2");
    site.is_healthy("node-2").await;

    // a seed list with the dead address would keep the nodes from forming a cluster
    for (node, process) in NODES.iter().zip(&mut nodes) {
        process.kill().await.expect("killed");
        fs::remove_dir_all(site.path(&format!("{node}/var"))).expect("removed");
    }
    let _nodes = NODES.map(|node| site.start(node));
    site.succeeds_on("node-1", "wait --members 3").await;
    assert_eq!(site.on("node-1", &nightly).await.code, Some(1));
    site.succeeds_on("node-1", &format!("restore {backups} --yes"))
        .await;
    assert_eq!(site.succeeds_on("node-2", "get greeting").await, "hello\n");
}

#[tokio::test]
async fn init_and_install_refuse_settings_with_which_the_node_could_not_start() {
    let site = Site {
        dir: tempfile::tempdir().expect("a directory"),
    };
    site.init(&["node-1", "node-2"]).await;
    site.install("node-1").await;
    let (ring, source, root) = (
        site.path("ring"),
        site.path("ring/nodes/node-1"),
        site.path("node-1"),
    );
    let install = ["install", &source, "--root", &root];
    let read = |path: &str| fs::read_to_string(path).expect("readable");
    let edited = format!("{source}/ringd/ringd.toml");
    let installed = format!("{root}/etc/ringd/ringd.toml");
    let (settings, before) = (read(&edited), read(&installed));
    for (first, last, why) in [
        ("", "log_level = 'debug'", "gossip.log_level"),
        ("log_level = 'loud'", "", "a log level is"),
        ("", "verify_incoming = false", "both verify settings"),
    ] {
        fs::write(&edited, format!("{first}\n{settings}{last}")).expect("written");
        for command in [&install[..], &["init", "--dir", &ring]] {
            let ended = ringmaster_with(&[], command, &[]).await;
            assert!(
                ended.code != Some(0) && ended.err.contains(why),
                "{ended:?}"
            );
        }
        assert_eq!(read(&installed), before);
    }
    fs::write(&edited, format!("log_level = 'debug'\n{settings}")).expect("written");
    succeeds(&[], &install).await;

    let misspelt = read(&installed)
        .replace(&root, "")
        .replace("/keyring", "/keys");
    fs::write(&installed, misspelt).expect("written");
    let ended = ringmaster_with(&[], &install, &[]).await;
    assert!(ended.err.contains("keys cannot be read"), "{ended:?}");
}
