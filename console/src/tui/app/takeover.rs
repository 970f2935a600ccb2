//! Takes over a restart that another console started, after a typed confirmation.

use ringmaster_ops::{
    procedure::takeover,
    progress::{Job, Progress, Target},
};
use ringmaster_shared::api::procedure::ProcedureStatus;
use tui_input::Input;

use super::{App, Confirm, ConfirmAction, Tone, write};

impl App {
    /// The current restart, unless this console runs it.
    pub fn remote_restart(&self) -> Option<ProcedureStatus> {
        let own = self.procedures.progress.as_ref();
        if own.is_some_and(Progress::is_running) {
            return None;
        }
        self.shown().procedure_under_way(self.now_ms)
    }
}

/// Asks whether to finish the other console's restart.
pub(super) fn finish(app: &mut App) {
    ask(app, Job::Finish);
}

/// Asks whether to abort it.
pub(super) fn abort(app: &mut App) {
    ask(app, Job::Abort);
}

fn ask(app: &mut App, job: fn(ringmaster_ops::progress::Procedure) -> Job) {
    if let Err(why) = write::may_start(app) {
        app.notify(Tone::Warning, why);
        return;
    }
    let Some(running) = app.remote_restart() else {
        app.notify(Tone::Info, "no other console is running a restart");
        return;
    };
    let nodes = &running.procedure.nodes;
    let known = nodes.iter().filter_map(|id| {
        let address = app.cluster.nodes.get(id)?.address.clone();
        let id = id.clone();
        Some(Target { id, address })
    });
    let targets = known.collect();
    let job = job(running.procedure.clone());
    let (verb, (steps, effects)) = match &job {
        Job::Abort(taken) => ("Abort", takeover::aborts(taken)),
        Job::Begin(_) | Job::Upgrade | Job::Finish(_) => {
            ("Finish", takeover::finishes(&running.procedure))
        }
    };
    app.confirm = Some(Confirm {
        title: format!("{verb} the {}", running.procedure.kind),
        effects: std::iter::once(running.sentence())
            .chain(steps)
            .chain(effects)
            .collect(),
        expected: format!("{} {}", verb.to_lowercase(), running.procedure.kind),
        input: Input::default(),
        error: None,
        action: ConfirmAction::Procedure { job, targets },
    });
}

/// Whether the displayed restart is still running.
pub(super) fn check_still_running(app: &App, id: &str) -> Result<(), String> {
    let running = app.remote_restart();
    match running {
        Some(running) if running.procedure.id == id => Ok(()),
        Some(other) => Err(format!(
            "that restart has ended; another one is running: {}",
            other.sentence()
        )),
        None => Err("the restart has ended; the nodes serve again".to_owned()),
    }
}
