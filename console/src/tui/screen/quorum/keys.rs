//! The keys by the number of their copies: now, and if the selected node or its zone stopped.

use std::ops::Range;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_shared::quorum::LostQuorums;

use super::stop;
use crate::tui::{
    panel::{
        Panel,
        keys::{Bar, bars, draw_bars},
    },
    theme::Tone,
    view::{
        View,
        ring_view::{Copies, Part, RingView, copies_label},
    },
    widget::{self, Rows, above, beside, cells},
};

/// Rows of the panel while the cases stand beside each other.
pub const BESIDE_HEIGHT: u16 = 8;
/// The least and the preferred columns of a case, with the gap after it.
const CASE_MIN: u16 = 26;
const CASE_WIDTH: u16 = 38;
const GAP: u16 = 3;

struct Case {
    title: String,
    bars: Vec<Bar>,
}

pub fn draw(view: &View, buf: &mut Buffer, area: Rect, selected: usize) {
    let theme = &view.theme;
    let panel = Panel::new("Keys").figure("share · partitions");
    let inside = panel
        .note(replicas(view, selected))
        .draw(view, buf, area)
        .text;
    if !stop::is_known(view) {
        return widget::draw_line(buf, inside, &Line::styled("not known", theme.quiet()));
    }
    let cases = cases(view, selected);
    let tallest = cases.iter().map(|case| case.bars.len() + 1).max();
    let tallest = cells(tallest.unwrap_or(1));
    let draw_case = |buf: &mut Buffer, place: Rect, case: &Case| {
        let [title, rows] = above(place, 1);
        let line = Line::from(Span::styled(case.title.clone(), theme.bold()));
        widget::draw_line(buf, title, &widget::fit(line, place.width.into()));
        draw_bars(view, buf, rows, &case.bars);
    };
    let mut rows = Rows::new(inside);
    if inside.height > 2 * tallest && inside.width < 2 * CASE_WIDTH + CASE_MIN {
        let count = ((inside.height + 1) / (tallest + 1)).min(cells(cases.len()));
        let free = inside.height - count * tallest;
        let gap = (free / count).clamp(1, 2);
        rows.skip(free.saturating_sub(gap * (count - 1)).min(1));
        for case in cases.iter().take(count.into()) {
            draw_case(buf, rows.take(tallest), case);
            rows.skip(gap);
        }
        return;
    }
    rows.skip((inside.height > tallest).into());
    let count = ((inside.width + GAP) / CASE_WIDTH)
        .max(2)
        .min(cells(cases.len()));
    let (pitch, mut rest) = ((inside.width + GAP) / count, rows.rest());
    for case in cases.iter().take(count.into()) {
        draw_case(buf, beside(rest, pitch.saturating_sub(GAP))[0], case);
        [_, rest] = beside(rest, pitch);
    }
}

/// `node-1 holds 86, 29 as primary`
fn replicas(view: &View, selected: usize) -> String {
    let ring = &view.ring;
    let Some(member) = ring.members.get(selected) else {
        return String::new();
    };
    let is_primary = |part: &&Part| part.replicas.first() == Some(&selected);
    format!(
        "{} holds {}, {} as primary",
        view.name_in(&member.id, 16).content,
        member.partitions,
        ring.parts.iter().filter(is_primary).count()
    )
}

fn cases(view: &View, selected: usize) -> Vec<Case> {
    let (ring, member) = (&view.ring, &view.ring.members[selected]);
    let mut now = bars(ring);
    now.extend(no_writes("no writes", ring.read_only));
    let mut cases = vec![Case {
        title: "Now".to_owned(),
        bars: now,
    }];
    let too = if ring.worst() == Copies::All {
        ""
    } else {
        " too"
    };
    let name = view.name_in(&member.id, 20).content;
    cases.push(if member.is_up {
        Case {
            title: format!("If {name} stops{too}"),
            bars: without(ring, &(selected..selected + 1), member.stop.lost),
        }
    } else {
        Case {
            title: format!("When {name} counts again"),
            bars: with(ring, selected),
        }
    });
    let zone = &ring.zones[member.zone];
    if ring.has_zones() {
        cases.push(Case {
            title: format!("If zone {} stops", zone.name),
            bars: without(ring, &zone.members, zone.stop.lost),
        });
    }
    cases
}

fn no_writes(label: &str, count: usize) -> Option<Bar> {
    (count > 0).then(|| Bar {
        class: Copies::NoQuorum,
        tone: Tone::Bad,
        label: label.to_owned(),
        count,
    })
}

/// The quorums are those of `lost`, which also knows the paths between the nodes.
fn without(ring: &RingView, stopped: &Range<usize>, lost: LostQuorums) -> Vec<Bar> {
    let live = |part: &Part| {
        let stops = |i: &&usize| stopped.contains(i) && !part.missing.contains(i);
        part.live - part.replicas.iter().filter(stops).count()
    };
    let no_quorum = ring.count(Copies::NoQuorum) + usize::from(lost.all);
    let mut bars = tally(ring, live, no_quorum);
    // a harmless stop of a healthy cluster is no trouble
    if lost.partitions() == 0 && ring.worst() == Copies::All {
        for bar in bars.iter_mut().filter(|bar| bar.class == Copies::Short) {
            bar.tone = Tone::Quiet;
        }
    }
    bars.extend(no_writes("lose writes", lost.writes.into()));
    bars
}

fn with(ring: &RingView, member: usize) -> Vec<Bar> {
    let live = |part: &Part| {
        part.live + usize::from(part.replicas.contains(&member) && part.missing.contains(&member))
    };
    let quorum = ring.quorum();
    let no_quorum = ring.parts.iter().filter(|part| live(part) < quorum);
    tally(ring, live, no_quorum.count())
}

/// A bar for each class, if each partition had so many live replicas.
fn tally(ring: &RingView, live: impl Fn(&Part) -> usize, no_quorum: usize) -> Vec<Bar> {
    let lives = || ring.parts.iter().map(&live);
    let served = ring.parts.len().saturating_sub(no_quorum);
    let (quorum, copies) = (ring.quorum(), ring.copies());
    let all = lives().filter(|live| *live == copies).count().min(served);
    let short = || lives().filter(|live| (quorum..copies).contains(live));
    let bar = |class: Copies| Bar {
        class,
        tone: class.tone(),
        label: match (class, short().min().zip(short().max())) {
            (Copies::Short, Some((least, most))) => copies_label(least, most),
            _ => ring.label(class),
        },
        count: match class {
            Copies::All => all,
            Copies::Short => served - all,
            Copies::NoQuorum => ring.parts.len() - served,
        },
    };
    ring.classes().map(bar).collect()
}
