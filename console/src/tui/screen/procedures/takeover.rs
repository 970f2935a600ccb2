//! Takes over a restart that another console started, after a typed confirmation.

use ringmaster_ops::operations::{
    procedure::takeover,
    progress::{Job, Procedure},
};

use crate::tui::context::{Confirm, ConfirmAction, Context, Tone};

/// Asks whether to finish or to abort the other console's restart.
pub fn ask(ctx: &mut Context, job: fn(Procedure) -> Job) {
    if let Err(why) = ctx.may_start() {
        return ctx.notify(Tone::Warn, why);
    }
    let Some(running) = ctx.remote_restart() else {
        return ctx.notify(Tone::Quiet, "no other console is running a restart");
    };
    let nodes = &running.procedure.nodes;
    let known = nodes.iter().filter_map(|id| ctx.cluster.target(id));
    let targets = known.collect();
    let job = job(running.procedure.clone());
    if let Job::Finish(taken) = &job
        && let Err(why) = takeover::may_finish(&ctx.cluster, taken)
    {
        return ctx.notify(Tone::Warn, why);
    }
    let (verb, (steps, effects)) = match &job {
        Job::Abort(taken) => ("Abort", takeover::aborts(taken)),
        Job::Clean(_) | Job::Rolling | Job::Upgrade | Job::Finish(_) => {
            ("Finish", takeover::finishes(&running.procedure))
        }
    };
    let title = format!("{verb} the {}", running.procedure.kind);
    let effects = [vec![running.sentence(&ctx.times)], steps, effects].concat();
    let expected = running.procedure.kind.to_string();
    let action = ConfirmAction::Procedure { job, targets };
    ctx.confirm = Some(Confirm::new(action, title, effects, &expected));
}

/// Whether the displayed restart is still running.
pub fn check_still_running(ctx: &Context, id: &str) -> Result<(), String> {
    match ctx.remote_restart() {
        Some(running) if running.procedure.id == id => Ok(()),
        Some(other) => Err(format!(
            "that restart has ended; another one is running: {}",
            other.sentence(&ctx.times)
        )),
        None => Err("the restart has already ended".to_owned()),
    }
}
