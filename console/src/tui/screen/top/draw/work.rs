//! The background jobs and backlogs of all nodes, and their details by node.

use std::collections::BTreeSet;

use ratatui::{
    buffer::Buffer,
    layout::{Margin, Rect},
    text::{Line, Span},
};
use ringmaster_ops::{
    cluster::{
        top::missing_note,
        work::{Activity, Work, title},
    },
    format,
    operations::jobs,
};
use ringmaster_shared::api::{
    background::{JobState, JobStatus},
    health::StatusResponse,
};

use super::{figures::age, section::Section};
use crate::tui::{
    panel::sheet::Sheet,
    screen::{
        interface::{Action, View},
        top::{Top, cursor::Pane},
    },
    theme::Tone,
    widget::{self, Rows, bar, cells},
};

const TITLE_WIDTH: usize = 13;
const LABEL_WIDTH: usize = 16;
const BACKLOGS: u16 = 3;

fn hints(status: &StatusResponse) -> u64 {
    status.storage.hints_owed.values().sum()
}

fn to_compare(status: &StatusResponse) -> u64 {
    status.storage.dirty_partitions.values().sum()
}

pub fn draw(view: &View, top: &Top, buf: &mut Buffer, area: Rect) {
    let work = Work::of(view.cluster, view.now_ms);
    let mut section = Section::new(view, top, Pane::Work, "Background work");
    section.figure = "yields to clients".into();
    section.keys = vec![Action::Enter.hint("details")];
    section.lacks(&work.missing);
    section.draw(buf, area, |buf, inside| {
        if work.statuses.is_empty() {
            return section.say(buf, inside, "No node has reported its status.");
        }
        let mut rows = Rows::new(inside.inner(Margin::new(1, 0)));
        draw_activities(view, &work, buf, &mut rows);
        for (name, tone, text) in backlogs(&work) {
            let theme = &view.theme;
            let left = vec![theme.bullet(theme.outcome_glyph(tone), tone), name.into()];
            let row = rows.take(1);
            let room = usize::from(row.width).saturating_sub(TITLE_WIDTH);
            let text = format::truncate(&text, room, "…");
            widget::draw_ends(buf, row, left.into(), &Line::styled(text, theme.quiet()));
        }
    });
}

/// Each has a heading, a bar and a blank row, as far as the backlogs leave room.
fn draw_activities(view: &View, work: &Work, buf: &mut Buffer, rows: &mut Rows) {
    let (theme, all) = (&view.theme, work.activities());
    let room = usize::from(rows.left().saturating_sub(BACKLOGS));
    let each = room.checked_div(all.len()).unwrap_or(0);
    let shown = if all.len() > room {
        room.saturating_sub(1)
    } else {
        all.len()
    };
    for activity in &all[..shown] {
        let share = activity.progress.map(|(done, all)| {
            (
                done as f64 / all as f64,
                format::share(done as usize, all as usize),
            )
        });
        let right = match (activity.left, &share) {
            _ if activity.has_failed => Line::styled("failed", theme.style(Tone::Bad)),
            (Some(left), _) => format!("{} left", age(left.as_secs())).into(),
            (None, Some((_, text))) if each < 2 => text.clone().into(),
            _ => Line::styled("running", theme.quiet()),
        };
        widget::draw_ends(buf, rows.take(1), heading(view, work, activity), &right);
        if let Some((share, text)) = share.filter(|_| each >= 2 && !activity.has_failed) {
            let row = rows.take(1);
            let width = usize::from(row.width).saturating_sub("  ".len() + "  100%".len());
            let mut spans = vec![Span::raw("  ")];
            spans.extend(bar::progress(share, width, theme));
            widget::draw_ends(buf, row, spans.into(), &Line::styled(text, theme.quiet()));
        }
        rows.skip(cells(usize::from(each >= 3)));
    }
    if shown < all.len() && room > 0 {
        let text = format!("  {} more", all.len() - shown);
        rows.line(buf, &Line::styled(text, theme.quiet()));
    }
}

