//! Releases a lock by deleting its key: after a typed confirmation, and only in the version that the screen showed.

use ringmaster_client::{Claim, Outcome, admin::Condition};
use ringmaster_ops::format;

use super::Top;
use crate::tui::{
    context::{Confirm, ConfirmAction, Context, Tone},
    message::{DataAnswer, DataOp, Op},
};

/// Opens the dialog for the selected lock.
pub(super) fn ask(top: &Top, ctx: &mut Context) -> Result<(), String> {
    check(top, ctx)?;
    let lock = top.row().and_then(|row| top.locks().get(row).copied());
    let lock = lock.ok_or("no lock is selected")?;
    let Claim {
        holder,
        pid,
        command,
        since,
        ..
    } = &lock.claim;
    // in full, because a title may be cut
    let key = serde_json::Value::from(lock.key.as_str());
    let age = format::age(format::between(*since, ctx.utc));
    let mut effects = vec![
        format!("{key} is a lock held by {holder} for {age} (pid {pid}, {command})"),
        "this can stop that process, or let a second one run beside it".to_owned(),
    ];
    if lock.ttl.is_some() {
        effects
            .push("the lock has a TTL, so it expires once its holder stops renewing it".to_owned());
    }
    effects.push("cannot be undone".to_owned());
    let action = ConfirmAction::Release(DataOp::Delete {
        key: lock.key.clone(),
        expects: Some(Condition::Match(lock.context.clone())),
    });
    let title = format!("Release the lock {}", format::printable(&lock.key));
    let name = Confirm::name(&lock.key);
    ctx.confirm = Some(Confirm::new(action, title, effects, &name));
    Ok(())
}

fn check(top: &Top, ctx: &Context) -> Result<(), String> {
    ctx.may_write()?;
    match top.releasing {
        Some(_) => Err("still waiting for the last release".to_owned()),
        None => Ok(()),
    }
}

pub fn confirmed(top: &mut Top, ctx: &mut Context, op: DataOp) -> Result<(), String> {
    check(top, ctx)?;
    top.releasing = Some(ctx.request(ctx.link.target()?, Op::Data(op)));
    Ok(())
}

/// Ignores the answers to other operations.
pub fn answered(top: &mut Top, ctx: &mut Context, answer: &DataAnswer) {
    if top.releasing.take_if(|id| *id == answer.id).is_none() {
        return;
    }
    top.reports.locks.reload();
    let key = answer.op.key();
    let (tone, text) = match &answer.result {
        Err(_) if answer.is_conflict() => (
            Tone::Warn,
            format!("{key} was not released: it has changed since it was shown"),
        ),
        Err(failure) if failure.left == Outcome::NotStored => (
            Tone::Bad,
            format!("{key} was not released: {}", failure.message),
        ),
        Err(failure) => (
            Tone::Warn,
            format!("{key} may have been released: {}", failure.message),
        ),
        Ok(_) => (Tone::Good, format!("released {key}")),
    };
    ctx.notify(tone, format::printable(&text));
}
