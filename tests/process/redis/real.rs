//! A real Redis on loopback. `RINGD_TEST_REDIS` names another server, such as `valkey-server`.

use std::path::Path;

use tempfile::TempDir;
use test_support::{
    port::free_port,
    process::{self, require},
    program::Program,
    redis::Redis,
};

use super::{balanced::listens, installed};

pub struct RealRedis {
    pub address: String,
    _server: Program,
    dir: TempDir,
}

impl RealRedis {
    pub async fn start(options: &[&str]) -> Self {
        require("redis-server");
        let program = std::env::var("RINGD_TEST_REDIS").unwrap_or("redis-server".to_owned());
        Self::run(program.as_ref(), options).await
    }

    pub async fn start_version_8() -> Self {
        Self::run(&installed("redis/bin/redis-server"), &[]).await
    }

    async fn run(program: &Path, options: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (mut server, port) = (process::command(program), free_port().to_string());
        server
            .args(["--bind", "127.0.0.1", "--port", &port, "--save", ""])
            .args(options);
        let server = Program::start(server.current_dir(&dir), &dir.path().join("redis.log"));
        let address = format!("127.0.0.1:{port}");
        listens(&address).await;
        Self {
            address,
            _server: server,
            dir,
        }
    }

    pub async fn connect(&self) -> Redis {
        Redis::connect(&self.address).await.expect("Redis listens")
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }
}
