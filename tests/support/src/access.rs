//! TLS and login of a test cluster, with the files that the commands of the manual make.

use std::{
    fs,
    path::{Path, PathBuf},
};

use reqwest::{
    Certificate, Client,
    header::{AUTHORIZATION, HeaderMap, HeaderValue},
};
use tempfile::TempDir;

use crate::{binaries::binaries, client::builder, process};

/// Certificates of `node-1` and so on, a tokens file with the token `admin`, and a keyring.
pub struct AccessFiles {
    root: TempDir,
    ringmaster: PathBuf,
}

impl AccessFiles {
    pub fn create(nodes: usize) -> Self {
        Self::create_with(&binaries().ringmaster, nodes)
    }

    /// Like [`Self::create`], with this console instead of the one under test.
    pub fn create_with(ringmaster: &Path, nodes: usize) -> Self {
        let root = tempfile::tempdir().expect("a temporary directory");
        // it runs in another directory
        let ringmaster = std::path::absolute(ringmaster).expect("a path");
        let files = Self { root, ringmaster };
        files.issue("certs", nodes);
        files.add_token("admin", &["--operate"]);
        let keyring = files.ringmaster(&["keyring", "generate"]);
        files.write_private("keyring", &keyring);
        files
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Makes certificates below a directory, with a CA of its own if there is none.
    pub fn issue(&self, dir: &str, nodes: usize) {
        let names: Vec<String> = (1..=nodes).map(|n| format!("node-{n}=127.0.0.1")).collect();
        let mut args = vec!["cert", "create", "--dir", dir];
        args.extend(names.iter().map(String::as_str));
        self.ringmaster(&args);
    }

    /// Adds a token with these rights.
    pub fn add_token(&self, name: &str, rights: &[&str]) {
        let mut args = vec!["token", "create", name, "--file", "tokens.toml"];
        args.extend(rights);
        let token = self.ringmaster(&args);
        self.write_private(&format!("{name}.token"), &token);
    }

    /// Runs a command in the directory of the files; returns its output.
    pub fn ringmaster(&self, args: &[&str]) -> String {
        let ran = process::command(&self.ringmaster)
            .args(args)
            .current_dir(self.root.path())
            .output()
            .expect("ringmaster starts");
        assert!(ran.status.success(), "{args:?}: {ran:?}");
        String::from_utf8(ran.stdout).expect("text")
    }

    fn write_private(&self, name: &str, text: &str) {
        use std::os::unix::fs::PermissionsExt;
        let path = self.path(name);
        fs::write(&path, text).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("private");
    }

    /// Settings of node `n`, counted from 1, in the form of the config file.
    pub fn settings(&self, n: usize) -> String {
        let path = |name: &str| self.path(name).display().to_string();
        format!(
            "tls_dir = {:?}\ntokens_file = {:?}\n",
            path(&format!("certs/node-{n}")),
            path("tokens.toml")
        )
    }

    /// Environment of node `n`, counted from 1, that enforces access.
    pub fn environment(&self, n: usize) -> Vec<(String, String)> {
        let path = |name: &str| self.path(name).display().to_string();
        vec![
            ("RINGD_TLS_DIR".into(), path(&format!("certs/node-{n}"))),
            ("RINGD_TOKENS_FILE".into(), path("tokens.toml")),
            ("RINGD_GOSSIP_KEYRING_FILE".into(), path("keyring")),
        ]
    }

    /// A client that trusts the CA, with this token if one is named.
    pub fn client(&self, token: Option<&str>) -> Client {
        client(
            &self.path("certs/ca.crt"),
            token.map(|name| self.path(&format!("{name}.token"))),
        )
    }

    /// The client of the operator.
    pub fn admin(&self) -> Client {
        self.client(Some("admin"))
    }
}

/// Trusts the CAs of this file only.
pub fn client(ca: &Path, token: Option<PathBuf>) -> Client {
    let pem = fs::read(ca).expect("the CA can be read");
    let cas = Certificate::from_pem_bundle(&pem).expect("certificates");
    let mut headers = HeaderMap::new();
    if let Some(file) = token {
        let token = fs::read_to_string(file).expect("the token can be read");
        let value = format!("Bearer {}", token.trim());
        headers.insert(AUTHORIZATION, HeaderValue::from_str(&value).expect("valid"));
    }
    let client = builder().tls_certs_only(cas).default_headers(headers);
    client.build().expect("a client with TLS")
}
