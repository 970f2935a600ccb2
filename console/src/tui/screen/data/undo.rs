//! Reverts this console's last changes of data, newest first.
//!
//! The key is read first, and the write is conditional. So an undo never replaces what another client has written.

use std::time::Duration;

use jiff::Timestamp;
use ringmaster_client::admin::Condition;
use ringmaster_data::lifetime::Lifetime;
use ringmaster_ops::format;

use super::{
    Answered, Data, Then, countdown,
    operation::{check_idle, send_then},
    quoted, text,
};
use crate::tui::{
    context::{Confirm, ConfirmAction, Context, push_bounded},
    message::{DataAnswer, DataOp},
};

/// Changes that can be undone.
const CHANGES_MAX: usize = 20;
/// Cells of the restored value in the dialog.
const PREVIEW_MAX: usize = 120;
/// A countdown begins when its answer arrives, so it ends later than the value.
const COUNTDOWN_LAG: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct Change {
    verb: &'static str,
    /// `None` if the change created the key.
    before: Option<Answered>,
    /// The answer to the write. It has no version if the write failed, but may have taken effect.
    after: Answered,
    /// The change left the deadline alone, so its undo does too, with all renewals since.
    keeps_deadline: bool,
}

fn deadline(version: &Answered) -> Option<Timestamp> {
    version.deadline(0).map(|(deadline, _)| deadline)
}

impl Change {
    fn key(&self) -> &str {
        self.after.answer.op.key()
    }

    /// A renewal changes no context, so the deadline is compared too.
    fn has_deadline_of(&self, version: &Answered) -> bool {
        self.keeps_deadline || deadline(&self.after) == deadline(version)
    }

    /// Takes `present` as the result of a write with an unknown outcome, if it has what that write would leave.
    fn resolve(&mut self, present: &Answered) -> Result<(), &'static str> {
        if self.after.answer.result.is_ok() {
            return Ok(());
        }
        let version = present.answer.condition();
        let has_effect = match &self.after.answer.op {
            DataOp::Put { value, .. } => {
                version.as_ref() != self.after.answer.op.expects()
                    && present.is_restorable()
                    && present.content(0).as_ref() == Some(value)
            }
            DataOp::Delete { .. } => version == Some(Condition::Absent),
            // it would look like the renewal of another client
            _ => return Err("its outcome is unknown"),
        };
        if !has_effect {
            return Err("it has not taken effect, or the key has changed since");
        }
        self.after = present.clone();
        Ok(())
    }

    /// The write that reverts it and its description, or why there is none. `present` is the key as it is.
    fn reversal(
        &self,
        ctx: &Context,
        present: &Answered,
    ) -> Result<(DataOp, String), &'static str> {
        let (key, expects) = (self.key().to_owned(), present.answer.condition());
        let left = |version: &Answered| version.deadline(0).map(|(_, left)| left.left(ctx));
        let is_intact = expects == self.after.answer.condition() && self.has_deadline_of(present);
        let has_expired = expects == Some(Condition::Absent)
            && left(&self.after).is_some_and(|left| left < COUNTDOWN_LAG);
        if !is_intact && !has_expired {
            return Err("the key has changed since");
        }
        let before = self.before.as_ref();
        let Some((before, value)) = before.and_then(|before| Some((before, before.content(0)?)))
        else {
            if has_expired {
                return Err("the key has expired");
            }
            let text = format!("deletes {}, which this console has created", quoted(&key));
            return Ok((DataOp::Delete { key, expects }, text));
        };
        let (lifetime, expiry) = match deadline(before).zip(left(before)) {
            None => (Lifetime::Unset, "without a deadline".to_owned()),
            Some((_, left)) if self.keeps_deadline && !has_expired => {
                let keep = Lifetime::Keep { sibling: 0, left };
                (keep, "with its present deadline".to_owned())
            }
            Some((_, left)) if left < COUNTDOWN_LAG => {
                return Err("the earlier value would have expired by now");
            }
            Some((deadline, left)) => {
                let text = format!("to expire in {}", countdown::text(left));
                (Lifetime::Until(deadline), text)
            }
        };
        let preview = text::of(&value).map_or_else(
            || format::bytes(value.bytes() as u64),
            |(_, text)| format::truncate(&text, PREVIEW_MAX, "…"),
        );
        let doubt = if has_expired && !is_intact {
            "the key has expired, or another client has deleted it; "
        } else {
            ""
        };
        let text = format!("{doubt}restores {} {expiry}: {preview}", quoted(&key));
        let put = DataOp::Put {
            key,
            value,
            lifetime,
            expects,
        };
        Ok((put, text))
    }
}

/// Records a write that took effect or may have, while the version that it replaced is still known.
pub fn record(data: &mut Data, after: &Answered) {
    let DataAnswer { op, .. } = &after.answer;
    let before = data.replaced_by(op).cloned();
    let is_creation = op.expects() == Some(&Condition::Absent);
    if !before.as_ref().map_or(is_creation, Answered::is_restorable) {
        return;
    }
    let change = Change {
        verb: op.verb(),
        before,
        after: after.clone(),
        keeps_deadline: matches!(op.lifetime(), Lifetime::Keep { .. }),
    };
    push_bounded(&mut data.changes, CHANGES_MAX, change);
}

const NOTHING: &str = "nothing to undo among your edits; :history has other changes";

/// Reads the key of the last change.
pub fn begin(data: &mut Data, ctx: &mut Context) -> Result<(), String> {
    let change = data.changes.back().ok_or(NOTHING)?;
    let key = change.key().to_owned();
    ctx.may_write()?;
    check_idle(data)?;
    send_then(data, ctx, DataOp::Get { key }, Some(Then::AskUndo))
}

/// Opens the dialog. A change that cannot be undone is dropped, so that the next `u` reaches the one before it.
pub fn ask(data: &mut Data, ctx: &mut Context, present: &Answered) -> Result<(), String> {
    let change = data.changes.back_mut().ok_or(NOTHING)?;
    let what = format!("{} {}", change.verb, format::printable(change.key()));
    if present.answer.condition().is_none() {
        return Err(format!("cannot undo {what}: the key could not be read"));
    }
    let resolved = change.resolve(present);
    match resolved.and_then(|()| change.reversal(ctx, present)) {
        Ok((op, effect)) => {
            let (action, title) = (ConfirmAction::Undo(op), format!("Undo {what}"));
            ctx.confirm = Some(Confirm::new(action, title, vec![effect], ""));
            Ok(())
        }
        Err(why) => {
            let text = format!("cannot undo {what}: {why}");
            data.changes.pop_back();
            Err(text)
        }
    }
}

pub fn confirmed(data: &mut Data, ctx: &mut Context, op: DataOp) -> Result<(), String> {
    ctx.may_write()?;
    check_idle(data)?;
    send_then(data, ctx, op, Some(Then::FinishUndo))
}

/// The restored value has a new version, from which the key's previous change can be undone.
pub fn finish(data: &mut Data, restored: &Answered) {
    let Some(undone) = data.changes.pop_back() else {
        return;
    };
    let before = undone.before.as_ref();
    let version = before.map_or(Some(Condition::Absent), |before| before.answer.condition());
    let previous = data.changes.iter_mut().rfind(|c| c.key() == undone.key());
    if let Some(previous) = previous
        && previous.after.answer.condition() == version
        && previous.has_deadline_of(restored)
    {
        previous.after = restored.clone();
    }
}
