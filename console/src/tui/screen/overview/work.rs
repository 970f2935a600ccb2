//! What the cluster is busy with, how far it is, and how long that still takes: restarts, ring changes and
//! recoveries.

use std::time::Duration;

use ratatui::text::{Line, Span};
use ringmaster_ops::{
    change::{list, seen, transition, words},
    format,
    progress::{Progress, StepState},
};
use ringmaster_shared::{api::health::CopyProgress, id::NodeId, member::Lifecycle};

use crate::tui::{theme::Tone, view::View};

/// `○ node-4 joins: 40 of 85 partitions copied, 12 s left`
pub(super) fn line(view: &View) -> Option<Line<'static>> {
    let own = view.ctx.progress.as_ref();
    let own = own.filter(|progress| progress.is_running());
    let restart = own.map(|progress| restart(progress, view));
    let restart = restart.or_else(|| Some(view.ctx.remote_restart()?.sentence()));
    let texts: Vec<String> = restart.into_iter().chain(copying(view)).collect();
    if texts.is_empty() {
        return None;
    }
    let theme = &view.theme;
    Some(Line::from(vec![
        Span::styled(format!(" {} ", theme.glyphs.busy), theme.style(Tone::Busy)),
        Span::raw(texts.join("; ")),
    ]))
}

fn restart(progress: &Progress, view: &View) -> String {
    let of = progress.steps.len();
    let is_done = |state| state == StepState::Done;
    let done = progress.steps.iter().filter(|s| is_done(s.state)).count();
    let current = progress.steps.iter().find(|s| !is_done(s.state));
    let current = current.map_or("", |step| step.title.as_str());
    let taken = format::age(format::between(progress.started_utc, view.ctx.utc));
    let step = (done + 1).min(of);
    format!(
        "{}: {current} (step {step} of {of}), for {taken}",
        progress.title
    )
}

/// The partitions that nodes copy, for a ring change or because they lost their data.
fn copying(view: &View) -> Vec<String> {
    let nodes = view.cluster.nodes.iter();
    let busy: Vec<(&NodeId, Lifecycle, CopyProgress)> = nodes
        .filter_map(|(id, node)| {
            let status = node.answer(view.ctx.now_ms)?;
            Some((id, status.node.lifecycle, status.replication.copying?))
        })
        .collect();
    let (recovering, gaining): (Vec<_>, Vec<_>) = busy
        .into_iter()
        .partition(|(_, lifecycle, _)| *lifecycle == Lifecycle::Recovering);
    let progress = |busy: &[(&NodeId, Lifecycle, CopyProgress)]| {
        let all: Vec<CopyProgress> = busy.iter().map(|(_, _, progress)| *progress).collect();
        copied(&all, view)
    };
    let mut texts = Vec::new();
    if !gaining.is_empty() {
        let what = transition(view.cluster).map_or_else(
            || "ring change".to_owned(),
            |transition| words(&seen(transition)),
        );
        texts.push(format!("{what}: {}", progress(&gaining)));
    }
    if !recovering.is_empty() {
        let ids: Vec<NodeId> = recovering.iter().map(|(id, ..)| (*id).clone()).collect();
        let verb = if ids.len() == 1 {
            "recovers"
        } else {
            "recover"
        };
        texts.push(format!("{} {verb}: {}", list(&ids), progress(&recovering)));
    }
    texts
}

/// They copy at the same time, so the slowest decides.
fn copied(all: &[CopyProgress], view: &View) -> String {
    let done: usize = all.iter().map(|p| p.copied).sum();
    let of: usize = all.iter().map(|p| p.partitions).sum();
    let left = all.iter().map(|progress| {
        let taken = format::between(progress.since, view.ctx.utc);
        let left = progress.partitions.saturating_sub(progress.copied);
        // nothing to judge by before the first one
        let each = taken.checked_div(u32::try_from(progress.copied).ok()?)?;
        each.checked_mul(u32::try_from(left).ok()?)
    });
    let left: Option<Vec<Duration>> = left.collect();
    let left = left.and_then(|left| left.into_iter().max());
    let left = left.map_or(String::new(), |left| {
        format!(", {} left", format::age(left))
    });
    format!("{done} of {} copied{left}", format::plural(of, "partition"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tui::{app::App, fixture};

    fn text(app: &App) -> String {
        line(&View::new(&app.ctx)).map_or_else(String::new, |line| line.to_string())
    }

    fn copies(app: &mut App, node: &str, copied: usize, lifecycle: Lifecycle) {
        let node = app.cluster.nodes.get_mut(&fixture::id(node));
        let status = &mut node.expect("a node").status.as_mut().expect("known").value;
        status.node.lifecycle = lifecycle;
        status.replication.copying = Some(CopyProgress {
            partitions: 100,
            copied,
            since: fixture::before(30),
        });
    }

    #[test]
    fn work_has_its_progress_and_the_time_left() {
        let mut app = fixture::healthy();
        assert_eq!(text(&app), "");
        copies(&mut app, "node-2", 0, Lifecycle::Recovering);
        assert!(text(&app).ends_with(" node-2 recovers: 0 of 100 partitions copied"));
        copies(&mut app, "node-2", 25, Lifecycle::Recovering);
        let recovers = "node-2 recovers: 25 of 100 partitions copied, 1m 30s left";
        assert!(text(&app).ends_with(recovers), "{}", text(&app));
        copies(&mut app, "node-3", 50, Lifecycle::Serving);
        let both = format!("ring change: 50 of 100 partitions copied, 30 s left; {recovers}");
        assert!(text(&app).ends_with(&both), "{}", text(&app));
    }
}
