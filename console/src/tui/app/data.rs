//! Operations on keys, and the selected key. One operation runs at a time.
//!
//! A write of a key that the operator has read is conditional: the node refuses it if the key has
//! changed since. The console then reads the key again and shows both values.

use ringmaster_client::{Outcome, admin::Condition};
use ringmaster_ops::format;
use ringmaster_shared::{
    api::data::{ReadResponse, ReplicasResponse},
    error::ErrorCode,
    id::NodeId,
    json_text::JsonText,
    key::Key,
};
use tui_input::Input;

use super::{
    App, Confirm, ConfirmAction, PromptKind, ScreenId, Tone, edit,
    screens::{Answered, DataLine, DataState, FailedWrite, InFlight},
};
use crate::tui::message::{DataAnswer, DataOp, DataOutcome, DataRequest, Effect};

/// Failed writes that are kept.
const FAILED_MAX: usize = 16;
/// Operations kept in the history.
const LOG_MAX: usize = 50;

impl DataState {
    /// The last answer, if it is about the selected key.
    pub fn displayed(&self) -> Option<&Answered> {
        let answered = self.answer.as_ref()?;
        (answered.answer.op.key() == self.key).then_some(answered)
    }

    fn read(&self) -> Option<&ReadResponse> {
        match &self.displayed()?.answer.result {
            Ok(DataOutcome::Read(read)) => Some(read),
            _ => None,
        }
    }

    /// The displayed value: that of the key, or of the selected sibling; `None` if it is deleted.
    pub fn value<'a>(&self, read: &'a ReadResponse) -> Option<&'a JsonText> {
        let siblings = read.siblings.as_deref().unwrap_or_default();
        match siblings.get(self.sibling) {
            Some(sibling) => sibling.value.as_ref(),
            None => Some(&read.value),
        }
    }

    /// The failed write of the selected key.
    pub fn failed(&self) -> Option<&FailedWrite> {
        self.failed
            .iter()
            .find(|failed| failed.op.key() == self.key)
    }

    /// Drops what the operator wanted to write.
    fn forget_failed(&mut self, key: &str) {
        self.failed.retain(|failed| failed.op.key() != key);
        self.draft.take_if(|draft| draft.key == key);
    }

    /// Keeps a failed write of the operator with the version that it may replace: the last one on the
    /// screen. Drops it when it is obsolete.
    fn settle(&mut self, answer: &DataAnswer) {
        let key = answer.op.key();
        if !answer.op.is_write()
            && key == self.key
            && let Some(seen) = answer.condition()
        {
            // the operator sees both versions
            let mut all = self.failed.iter_mut();
            if let Some(own) = all.find(|f| f.op.key() == key) {
                own.op.set_expects(Some(seen));
            }
        }
        match &answer.result {
            Ok(DataOutcome::Read(read)) => {
                // the outcome was unknown, but the write took effect
                let is_stored =
                    |op: &DataOp| matches!(op, DataOp::Put { value, .. } if *value == read.value);
                self.failed
                    .retain(|f| f.op.key() != key || !is_stored(&f.op));
            }
            Ok(DataOutcome::Written(_)) => self.forget_failed(key),
            Err(failure) if answer.op.is_write() => {
                self.forget_failed(key);
                if self.failed.len() == FAILED_MAX {
                    self.failed.pop_front();
                }
                self.failed.push_back(FailedWrite {
                    op: answer.op.clone(),
                    is_conflict: answer.is_conflict(),
                    left: failure.left,
                });
            }
            Err(_) => {}
        }
    }

    /// The text for the clipboard: the value, or else the key.
    pub(super) fn copied(&self) -> Option<String> {
        let value = self.read().and_then(|read| self.value(read));
        let text = value.map_or_else(|| self.key.clone(), |v| v.as_str().to_owned());
        (!text.is_empty()).then_some(text)
    }

    /// Lists only keys with this prefix, and selects one of them.
    pub(super) fn set_prefix(&mut self, prefix: &str) {
        self.list.set_prefix(prefix);
        if !self.key.starts_with(prefix) {
            // without any, the first one is selected when the list arrives
            let first = self.list.keys.first().cloned();
            self.select(&first.unwrap_or_default());
        }
    }

    fn select(&mut self, key: &str) {
        key.clone_into(&mut self.key);
        self.sibling = 0;
        self.scroll.first();
    }
}

/// Selects the key `by` rows further down.
pub(super) fn select(app: &mut App, by: isize) {
    let data = &mut app.data;
    if let Some(key) = data.list.moved(&data.key, by).cloned() {
        data.select(&key);
    }
}

pub(super) fn next_sibling(app: &mut App) {
    let siblings = app.data.read().and_then(|read| read.siblings.as_ref());
    match siblings.map(Vec::len) {
        Some(count) => {
            app.data.sibling = (app.data.sibling + 1) % count.max(1);
            app.data.scroll.first();
        }
        None => app.notify(Tone::Info, "the key has no siblings"),
    }
}

/// Begins a typed operation. A delete asks first.
pub(super) fn begin(app: &mut App, mut op: DataOp) -> Result<Vec<Effect>, String> {
    if op.is_write() {
        app.may_write()?;
    }
    app.link.target()?;
    check_idle(app)?;
    app.open(ScreenId::Data);
    app.data.select(op.key());
    let displayed = app.data.displayed();
    let condition = displayed.and_then(|answered| answered.answer.condition());
    if op.is_write() {
        // a repeated write replaces no more than the failed one would have
        let failed = || app.data.failed()?.op.expects().cloned();
        op.set_expects(condition.or_else(failed));
    } else if condition.is_some() {
        // the operator has seen both versions, and keeps the present one
        app.data.forget_failed(op.key());
    }
    if let DataOp::Delete { key, expects } = op {
        if expects == Some(Condition::Absent) {
            let key = format::printable(&key);
            return Err(format!(
                "{key} had no value when it was read; Enter reads it again"
            ));
        }
        let replicas = key_replicas(app, &key);
        app.confirm = Some(Confirm {
            title: format!("Delete {}", format::printable(&key)),
            effects: vec![
                format!("deletes the key with all its siblings on {replicas}"),
                "cannot be undone".to_owned(),
            ],
            expected: "delete".to_owned(),
            input: Input::default(),
            error: None,
            action: ConfirmAction::Delete { key, expects },
        });
        return Ok(Vec::new());
    }
    Ok(vec![send(app, op)?])
}

