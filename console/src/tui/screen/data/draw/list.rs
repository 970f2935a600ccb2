//! The subfolders and keys of one folder, or the results of the search.

use std::{ops::Range, time::Duration};

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};
use ringmaster_data::watch::batches::Liveness;
use ringmaster_ops::format;

use super::{count_text, distinct, short, size_text};
use crate::tui::{
    action::Action,
    panel::Panel,
    screen::data::{
        Data, LIST,
        browser::{self, Browser, Row, count_of},
        countdown,
        listing::NO_QUORUM,
        live::{BUSY_POLL_MS, Mark},
        search::{self, Search},
        sort::Sort,
    },
    target::Target,
    theme::Tone,
    view::View,
    widget::{self, Rows, above, beside, cells},
};

/// The column of `+` and `~`, with the gap before it.
const MARK_WIDTH: u16 = 2;
const EXPIRES: &str = "EXPIRES IN";
/// With the gap before it.
const EXPIRES_WIDTH: u16 = EXPIRES.len() as u16 + 2;
/// In narrower rows, the sizes give way to the countdowns.
const BOTH_WIDTH_MIN: u16 = 30;
/// `~120 MB`, with the gap before it.
const SIZE_WIDTH: usize = 8;
/// A shorter countdown stands out.
const SOON: Duration = Duration::from_secs(60);

fn with_keys<'a>(panel: Panel<'a>, view: &View, data: &Data, has_tree: bool) -> Panel<'a> {
    let browser = &data.browser;
    let (is_search, writes) = (browser.search.is_some(), !view.ctx.read_only);
    let has_parent = !is_search && !browser.folder.is_empty();
    panel
        .key_if(is_search, Action::Back.hint("end"))
        .key_if(!data.changes.is_empty(), Action::Undo.hint("undo"))
        .key_if(has_parent && !has_tree, Action::Sideways(-1).hint("up"))
        .keys(&[Action::Search.hint("find")])
        .key_if(writes && !is_search, Action::PutKey.hint("put"))
        .key_if(writes, Action::DeleteKey.hint("delete"))
        .key_if(browser.has_sizes(), Action::Sort.hint("sort"))
        .keys(&[Action::RetryNow.hint("reload")])
}

/// The title of the panel, and the figure beside it.
fn heading(view: &View, data: &Data, width: u16) -> (String, Line<'static>) {
    let browser = &data.browser;
    let (title, total) = match (&browser.search, browser.folder.as_str()) {
        (Some(search), _) => {
            let may_have_more = !search.is_complete() || search.is_partial;
            let found = (search.found.len() as u64, may_have_more);
            (format!("/{}", search.text), Some(found))
        }
        (None, "") => ("Top level".to_owned(), browser.total("")),
        (None, folder) => (folder.to_owned(), browser.total(folder)),
    };
    let count = match total {
        Some((1, false)) => "1 key".to_owned(),
        Some((0, true)) | None => String::new(),
        Some(total) => format!("{} keys", count_text(total)),
    };
    let size = browser
        .sizes
        .of(&browser.folder)
        .filter(|_| browser.search.is_none());
    let with_size = |count: String, room: usize| {
        let both = size.map(|size| format!("{count} · {}", size_text(size)));
        both.filter(|both| !count.is_empty() && format::width(both) <= room)
            .unwrap_or(count)
    };
    let room = usize::from(width).saturating_sub(6);
    match liveness(view, data.live.liveness()) {
        None => {
            let count = with_size(count, room.saturating_sub(format::width(&title) + 3));
            (short(&title, room), Line::from(count))
        }
        Some(mut figure) => {
            // the count gives way first, then the title
            let room = room.saturating_sub(figure.width() + 3);
            let title = short(&title, room);
            if !count.is_empty() && format::width(&title) + count.len() + 2 <= room {
                let count = with_size(count, room - format::width(&title) - 2);
                figure.spans.insert(0, Span::raw(count + "  "));
            }
            (title, figure)
        }
    }
}

