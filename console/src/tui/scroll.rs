//! Which rows of a text or a list are visible. Only drawing knows the heights, so it records them here.

use std::{cell::Cell, ops::Range};

/// A text that the operator scrolls, in lines from the top.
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

    /// Goes as far as the next draw allows.
    pub fn farthest(&mut self) {
        self.top = usize::MAX;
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

/// The first visible row of a list with a cursor. It moves only when the cursor would leave the panel.
#[derive(Debug, Clone, Default)]
pub struct Window(Cell<usize>);

impl Window {
    /// The visible rows. They include all `wanted` rows, or as many of the first as fit.
    pub fn showing(&self, wanted: Range<usize>, total: usize, height: usize) -> Range<usize> {
        let top = self.0.get().max(wanted.end.saturating_sub(height));
        let top = top.min(wanted.start).min(total.saturating_sub(height));
        self.0.set(top);
        top..total.min(top + height)
    }

    /// Keeps a row visible on both sides of the cursor, wherever arriving rows have moved it.
    pub fn around(&self, cursor: usize, total: usize, height: u16) -> Range<usize> {
        let margin = usize::from(height > 2);
        let wanted = cursor.saturating_sub(margin)..cursor + 1 + margin;
        self.showing(wanted, total, height.into())
    }
}

/// A list that keeps its current row in the middle, until the operator scrolls it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Follow {
    /// The current row when the operator scrolled, and the first row that the operator chose.
    scrolled: Option<(usize, usize)>,
    /// The same two of the last frame.
    drawn: Cell<(usize, usize)>,
}

impl Follow {
    /// The first of `room` rows to draw. The operator's choice holds until another row is current.
    pub fn top(&self, current: usize, total: usize, room: usize) -> usize {
        let top = match self.scrolled {
            Some((of, top)) if of == current => top,
            _ => current.saturating_sub(room / 2),
        };
        let top = top.min(total.saturating_sub(room));
        self.drawn.set((current, top));
        top
    }

    pub fn by(&mut self, rows: isize) {
        let (current, top) = self.drawn.get();
        let scrolled = (current, top.saturating_add_signed(rows));
        self.drawn.set(scrolled);
        self.scrolled = Some(scrolled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_neighbours_of_the_cursor_are_shown_after_any_earlier_position() {
        for top in 0..400 {
            let shown = Window(Cell::new(top)).around(100, 400, 30);
            assert!(
                shown.contains(&99) && shown.contains(&101),
                "{top}: {shown:?}"
            );
        }
    }
}
