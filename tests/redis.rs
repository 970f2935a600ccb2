//! The Redis port, compared with Redis and used by real applications.

mod applications;
mod balanced;
mod differential;
mod failover;

const PAGE: &str = include_str!("../docs/using/redis.md");
