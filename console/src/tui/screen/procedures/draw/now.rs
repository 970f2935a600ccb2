//! What a running restart or merge does at this moment, what that means for the keys, and what follows.

use std::time::Duration;

use ratatui::{buffer::Buffer, layout::Rect, text::Line};
use ringmaster_ops::{
    format,
    operations::progress::{
        ProcedureKind::{CleanRestart, RollingRestart},
        Progress, StepState,
        lanes::{Lanes, Stage},
    },
};

use super::text::{self, Lines};
use crate::tui::{
    panel::Panel,
    theme::Tone,
    view::{View, ring_view::Copies},
};

/// Each stage waits for a moment, with reasons that look like errors. Only a longer wait is explained.
const STALLED: Duration = Duration::from_secs(4);
/// Rows before the last sentence, so that the panel keeps its height from stage to stage.
const ROWS: usize = 3;

/// The title of the current stage, and its explanation.
fn words(lanes: &Lanes) -> Option<(String, &'static str)> {
    let (row, stage) = lanes.current()?;
    let node = &lanes.rows[row].node;
    Some(match (stage, lanes.kind) {
        (Stage::Check, _) => (
            format!("Is it safe to restart {node}?"),
            "It stops only if every partition keeps its quorum without it.",
        ),
        (Stage::Stop, _) => (
            format!("{node} stops"),
            "It finishes its requests, and notifies its peers.",
        ),
        (Stage::Standby, _) => (
            "All nodes stop".to_owned(),
            "Each finishes its requests, and enters standby.",
        ),
        (Stage::ClearGossip, _) => (
            "All nodes clear their gossip state".to_owned(),
            "Identity, ring and data are kept.",
        ),
        (Stage::Start, RollingRestart) => (
            format!("{node} starts"),
            "It has finished its requests, and now opens its store.",
        ),
        (Stage::Start, CleanRestart) => (
            "All nodes start".to_owned(),
            "Each starts from the ring on its disk.",
        ),
        (Stage::Seen, RollingRestart) => (
            format!("{node} is back"),
            "It serves, and every peer must see that.",
        ),
        (Stage::Seen, CleanRestart) => (
            "All nodes are back".to_owned(),
            "Each must see all others serving.",
        ),
        (Stage::Hints, _) => (
            format!("{node} is catching up"),
            "Its peers deliver the writes that it has missed.",
        ),
        (Stage::Verify, _) => (
            "Verifying the cluster".to_owned(),
            "All nodes must have the same members and epoch, and a quorum.",
        ),
        (Stage::Canary, _) => (
            format!("Test write through {node}"),
            "The console writes a key through it, and reads it back.",
        ),
    })
}

/// What follows the current stage.
fn next(lanes: &Lanes) -> Option<String> {
    let (row, stage) = lanes.current()?;
    let (node, next) = (&lanes.rows[row].node, lanes.rows.get(row + 1));
    let next = next.map(|lane| &lane.node);
    Some(match (lanes.kind, stage, next) {
        (RollingRestart, _, Some(next)) => {
            format!("{next} follows once {node} has caught up and passed a test write.")
        }
        (RollingRestart, _, None) => format!("{node} is the last node."),
        (_, Stage::Standby, _) => {
            "Gossip state is cleared only when all are in standby.".to_owned()
        }
        (_, Stage::ClearGossip, _) => {
            format!("Then all start, with {} as their seed.", lanes.rows[0].node)
        }
        _ => "The restart ends when a test write passes through every node.".to_owned(),
    })
}

pub fn panel(view: &View, lanes: Option<&Lanes>, step: &str) -> Panel<'static> {
    let title = lanes
        .and_then(words)
        .map_or_else(|| format::capitalised(step), |(title, _)| title);
    Panel::new(format!("{} {title}", view.theme.glyphs.busy)).tone(Tone::Busy)
}

/// The copies that the keys have, and the hints of the restarting node.
pub fn keys_lines(view: &View, lanes: &Lanes, width: u16) -> Lines {
    let (ring, worst) = (&view.ring, view.ring.worst());
    if !view.standing.level.is_known() {
        return Vec::new();
    }
    let (share, label) = (ring.share(ring.count(worst)), ring.label(worst));
    let node = lanes.current().map(|(row, _)| &lanes.rows[row].node);
    let node = node.filter(|_| lanes.kind == RollingRestart);
    let is_away = |id| {
        view.member(id)
            .is_some_and(|row| view.mark(row).tone != Tone::Good)
    };
    let copies = match worst {
        Copies::All => format!("All keys have {label}."),
        Copies::Short if node.is_some_and(is_away) => {
            format!("{share} of keys have {label} until it is back.")
        }
        Copies::NoQuorum if ring.count(worst) == ring.parts.len() => {
            "No key has a quorum.".to_owned()
        }
        _ => format!("{share} of keys have {label}."),
    };
    let hints = match node.map_or(0, |node| view.cluster.hints_for(node)) {
        0 => String::new(),
        1 => " 1 hint is pending for it.".to_owned(),
        hints => format!(" {} hints are pending for it.", format::count(hints)),
    };
    text::sentence(&view.theme, worst.tone(), &(copies + &hints), width)
}

/// Returns the area below the panel.
pub fn draw_own(view: &View, buf: &mut Buffer, area: Rect, progress: &Progress) -> Rect {
    let (theme, width, lanes) = (&view.theme, text::width_in(area), progress.lanes.as_ref());
    let gate = progress.waiting_for.as_ref().map_or(Vec::new(), |gate| {
        text::sentence(theme, Tone::Busy, gate, width)
    });
    let step = progress.steps.iter().find(|s| s.state != StepState::Done);
    // after a failure, the runner starts the nodes again before it ends
    if let Some(failed) = step.filter(|step| step.state == StepState::Failed) {
        let mut rows = text::sentence(theme, Tone::Bad, &failed.detail, width);
        rows.extend(gate);
        let panel = panel(view, None, "the restart ends early");
        return text::draw_above(view, buf, area, panel, rows);
    }

    let mut rows = Vec::new();
    if let Some((_, about)) = lanes.and_then(words) {
        rows.extend(text::wrapped(about, width, theme.plain()));
    }
    if progress.writes_refused_ms > 0 {
        let refused = format::age(Duration::from_millis(progress.writes_refused_ms));
        let refused = format!("Writes refused for {refused} so far.");
        rows.extend(text::sentence(theme, Tone::Warn, &refused, width));
    } else if let Some(lanes) = lanes {
        rows.extend(keys_lines(view, lanes, width));
    }
    if lanes.is_none_or(|lanes| is_stalled(view, lanes)) {
        rows.extend(gate);
    }
    rows.resize(rows.len().max(ROWS), Line::default());
    let next = lanes.and_then(next).unwrap_or_default();
    rows.extend(text::wrapped(&next, width, theme.quiet()));
    let panel = panel(view, lanes, step.map_or("done", |step| &step.title));
    text::draw_above(view, buf, area, panel, rows)
}

fn is_stalled(view: &View, lanes: &Lanes) -> bool {
    let cells = lanes.rows.iter().flat_map(|lane| lane.cells);
    let mut running = cells.filter(|cell| cell.is_active());
    running.any(|cell| cell.time(view.ctx.utc).is_some_and(|time| time >= STALLED))
}
