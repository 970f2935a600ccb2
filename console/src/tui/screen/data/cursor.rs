//! The selection: a folder in the tree, and a key or a subfolder in the list. It is kept by name, so it stays while
//! rows arrive.

use super::{
    Data,
    browser::{Row, folder_with, parent},
    search,
    sort::Sort,
};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Focus {
    Folders,
    #[default]
    Keys,
}

impl Data {
    /// The row of the selection in the list, or where it would be.
    pub fn row(&self) -> Result<usize, usize> {
        let (order, by_name) = (self.browser.rows().order, self.row_by_name());
        if order.is_empty() || (self.key.is_empty() && self.subfolder.is_none()) {
            return by_name;
        }
        let row = by_name
            .ok()
            .and_then(|row| order.iter().position(|other| *other == row));
        row.ok_or(self.last_row)
    }

    fn row_by_name(&self) -> Result<usize, usize> {
        let rows = self.browser.rows();
        if self.browser.search.is_some() {
            return rows
                .keys
                .iter()
                .position(|row| row.key == self.key)
                .ok_or(0);
        }
        if let Some(subfolder) = &self.subfolder {
            return rows.folders.binary_search_by(|f| f.prefix.cmp(subfolder));
        }
        if self.key.is_empty() {
            return Err(0);
        }
        let found = rows.keys.binary_search_by(|row| row.key.cmp(&self.key));
        let above = rows.folders.len();
        found.map(|row| above + row).map_err(|row| above + row)
    }

    pub fn select(&mut self, key: &str) {
        if self.key != key {
            key.clone_into(&mut self.key);
            self.sibling = 0;
            self.scroll.top = 0;
        }
        self.subfolder = None;
        // without a selection, the cursor goes to the first row
        self.is_pinned = key.is_empty() && self.browser.sorted_by() != Sort::Name;
    }

    /// Switches to the next order, and to the first row.
    pub fn sort(&mut self) -> Result<(), String> {
        if self.browser.search.is_some() {
            return Err("search results cannot be sorted; Esc ends the search".to_owned());
        }
        if !self.browser.has_sizes() {
            return Err("this node's version lists no sizes or deadlines to sort by".to_owned());
        }
        self.browser.sort = self.browser.sort.next();
        self.browser.rewind();
        self.has_moved = true;
        self.select("");
        Ok(())
    }

    /// Selects a key, and lists its folder unless the search shows it.
    pub fn reveal(&mut self, key: &str) {
        self.select(key);
        (self.focus, self.has_moved) = (Focus::Keys, true);
        if self.browser.search.is_none() || self.row().is_err() {
            self.browser.show(folder_with(key));
        }
    }

    pub fn select_row(&mut self, row: usize) {
        match self.browser.rows().get(row) {
            Some(Row::Key(row)) => self.select(&row.key.clone()),
            Some(Row::Folder(folder)) => self.select_subfolder(folder.prefix.clone()),
            None => {}
        }
    }

    fn select_subfolder(&mut self, prefix: String) {
        self.select("");
        (self.subfolder, self.is_pinned) = (Some(prefix), false);
    }

    pub fn move_in_list(&mut self, by: isize) {
        let row = match self.row() {
            // the row is that of the next name
            Err(row) if by > 0 => row.saturating_add_signed(by - 1),
            Ok(row) | Err(row) => row.saturating_add_signed(by),
        };
        self.select_row(row.min(self.browser.rows().len().saturating_sub(1)));
    }

    pub fn move_in_tree(&mut self, by: isize) {
        let tree = self.browser.tree();
        let row = tree.iter().position(|b| b.prefix == self.browser.folder);
        let row = row.unwrap_or(0).saturating_add_signed(by);
        if let Some(branch) = tree.get(row).or(tree.last()) {
            let folder = branch.prefix.to_owned();
            self.enter(&folder);
        }
    }

    /// Lists a folder.
    pub fn enter(&mut self, folder: &str) {
        if folder != self.browser.folder || self.browser.search.is_some() {
            self.browser.show(folder);
            self.browser.rewind();
            self.select("");
        }
    }

    /// Lists the parent folder, with the cursor on the folder that was left.
    pub fn go_up(&mut self) {
        let left = self.browser.folder.clone();
        if let Some(parent) = parent(&left) {
            self.browser.show(parent);
            self.select_subfolder(left);
        }
    }

    /// Whether the tree shows subfolders of this folder.
    pub fn is_unfolded(&self, folder: &str) -> bool {
        let browser = &self.browser;
        let has_rows = !browser.rows_of(folder).folders.is_empty()
            || (browser.folder.starts_with(folder) && browser.folder != folder);
        has_rows && browser.open.contains(folder)
    }

    /// The left arrow in the tree: closes the folder, or goes to its parent.
    pub fn fold(&mut self) {
        let folder = self.browser.folder.clone();
        let was_unfolded = self.is_unfolded(&folder);
        if !folder.is_empty() {
            self.browser.close(&folder);
        }
        if !was_unfolded && parent(&folder).is_some_and(|parent| !parent.is_empty()) {
            self.go_up();
        }
    }

    /// The right arrow in the tree: opens the folder, or goes on to its keys.
    pub fn unfold(&mut self) {
        let folder = self.browser.folder.clone();
        let listing = self.browser.listing(&folder);
        let is_leaf = listing.is_some_and(|l| l.is_loaded && l.folders.is_empty());
        if folder.is_empty() || !self.browser.open.insert(folder) || is_leaf {
            self.focus = Focus::Keys;
        }
    }

    /// The right arrow in the list: enters the subfolder, or shows a result of the search in its folder.
    pub fn go_down(&mut self) {
        match self.subfolder.clone() {
            Some(folder) => self.enter(&folder),
            None => drop(self.end_search()),
        }
    }

    /// The selected result stays selected, in its folder. False without a search.
    pub fn end_search(&mut self) -> bool {
        let had_search = self.browser.search.take().is_some();
        if had_search && !self.key.is_empty() {
            self.reveal(&self.key.clone());
        }
        had_search
    }

    pub fn find(&mut self, text: &str) {
        if self.browser.search.as_ref().map_or("", |s| &s.text) == text {
            return;
        }
        self.browser.find(text);
        (self.focus, self.has_moved) = (Focus::Keys, true);
        let is_listed = match text {
            "" => folder_with(&self.key) == self.browser.folder,
            _ => search::find(&self.key, text).is_some() && self.row().is_ok(),
        };
        if !is_listed || self.key.is_empty() {
            self.select("");
        }
    }

    /// Gives the cursor a row once there are some. Beside the tree, the screen opens on the first folder with keys.
    pub fn place_cursor(&mut self, has_tree: bool) {
        if self.is_pinned {
            self.select_row(0);
            self.is_pinned = true;
            return;
        }
        if !self.key.is_empty() || self.subfolder.is_some() {
            return;
        }
        let rows = self.browser.rows();
        if has_tree && !self.has_moved {
            if let ([], [first, ..]) = (rows.keys, rows.folders) {
                return self.enter(&first.prefix.clone());
            }
            return self.select_row(rows.folders.len());
        }
        self.select_row(0);
    }
}
