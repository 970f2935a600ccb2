//! Backups: directories of compressed JSON lines, one line for each key.
//!
//! A backup has no versions, deletes or settings of its cluster, so it can be restored into any other.
//! Nothing here knows a node; `bulk/` reads and writes the keys of a cluster.

mod catalog;
mod choice;
mod entry;
mod foreign;
mod history;
pub(super) mod input;
mod layout;
mod manifest;
mod overview;
mod reader;
mod writer;

pub use catalog::{Backup, Catalog};
pub use choice::Choice;
pub use entry::{Entry, Value, distinct, holds};
pub use foreign::{Rules, Skipped, content, is_binary};
pub use history::{History, Listed, is_in_future};
pub use input::{Copier, Input};
pub use layout::{Kind, is_undo_name};
pub use manifest::{Manifest, Origin};
pub use overview::{Row, State, overview};
pub use reader::{added, is_intact, verify};
pub use writer::Writer;
