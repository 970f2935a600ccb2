//! The focused panel and its selected row. The row is kept by name, so it stays while the rows reorder.

use super::{
    Top,
    rows::{Name, Order},
};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Pane {
    #[default]
    Prefixes,
    Keys,
    Clients,
    Locks,
    Requests,
    Work,
}

impl Pane {
    /// In reading order.
    pub const ALL: [Self; 6] = [
        Self::Prefixes,
        Self::Keys,
        Self::Clients,
        Self::Locks,
        Self::Requests,
        Self::Work,
    ];

    /// For the mouse.
    pub fn name(self) -> &'static str {
        [
            "prefixes", "hot keys", "clients", "locks", "requests", "work",
        ][self as usize]
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|pane| pane.name() == name)
    }

    pub fn after(self, steps: isize) -> Self {
        let count = Self::ALL.len();
        Self::ALL[(self as usize + count).saturating_add_signed(steps) % count]
    }
}

#[derive(Debug, Clone, Default)]
pub struct Cursor {
    pub pane: Pane,
    name: Option<Name>,
    /// Where the name was last. When it disappears, the cursor stays there.
    row: usize,
}

impl Cursor {
    /// On the first row.
    pub fn on(pane: Pane) -> Self {
        Self {
            pane,
            ..Self::default()
        }
    }

    fn row_in(&self, names: &[Name]) -> Option<usize> {
        let last = names.len().checked_sub(1)?;
        let is_named = |row: &usize| names.get(*row) == self.name.as_ref();
        // two rows may have one name, such as a watch and a blocking read of one key
        let mut rows = std::iter::once(self.row.min(last)).chain(0..=last);
        rows.find(is_named)
            .or(self.client().is_none().then_some(self.row.min(last)))
    }

    /// A client stays selected while it pauses and has no row, so that a limit never hits another one.
    fn client(&self) -> Option<&Name> {
        self.name
            .as_ref()
            .filter(|name| matches!(name, Name::Client(_)))
    }
}

impl Top {
    /// In the focused panel.
    pub(super) fn row(&self) -> Option<usize> {
        self.cursor.row_in(&self.names())
    }

    pub(super) fn selected(&self) -> Option<Name> {
        let mut names = self.names();
        let shown = self.cursor.row_in(&names).map(|row| names.swap_remove(row));
        shown.or_else(|| self.cursor.client().cloned())
    }

    pub(super) fn focus(&mut self, pane: Pane) {
        if pane != self.cursor.pane {
            self.cursor = Cursor::on(pane);
        }
    }

    pub(super) fn select(&mut self, row: usize) {
        let mut names = self.names();
        if let Some(last) = names.len().checked_sub(1) {
            self.cursor.row = row.min(last);
            self.cursor.name = Some(names.swap_remove(self.cursor.row));
        }
    }

    pub(super) fn step(&mut self, by: isize) {
        if let Some(row) = self.row().or((by != 0).then_some(self.cursor.row)) {
            self.select(row.saturating_add_signed(by));
        }
    }

    /// The operator sorts to see the first rows, so the cursor goes there.
    pub(super) fn sort(&mut self, order: Order) {
        (self.order, self.cursor) = (order, Cursor::on(Pane::Prefixes));
    }

    /// Gives the cursor the name of its row. Prefixes come from two reports, and the first alone may lack that name.
    pub(super) fn place_cursor(&mut self) {
        let load = self.reports.load.is_answered();
        let sizes = self.reports.sizes.is_answered();
        let is_ordered = if self.order == Order::Load {
            load
        } else {
            sizes
        };
        let is_first = self.cursor.name.is_none() && is_ordered;
        if self.cursor.pane != Pane::Prefixes || is_first || (load && sizes) {
            self.step(0);
        }
    }
}
