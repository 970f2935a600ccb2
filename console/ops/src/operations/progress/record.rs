//! The progress of one run. Every change is reported; a slow reader may miss some, but not the last.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use ringmaster_shared::{api::procedure::CleanRestartStatus, id::NodeId};
use tokio::sync::mpsc;

use super::{
    ProcedureKind, Progress, StepState, StepView,
    lanes::{Lanes, Move},
};

/// Log lines kept of one run. A run writes a few per node, and the last ones matter most.
const LOG_LINES_MAX: usize = 1000;

pub struct Record {
    progress: Progress,
    to: mpsc::Sender<Progress>,
    step_started: Instant,
    refused_since: Option<Instant>,
}

impl Record {
    pub fn new(title: &'static str, to: mpsc::Sender<Progress>) -> Self {
        let progress = Progress::new(title, Vec::new(), Timestamp::now());
        Self {
            progress,
            to,
            step_started: Instant::now(),
            refused_since: None,
        }
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// In a merge, one node after the other refuses requests.
    pub fn merge_took(&mut self, nodes: Vec<NodeId>, time: Duration) {
        self.progress.merged = Some((nodes, time.as_millis() as u64));
    }

    pub fn set_procedure(&mut self, id: String) {
        self.progress.procedure = Some(id);
    }

    /// Sets the nodes, in their order, and the titles of the steps.
    pub fn lay_out(&mut self, nodes: Vec<NodeId>, titles: Vec<String>) {
        self.progress.nodes = nodes;
        self.progress.steps = titles
            .into_iter()
            .map(|title| StepView {
                title,
                state: StepState::Pending,
                detail: String::new(),
                elapsed_ms: 0,
            })
            .collect();
        self.report();
    }

    /// [`Self::lay_out`], with a lane for each node.
    pub fn lay_out_lanes(&mut self, kind: ProcedureKind, nodes: Vec<NodeId>, titles: Vec<String>) {
        self.progress.lanes = Some(Lanes::new(kind, &nodes));
        self.lay_out(nodes, titles);
    }

    /// Moves these nodes in their lanes.
    pub fn advance<'a>(&mut self, nodes: impl IntoIterator<Item = &'a NodeId>, to: Move) {
        let (before, now) = (self.progress.lanes.clone(), Timestamp::now());
        if let Some(lanes) = &mut self.progress.lanes {
            for node in nodes {
                lanes.advance(node, to, Some(now));
            }
        }
        if self.progress.lanes != before {
            self.report();
        }
    }

    /// Marks the stage that a lost node did not pass.
    pub fn lose(&mut self, node: &NodeId) {
        if let Some(lanes) = &mut self.progress.lanes {
            lanes.lose(node, Timestamp::now());
        }
    }

    pub fn open(&mut self, n: usize) {
        self.step_started = Instant::now();
        if let Some(step) = self.progress.steps.get_mut(n) {
            step.state = StepState::Running;
        }
        self.report();
    }

    /// Ends the current step.
    pub fn close(&mut self, state: StepState, detail: String) {
        let elapsed_ms = self.step_started.elapsed().as_millis() as u64;
        if let Some(step) = self.under_way() {
            step.state = state;
            step.detail = detail;
            step.elapsed_ms = elapsed_ms;
        }
        if let (StepState::Failed, Some(lanes)) = (state, &mut self.progress.lanes) {
            lanes.fail(Timestamp::now());
        }
        self.report();
    }

    fn under_way(&mut self) -> Option<&mut StepView> {
        let mut steps = self.progress.steps.iter_mut();
        steps.find(|s| matches!(s.state, StepState::Running | StepState::Waiting))
    }

    /// Sets what the current step waits for.
    pub fn waits_for(&mut self, why: String) {
        let elapsed_ms = self.step_started.elapsed().as_millis() as u64;
        if let Some(step) = self.under_way() {
            step.state = StepState::Waiting;
            step.elapsed_ms = elapsed_ms;
            step.detail.clone_from(&why);
        }
        self.progress.waiting_for = Some(why);
        self.report();
    }

