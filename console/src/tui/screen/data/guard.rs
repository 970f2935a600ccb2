//! Decides about each write of the operator: it is dropped if it changes nothing, and asks first if it can do harm.
//!
//! Harm is a lock that its holder loses, a value that is deleted, expires sooner or stops expiring, and siblings that are discarded.

use std::time::Duration;

use ringmaster_client::{
    Claim, Outcome,
    admin::{Condition, Content, LockState, is_lock_value},
};
use ringmaster_data::lifetime::Lifetime;
use ringmaster_ops::format;
use ringmaster_shared::{
    api::data::SiblingInfo,
    id::NodeId,
    json_text::{JsonText, compact},
    key::Key,
};

use super::{
    Answered, Data, Then, countdown,
    edit::typable,
    operation::{check_idle, send, send_then},
    quoted,
};
use crate::tui::{
    context::{Confirm, ConfirmAction, Context, Tone},
    message::DataOp,
};

impl Answered {
    pub(super) fn siblings(&self) -> &[SiblingInfo] {
        let siblings = self.answer.read().and_then(|read| read.siblings.as_deref());
        siblings.unwrap_or_default()
    }

    /// The values of its siblings; none without siblings.
    fn sibling_values(&self) -> impl Iterator<Item = &JsonText> {
        self.siblings().iter().filter_map(|s| s.value.as_ref())
    }

    /// The process that holds the key as a lock.
    fn holder(&self) -> Option<Claim> {
        let read = self.answer.read()?;
        let mut values = self.sibling_values().chain([&read.value]);
        if !values.any(is_lock_value) {
            return None;
        }
        let versions = serde_json::from_str(&serde_json::to_string(read).ok()?).ok()?;
        LockState::of_read(versions).other(&[]).cloned()
    }

    /// Whether one write brings this version back. A restored lock would have no holder that releases it.
    pub fn is_restorable(&self) -> bool {
        self.sibling_values().count() <= 1 && self.holder().is_none()
    }
}

impl Data {
    /// The version with a value that a write replaces if it succeeds, as far as the console has read it.
    pub fn replaced_by(&self, op: &DataOp) -> Option<&Answered> {
        let seen = self.seen.iter().find(|s| s.answer.op.key() == op.key())?;
        let Condition::Match(version) = seen.answer.condition()? else {
            return None;
        };
        let is_replaced = match (op, op.expects()) {
            (DataOp::SetTtl { context, .. }, _) | (_, Some(Condition::Match(context))) => {
                *context == version
            }
            (_, Some(Condition::Absent)) => false,
            (_, None) => true,
        };
        is_replaced.then_some(seen)
    }

    /// Whether the key was read as deleted, with a sibling that has a value.
    fn hides_value(&self, key: &str) -> bool {
        let seen = self.seen.iter().find(|s| s.answer.op.key() == key);
        let failure = seen.and_then(|seen| seen.answer.result.as_ref().err());
        failure.is_some_and(|failure| failure.details["siblings"].is_array())
    }

    /// Whether it resolves one of the keys that the search for siblings has found.
    fn is_in_pass(&self, op: &DataOp) -> bool {
        let has_siblings = self
            .replaced_by(op)
            .is_some_and(|old| old.sibling_values().count() > 1);
        matches!(op, DataOp::Put { key, .. } if has_siblings && self.with_siblings.contains(key))
    }

    /// Whether the last delete of this key was refused because the key had changed.
    fn has_refused_delete(&self, key: &str) -> bool {
        self.failed_write(key)
            .is_some_and(|failed| failed.is_conflict && matches!(failed.op, DataOp::Delete { .. }))
    }
}

/// Every write that the operator orders begins here.
pub fn submit(data: &mut Data, ctx: &mut Context, op: DataOp) -> Result<(), String> {
    ctx.token_may_write(op.key())?;
    let replaced = data.replaced_by(&op);
    // the same value may be written to supersede a write with an unknown outcome
    let failed = data.failed_write(op.key());
    let is_known = failed.is_none_or(|failed| failed.left == Outcome::NotStored);
    if is_known && replaced.is_some_and(|replaced| changes_nothing(&op, replaced)) {
        data.forget_failed(op.key());
        ctx.notify(Tone::Good, "unchanged: nothing was written");
        return Ok(());
    }
    check_idle(data)?;
    match question(data, ctx, &op) {
        Some(confirm) => ctx.confirm = Some(confirm),
        None => send(data, ctx, op)?,
    }
    Ok(())
}

fn changes_nothing(op: &DataOp, replaced: &Answered) -> bool {
    let keeps_deadline = match op.lifetime() {
        Lifetime::Keep { .. } => true,
        Lifetime::Unset | Lifetime::Chosen(None) => replaced.deadline(0).is_none(),
        Lifetime::Chosen(Some(_)) | Lifetime::Until(_) => false,
    };
    // the panel adds white space, and escapes what it cannot show
    let canonical = |json: &JsonText| typable(&compact(json.as_str()));
    let keeps_value = match (op, replaced.content(0)) {
        (DataOp::Put { value, .. }, Some(stored)) => match (value, &stored) {
            (Content::Json(new), Content::Json(old)) => canonical(new) == canonical(old),
            _ => *value == stored,
        },
        _ => matches!(op, DataOp::SetTtl { .. }),
    };
    keeps_value && keeps_deadline && replaced.siblings().is_empty()
}

