//! The requests of the data screen that count or delete a folder, and their answers.

use ringmaster_data::delete::Tally;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderRequest {
    pub prefix: String,
    pub op: FolderOp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FolderOp {
    /// Finds out what a delete would do.
    Count,
    Delete,
}

#[derive(Debug, Clone, PartialEq)]
pub enum FolderAnswer {
    /// The keys that are counted or deleted so far.
    Progress(u64),
    /// The last answer to a count or a delete, with the reason if it has ended early.
    Ended(Tally, Option<String>),
}
