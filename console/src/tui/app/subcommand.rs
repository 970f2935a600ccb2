//! A subcommand in the dashboard: its output, the keys while that is open, and the confirmation of its plan.

use ringmaster_ops::format;

use crate::tui::{
    action::Action,
    context::{Confirm, ConfirmAction, Context, Output, push_bounded},
    message::{Effect, Subcommand},
};

const LINES_MAX: usize = 1_000;

pub(super) fn begin(ctx: &mut Context, subcommand: Subcommand) -> Result<(), String> {
    // its output would cover the progress of a restart
    ctx.check_idle()?;
    ctx.link.target()?;
    may_run(ctx, &subcommand)?;
    if subcommand.asks_first {
        let (line, at) = (
            subcommand.arguments.join(" "),
            subcommand.endpoints.clone().unwrap_or_default(),
        );
        let effects = vec![format!("runs `ringmaster {line}` at {}", at.join(", "))];
        ctx.confirm = Some(Confirm::new(
            ConfirmAction::Subcommand(subcommand),
            format::capitalised(&line),
            effects,
            "",
        ));
        return Ok(());
    }
    ctx.effects.push(Effect::Subcommand(subcommand.clone()));
    ctx.output = Some(Output {
        subcommand,
        ..Output::default()
    });
    Ok(())
}

fn may_run(ctx: &Context, subcommand: &Subcommand) -> Result<(), String> {
    if subcommand.plan_flag.is_some() || subcommand.only_writes_keys {
        ctx.may_write()
    } else if subcommand.applies_after.is_some() || subcommand.asks_first {
        ctx.may_operate()
    } else if ctx.dry_run {
        Err("this dashboard was opened with --dry-run, and runs no subcommand".to_owned())
    } else {
        Ok(())
    }
}

pub(super) fn apply(ctx: &mut Context, mut planned: Subcommand) -> Result<(), String> {
    may_run(ctx, &planned)?;
    planned.asks_first = false;
    match (planned.applies_after.take(), &mut planned.plan_flag) {
        (Some(_), Some(flag)) => *flag = "--apply",
        (Some(_), None) => planned.arguments.push("--yes".to_owned()),
        (None, _) => {}
    }
    begin(ctx, planned)
}

pub(super) fn printed(ctx: &mut Context, line: String) {
    // its panel says that, and names the key in place of a flag
    let is_for_shell = line.starts_with("ringmaster: this is only the plan");
    if let Some(output) = ctx.output.as_mut().filter(|_| !is_for_shell) {
        push_bounded(&mut output.lines, LINES_MAX, line);
    }
}

pub(super) fn ended(ctx: &mut Context, result: Result<bool, String>) {
    let Some(output) = &mut ctx.output else {
        return;
    };
    output.has_succeeded = Some(result == Ok(true));
    if output.subcommand.is_revert() && output.confirmation().is_some() {
        // its first line says what it undoes
        output.scroll.farthest();
    }
    let saved = output.subcommand.output.filter(|_| result == Ok(true));
    output.lines.extend(
        saved
            .map(|file| format!("The output is in {file}."))
            .or(result.err()),
    );
}

/// The output stays open while the subcommand runs, so that the operator sees how far it came.
pub(super) fn act(ctx: &mut Context, action: Action) {
    let page = ctx.page();
    let Some(output) = &mut ctx.output else {
        return;
    };
    match (action, output.confirmation()) {
        (Action::Step(by) | Action::Edge(by), _) => output.scroll.by(-by),
        (Action::HalfPage(by) | Action::Page(by), _) => output.scroll.by(-by * page / 2),
        (Action::Back | Action::Quit, _) if output.has_succeeded.is_none() => {
            ctx.effects.push(Effect::Interrupt);
        }
        // it can be reverted itself, and overwrites no later change, so its plan is its confirmation
        (Action::Enter, Some(_)) if output.subcommand.is_revert() => {
            let applying = Subcommand {
                plan_flag: Some("--apply"),
                ..Subcommand::of(["revert"])
            };
            let begun = begin(ctx, applying);
            ctx.warn_on(begun);
        }
        (Action::Enter, Some(word)) => {
            let line = output.subcommand.arguments.join(" ");
            let effects = vec![match output.subcommand.plan_flag {
                Some(_) => {
                    "applies this plan, unless a deploy or a client has changed its keys since"
                        .to_owned()
                }
                None => format!(
                    "runs `ringmaster {line} --yes`, which makes the plan again and applies it"
                ),
            }];
            let action = ConfirmAction::Subcommand(output.subcommand.clone());
            ctx.confirm = Some(Confirm::new(
                action,
                "Apply the plan".to_owned(),
                effects,
                word,
            ));
        }
        (Action::Enter | Action::Back | Action::Quit, _) if output.has_succeeded.is_some() => {
            ctx.output = None;
        }
        _ => {}
    }
}
