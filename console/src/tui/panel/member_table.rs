//! The table of nodes that Overview and Members share.

use std::time::Duration;

use ratatui::{buffer::Buffer, layout::Rect, style::Style, text::Line};
use ringmaster_ops::{cluster::Trouble, format};
use ringmaster_shared::member::{Lifecycle, MemberStatus};

use crate::tui::{
    action::ScreenId,
    context::rows::{MemberColumn, MemberRow, RingRole, members},
    theme::{Mark, Tone, node_letter},
    view::View,
    widget::table::{Cell, Column, Sort, Table},
};

const STATE_WIDTH: usize = 15;

/// The letter, then one column for each of [`MemberColumn::ALL`].
/// The width of state and sight does not follow their texts, so an incident moves no column.
const fn columns(seen: &'static str, health_rank: u8) -> [Column; 15] {
    [
        Column::left("", 1, 1),
        Column::left("NODE", 8, 0).at_most(24),
        Column::left("STATE", STATE_WIDTH, 0).at_most(STATE_WIDTH),
        Column::left("ZONE", 4, 9).at_most(12),
        Column::right("OWNS", 6, 4),
        Column::right("KEYS", 7, 5),
        Column::right("PUT/s", 6, 6),
        Column::right("GET/s", 6, 6),
        Column::right("p99 ms", 6, 7),
        Column::right("HINTS", 5, 3),
        Column::right("SYNC ms", 7, 12),
        Column::right("DATA", 7, 8),
        Column::right("UP", 7, 10),
        Column::right("LAG", 3, health_rank),
        Column::left(seen, 8, 2).at_most(seen.len()),
    ]
}

pub struct MemberTable {
    rows: Vec<MemberRow>,
    selected: Option<usize>,
}

impl MemberTable {
    pub fn new(view: &View) -> Self {
        let state = &view.ctx.table;
        let rows = members(view.cluster, state);
        let selected = state.cursor(&rows);
        Self { rows, selected }
    }

    /// Lines needed to show all rows.
    pub fn height(&self) -> u16 {
        self.rows.len() as u16 + 1
    }

    pub fn selected(&self) -> Option<&MemberRow> {
        self.rows.get(self.selected?)
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn render(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let state = &view.ctx.table;
        let column = MemberColumn::ALL.iter().position(|c| *c == state.sort);
        let narrow = area.width < 100;
        let seen = if narrow { "SEEN BY" } else { "SEEN ALIVE BY" };
        let health_rank = if view.ctx.screen == ScreenId::Members {
            3
        } else {
            11
        };
        let table = Table {
            columns: &columns(seen, health_rank),
            rows: self.rows.iter().map(|r| cells(view, r, narrow)).collect(),
            selected: self.selected,
            sort: column.map(|c| Sort {
                column: c + 1,
                descending: state.descending,
            }),
            states: self.rows.iter().map(MemberRow::state_word).collect(),
            total: None,
        };
        table.render(buf, area, &view.theme);
    }
}

/// Shows the filter while it hides rows.
pub fn filter_line(view: &View, table: &MemberTable) -> Option<Line<'static>> {
    let filter = &view.ctx.table.filter;
    (!filter.is_empty()).then(|| {
        let shown = format!(
            " filter /{filter}   {} shown   Esc clears",
            format::plural(table.len(), "node")
        );
        Line::styled(shown, view.theme.quiet())
    })
}

/// Symbol, word and colour of a node's state.
pub fn mark(view: &View, row: &MemberRow) -> Mark {
    let theme = &view.theme;
    if let Some(trouble) = row.trouble {
        return Mark {
            glyph: theme.glyphs.warn,
            word: trouble.word(),
            tone: Tone::Warn,
        };
    }
    let serving = row.status == Some(MemberStatus::Alive)
        && row.lifecycle.is_none_or(|l| l == Lifecycle::Serving);
    match row.moves {
        _ if serving && row.read_only => {
            return Mark {
                glyph: theme.glyphs.warn,
                word: "read-only",
                tone: Tone::Warn,
            };
        }
        Some(moves) if serving => return theme.ring_change_mark(moves == RingRole::In),
        _ => {}
    }
    match (row.status, row.lifecycle) {
        (Some(status), lifecycle) => view
            .theme
            .member(status, lifecycle.unwrap_or(Lifecycle::Serving)),
        // a connected node that sees only itself lists no other
        (None, Some(lifecycle)) if view.sees_only_itself() => {
            view.theme.member(MemberStatus::Alive, lifecycle)
        }
        (None, _) => Mark {
            glyph: view.theme.glyphs.pending,
            word: row.state_word(),
            tone: Tone::Quiet,
        },
    }
}

