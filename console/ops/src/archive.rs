//! Backups: directories of compressed JSON lines, one line for each key.
//!
//! A backup has no versions, deletes or settings of its cluster, so it can be restored into any other.
//! Nothing here knows a node; `bulk/` reads and writes the keys of a cluster.

mod catalog;
mod entry;
mod foreign;
mod input;
mod manifest;
mod reader;
mod writer;

pub use catalog::{Backup, Catalog, UNDO, create, name, remove_old};
pub use entry::{Entry, distinct};
pub use foreign::{Rules, Skipped};
pub use input::Input;
pub use manifest::{Manifest, Origin};
pub use reader::verify;
pub use writer::Writer;
