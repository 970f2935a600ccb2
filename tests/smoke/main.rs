//! The main features, each once, on three real nodes with their default settings. `cargo test` runs these.
//!
//! They need no root and no tools, and assert no duration. `tests/process/` has the rare cases.

mod console;
mod data;
mod failures;