pub fn draw(
    view: &View,
    data: &Data,
    buf: &mut Buffer,
    area: Rect,
    is_focused: bool,
    has_tree: bool,
) {
    let (theme, browser) = (&view.theme, &data.browser);
    let (title, figure) = heading(view, data, area.width);
    let panel = with_keys(Panel::new(title).figure(figure), view, data, has_tree);
    let inside = panel
        .focused(is_focused)
        .scrolls(LIST)
        .draw(view, buf, area);

    let rows = browser.rows();
    let [_, text] = beside(inside.text, 1);
    let [head, text] = above(text, 1);
    let [head, _] = beside(head, head.width.saturating_sub(MARK_WIDTH));
    let has_deadlines = rows.keys.iter().any(|row| row.countdown.is_some());
    let fits_both = head.width >= BOTH_WIDTH_MIN;
    let has_deadlines = has_deadlines && (fits_both || browser.sorted_by() != Sort::Size);
    let has_sizes = browser.has_sizes() && (!has_deadlines || fits_both);
    let mut folders = rows.folders.iter();
    // beside the countdowns, a third figure would leave no room for names
    let has_counts =
        has_sizes && !has_deadlines && folders.any(|f| browser.sizes.of(&f.prefix).is_some());
    let expires_width = if has_deadlines && has_sizes {
        EXPIRES_WIDTH
    } else {
        0
    };
    let columns = |row: Rect| beside(row, row.width.saturating_sub(expires_width));
    let last = match (rows.keys, rows.folders) {
        _ if has_counts => "KEYS    SIZE",
        ([], [_, ..]) => "KEYS",
        _ if has_sizes => "SIZE",
        _ if has_deadlines => EXPIRES,
        _ => "",
    };
    let first = if rows.folders.is_empty() {
        "KEY"
    } else {
        "NAME"
    };
    let [first, last, expires] =
        [first, last, EXPIRES].map(|title| Line::styled(title, theme.quiet()));
    let [head, for_expires] = columns(head);
    widget::draw_ends(buf, head, first, &last);
    widget::draw_right(buf, for_expires, &expires, 0);

    let cursor = data.row();
    let at = cursor.unwrap_or_else(|row| row);
    let is_near_end = at + usize::from(text.height) >= rows.len();
    let note = notes(view, data, is_near_end, text.width.into());
    let mut below = Rows::new(text);
    let [text, _] = above(text, text.height.saturating_sub(cells(note.len())));
    let shown = data.windows[1].around(at, rows.len(), text.height);
    let places = inside.full.rows().skip(1).zip(text.rows());
    for (index, (full, place)) in shown.clone().zip(places) {
        let Some(row) = rows.get(index) else { break };
        let [place, for_mark] = beside(place, place.width.saturating_sub(MARK_WIDTH));
        let mark = match data.live.mark(row.name(), view.ctx.now_ms) {
            Some(Mark::New) => Line::styled(" +", theme.style(Tone::Good)),
            Some(Mark::Changed) => Line::styled(" ~", theme.focus()),
            None => Line::default(),
        };
        widget::draw_line(buf, for_mark, &mark);
        let is_selected = cursor == Ok(index);
        let style = theme.bold_if(is_selected);
        let amount_style = theme.quiet_if(!is_selected);
        let [place, for_expires] = columns(place);
        let mut amount = amount(row, has_sizes);
        if has_counts && let Row::Folder(folder) = row {
            let size = browser.sizes.of(&folder.prefix).map(size_text);
            amount += &format::right(&size.unwrap_or_default(), SIZE_WIDTH);
        }
        let amount = Line::styled(amount, amount_style);
        let amount = match time_left(view, row, amount_style).filter(|_| has_deadlines) {
            Some(left) if has_sizes => {
                widget::draw_right(buf, for_expires, &left, 0);
                amount
            }
            left => left.unwrap_or(amount),
        };
        let taken = amount.width() + usize::from(amount.width() > 0);
        let room = usize::from(place.width).saturating_sub(taken);
        let is_plain = |key: &str| {
            let neighbours = neighbours(rows, index, "");
            format::key_line(key) == key && distinct(key, &neighbours, room) == short(key, room)
        };
        let name = match (&browser.search, row) {
            (Some(search), Row::Key(row)) if is_plain(&row.key) => {
                result(view, &row.key, search, room, style)
            }
            (Some(_), _) => name(view, rows, index, "", room, style),
            (None, _) => name(view, rows, index, &browser.folder, room, style),
        };
        widget::draw_ends(buf, place, name, &amount);
        if is_selected && is_focused {
            widget::select(buf, full, theme);
        } else if is_selected {
            buf.set_style(full, theme.shade());
        }
        view.target(full, Target::Item(LIST, index));
    }
    below.skip(cells(shown.len()));
    below.lines(buf, note);
    if rows.len() > shown.len() {
        // the head and the note lie beside the track too
        let total = rows.len() + usize::from(inside.full.height) - shown.len();
        inside.scroll_bar(view, buf, inside.full, shown.start, total);
    }
}

fn liveness(view: &View, liveness: Option<&Liveness>) -> Option<Line<'static>> {
    let theme = &view.theme;
    let (tone, word) = match liveness? {
        Liveness::Live => (Tone::Good, Span::raw("live")),
        Liveness::Stale(_) => (Tone::Warn, Span::styled("stale", theme.style(Tone::Warn))),
        Liveness::Busy => (Tone::Busy, Span::raw("busy")),
        Liveness::Denied => return None,
    };
    let glyph = theme.bullet(theme.glyph(tone), tone);
    Some(Line::from(vec![glyph, word]))
}

fn liveness_note(liveness: &Liveness) -> Option<(Tone, String)> {
    match liveness {
        Liveness::Stale(why) => Some((Tone::Warn, format!("▲ Changes may be missing: {why}"))),
        Liveness::Busy => {
            let seconds = BUSY_POLL_MS / 1000;
            let text = format!("Too many changes to follow; the list is read every {seconds} s.");
            Some((Tone::Quiet, text))
        }
        _ => None,
    }
}

fn within<'a>(row: Row<'a>, folder: &str) -> &'a str {
    let name = row.name().strip_prefix(folder);
    name.filter(|rest| !rest.is_empty()).unwrap_or(row.name())
}