    /// The current step does not wait any more.
    pub fn met(&mut self) {
        if self.progress.waiting_for.take().is_none() {
            return;
        }
        if let Some(step) = self.under_way() {
            step.state = StepState::Running;
            step.detail.clear();
        }
        self.report();
    }

    /// Client writes are refused, unless that is known already.
    pub fn writes_are_refused(&mut self, since: Instant) {
        if self.progress.writes_refused_utc.is_none() {
            self.refused_since = Some(since);
            self.progress.writes_refused_utc = Some(Timestamp::now() - since.elapsed());
        }
    }

    /// A node has held requests. It has refused those that waited too long.
    pub fn requests_were_held(&mut self, hold: &CleanRestartStatus) {
        let progress = &mut self.progress;
        progress.longest_wait_ms = progress.longest_wait_ms.max(Some(hold.waited_ms));
        progress.writes_refused_ms = progress.writes_refused_ms.max(hold.overdue_ms);
    }

    /// No node was stopped after all.
    pub fn writes_never_refused(&mut self) {
        self.refused_since = None;
        self.progress.writes_refused_ms = 0;
        self.progress.writes_refused_utc = None;
    }

    /// Whether no write is known to have succeeded since.
    pub fn are_writes_refused(&self) -> bool {
        self.refused_since.is_some()
    }

    pub fn mark_refused(&mut self) {
        self.progress.was_refused = true;
    }

    /// A write has succeeded.
    pub fn writes_pass(&mut self) {
        if let Some(since) = self.refused_since.take() {
            self.progress.writes_refused_ms = since.elapsed().as_millis() as u64;
        }
    }

    pub fn log(&mut self, line: &str) {
        if self.progress.log.len() == LOG_LINES_MAX {
            self.progress.log.remove(0);
            self.progress.log_dropped += 1;
        }
        self.progress.log.push(line.to_owned());
        self.report();
    }

    /// Ends the run with its outcome; after a failure the current step has failed, too.
    pub async fn finish(mut self, outcome: Result<String, String>) -> Progress {
        if let Err(why) = &outcome {
            self.close(StepState::Failed, why.clone());
        }
        self.progress.waiting_for = None;
        self.progress.writes_still_refused = self.are_writes_refused();
        self.progress.outcome = Some(outcome);
        self.progress.ended_utc = Some(Timestamp::now());
        // the last report must arrive
        let _ = self.to.send(self.progress.clone()).await;
        self.progress
    }

    fn report(&mut self) {
        if let Some(since) = self.refused_since {
            self.progress.writes_refused_ms = since.elapsed().as_millis() as u64;
        }
        // a full channel means a slow reader, which gets the next one
        let _ = self.to.try_send(self.progress.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_newest_log_lines_are_kept() {
        let (to, _) = mpsc::channel(8);
        let mut record = Record::new("Test", to);
        for n in 0..LOG_LINES_MAX + 2 {
            record.log(&n.to_string());
        }
        let end = record.finish(Ok("done".to_owned())).await;
        assert_eq!((end.log.len(), end.log_dropped), (LOG_LINES_MAX, 2));
        let last = (LOG_LINES_MAX + 1).to_string();
        assert_eq!(
            (end.log.first(), end.log.last()),
            (Some(&"2".to_owned()), Some(&last))
        );
    }

    #[tokio::test]
    async fn only_the_current_step_changes_and_the_outcome_is_reported_last() {
        let (to, mut told) = mpsc::channel(8);
        let mut record = Record::new("Test", to);
        record.lay_out(Vec::new(), vec!["one".into(), "two".into()]);
        record.open(0);
        record.close(StepState::Done, "fine".into());
        record.open(1);
        record.waits_for("b is away".into());
        let end = record.finish(Err("timed out".to_owned())).await;
        let steps = |p: &Progress| -> Vec<_> {
            let steps = p.steps.iter();
            steps.map(|s| (s.state, s.detail.clone())).collect()
        };
        let done = (StepState::Done, "fine".to_owned());
        let failed = (StepState::Failed, "timed out".to_owned());
        assert_eq!(steps(&end), [done, failed]);
        assert_eq!(end.waiting_for, None);
        let mut last = None;
        while let Some(progress) = told.recv().await {
            last = Some(progress);
        }
        assert_eq!(last, Some(end));
    }
}
