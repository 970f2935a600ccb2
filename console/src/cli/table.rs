//! Plain text tables with aligned columns.

use ringmaster_ops::format::{left, printable, right, width};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Align {
    Left,
    Right,
}

pub struct Table {
    columns: Vec<(&'static str, Align)>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(columns: &[(&'static str, Align)]) -> Self {
        Self {
            columns: columns.to_vec(),
            rows: Vec::new(),
        }
    }

    pub fn left_aligned(names: &[&'static str]) -> Self {
        let columns: Vec<_> = names.iter().map(|name| (*name, Align::Left)).collect();
        Self::new(&columns)
    }

    /// Missing cells are blank, surplus ones are dropped.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let cells = cells.into_iter().take(self.columns.len());
        let mut cells: Vec<String> = cells.map(|cell| printable(&cell)).collect();
        cells.resize(self.columns.len(), String::new());
        self.rows.push(cells);
    }

    /// The heading and the rows, without trailing blanks.
    pub fn lines(&self) -> Vec<String> {
        let heading: Vec<String> = self.columns.iter().map(|c| c.0.to_owned()).collect();
        let all: Vec<&Vec<String>> = std::iter::once(&heading).chain(&self.rows).collect();
        let widths: Vec<usize> = (0..self.columns.len())
            .map(|i| all.iter().map(|row| width(&row[i])).max().unwrap_or(0))
            .collect();
        all.iter().map(|row| self.line(row, &widths)).collect()
    }

    fn line(&self, row: &[String], widths: &[usize]) -> String {
        let padded = |(i, cell): (usize, &String)| match self.columns[i].1 {
            Align::Left => left(cell, widths[i]),
            Align::Right => right(cell, widths[i]),
        };
        let cells: Vec<String> = row.iter().enumerate().map(padded).collect();
        cells.join("  ").trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align() {
        let mut table = Table::new(&[("NODE", Align::Left), ("KEYS", Align::Right)]);
        table.row(["node-1".into(), "7".into()]);
        table.row(["n".into(), "12031".into()]);
        assert_eq!(
            table.lines(),
            ["NODE     KEYS", "node-1      7", "n       12031"]
        );
        table.row(["a\x1b[2J\n".into(), "7".into()]);
        let escaped = table.lines()[3].clone();
        assert_eq!(escaped, r"a\u001b[2J\n      7");
    }
}
