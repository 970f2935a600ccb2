//! Runs keys, typed commands and confirmed actions. What concerns one screen is passed to it.

use ringmaster_client::history::Keys;
use ringmaster_ops::operations::progress::{Job, ProcedureCommand};
use ringmaster_shared::id::NodeId;

use super::{App, menu, merging, orders, subcommand};
use crate::{
    config::{clusters, endpoint::take_https},
    tui::{
        action::{Action, ScreenId},
        command::Command,
        context::{Cause, ConfirmAction, Context, PromptKind, Tone, rows},
        message::{Effect, Op},
        proposal,
        screen::{
            Screen,
            data::{edit, guard, operation, siblings, undo},
            procedures::{restart, ring_change, takeover},
            top::{limit, release},
        },
    },
};

/// Longest text sent to a terminal's clipboard; many terminals drop longer ones.
const YANK_MAX_BYTES: usize = 74_000;

/// Runs an action on a screen; a notification shows an error.
pub(super) fn act(app: &mut App, on: ScreenId, action: Action) {
    let (ctx, screen) = (&mut app.ctx, app.screens.get_mut(on));
    let page = ctx.page();
    let mut command = None;
    match action {
        // the ring shows the selected key
        Action::Open(ScreenId::Ring) if on == ScreenId::Data => command = screen.act(ctx, action),
        // the tile under the cursor is the selected node, also before the cursor has moved
        Action::Open(ScreenId::Log) if on == ScreenId::Quorum => command = screen.act(ctx, action),
        Action::Open(screen) => command = Some(Command::Open(screen)),
        Action::RetryNow => command = Some(Command::RetryNow),
        Action::Quit => command = Some(Command::Quit),
        Action::Back => back(ctx, screen),
        Action::Palette => {
            ctx.ask(PromptKind::Command, "");
            menu::update(app);
        }
        Action::Freeze => ctx.toggle_freeze(),
        // A suspended process could not renew the leases of a restart.
        Action::Suspend => match ctx.check_idle() {
            Ok(()) => ctx.effects.push(Effect::Suspend),
            Err(why) => ctx.notify(Tone::Warn, why),
        },
        Action::Yank => copy(ctx, screen.selection(ctx)),
        Action::InTime(steps) if screen.shows_moment() => ctx.move_in_time(steps),
        Action::HalfPage(by) => command = screen.act(ctx, Action::Step(by * (page / 2).max(1))),
        Action::Page(by) => command = screen.act(ctx, Action::Step(by * page)),
        _ => command = screen.act(ctx, action),
    }
    run_or_warn(app, command);
}

/// Runs what a screen returned.
pub(super) fn run_or_warn(app: &mut App, command: Option<Command>) {
    if let Some(command) = command {
        let result = run(app, command);
        app.ctx.warn_on(result);
    }
}

