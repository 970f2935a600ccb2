//! The requests of the data screen that concern a whole folder, and their answers.

use ringmaster_ops::data::delete::Tally;
use ringmaster_shared::api::contents::PrefixSize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderRequest {
    /// Identifies late answers.
    pub id: u64,
    pub endpoint: String,
    pub prefix: String,
    pub op: FolderOp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FolderOp {
    /// Reads the sizes of its subfolders.
    Sizes,
    /// Finds out what a delete would do.
    Count,
    Delete,
}

#[derive(Debug, Clone, PartialEq)]
pub enum FolderAnswer {
    /// None after a failure.
    Sizes(Vec<PrefixSize>),
    /// The version of the node reports no sizes.
    NoSizes,
    /// The keys that are counted or deleted so far.
    Progress(u64),
    /// The last answer to a count or a delete, with the reason if it has ended early.
    Ended(Tally, Option<String>),
}
