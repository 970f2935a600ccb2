//! The scroll position of a long text.

use std::cell::Cell;

/// Lines from the top.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scroll {
    pub top: usize,
    /// The largest useful `top` at the last draw. Only the view knows the height of a text at the
    /// current width. Without a limit, the operator would have to scroll back from past the end.
    limit: Cell<usize>,
}

impl Default for Scroll {
    fn default() -> Self {
        Self {
            top: 0,
            limit: Cell::new(usize::MAX),
        }
    }
}

impl Scroll {
    /// Called by the view: sets the limit to `last` and returns the first line to draw.
    pub fn clamped(&self, last: usize) -> usize {
        self.limit.set(last);
        self.top.min(last)
    }

    pub fn by(&mut self, lines: isize) {
        let limit = self.limit.get();
        self.top = self.top.min(limit).saturating_add_signed(lines).min(limit);
    }

    /// Goes to the first line if `by` is negative, else to the last one.
    pub fn edge(&mut self, by: isize) {
        // The limit is unknown until the first draw.
        let limit = self.limit.get();
        if by < 0 {
            self.top = 0;
        } else if limit != usize::MAX {
            self.top = limit;
        }
    }
}
