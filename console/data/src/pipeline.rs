//! What all work on many keys has in common. It sends no request.
//!
//! 1. A *source* yields [`Wanted`] keys: files, a prefix, a backup, an import, plans, or key history.
//! 2. One *comparison*, [`judge`], gives each of them a [`Verdict`].
//! 3. One of two *writers* carries that out: a change set, or batches.
//!
//! Every step [`cut`]s its requests in the same way, and batches [`repeat`] their writes in the same way.

mod batches;
mod comparison;
mod retries;

pub use self::{
    batches::cut,
    comparison::{Compared, Expected, Verdict, Wanted, is_lock, judge},
    retries::{Failure, Round, repeat},
};
