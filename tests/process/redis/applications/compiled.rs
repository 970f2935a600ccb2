//! Runs the Spring Boot and Go sites of `tests/redis/sites`, which `tests/redis/consumers/install` builds with the manual's code.

use std::{fs, path::Path, time::Duration};

use tempfile::TempDir;
use test_support::{
    markdown::fenced,
    port::free_port,
    process,
    program::Program,
    wait::{eventually, holds},
};

use crate::redis::{PAGE, installed};

/// Two JVMs start at once.
const START: Duration = Duration::from_secs(180);

/// The applications of one host, and their addresses.
pub struct CompiledSites {
    pub spring: String,
    pub go: String,
    _programs: [Program; 2],
    _dir: TempDir,
}

impl CompiledSites {
    /// Spring uses Lettuce on the first host, and Jedis on the second.
    pub async fn start_two(urls: [&str; 2], ca: Option<&Path>) -> [Self; 2] {
        tokio::join!(
            Self::start(urls[0], ca, "lettuce"),
            Self::start(urls[1], ca, "jedis")
        )
        .into()
    }

    async fn start(url: &str, ca: Option<&Path>, client: &str) -> Self {
        let built_with =
            fs::read_to_string(installed("go/source/site/settings.go")).expect("readable");
        assert!(
            built_with.trim() == fenced(PAGE, "Go", "go")[0].trim(),
            "the manual has changed; run `tests/redis/consumers/install go`"
        );
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| dir.path().join(name);
        let blocks = fenced(PAGE, "Spring Boot", "properties");
        let mut properties = blocks[0].to_owned();
        if let Some(ca) = ca {
            properties += "\n";
            properties += &blocks[1].replace("/path/ca.crt", ca.to_str().expect("UTF-8"));
        }
        fs::write(path("application.properties"), properties).expect("written");

        let ports = [free_port(), free_port()];
        let mut spring = process::command("java");
        spring
            .arg(format!("@{}", installed("java/options").display()))
            .args([
                "consumers.SpringSite",
                &format!("--server.port={}", ports[0]),
            ])
            .arg(format!("--spring.data.redis.client-type={client}"));
        let mut go = process::command(installed("go/site"));
        go.arg(ports[1].to_string())
            .envs(ca.map(|ca| ("SSL_CERT_FILE", ca)));
        let programs = [(spring, "spring.log"), (go, "go.log")].map(|(mut command, log)| {
            Program::start(command.current_dir(&dir).env("REDIS_URL", url), &path(log))
        });
        for program in &programs {
            eventually("the site has started", START, async || {
                let log = program.output();
                holds(log.contains("Started "), log)
            })
            .await;
        }
        let [spring, go] = ports.map(|port| format!("127.0.0.1:{port}"));
        Self {
            spring,
            go,
            _programs: programs,
            _dir: dir,
        }
    }
}
