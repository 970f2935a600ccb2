//! The change sets in the history of a folder, and the difference that the selected one has made.

use ringmaster_data::{
    change_sets::{self, NO_PLAN, title},
    diff::Mark,
    sync::Change,
};
use ringmaster_ops::format::{self, key_line};
use ringmaster_shared::{
    api::change_sets::{ChangeSet, ChangeSetState, PlanEntry},
    time::TimeFormat,
};

use crate::tui::{context::Context, message::Op, scroll::Window};

#[derive(Debug, Clone, Default)]
pub struct SetList {
    /// The latest first.
    pub sets: Vec<ChangeSet>,
    pub selected: usize,
    /// Of the selected change set.
    pub diff: Vec<(Mark, String)>,
    pub window: Window,
    /// The change set and the state that the difference shows, or will show.
    shown: Option<(String, ChangeSetState, bool)>,
    awaited: Option<u64>,
}

fn note(text: impl Into<String>) -> (Mark, String) {
    (Mark::Note, text.into())
}

impl SetList {
    pub fn set(&self) -> Option<&ChangeSet> {
        self.sets.get(self.selected)
    }

    pub fn select(&mut self, row: usize) {
        let row = row.min(self.sets.len().saturating_sub(1));
        if std::mem::replace(&mut self.selected, row) != row {
            (self.diff, self.shown, self.awaited) = (Vec::new(), None, None);
        }
    }

    /// The selection stays on its change set.
    pub fn replace(&mut self, sets: Vec<ChangeSet>) {
        let is_selected = |new: &ChangeSet| self.set().is_some_and(|old| old.id == new.id);
        self.selected = sets.iter().position(is_selected).unwrap_or(0);
        self.sets = sets;
    }

    /// Asks for the plan of the selected change set, unless the difference shows that.
    pub fn poll(&mut self, ctx: &mut Context, endpoint: &str) {
        let Some(set) = self.sets.get(self.selected) else {
            return;
        };
        let wanted = Some((set.id.clone(), set.state, set.has_plan));
        if self.shown == wanted {
            return;
        }
        (self.shown, self.awaited) = (wanted, None);
        self.diff = vec![note(match set.state {
            ChangeSetState::Uncommitted => {
                "It was not committed, so it has changed no key.".to_owned()
            }
            _ if set.keys == 0 => "It had nothing to change.".to_owned(),
            _ if ctx.token_may_write(&set.prefix).is_err() => {
                "Only a token that may write the keys can read their earlier values.".to_owned()
            }
            _ if !set.has_plan => format!("The cluster does not have its values: {NO_PLAN}."),
            _ => {
                self.awaited = Some(ctx.request(endpoint, Op::Plan(Box::new(set.clone()))));
                "Reading its plan…".to_owned()
            }
        })];
    }

    pub fn answered(
        &mut self,
        id: u64,
        answer: Result<Vec<PlanEntry>, String>,
        times: &TimeFormat,
    ) {
        let is_awaited = self.awaited.take_if(|awaited| *awaited == id).is_some();
        let Some(set) = self.set().filter(|_| is_awaited) else {
            return;
        };
        self.diff = match answer {
            Ok(entries) => diff(set, entries, times),
            Err(why) => vec![note(format!("Its plan cannot be read: {why}"))],
        };
    }

    /// Reads the plan again.
    pub fn reload(&mut self) {
        self.shown = None;
    }

    /// The arguments of `revert` that undo the latest live change set.
    pub fn undo_live_arguments(&self) -> Result<Vec<String>, String> {
        let live = self.sets.iter().find(|set| set.is_live);
        let live = live.ok_or("no deploy of these keys is live")?;
        Ok(vec!["--change-set".to_owned(), live.id.clone()])
    }

    /// The arguments of `revert` that undo the selected change set.
    pub fn undo_arguments(&self) -> Result<Vec<String>, String> {
        let set = self.set().ok_or("there is no change set to undo")?;
        if !set.is_in_effect() {
            return Err(format!(
                "{} is not in effect, so there is nothing to undo",
                title(set)
            ));
        }
        Ok(vec!["--change-set".to_owned(), set.id.clone()])
    }
}

fn diff(set: &ChangeSet, entries: Vec<PlanEntry>, times: &TimeFormat) -> Vec<(Mark, String)> {
    let (mut lines, more) = (Vec::new(), set.keys.saturating_sub(entries.len() as u64));
    for entry in entries {
        let [old, new] = [entry.old, entry.new].map(|value| value.map(change_sets::value));
        let change = Change::between(&entry.key, old.as_slice(), new.as_slice());
        let is_skipped = set.counts.skipped_keys.contains(&entry.key);
        let skipped = if is_skipped {
            " (skipped: a client changed it first)"
        } else {
            ""
        };
        lines.push(note(format!(
            "{} {}{skipped}",
            change.action,
            key_line(&entry.key)
        )));
        lines.extend(change.diff(times));
    }
    lines.extend((more > 0).then(|| {
        let keys = format::plural(more as usize, "more key");
        note(format!(
            "{keys}: ringmaster history --change-set {} --diff",
            set.id
        ))
    }));
    lines
}
