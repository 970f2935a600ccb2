//! Deletes a folder as `ringmaster del --prefix` does: counts its keys, asks, and then deletes all but held locks.
//!
//! The delete is no transaction. If it ends early, the report stays on the screen until the operator closes it.

use ringmaster_data::delete::Tally;
use ringmaster_ops::format;

use super::{Data, DataLine, browser::parent, quoted};
use crate::tui::{
    action::ScreenId,
    context::{Confirm, ConfirmAction, Context, Tone},
    message::{
        Effect, Op,
        folder::{FolderAnswer, FolderOp, FolderRequest},
    },
};

/// Keys that the dialog names, and the cells of each.
const EXAMPLES: usize = 3;
const EXAMPLE_WIDTH: usize = 40;

#[derive(Debug, Clone, Default)]
pub enum Deletion {
    #[default]
    Idle,
    Running(Walk),
    /// With its report.
    Incomplete(String),
}

/// A count or a delete that is running.
#[derive(Debug, Clone)]
pub struct Walk {
    id: u64,
    request: FolderRequest,
    keys: u64,
    /// Console clock.
    since_ms: u64,
    is_stopping: bool,
}

fn keys_text(keys: u64) -> String {
    format::plural(keys as usize, "key")
}

impl Deletion {
    fn start(&mut self, ctx: &mut Context, prefix: String, op: FolderOp) -> Result<(), String> {
        ctx.may_write()?;
        ctx.token_may_write(&prefix)?;
        if let Self::Running(walk) = self {
            let other = quoted(&walk.request.prefix);
            return Err(format!("still working on {other}; Esc stops that"));
        }
        let request = FolderRequest { prefix, op };
        *self = Self::Running(Walk {
            id: ctx.request(ctx.link.target()?, Op::Folder(request.clone())),
            request,
            keys: 0,
            since_ms: ctx.now_ms,
            is_stopping: false,
        });
        Ok(())
    }

