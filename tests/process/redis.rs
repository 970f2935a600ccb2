//! The Redis port, compared with Redis and used by real applications.

mod applications;
mod balanced;
mod consumers;
mod differential;
mod failover;
mod moving_in;
mod real;
mod states;

use std::path::PathBuf;

const PAGE: &str = include_str!("../../docs/using/redis.md");

/// A file that `tests/redis/consumers/install` provides.
fn installed(file: &str) -> PathBuf {
    let path = test_support::binaries::workspace()
        .join("target/redis-consumers")
        .join(file);
    assert!(
        path.exists(),
        "{file} is missing; run `tests/redis/consumers/install`"
    );
    path
}
