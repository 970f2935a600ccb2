//! The second row: whether the cluster is well, which node is not, the share of the keys, and what to press.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::format;

use crate::tui::{
    action::{Action, ScreenId},
    context::moment::time_of,
    proposal,
    target::Target,
    theme::Tone,
    view::{Size, View, standing::Level},
    widget,
};

const GAP: &str = "   ";

/// `past` is the earlier moment that the screen shows.
pub(super) fn draw(view: &View, buf: &mut Buffer, area: Rect, size: Size, past: Option<u64>) {
    let (theme, standing) = (&view.theme, &view.standing);
    let (level, tone) = (standing.level, standing.level.tone());
    let is_bar = matches!(tone, Tone::Warn | Tone::Bad) && level != Level::FewCopies;
    let word = match level {
        Level::Disconnected => view.ctx.link.state.label().to_owned(),
        Level::NeedsAttention if !view.sides.is_empty() => "SPLIT BRAIN".to_owned(),
        _ => level.word().to_uppercase(),
    };
    let word = format!(" {} {word}{GAP}", theme.glyph(tone));
    let is_restarting = standing.is_restart;
    let screen = if is_restarting {
        ScreenId::Procedures
    } else {
        ScreenId::Doctor
    };
    let is_urgent =
        is_bar || is_restarting || level == Level::FewCopies || view.problems().next().is_some();
    // with several problems, Enter may cure another one than this row names
    let is_about_cure = !is_restarting && (view.problems().count() == 1 || !view.sides.is_empty());
    let cure = proposal::of_overview(view).filter(|_| is_about_cure);
    let is_frozen = view.ctx.frozen.is_some();
    let (long, short) = match past.map(|step| view.time(time_of(step))) {
        _ if is_frozen => (
            "frozen below: press Space ".to_owned(),
            "frozen ".to_owned(),
        ),
        Some(time) => (
            format!("looking back at {time}: press Esc "),
            format!("below: {time} Esc "),
        ),
        _ if cure.is_some() => {
            let what = cure.map(|cure| cure.label).unwrap_or_default();
            (format!("press Enter to {what} "), "press Enter ".to_owned())
        }
        _ if is_urgent && view.ctx.screen == screen => (String::new(), String::new()),
        _ if is_urgent => {
            let what = if is_restarting {
                "to follow it"
            } else {
                "for what to do"
            };
            let press = format!("press {} ", screen.key());
            (format!("{press}{what} "), press)
        }
        _ if level == Level::Settling => ("nothing to do ".to_owned(), String::new()),
        _ => keys(view),
    };
    let room = |right: &str| {
        usize::from(area.width).saturating_sub(format::width(&word) + format::width(right) + 1)
    };
    let wanted = format::width(&standing.sentence(usize::MAX));
    let right = match size {
        Size::Normal | Size::Large if wanted < room(&long) => long,
        _ if is_urgent || is_frozen || past.is_some() || wanted < room(&short) => short,
        _ => String::new(),
    };
    let [first, text, last] = if is_bar {
        [theme.plain(); 3]
    } else {
        [theme.strong(tone), theme.plain(), theme.quiet()]
    };
    let sentence = Span::styled(standing.sentence(room(&right)), text);
    widget::draw_line(buf, area, &(Span::styled(word, first) + sentence));
    widget::draw_right(buf, area, &Line::styled(right, last), 0);
    if is_bar {
        buf.set_style(area, theme.block(tone));
    }
    if is_urgent {
        view.target(area, Target::Key(Action::Open(screen)));
    }
}

/// `48,210 keys on 5 nodes`, and `48,210 keys`; or that limits are in force.
fn keys(view: &View) -> (String, String) {
    if let Some(limits) = view.status().and_then(|status| status.limits) {
        let count = format::plural(limits.count, "limit");
        return (format!("{count} in force, see Top "), format!("{count} "));
    }
    let count = view
        .cluster
        .key_count()
        .filter(|_| view.standing.level.is_known());
    let Some(keys) = count.and_then(|count| usize::try_from(count).ok()) else {
        return Default::default();
    };
    let keys = format::plural(keys, "key");
    let nodes = format::plural(view.ring.members.len(), "node");
    (format!("{keys} on {nodes} "), format!("{keys} "))
}