/// The dialog, if the write can do harm. The gravest harm decides its title.
fn question(data: &Data, ctx: &Context, op: &DataOp) -> Option<Confirm> {
    let (mut op, replaced) = (op.clone(), data.replaced_by(op));
    // in full, because a title may be cut
    let key = quoted(op.key());
    let holder = replaced.and_then(Answered::holder);
    let mut harms = Vec::new();
    if let Some(lock) = &holder {
        let Claim { holder, pid, .. } = lock;
        let text = format!(
            "{key} is a lock held by {holder} (pid {pid}, {}); \
             this can stop that process, or let a second one run beside it",
            lock.command
        );
        harms.push(("Change the lock", text));
    }
    if matches!(op, DataOp::Delete { .. }) {
        let replicas = key_replicas(ctx, op.key());
        let mut text = format!("deletes {key} with all its siblings on {replicas}");
        if holder.is_none() && data.has_refused_delete(op.key()) {
            op.set_expects(None);
            text += ", even if it changes again";
        }
        harms.push(("Delete", text));
    } else if let Some(replaced) = replaced {
        let left = replaced.deadline(0).map(|(_, left)| left.left(ctx));
        if let Lifetime::Chosen(Some(ttl)) = op.lifetime()
            && ttl < left.unwrap_or(Duration::MAX)
        {
            let instead = left.map(|left| format!(" instead of {}", countdown::text(left)));
            let (ttl, instead) = (countdown::text(ttl), instead.unwrap_or_default());
            let text = format!("{key} will expire in {ttl}{instead}");
            harms.push(("Expire", text));
        }
        // no value shows whether a Redis client uses it as a lock or a limit
        if op.lifetime() == Lifetime::Chosen(None) && left.is_some() && ctx.cluster.serves_redis() {
            let text = format!(
                "{key} will never expire; a lock or a rate limit of a Redis client may then last forever"
            );
            harms.push(("Keep", text));
        }
        let is_in_pass = data.is_in_pass(&op);
        if let count @ 2.. = replaced.sibling_values().count()
            && !(is_in_pass && data.is_resolving)
        {
            let rest = if is_in_pass {
                "; further keys are resolved without this question"
            } else {
                ""
            };
            let text =
                format!("replaces the {count} siblings of {key} with the selected value{rest}");
            harms.push(("Resolve the siblings of", text));
        }
    }
    let hides_value = data.hides_value(op.key());
    if hides_value {
        harms.push((
            "Resolve the siblings of",
            format!("discards a write of {key} that was concurrent with its delete"),
        ));
    }
    let &(title, _) = harms.first()?;
    let name = Confirm::name(op.key());
    let (undo, word) = match replaced
        .map(Answered::is_restorable)
        .or(hides_value.then_some(false))
    {
        Some(false) => ("cannot be undone", &*name),
        Some(true) if op.expects().is_some() || !matches!(op, DataOp::Delete { .. }) => {
            ("u undoes it while this console runs", Confirm::UNDOABLE)
        }
        _ => (
            "u undoes it while this console runs, unless the key has siblings",
            &*name,
        ),
    };
    let effects = harms.into_iter().map(|(_, text)| text);
    let effects = effects.chain([undo.to_owned()]).collect();
    let title = format!("{title} {}", format::printable(op.key()));
    let action = ConfirmAction::Write(op);
    Some(Confirm::new(action, title, effects, word))
}

fn key_replicas(ctx: &Context, key: &str) -> String {
    let topology = ctx.cluster.topology.as_ref();
    let names = topology.zip(Key::new(key).ok()).map(|(topology, key)| {
        let replicas = topology.all_replicas(topology.partition_of(&key));
        let names: Vec<&str> = replicas.iter().map(NodeId::as_str).collect();
        names.join(", ")
    });
    names.unwrap_or_else(|| "all its replicas".to_owned())
}

pub fn confirmed(data: &mut Data, ctx: &mut Context, op: DataOp) -> Result<(), String> {
    ctx.may_write()?;
    check_idle(data)?;
    data.is_resolving |= data.is_in_pass(&op);
    match op {
        // the key may be a lock, and an undo needs its value
        DataOp::Delete { key, expects: None } => {
            send_then(data, ctx, DataOp::Get { key }, Some(Then::Delete))
        }
        op => send(data, ctx, op),
    }
}

/// Continues a confirmed delete with the version that has just been read.
pub fn delete(data: &mut Data, ctx: &mut Context, read: &Answered) -> Result<(), String> {
    let key = read.answer.op.key().to_owned();
    let not_deleted = |why| format!("{} was not deleted: {why}", quoted(&key));
    let version = match read.answer.condition() {
        Some(Condition::Absent) => return Err(not_deleted("it has no value")),
        None => return Err(not_deleted("it could not be read")),
        version => version,
    };
    if read.holder().is_none() {
        let expects = version.filter(|_| !data.has_refused_delete(&key));
        return send(data, ctx, DataOp::Delete { key, expects });
    }
    if ctx.prompt.is_some() || ctx.confirm.is_some() {
        return Err(not_deleted("it is a held lock"));
    }
    let expects = version;
    submit(data, ctx, DataOp::Delete { key, expects })
}
