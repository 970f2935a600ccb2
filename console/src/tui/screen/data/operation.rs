//! Operations on keys, one at a time, and the read that follows the cursor.
//!
//! A write of a key that the operator has read is conditional: the node refuses it if the key has
//! changed since. A put of any other key is refused if the key exists. The console then reads the key
//! and shows both values.

use ringmaster_client::{
    Outcome,
    admin::{Condition, Content},
};
use ringmaster_data::lifetime::Lifetime;
use ringmaster_ops::format;
use ringmaster_shared::{
    api::data::{ReadResponse, ReplicasResponse},
    error::ErrorCode,
};

use super::{Answered, Data, DataLine, FailedWrite, InFlight, Then, countdown, edit, guard, undo};
use crate::tui::{
    action::ScreenId,
    context::{Context, Tone, push_bounded},
    message::{DataAnswer, DataOp, DataOutcome, Op},
};

/// Failed writes that are kept.
const FAILED_MAX: usize = 16;
/// Operations kept in the history.
const LOG_MAX: usize = 50;

impl Data {
    /// The last answer, if it is about the selected key.
    pub fn displayed(&self) -> Option<&Answered> {
        let answered = self.answer.as_ref()?;
        (answered.answer.op.key() == self.key).then_some(answered)
    }

    pub fn read(&self) -> Option<&ReadResponse> {
        self.displayed()?.answer.read()
    }

    /// The displayed value: that of the key, or of the selected sibling; `None` if it is deleted.
    pub fn content(&self) -> Option<Content> {
        self.displayed()?.content(self.sibling)
    }

    /// The failed write of the selected key.
    pub fn failed(&self) -> Option<&FailedWrite> {
        self.failed_write(&self.key)
    }

    pub fn failed_write(&self, key: &str) -> Option<&FailedWrite> {
        self.failed.iter().find(|failed| failed.op.key() == key)
    }

    pub fn has_draft(&self, key: &str) -> bool {
        self.draft.as_ref().is_some_and(|draft| draft.key == key)
    }

    /// Whether the operator prepares a write. It may replace only the displayed version, so that version has to stay.
    fn is_being_written(&self, ctx: &Context) -> bool {
        ctx.prompt.is_some()
            || ctx.confirm.is_some()
            || self.failed().is_some()
            || self.has_draft(&self.key)
    }

    /// Takes an answer into the list, and displays it if its key is still selected.
    fn take(&mut self, answered: Answered) {
        let (answer, key) = (&answered.answer, answered.answer.op.key());
        if answer.condition().is_some() {
            let size = answered.content(0).map(|value| value.bytes() as u64);
            self.browser.learn(key, size, answer.op.is_write());
            let countdown = answered.deadline(0).map(|(_, countdown)| countdown);
            self.browser.set_countdown(key, countdown);
            self.remember(&answered);
        }
        self.settle(&answered);
        if key == self.key {
            (self.sibling, self.scroll.top) = (0, 0);
            self.answer = Some(answered);
        } else {
            self.answer.take_if(|older| older.answer.op.key() == key);
        }
    }

    fn remember(&mut self, version: &Answered) {
        let mut seen = std::mem::take(&mut self.seen);
        seen.retain(|older| {
            let key = older.answer.op.key();
            let may_be_written = key == self.key
                || self.failed_write(key).is_some()
                || self.has_draft(key)
                || (self.in_flight.as_ref()).is_some_and(|f| f.op.key() == key);
            may_be_written && key != version.answer.op.key()
        });
        seen.push(version.clone());
        self.seen = seen;
    }

    pub fn add_to_log(&mut self, line: DataLine) {
        push_bounded(&mut self.log, LOG_MAX, line);
    }

    /// Drops what the operator wanted to write.
    pub fn forget_failed(&mut self, key: &str) {
        self.failed.retain(|failed| failed.op.key() != key);
        self.draft.take_if(|draft| draft.key == key);
    }

    /// Keeps a failed write of the operator with the version that it may replace: the last one on the
    /// screen. Drops it when it is obsolete.
    fn settle(&mut self, answered: &Answered) {
        let (answer, key) = (&answered.answer, answered.answer.op.key());
        if !answer.op.is_write()
            && key == self.key
            && let Some(seen) = answer.condition()
            && let Some(own) = self.failed.iter_mut().find(|f| f.op.key() == key)
        {
            // the operator sees both versions
            own.op.set_expects(Some(seen));
        }
        match &answer.result {
            // it has no text that the operator could lose
            _ if matches!(answer.op, DataOp::SetTtl { .. }) => {}
            Ok(DataOutcome::Read(_)) => {
                // the outcome was unknown, but the write took effect
                let is_stored = |op: &DataOp| matches!(op, DataOp::Put { value, .. } if answered.content(0).as_ref() == Some(value));
                self.failed
                    .retain(|f| f.op.key() != key || !is_stored(&f.op));
            }
            Ok(DataOutcome::Written(_)) => self.forget_failed(key),
            Err(failure) if answer.op.is_write() => {
                self.forget_failed(key);
                let failed = FailedWrite {
                    op: answer.op.clone(),
                    is_conflict: answer.is_conflict(),
                    was_new: answer.op.expects() == Some(&Condition::Absent),
                    left: failure.left,
                };
                push_bounded(&mut self.failed, FAILED_MAX, failed);
            }
            Err(_) => {}
        }
    }
}

