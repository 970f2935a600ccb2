//! Nodes whose tokens, CAs, gossip keys or settings differ.

use std::fs;

use test_support::{
    access::AccessFiles,
    binaries::binaries,
    cluster::Cluster,
    command::{Ended, endpoints, flags, ringmaster},
    dashboard::{COLUMNS, ROWS, connected_to},
    pty::Terminal,
    wait::{GENEROUS, eventually, holds},
};

/// Three nodes that enforce access, each with its own tokens file.
struct Secure {
    cluster: Cluster,
    files: AccessFiles,
}

impl Secure {
    /// All nodes have the tokens `admin` and `old`; `without-old.toml` is the file without the second.
    async fn start() -> Self {
        let files = AccessFiles::create(3);
        fs::copy(files.path("tokens.toml"), files.path("without-old.toml")).expect("copied");
        files.add_token("old", &["--operate"]);
        let cluster = Cluster::empty();
        let mut secure = Self { cluster, files };
        for n in 1..=3 {
            secure.install("tokens.toml", &format!("tokens-{n}.toml"));
            let Self { cluster, files } = &mut secure;
            let tokens = files.path(&format!("tokens-{n}.toml"));
            let mut flags = cluster.first_seed();
            flags.push(format!("--tokens-file={}", tokens.display()));
            let index = cluster.prepare(1);
            cluster.nodes[index].enforce_access(files, n);
            cluster.run(index, &flags).await;
        }
        secure.cluster.agree().await;
        secure
    }

    fn install(&self, from: &str, to: &str) {
        fs::copy(self.files.path(from), self.files.path(to)).expect("copied");
    }

    fn access(&self, token: &str) -> [String; 2] {
        let token = self.files.path(&format!("{token}.token"));
        [
            format!("--ca-file={}", self.files.path("certs/ca.crt").display()),
            format!("--token-file={}", token.display()),
        ]
    }

    async fn run(&self, token: &str, args: &[&str]) -> Ended {
        let [ca, token] = self.access(token);
        ringmaster(&endpoints(&self.cluster), &[args, &[&ca, &token]].concat()).await
    }

    /// Waits until `check` prints all of `texts`.
    async fn check_prints(&self, texts: &[&str]) -> Ended {
        eventually("the line of check", GENEROUS, async || {
            let check = self.run("admin", &["check"]).await;
            holds(
                texts.iter().all(|text| check.out.contains(text)),
                check.out.clone(),
            )?;
            Ok(check)
        })
        .await
    }
}

#[tokio::test]
async fn a_token_that_is_left_on_one_node_is_found() {
    let secure = Secure::start().await;
    secure.check_prints(&["3 nodes agree on tokens"]).await;
    for n in [1, 2] {
        secure.install("without-old.toml", &format!("tokens-{n}.toml"));
    }
    let left = "token old is on node-3, but not on node-1 and node-2";
    let check = secure.check_prints(&["FAILED  settings_agree", left]).await;
    assert_eq!(check.code, Some(1), "{check:?}");

    // only the last endpoint accepts it
    for args in [&["put", "k", "7"][..], &["get", "k"], &["del", "k"]] {
        let ended = secure.run("old", args).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let doctor = secure.run("old", &["doctor"]).await;
    assert!(
        doctor
            .out
            .contains("node-1 refuses the token of this console"),
        "{doctor:?}"
    );
    let (all, [ca, token]) = (endpoints(&secure.cluster), secure.access("old"));
    let args = [flags(&all), vec![&ca, &token]].concat();
    let mut dashboard = Terminal::spawn(&binaries().ringmaster, &args, ROWS, COLUMNS);
    dashboard.wait_for("the last endpoint", GENEROUS, |s| {
        connected_to(s).as_ref() == all.last()
    });

    secure.install("without-old.toml", "tokens-3.toml");
    secure.check_prints(&["3 nodes agree on tokens"]).await;
    let refused = secure.run("old", &["put", "k", "7"]).await;
    assert!(
        refused.code != Some(0) && refused.err.contains("the token is unknown"),
        "{refused:?}"
    );
}

#[tokio::test]
async fn differences_are_named_and_hold_up_no_rolling_restart() {
    let mut secure = Secure::start().await;
    secure.files.issue("new", 1);
    let cas =
        ["new/ca.crt", "certs/ca.crt"].map(|ca| fs::read(secure.files.path(ca)).expect("read"));
    fs::write(secure.files.path("certs/node-2/ca.crt"), cas.concat()).expect("written");

    let keyring = fs::read_to_string(secure.files.path("keyring")).expect("read");
    let second_key = secure.files.ringmaster(&["keyring", "generate"]);
    // the copy has the mode of a keyring
    secure.install("keyring", "two-keys");
    let two_keys = secure.files.path("two-keys");
    fs::write(&two_keys, keyring + &second_key).expect("written");
    let flags = [
        format!("--gossip-keyring-file={}", two_keys.display()),
        "--limits-value-bytes=2MiB".to_owned(),
    ];
    secure.cluster.nodes[2].stop().await;
    secure.cluster.run(2, &flags).await;
    secure.cluster.agree().await;

    let differences = [
        "The trusted CAs differ on node-2",
        "The gossip keys differ on node-3",
        "limits.value_bytes is 1048576 on node-1 and node-2; 2097152 on node-3",
    ];
    secure.check_prints(&differences).await;
    let restart = secure
        .run("admin", &["restart", "--rolling", "--yes"])
        .await;
    assert_eq!(restart.code, Some(0), "{restart:?}");
}