pub(super) fn check_idle(app: &App) -> Result<(), String> {
    match &app.data.in_flight {
        Some(flight) => Err(format!("still waiting for {}", flight.request.op.verb())),
        None => Ok(()),
    }
}

fn key_replicas(app: &App, key: &str) -> String {
    let topology = app.cluster.topology.as_ref();
    let names = topology.zip(Key::new(key).ok()).map(|(topology, key)| {
        let replicas = topology.all_replicas(topology.partition_of(&key));
        let names: Vec<&str> = replicas.iter().map(NodeId::as_str).collect();
        names.join(", ")
    });
    names.unwrap_or_else(|| "all its replicas".to_owned())
}

/// An operation on the selected key; the prompt opens if there is none.
fn on_selected(app: &mut App, verb: &str, op: impl FnOnce(String) -> DataOp) -> Vec<Effect> {
    if app.data.key.is_empty() {
        app.ask(PromptKind::Command, &format!("{verb} "));
        return Vec::new();
    }
    let key = app.data.key.clone();
    begin(app, op(key)).unwrap_or_else(|why| {
        app.notify(Tone::Warning, why);
        Vec::new()
    })
}

pub(super) fn read_selected(app: &mut App) -> Vec<Effect> {
    on_selected(app, "get", |key| DataOp::Get { key })
}

pub(super) fn delete(app: &mut App) -> Vec<Effect> {
    on_selected(app, "del", |key| DataOp::Delete { key, expects: None })
}

pub(super) fn send(app: &mut App, op: DataOp) -> Result<Effect, String> {
    let endpoint = app.link.target()?;
    let id = app.next_request;
    app.next_request += 1;
    app.data.select(op.key());
    let request = DataRequest { id, op };
    app.data.in_flight = Some(InFlight {
        request: request.clone(),
        edits: None,
        since_ms: app.now_ms,
    });
    Ok(Effect::Data { endpoint, request })
}

pub(super) fn answered(app: &mut App, answer: DataAnswer) -> Vec<Effect> {
    let awaited = app.data.in_flight.take_if(|f| f.request.id == answer.id);
    let Some(InFlight { edits, .. }) = awaited else {
        return Vec::new();
    };
    let (tone, summary) = summary(&answer);
    let data = &mut app.data;
    if data.log.len() == LOG_MAX {
        data.log.pop_front();
    }
    data.log.push_back(DataLine {
        at: app.utc,
        verb: answer.op.verb(),
        key: answer.op.key().to_owned(),
        tone,
        summary,
        took_ms: answer.took_ms,
    });
    if let Some(condition) = answer.condition() {
        let exists = condition != Condition::Absent;
        data.list.learn(answer.op.key(), exists);
    }
    let is_selected = answer.op.key() == data.key;
    let is_conflict = answer.is_conflict();
    data.settle(&answer);
    data.answer = Some(Answered {
        answer,
        at: app.utc,
        received_ms: app.now_ms,
    });
    if !is_selected {
        return Vec::new();
    }
    data.scroll.first();
    if is_conflict {
        // both versions are shown
        let key = data.key.clone();
        return send(app, DataOp::Get { key }).into_iter().collect();
    }
    let is_free = app.screen == ScreenId::Data && app.prompt.is_none() && app.confirm.is_none();
    match edits {
        Some(place) if is_free && app.data.can_edit() => edit::open_value(app, place),
        _ => Vec::new(),
    }
}

/// The line of the history.
fn summary(answer: &DataAnswer) -> (Tone, String) {
    match &answer.result {
        Ok(DataOutcome::Read(read)) => {
            let versions = read.siblings.as_ref().map_or(1, Vec::len);
            let text = match versions {
                1 => "read".to_owned(),
                n => format!("{n} siblings"),
            };
            (Tone::Info, text)
        }
        Ok(DataOutcome::Written(written)) => {
            let synced = written.replication_result.successful_nodes.len();
            let all = written.replication_nodes.len();
            let text = format!("synced on {synced} of {all} replicas");
            (Tone::Info, text)
        }
        Err(failure) if failure.code == Some(ErrorCode::KeyNotFound) => {
            (Tone::Info, "no such key".to_owned())
        }
        Err(_) if answer.is_conflict() => {
            let text = "refused: the key had changed since it was read";
            (Tone::Warning, text.to_owned())
        }
        Err(failure) => match answer.leaves() {
            Some(Outcome::Unknown) => {
                let text = format!("may have taken effect: {}", failure.message);
                (Tone::Warning, text)
            }
            Some(Outcome::Stored) => (Tone::Warning, format!("took effect: {}", failure.message)),
            Some(Outcome::NotStored) | None => (Tone::Error, failure.message.clone()),
        },
    }
}

/// Takes the result of a later comparison of the replicas.
pub(super) fn compared(app: &mut App, id: u64, replicas: ReplicasResponse) {
    if let Some(answered) = &mut app.data.answer
        && answered.answer.id == id
    {
        answered.answer.replicas = Some(replicas);
    }
}
