//! The log lines of a node that this console has read.

use std::collections::{BTreeMap, VecDeque};

use ringmaster_shared::{
    api::log::{LogLine, LogResponse},
    id::{Generation, NodeId},
};

use super::Known;

/// Older lines are dropped.
const LINES_MAX: usize = 5_000;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeLog {
    /// Oldest first.
    pub lines: VecDeque<LogLine>,
    /// The process that wrote the last answer.
    pub process: Option<Known<Generation>>,
    /// Number of the last line, to ask for the next ones.
    pub last: Option<u64>,
    /// Why the last request failed.
    pub problem: Option<String>,
}

impl NodeLog {
    /// The latest lines of all, by time. Each begins with its node.
    pub fn merged(logs: &BTreeMap<NodeId, Self>) -> Self {
        let mut all: Vec<_> = logs
            .iter()
            .flat_map(|(id, log)| log.lines.iter().map(move |line| (id, line)))
            .collect();
        all.sort_by_key(|(_, line)| line.timestamp);
        let latest = all.iter().skip(all.len().saturating_sub(LINES_MAX));
        let named = |(id, line): &(&NodeId, &LogLine)| LogLine {
            text: format!("{id}  {}", line.text),
            ..(*line).clone()
        };
        Self {
            lines: latest.map(named).collect(),
            problem: logs
                .iter()
                .find_map(|(id, log)| Some(format!("{id}: {}", log.problem.as_ref()?))),
            ..Self::default()
        }
    }

    /// Adds the new lines of an answer, which may be late or repeat some. The lines of an earlier process stay
    /// above them.
    pub fn add(&mut self, answer: LogResponse, process: Known<Generation>) {
        let before = self.process.as_ref().map(|known| known.value);
        if before.is_some_and(|before| before > process.value) {
            return;
        }
        let is_new = before.is_some_and(|before| before < process.value);
        self.process = Some(process);
        self.problem = None;
        if is_new {
            // the answer continues after a number of the last process
            self.last = Some(0);
            return;
        }
        let last = self.last.unwrap_or_default();
        let new = answer.lines.into_iter().filter(|line| line.number > last);
        self.lines.extend(new);
        self.last = self.lines.back().map(|line| line.number).or(self.last);
        let surplus = self.lines.len().saturating_sub(LINES_MAX);
        self.lines.drain(..surplus);
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::log::LogLevel;

    use super::*;
    use crate::fixture::{id, utc};

    fn add(log: &mut NodeLog, generation: u64, numbers: std::ops::Range<u64>) -> Vec<u64> {
        let line = |number| LogLine {
            number,
            timestamp: utc(),
            level: LogLevel::Info,
            text: String::new(),
        };
        let answer = LogResponse {
            node_id: id("node-1"),
            generation,
            lines: numbers.map(line).collect(),
        };
        let process = Known {
            value: answer.generation,
            stamped: utc(),
            received_ms: 0,
            interval_ms: 1000,
        };
        log.add(answer, process);
        log.lines.iter().map(|line| line.number).collect()
    }

    #[test]
    fn every_line_is_added_once_in_order() {
        let mut log = NodeLog::default();
        assert_eq!(add(&mut log, 1, 1..3), [1, 2]);
        assert_eq!(add(&mut log, 1, 2..5), [1, 2, 3, 4], "two requests overlap");
        assert_eq!(add(&mut log, 2, 5..9), [1, 2, 3, 4], "a new process");
        assert_eq!(log.last, Some(0), "its first lines are still missing");
        assert_eq!(add(&mut log, 2, 1..3), [1, 2, 3, 4, 1, 2]);
        assert_eq!(add(&mut log, 1, 5..6), [1, 2, 3, 4, 1, 2], "a late answer");
        add(&mut log, 2, 3..10_000);
        assert_eq!((log.lines.len(), log.last), (LINES_MAX, Some(9_999)));
    }
}
