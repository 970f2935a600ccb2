//! Turning access on and off again in a running cluster, by rolling restarts.

use std::fs;

use test_support::{
    access::AccessFiles,
    client::{Api, http},
    cluster::Cluster,
    load::{GENTLE, Load, restart, restart_as},
    wait::{GENEROUS, eventually, same},
};

const NODES: usize = 3;

/// The steps of `docs/operations/access.md`, as settings of the section `gossip` and before it.
const STEPS: [(&str, &str); 3] = [
    (
        "enforce_access = false\n",
        "verify_incoming = false\nverify_outgoing = false\n",
    ),
    ("enforce_access = false\n", "verify_incoming = false\n"),
    ("", ""),
];

struct Switching {
    cluster: Cluster,
    files: AccessFiles,
}

impl Switching {
    /// The settings of node `i` at a step; `None` without access.
    fn configure(&self, i: usize, step: Option<usize>) {
        let text = step.map_or(String::new(), |step| {
            let (access, gossip) = STEPS[step];
            let keyring = self.files.path("keyring");
            let own = self.files.settings(i + 1);
            format!(
                "{own}{access}[gossip]\nkeyring_file = {:?}\n{gossip}",
                keyring.display().to_string()
            )
        });
        fs::write(self.files.path(&format!("ringd-{i}.toml")), text).expect("written");
    }

    fn api(&self, i: usize, secure: bool) -> Api {
        let port = self.cluster.nodes[i].port;
        if secure {
            Api::secure(self.files.admin(), port)
        } else {
            Api::new(http(), port)
        }
    }

    fn apis(&self, secure: bool) -> Vec<Api> {
        (0..NODES).map(|i| self.api(i, secure)).collect()
    }

    async fn move_to(&self, step: Option<usize>, loads: &[&Load]) {
        for i in 0..NODES {
            self.configure(i, step);
            restart(&self.api(i, true), loads).await;
        }
    }
}

#[tokio::test]
async fn access_is_turned_on_and_off_without_a_failed_request() {
    let files = AccessFiles::create(NODES);
    let mut switching = Switching {
        cluster: Cluster::empty(),
        files,
    };
    for i in 0..NODES {
        switching.configure(i, None);
        let path = switching.files.path(&format!("ringd-{i}.toml"));
        let mut flags = vec![format!("--config={}", path.display())];
        if i > 0 {
            flags.extend(switching.cluster.seed(0));
        }
        switching.cluster.add(&flags).await;
    }
    switching.cluster.agree().await;

    // clients without TLS are served until the last step, those with TLS from the first one on
    let load = Load::start(&switching.apis(false), GENTLE);
    for i in 0..NODES {
        switching.configure(i, Some(0));
        restart(&switching.api(i, false), &[&load]).await;
    }
    let secure = Load::start(&switching.apis(true), GENTLE);
    switching.move_to(Some(1), &[&load, &secure]).await;
    load.end_without_loss().await;

    // what the last step will refuse is listed
    let status = switching.api(0, true).status().await.expect("response");
    let access = status.access.expect("a node with TLS reports it");
    assert!(access.tls && access.login && !access.enforced, "{access:?}");
    assert!(
        access.insufficient.iter().any(|i| i.missing == "token"),
        "{access:?}"
    );
    eventually("all nodes use TLS with each other", GENEROUS, async || {
        for api in switching.apis(true) {
            let status = api.status().await?;
            let plain = status.access.unwrap_or_default().plain_nodes;
            same("plain_nodes", &plain, &[].into())?;
        }
        Ok(())
    })
    .await;

    switching.move_to(Some(2), &[&secure]).await;
    let refused = switching.api(0, false).put("k", &1.into()).await;
    assert_eq!(refused.expect("response").status, 403);
    switching.move_to(Some(1), &[&secure]).await;
    switching.move_to(Some(0), &[&secure]).await;
    secure.end_without_loss().await;

    // a node that enforced access does not become open by forgotten settings; these did not enforce it last
    let load = Load::start(&switching.apis(false), GENTLE);
    for i in 0..NODES {
        switching.configure(i, None);
        restart_as(&switching.api(i, true), &switching.api(i, false), &[&load]).await;
    }
    load.end_without_loss().await;
    switching.cluster.agree().await;
}