/// Runs a command that the operator typed or a screen returned.
pub(super) fn run(app: &mut App, command: Command) -> Result<(), String> {
    let (ctx, screens) = (&mut app.ctx, &mut app.screens);
    match command {
        Command::Open(screen) => {
            if ctx.open(screen) {
                screens.get_mut(screen).opened();
            }
        }
        Command::Act(screen, action) => act(app, screen, action),
        // the operator must see how far the delete came
        Command::Quit if screens.data.deletion.stop(ctx) => {}
        Command::Quit => quit(ctx),
        Command::Data(op) => operation::begin(&mut screens.data, ctx, op)?,
        Command::Edit(key) => edit::edit_key(&mut screens.data, ctx, &key)?,
        Command::Browse(prefix) => {
            run(app, Command::Open(ScreenId::Data))?;
            // as a key, a prefix lies in its own folder
            app.screens.data.reveal(&prefix);
            app.screens.data.select("");
            app.screens.data.browser.rewind();
        }
        Command::History(keys) => {
            run(app, Command::Open(ScreenId::Data))?;
            app.screens.data.open_history(&app.ctx, keys);
        }
        Command::WholeHistory => {
            let journals = ctx
                .cluster
                .status
                .as_ref()
                .map(|own| &own.value.storage.journals[..]);
            // a wider prefix would be incomplete
            let prefix = if let Some([only]) = journals {
                only.prefix.clone()
            } else {
                String::new()
            };
            run(app, Command::History(Keys::Prefix(prefix)))?;
        }
        Command::Locate(key) => {
            screens.ring.locate(ctx, &key)?;
            ctx.open(ScreenId::Ring);
        }
        Command::Node(id) => {
            if !rows::all_members(ctx.shown()).iter().any(|r| r.id == id) {
                return Err(format!("unknown node {id}"));
            }
            ctx.select_node(&id);
            act(app, ScreenId::Members, Action::Enter);
        }
        Command::Filter(text) => screens.get_mut(ctx.screen).set_filter(ctx, &text),
        Command::Restart(job) => {
            ctx.open(ScreenId::Procedures);
            restart::preview(&mut screens.procedures, ctx, &job);
        }
        Command::TakeOver { aborts: true } if ctx.running().is_some() => restart::ask_cancel(ctx),
        Command::TakeOver { aborts } => {
            ctx.open(ScreenId::Procedures);
            takeover::ask(ctx, if aborts { Job::Abort } else { Job::Finish });
        }
        Command::Choose(verb) => {
            ctx.open(ScreenId::Procedures);
            ring_change::choose(&mut screens.procedures, ctx, verb);
        }
        Command::Change(change) => ring_change::plan(&mut screens.procedures, ctx, change),
        Command::TakeOutDead(id) => ring_change::take_out_dead(&mut screens.procedures, ctx, id),
        Command::Merge(sides) => merging::ask(ctx, sides)?,
        Command::Cure(code) => run(app, proposal::cure(&app.ctx, code)?)?,
        Command::Order(order, nodes) => orders::ask(ctx, order, nodes)?,
        Command::AddEndpoints(endpoints) => add_endpoints(ctx, endpoints)?,
        Command::Type(start) => {
            ctx.ask(PromptKind::Command, start);
            menu::update(app);
        }
        Command::OnData(action) => {
            run(app, Command::Open(ScreenId::Data))?;
            act(app, ScreenId::Data, action);
        }
        Command::Switch(name) => {
            clusters::find(&ctx.clusters, &name)?;
            ctx.check_idle()?;
            if app.unanswered > 0 || screens.data.deletion.is_running() {
                return Err("an answer of this cluster is still on its way; try again".to_owned());
            }
            ctx.effects.push(Effect::Switch(name));
        }
        Command::Clients | Command::Locks => {
            ctx.open(ScreenId::Top);
            screens.top.show_panel(command == Command::Locks);
            if command == Command::Clients {
                ctx.notify(Tone::Quiet, "select a client or a prefix, and press L");
            }
        }
        Command::Peak => {
            ctx.move_to_peak()?;
            ctx.open(ScreenId::Top);
        }
        Command::Unlimit(number) => limit::ask_to_remove(&screens.top, ctx, number)?,
        Command::Siblings => siblings::search(ctx)?,
        Command::Subcommand(wanted) => subcommand::begin(ctx, wanted)?,
        Command::RetryNow => {
            for screen in ScreenId::ALL {
                screens.get_mut(screen).reload();
            }
            app.switching.has_asked = false;
            let cause = Cause::Link(ctx.link.state);
            ctx.notify_while(cause, Tone::Good, "retrying all endpoints now");
            ctx.effects.push(Effect::RetryNow);
        }
        Command::Freeze => ctx.toggle_freeze(),
    }
    Ok(())
}

