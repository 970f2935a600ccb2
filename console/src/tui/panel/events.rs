//! The folded events: one line for each thing that happened, newest first.

use std::rc::Rc;

use jiff::Timestamp;
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};
use ringmaster_ops::{
    doctor::timeline::{self, Entry, LinkChange, Present, State},
    format,
};
use ringmaster_shared::{
    event::{Event, Severity},
    id::NodeId,
};

use super::Panel;
use crate::tui::{
    action::{Action, ScreenId},
    context::moment::time_of,
    memo::Memo,
    target::Target,
    theme::{Theme, Tone},
    view::View,
    widget::{self, Rows},
};

/// From this width on, a panel shows seconds and the detailed sentences.
const WIDE: u16 = 90;
/// Cells of a filter in a border.
const FILTER_SHOWN: usize = 20;

/// Both lists only grow, or lose their oldest item, so their lengths and ends identify them.
#[derive(PartialEq)]
struct Input {
    events: (usize, [Option<Event>; 2]),
    links: (usize, Option<LinkChange>),
    present: Present,
}

/// For an empty list.
pub fn none_yet(view: &View) -> &'static str {
    match view.ctx.moment {
        Some(_) => "No events before this moment; Esc returns to the present.",
        None => "No events yet.",
    }
}

/// Up to the moment that is shown, newest first.
pub fn entries(view: &View) -> Rc<Vec<Entry>> {
    thread_local!(static FOLDED: Memo<Input, Vec<Entry>> = const { Memo::new() });
    let (events, links) = (&view.cluster.events, &view.ctx.link_log);
    let until = view.ctx.moment.map(|moment| time_of(moment + 1));
    let input = Input {
        events: (
            events.len(),
            [events.front().cloned(), events.back().cloned()],
        ),
        links: (links.len(), links.back().cloned()),
        present: Present::of(view.cluster, view.now_ms, view.utc, until),
    };
    FOLDED.with(|memo| memo.get(input, |input| timeline::fold(events, links, &input.present)))
}

/// The latest events of the cluster.
pub fn draw(view: &View, buf: &mut Buffer, area: Rect) {
    let entries = entries(view);
    let rows = entries.iter().flat_map(|entry| Row::all(entry, false));
    draw_list(view, buf, area, rows);
}

/// The latest events about one node. The newest is open while it is trouble or under way.
pub fn draw_of_node(view: &View, buf: &mut Buffer, area: Rect, node: &NodeId) {
    let entries = timeline::of_node(&entries(view), node, usize::from(area.height));
    let rows = entries.iter().enumerate().flat_map(|(at, entry)| {
        let lasts = matches!(entry.state, State::UnderWay | State::Warning | State::Error);
        Row::all(entry, at == 0 && lasts)
    });
    draw_list(view, buf, area, rows);
}

fn draw_list<'e>(view: &View, buf: &mut Buffer, area: Rect, rows: impl Iterator<Item = Row<'e>>) {
    let inside = Panel::new("Events")
        .figure(until(view).unwrap_or("newest first".to_owned()))
        .keys(&[Action::Open(ScreenId::Events).hint("all events")])
        .draw(view, buf, area);
    let rows: Vec<Row> = rows.take(usize::from(inside.text.height)).collect();
    if rows.is_empty() {
        return Rows::new(inside.text).text(buf, none_yet(view), view.theme.quiet());
    }
    let look = Look::of(view, &rows, inside.text.width >= WIDE);
    for (row, place) in rows.iter().zip(inside.text.rows()) {
        row.draw(view, buf, place, look);
        view.target(place, Target::Event(row.entry.anchor()));
    }
}

/// `until 12:04:15`, while the cursor is in the past.
pub fn until(view: &View) -> Option<String> {
    let moment = view.ctx.moment?;
    Some(format!("until {}", view.time(time_of(moment))))
}

/// `3 of 12 events · errors only · /node-3`
pub fn filter_figure(
    (shown, all): (usize, usize),
    noun: &str,
    least: Option<Severity>,
    filter: &str,
) -> String {
    let of = (shown < all).then(|| format!("{} of ", format::count(shown as u64)));
    let count = format!("{}{}", of.unwrap_or_default(), format::plural(all, noun));
    let least = least.map(|least| match least {
        Severity::Error => "errors only".to_owned(),
        _ => "warnings and errors".to_owned(),
    });
    let filter = widget::excerpt(filter, FILTER_SHOWN);
    let filter = (!filter.is_empty()).then(|| format!("/{filter}"));
    let parts: Vec<String> = [Some(count), least, filter].into_iter().flatten().collect();
    parts.join(" · ")
}

/// The glyph of a state with its style, and the style of its sentence.
pub fn mark(state: State, theme: &Theme) -> (Span<'static>, Style) {
    let glyphs = &theme.glyphs;
    let (glyph, tone) = match state {
        State::Note if theme.is_ascii() => (glyphs.pending, Tone::Quiet),
        State::Note => (glyphs.dot, Tone::Quiet),
        State::Done => (glyphs.done, Tone::Good),
        State::Well => (glyphs.good, Tone::Good),
        State::UnderWay => (glyphs.busy, Tone::Busy),
        State::Warning => (glyphs.warn, Tone::Warn),
        State::Error => (glyphs.bad, Tone::Bad),
    };
    let sentence = match tone {
        Tone::Quiet | Tone::Good => theme.plain(),
        _ => theme.strong(tone),
    };
    (theme.bullet(glyph, tone), sentence)
}