fn heading(view: &View, work: &Work, activity: &Activity) -> Line<'static> {
    let theme = &view.theme;
    let tone = if activity.has_failed {
        Tone::Bad
    } else {
        Tone::Busy
    };
    let nodes = match activity.nodes.as_slice() {
        [node] => view.name(node),
        nodes if nodes.len() == work.statuses.len() && work.missing.is_empty() => {
            Span::styled("all nodes", theme.quiet())
        }
        nodes => Span::styled(format::plural(nodes.len(), "node"), theme.quiet()),
    };
    let name = format!(
        "{:TITLE_WIDTH$}",
        format::printable(&title(activity.job)) + " "
    );
    Line::from(vec![
        theme.bullet(theme.glyph(tone), tone),
        Span::styled(name, theme.bold()),
        nodes,
    ])
}

fn backlogs(work: &Work) -> [(&'static str, Tone, String); BACKLOGS as usize] {
    let (repair, repaired) = match (work.sum(to_compare), work.repair_rounds()) {
        (0, None | Some(0)) => (Tone::Good, "nothing pending".to_owned()),
        (0, Some(rounds)) => (
            Tone::Good,
            format!(
                "nothing pending; {}",
                format::plural(rounds as usize, "round")
            ),
        ),
        (count, _) => (
            Tone::Busy,
            format!("{} to compare", format::plural(count as usize, "partition")),
        ),
    };
    let (hint, hinted) = match work.sum(hints) {
        0 => (Tone::Good, "none pending".to_owned()),
        count => (Tone::Busy, format!("{} pending", format::count(count))),
    };
    let storages = work.statuses.iter().map(|(_, status)| &status.storage);
    let awaited: BTreeSet<_> = storages.flat_map(|s| &s.tombstones_wait_for).collect();
    let tombstones = work.sum(|status| status.storage.tombstones);
    let count = format::count(tombstones);
    let (tombstone, kept) = match tombstones {
        0 => (Tone::Good, "none".to_owned()),
        _ if awaited.is_empty() => (Tone::Good, format!("{count}, summed over the nodes")),
        _ => {
            let awaited = format::names(&Vec::from_iter(awaited));
            (Tone::Busy, format!("{count}; GC waits for {awaited}"))
        }
    };
    [
        ("Repair", repair, repaired),
        ("Hints", hint, hinted),
        ("Tombstones", tombstone, kept),
    ]
}

pub fn describe(view: &View, sheet: &mut Sheet) {
    let (theme, work) = (&view.theme, Work::of(view.cluster, view.now_ms));
    if let Some(note) = missing_note(&work.missing) {
        sheet.text(
            &format!("{} jobs {note}", theme.glyphs.warn),
            theme.style(Tone::Warn),
        );
    }
    for (id, status) in &work.statuses {
        sheet.gap();
        let share = status
            .background
            .as_ref()
            .map(|all| format!("  jobs get {}% of the time beside clients", all.share));
        sheet.line(vec![
            view.name(id),
            Span::styled(share.unwrap_or_default(), theme.quiet()),
        ]);
        for (name, job) in status.background.iter().flat_map(|all| &all.jobs) {
            if job.state != JobState::Idle || job.error.is_some() {
                let title = format::printable(&title(name));
                sheet.field(&title, LABEL_WIDTH, &job_text(job));
            }
        }
        let backlog = [
            format::plural(hints(status) as usize, "pending hint"),
            format!(
                "{} to compare",
                format::plural(to_compare(status) as usize, "partition")
            ),
            format::plural(status.storage.tombstones as usize, "tombstone"),
        ];
        sheet.field("Backlog", LABEL_WIDTH, &backlog.join(", "));
    }
}

fn job_text(job: &JobStatus) -> String {
    let parts = [
        Some(job.state.as_str().to_owned()),
        job.progress.as_ref().map(jobs::describe),
        job.error.clone(),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}