/// Runs the confirmed action if it is still valid; the dialog shows an error.
pub(super) fn confirmed(app: &mut App, action: ConfirmAction) -> Result<(), String> {
    let (ctx, procedures) = (&mut app.ctx, &mut app.screens.procedures);
    match action {
        ConfirmAction::Write(op) => guard::confirmed(&mut app.screens.data, ctx, op)?,
        ConfirmAction::Undo(op) => undo::confirmed(&mut app.screens.data, ctx, op)?,
        ConfirmAction::Release(op) => release::confirmed(&mut app.screens.top, ctx, op)?,
        ConfirmAction::Limit(order) => {
            ctx.may_operate()?;
            ctx.request(ctx.link.target()?, Op::Limit(order));
        }
        ConfirmAction::DeleteFolder(folder) => app.screens.data.deletion.confirmed(ctx, folder)?,
        ConfirmAction::Order { order, targets } => {
            ctx.may_operate()?;
            let nodes: Vec<NodeId> = targets.iter().map(|t| t.id.clone()).collect();
            let (effects, is_safe) = (
                orders::effects(ctx, &order, &nodes),
                orders::is_safe(ctx, &order, &nodes),
            );
            if let Some(confirm) = &mut ctx.confirm
                && confirm.effects != effects
            {
                (confirm.effects, confirm.is_safe) = (effects, is_safe);
                return Err("the effect has changed since the dialog opened; see above".to_owned());
            }
            orders::check(ctx, &order, &nodes)?;
            ctx.effects.push(Effect::Order(order, targets));
        }
        ConfirmAction::Change(change, plan) => {
            ring_change::confirmed(procedures, ctx, change, *plan)?;
        }
        ConfirmAction::Merge { plan, into } => {
            ctx.may_start()?;
            ctx.open(ScreenId::Procedures);
            procedures.close_plans();
            app.switching.merge_target = Some(plan.into_cluster.clone());
            let command = ProcedureCommand::Merge { plan, into };
            ctx.effects.push(Effect::Procedure(command));
        }
        ConfirmAction::AcceptCluster(id) => ctx.effects.push(Effect::AcceptCluster(id)),
        ConfirmAction::Subcommand(planned) => subcommand::apply(ctx, planned)?,
        ConfirmAction::Cancel => restart::cancel(ctx),
        ConfirmAction::Procedure { job, targets } => {
            let merge_target = restart::merge_target(ctx, &job);
            restart::confirmed(procedures, ctx, job, targets)?;
            app.switching.merge_target = merge_target;
        }
    }
    Ok(())
}

fn add_endpoints(ctx: &mut Context, mut endpoints: Vec<String>) -> Result<(), String> {
    if take_https(&mut endpoints) && !ctx.link.access.uses_tls() {
        return Err(
            "this console uses no TLS; start it with https:// before an endpoint".to_owned(),
        );
    }
    ctx.notify(
        Tone::Good,
        format!("connecting to {}", endpoints.join(", ")),
    );
    ctx.effects.push(Effect::AddEndpoints(endpoints));
    Ok(())
}

/// Closes the innermost layer, or returns to the previous screen.
fn back(ctx: &mut Context, screen: &mut dyn Screen) {
    // the notification belongs to the closed layer
    ctx.toast = None;
    if (screen.shows_moment() && ctx.moment.take().is_some()) || screen.back(ctx) {
        return;
    }
    if ctx.frozen.is_some() {
        ctx.toggle_freeze();
    } else if let Some(screen) = ctx.trail.pop() {
        ctx.screen = screen;
    } else if ctx.screen != ScreenId::Overview {
        ctx.screen = ScreenId::Overview;
    } else {
        ctx.notify(Tone::Quiet, "press Q to quit");
    }
}

fn quit(ctx: &mut Context) {
    if let Some(title) = ctx.running()
        && !ctx.notifies(Cause::QuitArmed)
    {
        let text = format!("{title} is running; Q again cancels it at a safe point, and quits");
        return ctx.notify_while(Cause::QuitArmed, Tone::Warn, text);
    }
    ctx.effects.push(Effect::Quit);
}

pub(super) fn copy(ctx: &mut Context, text: Option<String>) {
    match text {
        Some(text) if text.len() <= YANK_MAX_BYTES => {
            // Terminals do not report whether they accept the text.
            ctx.notify(Tone::Good, "sent to the terminal's clipboard");
            ctx.effects.push(Effect::Yank(text));
        }
        Some(_) => ctx.notify(Tone::Warn, "too long for a terminal's clipboard"),
        None => ctx.notify(Tone::Quiet, "nothing to copy here"),
    }
}
