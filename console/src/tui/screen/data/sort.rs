//! The order of the list. Nodes list only by name, so the console loads the first keys of a folder and sorts those.

use super::{
    browser::Rows,
    listing::{AHEAD, KEYS_MAX},
    sizes::Sizes,
};

/// Pages are loaded as for a cursor in this row, so that the window of the listing does not move.
pub const LOADED_TO: usize = KEYS_MAX / 2 - AHEAD - 1;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sort {
    #[default]
    Name,
    /// The largest first.
    Size,
    /// The earliest deadline first.
    Expiry,
}

impl Sort {
    pub fn next(self) -> Self {
        match self {
            Self::Name => Self::Size,
            Self::Size => Self::Expiry,
            Self::Expiry => Self::Name,
        }
    }

    /// Updates the indices of `rows` in this order; none for the order by name.
    ///
    /// Subfolders stay above the keys. Rows without a size or deadline come last, by name.
    pub fn arrange(self, order: &mut Vec<usize>, rows: Rows, sizes: &Sizes) {
        if self == Self::Name {
            return order.clear();
        }
        if order.len() != rows.len() {
            *order = (0..rows.len()).collect();
        }
        let descending = |bytes: Option<u64>| bytes.map(|bytes| u64::MAX - bytes);
        let folders = rows.folders.iter().map(|folder| {
            let size = sizes.of(&folder.prefix).filter(|_| self == Self::Size);
            (false, descending(size.map(|size| size.bytes)))
        });
        let keys = rows.keys.iter().map(|row| match self {
            Self::Size => (true, descending(row.size)),
            _ => (true, row.countdown.map(|countdown| countdown.ends_ms)),
        });
        let ranks: Vec<(bool, Option<u64>)> = folders.chain(keys).collect();
        // it runs after every message, and takes linear time while the order is right
        order.sort_by_key(|&row| {
            let (is_key, rank) = ranks[row];
            (is_key, rank.is_none(), rank, row)
        });
    }
}
