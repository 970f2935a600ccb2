//! Test support that needs none of the project's programs, and of its crates only `shared`, so that any unit test may depend on it.

pub mod bound;
pub mod ids;
pub mod memo;
pub mod openssl;
pub mod pages;
pub mod port;
pub mod process;
pub mod registry;
pub mod seeds;
pub mod sources;
pub mod wait;