/// What the rows of one list have in common.
#[derive(Debug, Clone, Copy)]
pub struct Look {
    is_detailed: bool,
    time_width: usize,
    count_width: usize,
}

impl Look {
    pub fn of(view: &View, rows: &[Row], is_detailed: bool) -> Self {
        // the oldest has the longest time, because it may be of another day
        let oldest = rows.last().map_or(view.utc, |row| row.entry.time);
        let most = rows.iter().map(|row| row.entry.count()).max();
        Self {
            is_detailed,
            time_width: time_text(view, oldest, is_detailed).len(),
            count_width: most.unwrap_or(0).to_string().len().max(2),
        }
    }

    /// The place of `▸ 41` in a row.
    pub fn fold_place(self, row: Rect) -> Rect {
        let width = widget::cells(self.count_width + 2);
        widget::beside(row, row.width.saturating_sub(width))[1]
    }
}

/// The seconds only in detail.
fn time_text(view: &View, time: Timestamp, is_detailed: bool) -> String {
    if is_detailed {
        view.time(time)
    } else {
        view.ctx.times.recent_minute(time, view.utc)
    }
}

/// The longest form that fits in `room`. Names are shortened before the last clause, with its figures, is dropped.
fn sentence(view: &View, entry: &Entry, look: Look, room: usize) -> String {
    let fits = |text: &str| format::width(text) <= room;
    if look.is_detailed && fits(&entry.detailed) {
        return entry.detailed.clone();
    }
    if fits(&entry.sentence) {
        return entry.sentence.clone();
    }
    let shorten = |word: &str| {
        let name = word.trim_end_matches([',', ':']);
        match view.members.iter().find(|row| row.id.as_str() == name) {
            Some(row) => word.replacen(name, &view.short_name(&row.id), 1),
            None => word.to_owned(),
        }
    };
    let short = entry
        .sentence
        .split(' ')
        .map(shorten)
        .collect::<Vec<_>>()
        .join(" ");
    match short.rsplit_once(", ") {
        Some((first, _)) if !fits(&short) && first.contains(' ') => first.to_owned(),
        _ => short,
    }
}

/// An entry, or one of the steps below it.
#[derive(Debug, Clone, Copy)]
pub struct Row<'e> {
    pub entry: &'e Entry,
    pub step: Option<usize>,
    pub is_open: bool,
}

impl<'e> Row<'e> {
    /// The row of an entry, and those of its steps if it is open.
    pub fn all(entry: &'e Entry, is_open: bool) -> impl Iterator<Item = Self> {
        let is_open = is_open && entry.count() > 1;
        let steps = if is_open { entry.steps.len() } else { 0 };
        let steps = [None].into_iter().chain((0..steps).map(Some));
        steps.map(move |step| Self {
            entry,
            step,
            is_open,
        })
    }

    /// Whether it is an entry of several reports.
    pub fn is_folded(&self) -> bool {
        self.step.is_none() && self.entry.count() > 1
    }

    pub fn draw(&self, view: &View, buf: &mut Buffer, place: Rect, look: Look) {
        let (theme, entry) = (&view.theme, self.entry);
        if let Some(at) = self.step {
            let branch = if at + 1 == entry.steps.len() {
                "└ "
            } else {
                "├ "
            };
            let line = Line::from(vec![
                Span::raw(" ".repeat(look.time_width + 2)),
                Span::styled(branch, theme.faint()),
                Span::styled(entry.steps[at].text.as_str(), theme.quiet()),
            ]);
            return widget::draw_ends(buf, place, line, &Line::default());
        }
        let time = time_text(view, entry.time, look.is_detailed);
        let time = format::left(&time, look.time_width.max(time.len()) + 2);
        let (count, digits) = (entry.count(), look.count_width);
        let mut right = match (self.is_folded(), self.is_open) {
            (false, _) => String::new(),
            (true, false) => format!("▸ {count:>digits$}"),
            (true, true) => format!("▾ {count:>digits$}"),
        };
        let room =
            usize::from(place.width).saturating_sub(time.len() + 2 + right.chars().count() + 1);
        let sentence = &sentence(view, entry, look, room);
        let by = entry.by.as_ref().filter(|_| look.is_detailed);
        let by = by.map(|by| format!(" by {by}  {right:>0$}", digits + 2));
        let spare = room.saturating_sub(format::width(sentence)) + right.chars().count();
        if let Some(by) = by.filter(|by| format::width(by) <= spare) {
            right = by;
        }
        let (glyph, style) = mark(entry.state, theme);
        let line = Line::from(vec![
            Span::styled(time, theme.quiet()),
            glyph,
            Span::styled(sentence.as_str(), style),
        ]);
        widget::draw_ends(buf, place, line, &Line::styled(right, theme.quiet()));
    }
}
