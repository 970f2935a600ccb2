//! A workstation, and machines at 127.0.0.N. They end with the namespaces of the test.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use tempfile::TempDir;
use test_support::{
    access,
    binaries::{binaries, workspace},
    command::{self, Ended},
    process,
    released::LATEST,
    wait::{GENEROUS, eventually, holds},
};
use tokio::{net::TcpStream, process::Child};

/// The second machine needs sudo.
const SSH_CONFIG: &str = "Host 127.0.0.2\n  User admin\nHost *\n  User root\n  IdentityFile SITE/key\n  \
    IdentitiesOnly yes\n  UserKnownHostsFile SITE/known_hosts\n  GlobalKnownHostsFile /dev/null\n  UpdateHostKeys no\n";

pub struct Site {
    dir: TempDir,
    sshds: BTreeMap<u8, Child>,
}

impl Site {
    /// The directory `ring` with this many nodes, and no machine.
    pub async fn new(nodes: u8) -> Self {
        process::require_root();
        let site = Self {
            dir: tempfile::tempdir().expect("a directory"),
            sshds: BTreeMap::new(),
        };
        let config = SSH_CONFIG.replace("SITE", &site.dir.path().to_string_lossy());
        fs::write(site.path("ssh_config"), config).expect("written");
        site.ok(&format!(
            "for key in key host_key; do ssh-keygen -q -t ed25519 -N '' -f $key; done
             echo \"127.0.0.?,localhost $(cat host_key.pub)\" > known_hosts
             ringmaster init --redis-port 6379 $(seq {nodes} | sed 's/.*/node-&=127.0.0.&/')"
        ))
        .await;
        site
    }

    /// Three nodes that `deploy` has set up.
    pub async fn running() -> Self {
        let mut site = Self::new(3).await;
        for number in 1..=3 {
            site.boot(number).await;
        }
        site.start_nodes(3).await;
        site
    }

    /// Three machines without files.
    pub async fn with_the_latest_release_on_node_3() -> Self {
        let mut site = Self::new(3).await;
        site.boot(1).await;
        site.boot(2).await;
        let released = LATEST.programs().ringmaster;
        site.boot_with(3, released.parent().expect("a directory"), &[])
            .await;
        site
    }

    /// Runs `deploy`, and the commands that it prints.
    pub async fn start_nodes(&self, members: u8) {
        self.ok(&format!(
            "ringmaster deploy | sed -n 's/^start node-. with: //p' > start; . ./start
             ringmaster wait --members {members} --timeout 90"
        ))
        .await;
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    /// Starts a machine that has the binaries, or starts its sshd again.
    pub async fn boot(&mut self, number: u8) {
        self.boot_with(number, programs(), &[]).await;
    }

    pub async fn boot_with(&mut self, number: u8, programs: &Path, wrapper: &[&str]) {
        let address = format!("127.0.0.{number}");
        let mut sshd = process::async_command("unshare");
        sshd.arg("--mount")
            .arg(workspace().join("tests/process/deploy/machine"))
            .args([self.dir.path(), address.as_ref(), programs])
            .args(wrapper)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        self.sshds.insert(number, sshd.spawn().expect("it starts"));
        eventually("sshd listens", GENEROUS, async || {
            Ok(TcpStream::connect((address.as_str(), 22)).await?)
        })
        .await;
    }

    pub async fn shut_down(&mut self, number: u8) {
        self.ok(&format!("on {number} systemctl stop ringd")).await;
        let mut sshd = self.sshds.remove(&number).expect("it runs");
        sshd.kill().await.expect("killed");
    }

    /// Starts a script on the workstation. `on N COMMAND` runs a command as root on a machine.
    pub fn spawn(&self, script: &str) -> Child {
        let path = std::env::var("PATH").expect("set");
        let on = r#"on() { $RINGMASTER_SSH -n -l root "127.0.0.$1" "${@:2}"; }"#;
        let mut bash = process::async_command("bash");
        bash.args([
            "-eo",
            "pipefail",
            "-c",
            &format!("umask 022; {on}\n{script}"),
        ])
        .current_dir(&self.dir)
        .env("PATH", format!("{}:{path}", programs().display()))
        .env("RINGMASTER_CONFIG", self.path("ring/config.toml"))
        .env(
            "RINGMASTER_SSH",
            format!("ssh -F {}", self.path("ssh_config").display()),
        )
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
        bash.spawn().expect("bash starts")
    }

    pub async fn run(&self, script: &str) -> Ended {
        command::wait(self.spawn(script)).await
    }

    /// The script exits with `code`, and prints each of `parts`. Returns all that it printed.
    pub async fn expect(&self, script: &str, code: i32, parts: &[&str]) -> String {
        let ended = self.run(script).await;
        let printed = ended.out + &ended.err;
        assert_eq!(ended.code, Some(code), "{script}\n{printed}");
        for part in parts {
            assert!(
                printed.contains(part),
                "{script} lacks {part:?}:\n{printed}"
            );
        }
        printed
    }

    pub async fn ok(&self, script: &str) -> String {
        self.expect(script, 0, &[]).await
    }

    /// Waits until a script succeeds.
    pub async fn until(&self, script: &str) {
        eventually(script, GENEROUS, async || {
            let ended = self.run(script).await;
            holds(ended.code == Some(0), format!("{ended:?}"))
        })
        .await;
    }

    /// A request with the token in `NAME.token`.
    pub async fn get(&self, number: u8, token: &str, path: &str) -> reqwest::Response {
        let token = self.path(&format!("{token}.token"));
        let client = access::client(&self.path("ring/ca.crt"), Some(token));
        let request = client.get(format!("https://127.0.0.{number}:8081{path}"));
        request.timeout(GENEROUS).send().await.expect("a response")
    }

    /// Which of the first three nodes accept a token at this moment.
    pub async fn accepting(&self, token: &str) -> Vec<u8> {
        let mut accepting = Vec::new();
        for number in 1..=3 {
            match self
                .get(number, token, "/api/v1/status")
                .await
                .status()
                .as_u16()
            {
                200 => accepting.push(number),
                status => assert_eq!(status, 401),
            }
        }
        accepting
    }
}

pub fn programs() -> &'static Path {
    binaries().ringmaster.parent().expect("a directory")
}
