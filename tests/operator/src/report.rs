//! Judges the doctor's report as text.

use crate::verdict::{Rule, Verdict};

const COLUMNS: usize = 80;
const ROWS: usize = 24;

pub fn judge(report: &str, is_of_one_accident: bool) -> Verdict {
    let lines: Vec<&str> = report.lines().collect();
    for line in &lines {
        let Some(command) = ["  run ", "  $ "]
            .iter()
            .find_map(|mark| line.strip_prefix(mark))
        else {
            continue;
        };
        // advice may end with a command, too
        let command = format!(" {}", command.trim_start());
        let count = lines.iter().filter(|line| line.ends_with(&command)).count();
        Rule::AdviceIsBrief.requires(count == 1, format!("the report repeats{command}"))?;
    }
    let is_step = |line: &&str| line.starts_with("  do ") || line.starts_with("  run ");
    let end = lines.iter().rposition(is_step).map_or(0, |last| last + 1);
    let heights = lines[..end]
        .iter()
        .map(|line| line.chars().count().div_ceil(COLUMNS).max(1));
    let rows: usize = heights.sum();
    let what = format!("the steps for one accident end in row {rows}");
    Rule::AdviceIsBrief.requires(!is_of_one_accident || rows <= ROWS, what)
}
