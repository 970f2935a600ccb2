//! The Redis port, compared with Redis and used by real applications.

mod applications;
mod balanced;
mod consumers;
mod differential;
mod failover;
mod moving_in;
mod real;
mod states;

const PAGE: &str = include_str!("../docs/using/redis.md");
