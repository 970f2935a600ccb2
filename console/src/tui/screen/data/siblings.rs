//! Goes through the keys with siblings. `w` writes the displayed sibling, and the next key follows.

use ringmaster_ops::format;

use super::{Data, operation};
use crate::tui::{
    context::{Context, Tone},
    message::{DataOp, Op},
};

pub fn search(ctx: &mut Context) -> Result<(), String> {
    let endpoint = ctx.link.target()?;
    ctx.notify(Tone::Good, "reading all keys to find those with siblings");
    ctx.request(endpoint, Op::Siblings);
    Ok(())
}

pub fn found(data: &mut Data, ctx: &mut Context, keys: Result<Vec<String>, String>) {
    let opened = keys.and_then(|keys| {
        (data.with_siblings, data.is_resolving) = (keys.into(), false);
        if data.with_siblings.is_empty() {
            ctx.notify(Tone::Good, "no existing key has siblings");
            return Ok(());
        }
        if ctx.prompt.is_some() || ctx.confirm.is_some() {
            return Err("keys with siblings were found; n on Data opens them".to_owned());
        }
        open_next(data, ctx)
    });
    ctx.warn_on(opened);
}

pub(super) fn open_next(data: &mut Data, ctx: &mut Context) -> Result<(), String> {
    let Some(key) = data.with_siblings.front().cloned() else {
        return search(ctx);
    };
    operation::begin(data, ctx, DataOp::Get { key })?;
    let left = format::plural_of(data.with_siblings.len(), "key has", "keys have");
    ctx.notify(Tone::Good, format!("{left} siblings"));
    data.with_siblings.rotate_left(1);
    Ok(())
}

/// After a successful write of this key.
pub(super) fn resolved(
    data: &mut Data,
    ctx: &mut Context,
    key: &str,
    is_free: bool,
) -> Result<(), String> {
    let before = data.with_siblings.len();
    data.with_siblings.retain(|other| other != key);
    match data.with_siblings.len() {
        left if left == before => Ok(()),
        0 => search(ctx),
        _ if is_free => open_next(data, ctx),
        _ => Ok(()),
    }
}

pub(super) fn keep(data: &mut Data, ctx: &mut Context) -> Result<(), String> {
    if data.read().is_none_or(|read| read.siblings.is_none()) {
        return Err("there is no sibling to choose".to_owned());
    }
    let (key, expects) = (data.key.clone(), None);
    let op = match data.content() {
        Some(value) => DataOp::Put {
            key,
            value,
            lifetime: data.lifetime(ctx),
            expects,
        },
        None => DataOp::Delete { key, expects },
    };
    operation::begin(data, ctx, op)
}
