//! Work on the users' keys. The modules have one order, which `layers.rs` checks:
//!
//! 1. formats, which know no cluster: `archive`, `key_lines`, `diff`, `exclusions`;
//! 2. `pipeline`, which compares keys with what is wanted;
//! 3. its two writers: `bulk`, which reads and writes batches, and `change_sets`, which writes keys together;
//! 4. `plan`, the file between a comparison and its change set;
//! 5. one for each task, such as `backup`, `restore`, `sync`, `history`, `revert` and `delete`.

pub mod archive;
pub mod backup;
pub mod bulk;
pub mod change_sets;
pub mod delete;
pub mod diff;
pub mod exclusions;
#[cfg(test)]
#[path = "../../../tests/fixtures/ops/mod.rs"]
#[allow(dead_code, unused_imports, reason = "the tests of `ops` use the rest")]
mod fixture;
pub mod history;
pub mod key_lines;
#[cfg(test)]
mod layers;
pub mod lifetime;
pub mod live;
pub mod lock;
pub mod pipeline;
pub mod plan;
pub mod redis_import;
pub mod restore;
pub mod revert;
pub mod search;
pub mod siblings;
pub mod sync;
pub mod value;
pub mod watch;