fn neighbours<'a>(rows: browser::Rows<'a>, index: usize, folder: &str) -> Vec<&'a str> {
    let both = index.checked_sub(1).into_iter().chain([index + 1]);
    let both = both.filter_map(|index| rows.get(index));
    both.map(|row| within(row, folder)).collect()
}

/// The name of a row within its folder.
pub fn name(
    view: &View,
    rows: browser::Rows,
    index: usize,
    folder: &str,
    room: usize,
    style: Style,
) -> Line<'static> {
    let Some(row) = rows.get(index) else {
        return Line::default();
    };
    let mark = if let Row::Folder(_) = row { "▸ " } else { "" };
    let room = room.saturating_sub(mark.chars().count());
    let name = distinct(within(row, folder), &neighbours(rows, index, folder), room);
    Line::from(vec![
        Span::styled(mark, view.theme.quiet()),
        Span::styled(name, style),
    ])
}

fn time_left(view: &View, row: Row, usual: Style) -> Option<Line<'static>> {
    let Row::Key(row) = row else { return None };
    let left = row.countdown?.left(view.ctx);
    let style = if left < SOON {
        view.theme.bold()
    } else {
        usual
    };
    Some(Line::styled(countdown::text(left), style))
}

/// The size of a key, or the count of a folder.
pub fn amount(row: Row, has_sizes: bool) -> String {
    match row {
        Row::Folder(folder) => count_of(folder).map(count_text),
        Row::Key(row) => row.size.filter(|_| has_sizes).map(format::bytes),
    }
    .unwrap_or_default()
}

/// The whole key, cut so that the match stays visible.
fn result(view: &View, key: &str, search: &Search, room: usize, style: Style) -> Line<'static> {
    let Range { start, end } = search::find(key, &search.text).unwrap_or_default();
    let parts = [key.get(..start), key.get(start..end), key.get(end..)];
    let [before, found, after] = parts.map(|part| format::printable(part.unwrap_or_default()));
    let for_before = room.saturating_sub(format::width(&found) + format::width(&after));
    let before = widget::name_end(&before, for_before.max(room / 4));
    let rest = room.saturating_sub(format::width(&before) + format::width(&found));
    Line::from(vec![
        Span::styled(before, style),
        Span::styled(found, view.theme.key()),
        Span::styled(widget::name_end(&after, rest), style),
    ])
}

/// The lines below the rows.
fn notes(view: &View, data: &Data, is_near_end: bool, width: usize) -> Vec<Line<'static>> {
    let rows = note(&data.browser, is_near_end).or_else(|| liveness_note(data.live.liveness()?));
    let notes = [sort_note(&data.browser), rows, data.deletion.note()];
    let mut lines = Vec::new();
    for (tone, note) in notes.into_iter().flatten() {
        lines.extend(widget::wrap(&note, view.theme.style(tone), width, 0, 5));
    }
    lines
}

fn sort_note(browser: &Browser) -> Option<(Tone, String)> {
    let by = match browser.sorted_by() {
        Sort::Name => return None,
        Sort::Size => "size",
        Sort::Expiry => "expiry",
    };
    let listing = browser.listing(&browser.folder)?;
    if listing.is_complete() {
        return Some((Tone::Quiet, format!("Sorted by {by}.")));
    }
    let keys = format::plural_of(listing.keys.len(), "loaded key is", "loaded keys are");
    Some((Tone::Warn, format!("▲ Only the {keys} sorted by {by}.")))
}

/// What the operator must know about the rows: that some are missing, and why.
fn note(browser: &Browser, is_near_end: bool) -> Option<(Tone, String)> {
    let quiet = |text: &str| Some((Tone::Quiet, text.to_owned()));
    let failed = |why: &str| Some((Tone::Warn, format!("▲ Keys may be stale or missing: {why}")));
    if let Some(search) = &browser.search {
        let scanned = format::count(search.scanned);
        return match &search.failure {
            Some(failure) if failure.is_denied => {
                quiet("Searched only keys that the token may list.")
            }
            Some(failure) => failed(&failure.why),
            None if search.is_partial => failed(NO_QUORUM),
            None if search.is_cut() => quiet(&format!(
                "Stopped after {scanned} names. Type more, or open a folder first."
            )),
            None if browser.is_searching() => Some((Tone::Busy, format!("◐ {scanned} names read"))),
            None if search.found.is_empty() && search.is_complete() => {
                quiet("No name contains this; values are not searched.")
            }
            None => None,
        };
    }
    let listing = browser.listing(&browser.folder)?;
    match &listing.failure {
        Some(failure) if failure.is_denied => quiet(&format!(
            "{}. Press / and type a prefix that it may read.",
            failure.why
        )),
        Some(failure) => failed(&failure.why),
        None if listing.is_partial => failed(NO_QUORUM),
        None if listing.is_cut() && is_near_end => {
            quiet("The list ends early; / finds the other keys.")
        }
        None if browser.rows().len() == 0 && listing.is_complete() => quiet("No keys."),
        None => None,
    }
}
