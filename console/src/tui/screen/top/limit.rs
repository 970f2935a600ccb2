//! Limits the selected client or prefix: a prompt for the rate and the time, and then a confirmation.

use std::time::Duration;

use ringmaster_ops::{cluster::top::rate, format, operations::limits};
use ringmaster_shared::api::{
    limits::{LOCK_ALLOWANCE, Limit, LimitOrder, LimitsResponse, Selector},
    top::{Absence, Load},
};

use super::{Top, rows::Name};
use crate::{
    cli::args::limit_seconds,
    tui::context::{Confirm, ConfirmAction, Context, Prompt, PromptKind, Tone},
};

const OFF: &str = "off";
const USUAL_TIME: &str = "30m";

/// What the prompt is about. The rows may reorder while the operator types.
#[derive(Debug, Clone)]
pub struct Subject {
    selector: Selector,
    requests: f64,
}

impl Top {
    /// None for a past moment, because reports have only those of the present.
    pub fn limits(&self) -> &[Limit] {
        match (&self.reports.load.value, self.reports.at) {
            (Some(report), None) => &report.limits,
            _ => &[],
        }
    }

    fn subject(&self) -> Option<Subject> {
        let report = self.load()?;
        let scope = self.reports.scope();
        let (client, prefix, load) = match self.selected()? {
            Name::Client(client) => {
                let row = report.clients.iter().find(|row| row.client == client);
                (Some(client), scope.prefix.clone(), row.map(|row| row.load))
            }
            Name::Prefix(prefix) if prefix != scope.prefix => {
                let row = report.prefixes.iter().find(|row| row.prefix == prefix);
                (scope.client.clone(), prefix, row.map(|row| row.load))
            }
            _ => return None,
        };
        let selector = Selector {
            prefix: Some(prefix).filter(|prefix| !prefix.is_empty()),
            ..client.as_ref().map(Selector::of_client).unwrap_or_default()
        };
        let Load { requests, .. } = load.unwrap_or_default();
        Some(Subject { selector, requests })
    }
}

pub(super) fn ask_for_rate(top: &mut Top, ctx: &mut Context) -> Result<(), String> {
    ctx.may_operate()?;
    let subject = top
        .subject()
        .ok_or("select a client or a prefix; Tab changes the panel")?;
    let mut limits = top.limits().iter();
    let is_limited = limits.any(|limit| limit.selector == subject.selector);
    ctx.prompt = Some(Prompt {
        subject: subject.selector.describe(true),
        ..Prompt::new(PromptKind::Limit, if is_limited { OFF } else { "" })
    });
    (top.limiting, ctx.toast) = (Some(subject), None);
    Ok(())
}

pub fn ask_to_confirm(top: &Top, ctx: &mut Context, line: &str) -> Result<(), String> {
    let Subject { selector, requests } = top.limiting.clone().ok_or("nothing is selected")?;
    let line = line.trim();
    let (rate_text, time) = line.split_once(' ').unwrap_or((line, USUAL_TIME));
    if rate_text == OFF {
        confirm_removal(ctx, selector);
        return Ok(());
    }
    let order = LimitOrder {
        selector,
        rate: rate_text
            .parse()
            .map_err(|_| "expected a number and a time, such as 500 30m")?,
        seconds: limit_seconds(time.trim())?,
    };
    let what = order.selector.describe(true);
    let time = format::age(Duration::from_secs(order.seconds));
    let mut effects = vec![
        format!("{what}: now {} requests a second", rate(requests)),
        format!(
            "for {time}, the cluster refuses requests above {} a second; tokens that may operate are exempt",
            order.rate
        ),
        format!(
            "renewals and releases of locks still pass, at least {LOCK_ALLOWANCE} a second at each node"
        ),
    ];
    if ctx.cluster.serves_redis() {
        effects.push("a Redis client may lose a lock that it renews with WATCH, or among a flood of scripts, EXPIRE or DEL".to_owned());
    }
    let missing = top.load().into_iter().flat_map(|report| &report.missing);
    effects.extend(
        missing
            .filter(|(_, why)| **why == Absence::TooOld)
            .map(|(id, _)| format!("{id} is too old to limit anything")),
    );
    let verb = if order.rate == 0 { "Block" } else { "Limit" };
    confirm(ctx, format!("{verb} {what}"), effects, order);
    Ok(())
}

pub fn ask_to_remove(top: &Top, ctx: &mut Context, number: usize) -> Result<(), String> {
    ctx.may_operate()?;
    let limit = top.limits().get(number.wrapping_sub(1));
    let limit = limit.ok_or("Top shows no such limit")?;
    confirm_removal(ctx, limit.selector.clone());
    Ok(())
}

fn confirm_removal(ctx: &mut Context, selector: Selector) {
    let what = selector.describe(true);
    let order = LimitOrder {
        selector,
        rate: 0,
        seconds: 0,
    };
    let effects = vec![format!("{what}: its requests are no longer limited")];
    confirm(ctx, format!("Remove the limit of {what}"), effects, order);
}

fn confirm(ctx: &mut Context, title: String, mut effects: Vec<String>, order: LimitOrder) {
    let command = limits::command_line(&order);
    effects.push(format!("$ {command}{}", ctx.connection_flags()));
    let action = ConfirmAction::Limit(order);
    ctx.confirm = Some(Confirm::new(action, title, effects, Confirm::UNDOABLE));
}

pub fn answered(top: &mut Top, ctx: &mut Context, result: Result<LimitsResponse, String>) {
    top.reports.load.reload();
    match result.map(|response| (limits::warnings(&response), response)) {
        Err(why) => ctx.notify(
            Tone::Bad,
            format::printable(&format!("cannot change the limit: {why}")),
        ),
        Ok((_, response)) if response.limits.is_empty() => {
            let tone = if response.missing.is_empty() {
                Tone::Good
            } else {
                Tone::Warn
            };
            ctx.notify(tone, limits::none_in_force(&response));
        }
        Ok((warnings, response)) if warnings.is_empty() => {
            let count = response.limits.len();
            ctx.notify(
                Tone::Good,
                format!("{} in force on all nodes", format::plural(count, "limit")),
            );
        }
        Ok((warnings, _)) => ctx.notify(Tone::Warn, warnings.join("; ")),
    }
}