fn cells(view: &View, row: &MemberRow, narrow: bool) -> Vec<Cell> {
    let theme = &view.theme;
    let none = || Cell::new(theme.glyphs.dash, theme.quiet());
    let state = mark(view, row);
    let since = row.state_since().filter(|_| state.tone != Tone::Good);
    let since = since.map(|t| {
        let age = format::between(t, view.ctx.utc);
        let room = STATE_WIDTH.saturating_sub(format::width(state.word) + 3);
        let mut texts = [format::age(age), format::age_short(age)].into_iter();
        texts.find(|text| format::width(text) <= room)
    });
    let since = since.flatten();
    let detail = match row.trouble {
        Some(Trouble::Unstable { times }) => Some(format!("{times} x")),
        Some(Trouble::Slow { ms, .. }) => Some(format!("{ms} ms")),
        Some(Trouble::CutOff) => None,
        None => since,
    };
    let word = match detail {
        Some(detail) => format!("{} {} {detail}", state.glyph, state.word),
        None => format!("{} {}", state.glyph, state.word),
    };
    let badge = view.ring.index_of(&row.id).map(|i| view.ring.badges[i]);
    let letter_style = badge.map_or_else(Style::new, |b| theme.node_style(b));
    let number = |v: Option<String>| v.map_or_else(none, Cell::from);
    let load = row.load.as_ref();
    let last = row.last_load.as_ref();
    let p99 = load.map(|l| l.p99_us).filter(|p| *p > 0);
    vec![
        Cell::new(
            badge.map_or(String::new(), |b| node_letter(b).to_string()),
            letter_style,
        ),
        Cell::from(row.id.as_str()),
        Cell::new(word, theme.style(state.tone)),
        Cell::from(row.zone.as_str()),
        number(row.owns_percent.map(format::percent)),
        number(last.map(|l| format::count(l.keys))),
        number(load.map(|l| format::count(l.puts_per_s.into()))),
        number(load.map(|l| format::count(l.gets_per_s.into()))),
        number(p99.map(format::ms_from_us)),
        match load.map(|l| l.hints) {
            Some(0) => Cell::new("0", theme.quiet()),
            Some(n) => Cell::new(format::count(n.into()), theme.style(Tone::Warn)),
            None => none(),
        },
        number(row.sync_us.map(format::ms_from_us)),
        number(last.map(|l| format::bytes(l.bytes_on_disk))),
        number(row.uptime_s.map(uptime)),
        match row.health {
            Some(0) => Cell::new("ok", theme.quiet()),
            Some(score) => Cell::new(score.to_string(), theme.style(Tone::Warn)),
            None => none(),
        },
        seen(view, row, narrow),
    ]
}

/// Nodes report whole seconds, so no tenths.
fn uptime(seconds: u64) -> String {
    match seconds {
        0..=9 => format!("{seconds} s"),
        _ => format::age(Duration::from_secs(seconds)),
    }
}

fn seen(view: &View, row: &MemberRow, narrow: bool) -> Cell {
    let theme = &view.theme;
    let own_udp = row.own_udp_blocked_since.is_some();
    let differs = match (own_udp, row.udp_blocked, row.disagrees) {
        (true, _, _) => "no UDP",
        (false, true, _) => "TCP only",
        (false, false, true) => "differs",
        (false, false, false) => "",
    };
    match row.seen_alive_by {
        Some((seen, all)) => {
            let style = if seen < all || !differs.is_empty() {
                theme.style(Tone::Warn)
            } else {
                Style::new()
            };
            let text = match differs {
                "" => format!("{seen} of {all}"),
                differs if narrow => differs.to_owned(),
                differs => format!("{seen} of {all} {differs}"),
            };
            Cell::new(text, style)
        }
        None => Cell::new(theme.glyphs.dash, theme.quiet()),
    }
}