pub fn next_sibling(data: &mut Data, ctx: &mut Context) {
    let siblings = data.read().and_then(|read| read.siblings.as_ref());
    match siblings.map(Vec::len) {
        Some(count) => {
            data.sibling = (data.sibling + 1) % count.max(1);
            data.scroll.top = 0;
        }
        None => ctx.notify(Tone::Good, "there is no sibling to choose"),
    }
}

/// Opens the screen on a key, unless no operation could begin.
pub fn show(data: &mut Data, ctx: &mut Context, key: &str) -> Result<(), String> {
    ctx.link.target()?;
    check_idle(data)?;
    if ctx.open(ScreenId::Data) {
        data.browser.reload();
    }
    data.reveal(key);
    Ok(())
}

/// Begins a typed operation.
pub fn begin(data: &mut Data, ctx: &mut Context, mut op: DataOp) -> Result<(), String> {
    if op.is_write() {
        ctx.may_write()?;
    }
    show(data, ctx, op.key())?;
    if let DataOp::Put {
        lifetime: lifetime @ Lifetime::Unset,
        ..
    } = &mut op
    {
        *lifetime = data.lifetime(ctx);
    }
    let displayed = data.displayed();
    let condition = displayed.and_then(|answered| answered.answer.condition());
    match &op {
        DataOp::Get { key } => {
            if condition.is_some() {
                // the operator has seen both versions, and keeps the present one
                data.forget_failed(key);
            }
            return send(data, ctx, op);
        }
        DataOp::Delete { key, .. } if condition == Some(Condition::Absent) => {
            let key = format::printable(key);
            return Err(format!(
                "{key} had no value when it was read; Enter reads it again"
            ));
        }
        _ => {
            // a repeated write replaces no more than the failed one would have
            let failed = || data.failed()?.op.expects().cloned();
            let is_new = matches!(op, DataOp::Put { .. }).then_some(Condition::Absent);
            op.set_expects(condition.or_else(failed).or(is_new));
        }
    }
    if matches!(op, DataOp::Delete { .. }) && data.replaced_by(&op).is_none() {
        op.set_expects(None);
    }
    guard::submit(data, ctx, op)
}

pub fn check_idle(data: &Data) -> Result<(), String> {
    match &data.in_flight {
        Some(flight) => Err(format!("still waiting for {}", flight.op.verb())),
        None => Ok(()),
    }
}

pub fn send(data: &mut Data, ctx: &mut Context, op: DataOp) -> Result<(), String> {
    send_then(data, ctx, op, None)
}

pub fn send_then(
    data: &mut Data,
    ctx: &mut Context,
    op: DataOp,
    then: Option<Then>,
) -> Result<(), String> {
    let endpoint = ctx.link.target()?;
    data.reveal(op.key());
    data.in_flight = Some(InFlight {
        id: ctx.request(endpoint, Op::Data(op.clone())),
        op,
        then,
        since_ms: ctx.now_ms,
    });
    Ok(())
}

/// Reads the selected key unless its latest version is displayed. The runtime waits a moment, so a cursor that moves on
/// costs nothing.
pub fn follow(data: &mut Data, ctx: &mut Context, endpoint: &str) {
    let is_selected = |flight: &InFlight| flight.op.key() == data.key;
    let displayed = data.displayed().map(|shown| shown.answer.condition());
    if data.key.is_empty()
        || (displayed.is_some() && data.is_being_written(ctx))
        || data.in_flight.as_ref().is_some_and(is_selected)
    {
        if data.following.take().is_some() {
            data.live.set_unread(true);
        }
        return;
    }
    if data.following.as_ref().is_some_and(is_selected) {
        return;
    }
    data.following = None;
    if displayed.is_none_or(|version| data.live.has_other_version(version.as_ref()))
        || data.has_old_deadline(ctx)
    {
        let key = data.key.clone();
        let op = DataOp::Get { key };
        data.following = Some(InFlight {
            id: ctx.request(endpoint, Op::Follow(op.clone())),
            op,
            then: None,
            since_ms: ctx.now_ms,
        });
    }
    data.live.set_unread(false);
}