    pub fn is_running(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    pub fn begin(&mut self, ctx: &mut Context, folder: String) -> Result<(), String> {
        if folder.is_empty() {
            return Err("the top level cannot be deleted; select a folder or a key".to_owned());
        }
        self.start(ctx, folder, FolderOp::Count)
    }

    pub fn confirmed(&mut self, ctx: &mut Context, folder: String) -> Result<(), String> {
        self.start(ctx, folder, FolderOp::Delete)
    }

    /// False if no delete was running. The report follows.
    pub fn stop(&mut self, ctx: &mut Context) -> bool {
        let Self::Running(walk) = self else {
            return false;
        };
        let is_delete = walk.request.op == FolderOp::Delete;
        let stops = is_delete && !std::mem::replace(&mut walk.is_stopping, true);
        if stops {
            ctx.effects.push(Effect::StopFolder);
        }
        stops
    }

    /// Stops the work, or closes the report. False if there is neither.
    pub fn back(&mut self, ctx: &mut Context) -> bool {
        match self {
            Self::Idle => return false,
            Self::Running(walk) if walk.request.op == FolderOp::Delete => return self.stop(ctx),
            Self::Running(_) => ctx.effects.push(Effect::StopFolder),
            Self::Incomplete(_) => {}
        }
        *self = Self::Idle;
        true
    }

    /// What the list shows below its rows.
    pub fn note(&self) -> Option<(Tone, String)> {
        match self {
            Self::Idle => None,
            Self::Running(Walk { request, keys, .. }) => {
                let verb = if request.op == FolderOp::Delete {
                    "Deleting"
                } else {
                    "Counting"
                };
                let (folder, keys) = (quoted(&request.prefix), keys_text(*keys));
                let text = format!("◐ {verb} {folder}: {keys} so far. Esc stops.");
                Some((Tone::Busy, text))
            }
            Self::Incomplete(report) => {
                Some((Tone::Warn, format!("▲ {}", format::capitalised(report))))
            }
        }
    }
}

pub fn answered(
    data: &mut Data,
    ctx: &mut Context,
    id: u64,
    request: &FolderRequest,
    answer: FolderAnswer,
) {
    let running = match &mut data.deletion {
        Deletion::Running(walk) if walk.id == id => Some(walk),
        _ => None,
    };
    let folder = quoted(&request.prefix);
    match (answer, running) {
        (FolderAnswer::Progress(so_far), Some(walk)) => walk.keys = so_far,
        (FolderAnswer::Ended(tally, why), Some(_)) if request.op == FolderOp::Count => {
            data.deletion = Deletion::Idle;
            let asked = why.map_or_else(|| ask(ctx, &request.prefix, &tally), Err);
            ctx.warn_on(asked.map_err(|why| format!("nothing deleted in {folder}: {why}")));
        }
        (FolderAnswer::Ended(tally, why), Some(&mut Walk { since_ms, .. })) => {
            finish(data, ctx, &request.prefix, &tally, why.as_deref(), since_ms);
        }
        // the console has switched to another cluster since
        (FolderAnswer::Ended(tally, why), None) if request.op == FolderOp::Delete => {
            let (_, text) = report(&format!(" in {folder}"), &tally, why.as_deref());
            ctx.notify(Tone::Warn, format!("previous cluster: {text}"));
        }
        _ => {}
    }
}

fn ask(ctx: &mut Context, prefix: &str, tally: &Tally) -> Result<(), String> {
    let locks = format::plural(tally.locked as usize, "held lock");
    match (tally.keys, tally.locked) {
        (0, 0) => return Err("it has no keys".to_owned()),
        (0, _) => return Err(format!("it has only {locks}")),
        _ => {}
    }
    if ctx.screen != ScreenId::Data || ctx.prompt.is_some() || ctx.confirm.is_some() {
        return Err("the count ended during other input; x counts again".to_owned());
    }
    let short = |key: &String| format::truncate(&quoted(key), EXAMPLE_WIDTH, "…");
    let examples: Vec<String> = tally.examples.iter().take(EXAMPLES).map(short).collect();
    let more = if tally.keys > EXAMPLES as u64 {
        ", …"
    } else {
        ""
    };
    // in full, because a title may be cut
    let (keys, folder) = (keys_text(tally.keys), quoted(prefix));
    let mut effects = vec![
        format!("deletes {keys} with the prefix {folder}, including subfolders"),
        format!("{}{more}", examples.join(", ")),
        "keys that clients have added since this count may be deleted too".to_owned(),
    ];
    let first_lock = tally.locks.first();
    effects.extend(first_lock.map(|(key, lock)| {
        let which = if tally.locked > 1 { ", such as" } else { ":" };
        format!("keeps {locks}{which} {} of {}", short(key), lock.holder)
    }));
    let mut journals = ctx
        .cluster
        .status
        .iter()
        .flat_map(|own| &own.value.storage.journals);
    effects.push(
        if journals.any(|journal| prefix.starts_with(&journal.prefix)) {
            let unknown = || "`revert` may not undo the delete".to_owned();
            tally.outlook.clone().unwrap_or_else(unknown)
        } else {
            "u cannot undo it".to_owned()
        },
    );
    let title = format!("Delete the folder {}", format::printable(prefix));
    let action = ConfirmAction::DeleteFolder(prefix.to_owned());
    ctx.confirm = Some(Confirm::new(action, title, effects, &Confirm::name(prefix)));
    Ok(())
}

/// `place` follows the number of keys.
fn report(place: &str, tally: &Tally, why: Option<&str>) -> (Tone, String) {
    let keys = keys_text(tally.keys);
    match why {
        Some(why) if !tally.has_begun => (Tone::Bad, format!("nothing deleted{place}: {why}")),
        // the deletes that were on their way may take effect
        Some(why) => (
            Tone::Warn,
            format!("incomplete: deleted at least {keys}{place}; {why}"),
        ),
        None if tally.locked > 0 => {
            let locks = format::plural(tally.locked as usize, "held lock");
            (Tone::Good, format!("deleted {keys}{place}; kept {locks}"))
        }
        None => (Tone::Good, format!("deleted {keys}{place}")),
    }
}

fn finish(
    data: &mut Data,
    ctx: &mut Context,
    prefix: &str,
    tally: &Tally,
    why: Option<&str>,
    since_ms: u64,
) {
    let (tone, text) = report(&format!(" in {}", quoted(prefix)), tally, why);
    ctx.notify(tone, &text);
    data.deletion = why.map_or(Deletion::Idle, |_| Deletion::Incomplete(text));
    let is_gone = why.is_none() && tally.locked == 0;
    if is_gone && data.browser.folder.starts_with(prefix) && ctx.prompt.is_none() {
        data.enter(parent(prefix).unwrap_or_default());
    }
    data.subfolder
        .take_if(|folder| is_gone && *folder == prefix);
    data.answer
        .take_if(|shown| shown.answer.op.key().starts_with(prefix));
    data.browser.forget(prefix, is_gone);
    data.deleted_folder = Some(prefix.to_owned());
    data.add_to_log(DataLine {
        at: ctx.utc,
        verb: "del",
        key: format!("{prefix}*"),
        tone,
        summary: report("", tally, why).1,
        took_ms: ctx.now_ms.saturating_sub(since_ms),
    });
}
