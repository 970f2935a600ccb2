//! Certificates as a company makes them: with the real `openssl`, in a temporary directory.
//!
//! Each method writes `NAME.crt` and `NAME.key`. Its options are words for `openssl req`, and replace the defaults.

use std::{fs, path::PathBuf};

use tempfile::TempDir;

use crate::process::{command, require};

const OF_CA: [&str; 2] = [
    "basicConstraints=critical,CA:TRUE",
    "keyUsage=critical,keyCertSign",
];
const OF_NODE: [&str; 4] = [
    "basicConstraints=CA:FALSE",
    "keyUsage=digitalSignature",
    "extendedKeyUsage=serverAuth,clientAuth",
    "subjectAltName=DNS:node.ringd.internal,IP:127.0.0.1",
];

pub struct Openssl(TempDir);

impl Openssl {
    #[expect(clippy::new_without_default, reason = "it panics without openssl")]
    pub fn new() -> Self {
        require("openssl");
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    pub fn root(&self, name: &str, options: &str) {
        self.certificate(name, &OF_CA, &format!("-days 3650 {options}"));
    }

    pub fn intermediate(&self, name: &str, ca: &str, options: &str) {
        let options = format!("-days 1000 -CA {ca}.crt -CAkey {ca}.key {options}");
        self.certificate(name, &OF_CA, &options);
    }

    /// Self-signed if `ca` is empty.
    pub fn node(&self, name: &str, ca: &str, options: &str) {
        let issuer = match ca {
            "" => String::new(),
            _ => format!("-CA {ca}.crt -CAkey {ca}.key"),
        };
        self.certificate(name, &OF_NODE, &format!("-days 365 {issuer} {options}"));
    }

    fn certificate(&self, name: &str, extensions: &[&str], options: &str) {
        let mut line = vec![format!(
            "req -x509 -config /dev/null -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt"
        )];
        if !options.contains("-newkey") && !options.contains("-key ") {
            line.push("-newkey ec -pkeyopt ec_paramgen_curve:P-256".to_owned());
        }
        for extension in extensions {
            let (kind, _) = extension.split_once('=').expect("a name and a value");
            if !options.contains(&format!(" {kind}=")) {
                line.push(format!("-addext {extension}"));
            }
        }
        self.run(&format!("{} {options}", line.join(" ")));
    }

    /// Panics if `openssl` fails with these words.
    pub fn run(&self, words: &str) {
        let ran = command("openssl")
            .args(words.split_whitespace())
            .current_dir(self.0.path())
            .output()
            .expect("openssl starts");
        assert!(ran.status.success(), "openssl {words}: {ran:?}");
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    /// Like `cat`; the names are separated by spaces.
    pub fn bytes(&self, files: &str) -> Vec<u8> {
        let read = |file| fs::read(self.path(file)).expect(file);
        files.split(' ').flat_map(read).collect()
    }

    pub fn read(&self, files: &str) -> String {
        String::from_utf8(self.bytes(files)).expect("PEM")
    }
}
