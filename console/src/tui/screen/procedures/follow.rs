//! The scroll position of a list that follows its current row.

use std::cell::Cell;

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
