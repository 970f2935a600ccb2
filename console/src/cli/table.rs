//! Plain text tables with aligned columns.

use std::{fmt::Display, iter};

use ringmaster_ops::format::{left, printable, right, width};

/// Each column is a heading, and a function that returns the cell of a row.
pub struct Table<'a, T> {
    rows: &'a [T],
    lines: Vec<String>,
}

impl<'a, T> Table<'a, T> {
    pub fn of(rows: &'a [T]) -> Self {
        let lines = vec![String::new(); rows.len() + 1];
        Self { rows, lines }
    }

    pub fn left<C: Display>(self, heading: &str, cell: impl Fn(&'a T) -> C) -> Self {
        self.column(heading, cell, left)
    }

    pub fn right<C: Display>(self, heading: &str, cell: impl Fn(&'a T) -> C) -> Self {
        self.column(heading, cell, right)
    }

    fn column<C: Display>(
        mut self,
        heading: &str,
        cell: impl Fn(&'a T) -> C,
        pad: fn(&str, usize) -> String,
    ) -> Self {
        let cells = self.rows.iter().map(|r| printable(&cell(r).to_string()));
        let cells: Vec<String> = iter::once(heading.to_owned()).chain(cells).collect();
        let widest = cells.iter().map(|cell| width(cell)).max().unwrap_or(0);
        for (line, cell) in self.lines.iter_mut().zip(cells) {
            line.extend([pad(&cell, widest).as_str(), "  "]);
        }
        self
    }

    /// The headings and the rows, without trailing blanks.
    pub fn lines(&self) -> Vec<String> {
        self.lines.iter().map(|l| l.trim_end().to_owned()).collect()
    }
}

pub fn or_dash(cell: Option<impl Display>) -> String {
    cell.map_or("-".to_owned(), |cell| cell.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align() {
        let lines = |rows: &[(&str, u32)]| {
            Table::of(rows)
                .left("NODE", |row| row.0)
                .right("KEYS", |row| row.1)
                .lines()
        };
        let rows = [("node-1", 7), ("n", 12031), ("a\x1b[2J\n", 7)];
        assert_eq!(
            lines(&rows[..2]),
            ["NODE     KEYS", "node-1      7", "n       12031"]
        );
        let escaped = lines(&rows)[3].clone();
        assert_eq!(escaped, r"a\u001b[2J\n      7");
    }
}
