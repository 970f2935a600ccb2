//! The menu above the `:` prompt: the actions for the selection, then all others, narrowed by what is typed.

use ringmaster_ops::{cluster::change::candidates, format};

use super::{App, orders};
use crate::tui::{
    action::{Action, Needs, NodeAction, ScreenId},
    chord::Hint,
    command::{
        self, Command,
        table::{self, SPECS},
    },
    context::{Choice, Context, MenuEntry, PromptKind},
    keymap, proposal,
    screen::KEYMAP,
};

/// Lists what matches the prompt. Unless that begins with a command, Enter runs the first entry.
pub(super) fn update(app: &mut App) {
    let Some(prompt) = app.ctx.prompt_of(PromptKind::Command) else {
        return;
    };
    let line = prompt.input.value().to_lowercase();
    let mut entries = all(app);
    let searched = |entry: &MenuEntry| match &entry.choice {
        Choice::Run(line) | Choice::Type(line) => {
            let spec = line.split(' ').next().and_then(table::find);
            let aliases = spec.map(|spec| spec.names.join(" ")).unwrap_or_default();
            format!("{line} {aliases} {}", entry.title).to_lowercase()
        }
        Choice::Press(_) => entry.title.to_lowercase(),
    };
    let has_word = |text: &str, typed: &str| {
        text.split([' ', ',', ';'])
            .any(|word| word.starts_with(typed))
    };
    entries.retain(|entry| {
        line.split_whitespace()
            .all(|typed| has_word(&searched(entry), typed))
    });
    let name = line.split_whitespace().next();
    let is_search =
        name.is_some_and(|name| table::find(name).is_none() && command::parse(name).is_err());
    if let Some(prompt) = &mut app.ctx.prompt {
        prompt.selected = (is_search && !entries.is_empty()).then_some(0);
        prompt.menu = entries;
    }
}

fn all(app: &App) -> Vec<MenuEntry> {
    let ctx = &app.ctx;
    let mut entries = of_selected_node(ctx);
    let keys = keymap::actions(KEYMAP, ctx.screen).into_iter();
    let keys = keys.filter(|(action, _)| !matches!(action, Action::OnNode(_)));
    entries.extend(keys.map(|(action, hint)| MenuEntry {
        key: hint.keys,
        title: format::capitalised(hint.what),
        choice: Choice::Press(action),
        shell: None,
        why_not: refusal(ctx, action.needs()),
    }));
    entries.extend((1..).zip(app.screens.top.limits()).map(|(number, limit)| {
        let title = format!("Remove the limit of {}", limit.selector.describe(true));
        of_line(ctx, "", &title, format!("unlimit {number}"))
    }));
    for (kind, title) in [
        ("rolling", "Rolling restart: keeps serving"),
        ("clean", "Clean restart: all nodes at once"),
    ] {
        entries.push(MenuEntry {
            shell: Some(shell(ctx, &format!("restart --{kind}"))),
            ..of_line(ctx, "", title, format!("restart {kind}"))
        });
    }
    for spec in SPECS {
        entries.push(of_line(ctx, "", spec.what, spec.names[0].to_owned()));
    }
    for screen in ScreenId::ALL {
        let Hint { keys, what } = screen.tab().keys;
        entries.push(of_line(ctx, keys, what, screen.command().to_owned()));
    }
    entries
}

fn of_selected_node(ctx: &Context) -> Vec<MenuEntry> {
    let key = |wanted| keymap::key_of(KEYMAP, ctx.screen, Action::OnNode(wanted));
    let Some(row) = key(NodeAction::Restart).and_then(|_| ctx.node_at_cursor()) else {
        return Vec::new();
    };
    let (id, key) = (&row.id, |wanted| key(wanted).unwrap_or_default());
    let is_down = row.status.is_none_or(|status| !status.is_reachable());
    let entry =
        |wanted, title: &str, verb| of_line(ctx, key(wanted), title, format!("{verb} {id}"));
    let restart = entry(NodeAction::Restart, &format!("Restart {id}"), "restart");
    let mut entries = vec![restart];
    if is_down {
        let with = candidates(&ctx.cluster).into_iter().next();
        let line = with
            .as_ref()
            .map_or("replace".to_owned(), |with| format!("replace {id} {with}"));
        let mut replace = of_line(ctx, "", &format!("Replace {id} with a candidate"), line);
        replace.why_not = replace
            .why_not
            .or(with.is_none().then(|| "no candidate is waiting".to_owned()));
        entries.push(replace);
    }
    let verb = if is_down { "remove" } else { "leave" };
    let title = format!("Remove {id} from the ring");
    entries.push(entry(NodeAction::TakeOut, &title, verb));
    entries
}

/// The entry of a command. One that lacks arguments only fills the prompt.
fn of_line(ctx: &Context, key: &'static str, title: &str, line: String) -> MenuEntry {
    let (name, arguments) = line.split_once(' ').unwrap_or((&line, ""));
    let (spec, parsed) = (table::find(name), command::parse(&line));
    let of_cluster = match &parsed {
        Ok(Command::Order(order, nodes)) if !nodes.is_empty() => {
            orders::check(ctx, order, nodes).err()
        }
        Ok(Command::Cure(code)) => proposal::cure(ctx, *code).err(),
        _ => None,
    };
    let shell = spec.filter(|spec| !spec.subcommand.is_empty()).map(|spec| {
        let usage = spec.usage.split_once(' ').map_or("", |(_, usage)| usage);
        let arguments = if arguments.is_empty() {
            usage
        } else {
            arguments
        };
        shell(ctx, format!("{} {arguments}", spec.subcommand).trim_end())
    });
    MenuEntry {
        key,
        title: format::capitalised(title),
        shell,
        why_not: spec
            .and_then(|spec| refusal(ctx, spec.needs))
            .or(of_cluster),
        choice: if parsed.is_ok() {
            Choice::Run(line)
        } else {
            Choice::Type(line + " ")
        },
    }
}

fn shell(ctx: &Context, subcommand: &str) -> String {
    format!("ringmaster {subcommand}{}", ctx.connection_flags())
}

fn refusal(ctx: &Context, needs: Needs) -> Option<String> {
    match needs {
        Needs::Nothing => None,
        Needs::Write => ctx
            .may_write()
            .err()
            .or_else(|| (!ctx.permits(needs)).then(|| "the token lacks write access".to_owned())),
        Needs::Operate => ctx.may_operate().err(),
    }
}
