//! `ringmaster import` with what etcd and Consul export.

use std::fs;

use anyhow::Context;
use test_support::{
    cluster::Cluster,
    command::{Ended, endpoints, ringmaster, succeeds},
    process, registry,
    wait::{GENEROUS, eventually},
};

/// Runs a tool of a registry until it succeeds, because the registry may still start.
async fn tool(program: &str, args: &[&str]) -> Vec<u8> {
    let what = format!("{program} {}", args.join(" "));
    eventually(&what, GENEROUS, async || {
        let ended = process::command(program)
            .args(args)
            .output()
            .expect("it runs");
        let is_done = ended.status.success();
        is_done
            .then_some(ended.stdout)
            .with_context(|| String::from_utf8_lossy(&ended.stderr).into_owned())
    })
    .await
}

/// A new cluster, and a file to import into it.
struct Target {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Target {
    async fn start() -> Self {
        Self {
            cluster: Cluster::start(1).await,
            dir: tempfile::tempdir().expect("temp dir"),
        }
    }

    fn file(&self) -> String {
        self.dir.path().join("keys").display().to_string()
    }

    async fn import_file(&self) -> Ended {
        ringmaster(
            &endpoints(&self.cluster),
            &["import", &self.file(), "--yes"],
        )
        .await
    }

    /// Returns the export of the imported keys, and deletes them.
    async fn imported(&self, content: &[u8]) -> String {
        fs::write(self.file(), content).expect("written");
        let ended = self.import_file().await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let all = endpoints(&self.cluster);
        let exported = succeeds(&all, &["export", "app/"]).await.out;
        succeeds(&all, &["del", "--prefix=app/", "--yes"]).await;
        exported
    }

    async fn refuses(&self, content: &[u8], advice: &str) {
        fs::write(self.file(), content).expect("written");
        self.refuses_file(advice).await;
    }

    async fn refuses_file(&self, advice: &str) {
        let ended = self.import_file().await;
        assert!(
            ended.code == Some(1) && ended.err.contains(advice),
            "{advice}: {ended:?}"
        );
        assert_eq!(succeeds(&endpoints(&self.cluster), &["list"]).await.out, "");
    }
}

const CONF: &str = r#"{"key":"app/conf","value":"{\"a\": 1}"}"#;

#[tokio::test]
#[ignore = "needs etcd"]
async fn keys_of_etcd_are_imported() {
    let etcd = registry::etcd(None);
    let endpoint = format!("--endpoints={}", etcd.address());
    for (key, value) in [
        ("app/binary", "\x01\x02"),
        ("app/conf", r#"{"a": 1}"#),
        ("app/empty", ""),
        ("app/long", "12345678901234567890123"),
        ("app/text", "two\nlines"),
    ] {
        tool("etcdctl", &[&endpoint, "put", key, value]).await;
    }
    let get = async |flags: &[&str]| {
        tool(
            "etcdctl",
            &[&[&endpoint, "get", "", "--prefix"], flags].concat(),
        )
        .await
    };
    let keys = get(&["-w", "json"]).await;
    let wants = [
        r#"{"key":"app/binary","base64":"AQI="}"#,
        CONF,
        r#"{"key":"app/empty","value":""}"#,
        r#"{"key":"app/long","value":12345678901234567890123}"#,
        r#"{"key":"app/text","value":"two\nlines"}"#,
    ];
    let target = Target::start().await;
    let range = format!("http://{}/v3/kv/range", etcd.address());
    let of_api = tool(
        "curl",
        &["-sf", &range, "-d", r#"{"key":"AA==","range_end":"AA=="}"#],
    )
    .await;
    let with_mark = [b"\xef\xbb\xbf", &keys[..]].concat();
    fs::write(target.file(), &with_mark).expect("written");
    let compressed = tool("gzip", &["-c", &target.file()]).await;
    for form in [&keys, &of_api, &with_mark, &compressed] {
        assert_eq!(target.imported(form).await, wants.join("\n") + "\n");
    }

    let keys_only = get(&["-w", "json", "--keys-only"]).await;
    target.refuses(&keys_only, "without --keys-only").await;
    for format in ["simple", "fields", "protobuf"] {
        target
            .refuses(&get(&["-w", format]).await, "--prefix -w json")
            .await;
    }
    let utf16 = keys.iter().flat_map(|byte| [*byte, 0]);
    let utf16: Vec<u8> = [0xff, 0xfe].into_iter().chain(utf16).collect();
    target.refuses(&utf16, "iconv -f UTF-16").await;
    tool("etcdctl", &[&endpoint, "snapshot", "save", &target.file()]).await;
    target.refuses_file("a snapshot of etcd").await;
}

#[tokio::test]
#[ignore = "needs consul"]
async fn keys_of_consul_are_imported() {
    let consul = registry::consul("");
    let address = format!("-http-addr={}", consul.address());
    for (key, value) in [
        ("app/", ""),
        ("app/conf", r#"{"a": 1}"#),
        ("app/text", "hello"),
    ] {
        tool("consul", &["kv", "put", &address, key, value]).await;
    }
    let keys = tool("consul", &["kv", "export", &address]).await;
    let wants = [CONF, r#"{"key":"app/text","value":"hello"}"#];
    let target = Target::start().await;
    let api = |query: &str| format!("http://{}/v1/kv/?{query}", consul.address());
    for form in [keys, tool("curl", &["-sf", &api("recurse")]).await] {
        assert_eq!(target.imported(&form).await, wants.join("\n") + "\n");
    }

    let names = tool("curl", &["-sf", &api("keys")]).await;
    let text = tool("consul", &["kv", "get", &address, "-recurse"]).await;
    for form in [names, text] {
        target.refuses(&form, "`consul kv export`").await;
    }
    tool("consul", &["snapshot", "save", &address, &target.file()]).await;
    target.refuses_file("a snapshot of Consul").await;
}