/// An answer for a key that the cursor has left is dropped.
pub fn followed(data: &mut Data, ctx: &Context, answer: DataAnswer) {
    if data.following.take_if(|f| f.id == answer.id).is_some() {
        // a value that changes under the operator's eyes keeps its place
        let top = data.scroll.top;
        data.take(Answered::new(answer, ctx.utc, ctx.now_ms));
        data.scroll.top = top;
    }
}

pub fn answered(data: &mut Data, ctx: &mut Context, answer: DataAnswer) {
    let awaited = data.in_flight.take_if(|f| f.id == answer.id);
    let Some(InFlight { then, .. }) = awaited else {
        return;
    };
    let (tone, summary) = summary(&answer);
    let is_selected = answer.op.key() == data.key;
    // the panel shows the other outcomes of the selected key
    let is_ttl = matches!(answer.op, DataOp::SetTtl { .. });
    if (!is_selected && tone != Tone::Good) || (is_ttl && answer.is_conflict()) {
        let (verb, key) = (answer.op.verb(), answer.op.key());
        ctx.notify(tone, format::printable(&format!("{verb} {key}: {summary}")));
    }
    let is_undo = then == Some(Then::FinishUndo);
    data.add_to_log(DataLine {
        at: ctx.utc,
        verb: if is_undo { "undo" } else { answer.op.verb() },
        key: answer.op.key().to_owned(),
        tone,
        summary,
        took_ms: answer.took_ms,
    });
    let answered = Answered::new(answer, ctx.utc, ctx.now_ms);
    let answer = &answered.answer;
    match answer.result {
        Ok(_) if is_undo => undo::finish(data, &answered),
        // a failed undo leaves its change in the history
        _ if is_undo || answer.leaves() == Some(Outcome::NotStored) => {}
        _ if answer.op.is_write() => undo::record(data, &answered),
        _ => {}
    }
    data.take(answered.clone());
    let is_free = ctx.screen == ScreenId::Data && ctx.prompt.is_none() && ctx.confirm.is_none();
    let result = match then {
        Some(Then::Delete) => guard::delete(data, ctx, &answered),
        _ if !is_selected => Ok(()),
        // both versions are shown
        _ if answer.is_conflict() => {
            let key = data.key.clone();
            send(data, ctx, DataOp::Get { key })
        }
        Some(Then::Edit(place)) if is_free && data.can_edit() => edit::open_value(data, ctx, place),
        Some(Then::AskUndo) if is_free => undo::ask(data, ctx, &answered),
        None if answer.op.is_write() && answer.result.is_ok() => {
            super::siblings::resolved(data, ctx, answer.op.key(), is_free)
        }
        _ => Ok(()),
    };
    ctx.warn_on(result);
}

/// The line of the history.
fn summary(answer: &DataAnswer) -> (Tone, String) {
    if let (DataOp::SetTtl { ttl, .. }, Ok(_)) = (&answer.op, &answer.result) {
        let expires = ttl.map(|ttl| format!("expires in {}", countdown::text(ttl)));
        return (Tone::Good, expires.unwrap_or("never expires".to_owned()));
    }
    match &answer.result {
        Ok(DataOutcome::Read(read)) => match read.siblings.as_ref().map_or(1, Vec::len) {
            1 => (Tone::Good, "read".to_owned()),
            n => (Tone::Good, format!("{n} siblings")),
        },
        Ok(DataOutcome::Written(written)) => {
            let synced = written.replication_result.successful_nodes.len();
            let all = written.replication_nodes.len();
            let text = format!("synced on {synced} of {}", format::plural(all, "replica"));
            (Tone::Good, text)
        }
        Err(failure) if failure.code == Some(ErrorCode::KeyNotFound) => {
            (Tone::Good, "no such key".to_owned())
        }
        Err(_) if answer.is_conflict() && answer.op.expects() == Some(&Condition::Absent) => {
            (Tone::Warn, "refused: the key exists".to_owned())
        }
        Err(_) if answer.is_conflict() => {
            let text = "refused: the key had changed since it was read";
            (Tone::Warn, text.to_owned())
        }
        Err(failure) => match answer.leaves() {
            Some(Outcome::Unknown) => {
                let text = format!("may have taken effect: {}", failure.message);
                (Tone::Warn, text)
            }
            Some(Outcome::Stored) => (Tone::Warn, format!("took effect: {}", failure.message)),
            Some(Outcome::NotStored) | None => (Tone::Bad, failure.message.clone()),
        },
    }
}

/// Takes the result of a later comparison of the replicas.
pub fn compared(data: &mut Data, id: u64, replicas: ReplicasResponse) {
    if let Some(answered) = &mut data.answer
        && answered.answer.id == id
    {
        answered.answer.replicas = Some(replicas);
    }
}
