//! Crosses all that a start opens with its accidents. `check` fails for a running node exactly if it would not start again.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Stdio},
};

use futures_util::future::join_all;
use ringmaster_shared::{member::Lifecycle, settings::SETTINGS};
use test_support::{
    access::AccessFiles,
    binaries::{binaries, install},
    client::Api,
    command::ringmaster,
    node::copy_dir,
    port::free_port,
    process::{self, require_root},
    wait::{GENEROUS, eventually, holds},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Accident {
    /// Mode 0.
    Closed,
    Deleted,
    Garbled,
    /// Only root may read it, and root has started the node.
    EditedForRoot,
}

use Accident::{Closed, Deleted, EditedForRoot, Garbled};

/// The setting or variable that names a file, its path, and accidents that keep the node from starting, but not from
/// running on.
const OPENED: [(&str, &str, &[Accident]); 12] = [
    ("", "ringd", &[Closed]),
    ("", "ringd.toml", &[Closed, Garbled]),
    (
        "gossip.keyring_file",
        "keyring",
        &[Closed, Deleted, Garbled],
    ),
    ("tls_dir", "tls/ca.crt", &[Deleted]),
    ("tls_dir", "tls/tls.crt", &[Garbled]),
    ("tls_dir", "tls/tls.key", &[Closed]),
    ("tokens_file", "tokens.toml", &[Closed, Deleted]),
    ("CONSUL_HTTP_TOKEN_FILE", "consul.token", &[Deleted]),
    ("data_dir", "data/identity.json", &[Closed, Garbled]),
    ("data_dir", "data/keyring", &[Garbled]),
    ("data_dir", "data/lock", &[Closed]),
    ("data_dir", "data/store/lock", &[Closed]),
];
/// A start needs none of these.
const HARMLESS: [(&str, Accident); 3] = [
    ("ringd.toml", EditedForRoot),
    ("data/lock", Deleted),
    ("data/store/in-use", Closed),
];

#[test]
fn every_setting_that_names_a_file_is_in_the_table() {
    for setting in SETTINGS {
        let is_listed = OPENED.iter().any(|(key, ..)| *key == setting.key);
        let is_path = matches!(setting.value_name, "FILE" | "DIR");
        assert_eq!(is_listed, is_path, "{}", setting.key);
    }
}

/// A lone node that runs as `nobody`, with files of its own.
struct Service {
    dir: PathBuf,
    api: Api,
    port: u16,
    process: Option<Child>,
}

impl Drop for Service {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Service {
    fn new(dir: PathBuf, access: &AccessFiles, ringd: &Path, has_own_binary: bool) -> Self {
        copy_dir(&access.path("certs/node-1"), &dir.join("tls"));
        for name in ["keyring", "tokens.toml"] {
            fs::copy(access.path(name), dir.join(name)).expect("copied");
        }
        if has_own_binary {
            install(ringd, &dir.join("ringd"));
        } else {
            std::os::unix::fs::symlink(ringd, dir.join("ringd")).expect("linked");
        }
        let port = free_port();
        let settings = format!(
            "node_id = 'node-1'\nport = {port}\ndata_dir = 'data'\ntls_dir = 'tls'\ntokens_file = 'tokens.toml'\n\
             enforce_access = false\ngossip.keyring_file = 'keyring'\nstorage.reserve_bytes = '1MiB'\n\
             storage.segment_bytes = '1MiB'\n"
        );
        fs::write(dir.join("ringd.toml"), settings).expect("written");
        fs::write(dir.join("consul.token"), "secret").expect("written");
        let mut give = process::command("chown");
        give.args(["-hR", "nobody:nogroup"]).arg(&dir);
        assert!(give.status().expect("it runs").success());
        Self {
            dir,
            api: Api::new(test_support::client::http(), port),
            port,
            process: None,
        }
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            drop((process.kill(), process.wait()));
        }
    }

    /// Whether a new process serves.
    async fn starts(&mut self, as_root: bool, flags: &[&str]) -> bool {
        self.kill();
        let mut command = process::command("setpriv");
        if !as_root {
            command.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups"]);
        }
        command
            .arg(self.dir.join("ringd"))
            .arg("--config=ringd.toml")
            .args(flags)
            .current_dir(&self.dir)
            .env("CONSUL_HTTP_TOKEN_FILE", "consul.token")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let process = self.process.insert(command.spawn().expect("it runs"));
        eventually("it serves or exits", GENEROUS, async || {
            if process.try_wait()?.is_some() {
                return Ok(false);
            }
            let lifecycle = self.api.status().await?.node.lifecycle;
            holds(lifecycle == Lifecycle::Serving, lifecycle.as_str()).map(|()| true)
        })
        .await
    }

    fn suffer(&self, file: &str, accident: Accident) {
        let path = self.dir.join(file);
        match accident {
            Closed => fs::set_permissions(&path, Permissions::from_mode(0o000)),
            Deleted => fs::remove_file(&path),
            Garbled => fs::write(&path, "[garbled"),
            EditedForRoot => fs::read_to_string(&path).and_then(|text| {
                std::os::unix::fs::chown(&path, Some(0), Some(0))?;
                fs::set_permissions(&path, Permissions::from_mode(0o600))?;
                fs::write(&path, text + "log_level = 'warn'\n")
            }),
        }
        .expect("changed");
    }

    /// Whether the metric warns, and whether the doctor does.
    async fn alarms(&self) -> [bool; 2] {
        let metric = self.api.metric_sum("ringd_next_start_unsafe").await;
        let endpoint = [format!("localhost:{}", self.port)];
        let doctor = ringmaster(&endpoint, &["doctor", "--output", "json"]).await;
        let codes = [
            "NEXT_START_FAILS",
            "SETTINGS_NOT_APPLIED",
            "FILE_NOT_LOADED",
        ];
        let findings = doctor.json()["findings"].as_array().cloned();
        let warns = findings.expect("a list").iter().any(|finding| {
            finding["severity"] == "warning" && codes.iter().any(|code| finding["code"] == *code)
        });
        [metric.expect("a metric") > 0.0, warns]
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_node_warns_of_each_obstacle_to_its_next_start_and_of_no_other() {
    require_root();
    let (root, access) = (
        tempfile::tempdir().expect("a directory"),
        AccessFiles::create(1),
    );
    fs::set_permissions(root.path(), Permissions::from_mode(0o755)).expect("opened");
    let ringd = root.path().join("ringd");
    install(&binaries().ringd, &ringd);
    // no agent listens there; a member needs none
    let discovery = format!(
        "--discovery-service=consul://127.0.0.1:{}/ring",
        free_port()
    );
    let harmless = HARMLESS.map(|(file, accident)| (file, accident, false));
    let obstacles = OPENED
        .iter()
        .flat_map(|(_, file, accidents)| accidents.iter().map(|accident| (*file, *accident, true)));
    let mut cells = Vec::new();
    // the harmless ones first, so that their nodes have tested their starts when the others warn
    for (n, (file, accident, is_obstacle)) in harmless.into_iter().chain(obstacles).enumerate() {
        let mut node = Service::new(
            root.path().join(n.to_string()),
            &access,
            &ringd,
            file == "ringd",
        );
        assert!(node.starts(false, &[]).await, "{file}");
        let flags = Vec::from_iter((file == "consul.token").then_some(discovery.as_str()));
        if accident == EditedForRoot || !flags.is_empty() {
            assert!(
                node.starts(accident == EditedForRoot, &flags).await,
                "{file}"
            );
        }
        node.suffer(file, accident);
        cells.push((
            node,
            format!("{file}, {accident:?}"),
            accident,
            flags,
            is_obstacle,
        ));
    }
    for (node, cell, .., is_obstacle) in cells.iter().rev() {
        eventually(cell, GENEROUS, async || {
            let alarms = node.alarms().await;
            assert!(*is_obstacle || alarms == [false; 2], "{cell}: {alarms:?}");
            holds(alarms == [*is_obstacle; 2], format!("{alarms:?}"))
        })
        .await;
    }
    join_all(
        cells
            .iter_mut()
            .map(async |(node, cell, accident, flags, is_obstacle)| {
                let starts = node.starts(*accident == EditedForRoot, flags).await;
                assert_eq!(starts, !*is_obstacle, "{cell}");
            }),
    )
    .await;
}
