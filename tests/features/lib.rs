//! This crate has no code; see its `Cargo.toml`.
