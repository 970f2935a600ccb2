//! Runs the web applications of `tests/redis/sites`, which import the code blocks of the manual.

use std::{fs, os::unix::fs::symlink, path::Path};

use tempfile::TempDir;
use test_support::{
    binaries::workspace, markdown::fenced, port::free_port, process, program::Program,
};

use crate::redis::{PAGE, balanced::listens};

/// The heading and language of each block, and the file that it becomes.
const SETTINGS: [(&str, &str, &str); 5] = [
    ("Django", "python", "django_settings.py"),
    ("Flask-Session", "python", "flask_settings.py"),
    ("redis-py's Lock and limits", "python", "clients.py"),
    ("connect-redis", "js", "sessions.mjs"),
    (
        "redlock, rate-limit-redis and rate-limiter-flexible",
        "js",
        "clients.mjs",
    ),
];

/// The applications of one host, and their addresses.
pub struct Sites {
    pub django: String,
    pub flask: String,
    pub express: String,
    _programs: Vec<Program>,
    _dir: TempDir,
}

impl Sites {
    pub async fn start(url: &str, ca: Option<&Path>) -> Self {
        Self::with_modules(url, ca, None).await
    }

    /// `modules` is a directory of `.ci/redis-clients` whose versions Python prefers.
    pub async fn with_modules(url: &str, ca: Option<&Path>, modules: Option<&str>) -> Self {
        let installed = workspace().join("target/redis-clients");
        assert!(installed.is_dir(), "run `.ci/redis-clients` first");
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| dir.path().join(name);
        symlink(installed.join("node_modules"), path("node_modules")).expect("linked");
        for (heading, language, file) in SETTINGS {
            fs::write(path(file), fenced(PAGE, heading, language)[0]).expect("written");
        }
        let mut programs = Vec::new();
        let mut start = async |interpreter: &Path, file: &str, url: &str| {
            fs::copy(workspace().join("tests/redis/sites").join(file), path(file)).expect("copied");
            let (mut command, port) = (process::command(interpreter), free_port());
            command
                .arg(path(file))
                .arg(port.to_string())
                .env("REDIS_URL", url)
                .envs(modules.map(|name| ("PYTHONPATH", installed.join(name))))
                .envs(ca.map(|ca| ("NODE_EXTRA_CA_CERTS", ca)));
            programs.push(Program::start(&mut command, &path(&format!("{file}.log"))));
            let address = format!("127.0.0.1:{port}");
            listens(&address).await;
            address
        };
        let python = installed.join("bin/python");
        let with_ca = ca.map_or(url.to_owned(), |ca| {
            format!("{url}?ssl_ca_certs={}", ca.display())
        });
        Self {
            django: start(&python, "django_site.py", &with_ca).await,
            flask: start(&python, "flask_site.py", &with_ca).await,
            express: start(Path::new("node"), "express_site.mjs", url).await,
            _programs: programs,
            _dir: dir,
        }
    }
}
