//! A finding in a small panel. Its commands come first; the text gets the rows that they leave.

pub mod steps;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    doctor::{Finding, fix::Operation},
    format,
};

use super::{Panel, sheet::paragraph};
use crate::tui::{
    action::{Action, ScreenId},
    panel::KeyHint,
    view::View,
    widget::{self, Rows},
};
use steps::{Step, Steps};

/// A panel of at most this height belongs to a small screen, which has no clock to compare a time with.
const LOW: u16 = 6;

/// What `y` copies while the panel shows this finding.
pub fn command(finding: &Finding) -> Option<String> {
    let commands = finding.commands();
    (!commands.is_empty()).then(|| commands.join("\n"))
}

pub fn copy_hint(finding: &Finding) -> Option<KeyHint<'static>> {
    match finding.commands().len() {
        0 => None,
        1 => Some(Action::Yank.hint("copy the command")),
        _ => Some(Action::Yank.hint("copy the commands")),
    }
}

/// The border of a finding: its severity, its title, and since when it lasts.
pub fn panel<'a>(view: &View, finding: &Finding, area: Rect) -> Panel<'a> {
    let (glyph, tone) = steps::mark(view, finding);
    let since = finding.since.map(|since| match area.height {
        ..=LOW => format!("for {}", format::age_short(view.since(since))),
        _ => format!("since {}", view.time(since)),
    });
    Panel::new(format!("{glyph} {}", format::printable(&finding.title)))
        .figure(since.unwrap_or_default())
        .tone(tone)
}

/// `cure` is what Enter does about it; that takes the place of its commands.
pub fn draw(view: &View, buf: &mut Buffer, area: Rect, finding: &Finding, cure: Option<&str>) {
    let doctor = match view.findings.len() {
        ..=1 => "doctor".to_owned(),
        all => format!("doctor, {}", format::plural(all - 1, "more finding")),
    };
    let doctor = Action::Open(ScreenId::Doctor).hint(&doctor);
    let enter = cure.map(|what| Action::Enter.hint(what));
    let keys: Vec<_> = enter
        .or_else(|| copy_hint(finding))
        .into_iter()
        .chain([doctor])
        .collect();
    let inside = panel(view, finding, area).keys(&keys).draw(view, buf, area);
    let width = usize::from(inside.text.width);
    let height = usize::from(inside.text.height);
    if width == 0 {
        return;
    }
    let steps = Steps::of(finding);
    let commands = match cure.filter(|_| height > 0) {
        Some(what) => vec![Line::from(vec![
            Span::raw("Press "),
            Span::styled("Enter", view.theme.key()),
            Span::raw(format!(" to {what}.")),
        ])],
        None => commands(view, &steps, width, height.saturating_sub(1)),
    };
    let text = text(finding, &steps, width, height - commands.len());
    let mut spare = height.saturating_sub(text.len() + commands.len());
    let mut takes_row = |is_wanted: bool| {
        let is_taken = is_wanted && spare > 0;
        spare -= usize::from(is_taken);
        is_taken
    };
    let way_out = way_out(view, finding, &steps).filter(|line| takes_row(line.width() <= width));
    let gaps =
        [!commands.is_empty(), way_out.is_some()].map(|is_wanted| u16::from(takes_row(is_wanted)));
    let mut rows = Rows::new(inside.text);
    rows.lines(buf, text.into_iter().map(Line::from));
    rows.skip(gaps[0]);
    for line in commands {
        widget::command(buf, rows.take(1), line, &view.theme);
    }
    rows.skip(gaps[1]);
    rows.lines(buf, way_out);
}

/// As many whole commands as fit in `height` rows; only the first one is ever cut.
fn commands(view: &View, steps: &Steps, width: usize, height: usize) -> Vec<Line<'static>> {
    let mut main = steps.commands().filter(|command| command.is_main);
    let first = main.next().filter(|_| height > 0);
    let mut lines = first.map_or(Vec::new(), |c| c.lines(&view.theme, width - 1, height));
    while let Some(command) = main.next().filter(|_| lines.len() < height) {
        let whole = command.lines(&view.theme, width - 1, usize::MAX);
        if lines.len() + whole.len() > height {
            lines.push(Line::styled(
                format!("and {} more", main.count() + 1),
                view.theme.quiet(),
            ));
            break;
        }
        lines.extend(whole);
    }
    lines
}

/// What to do, and before it as many whole sentences of the explanation as fit.
fn text(finding: &Finding, steps: &Steps, width: usize, height: usize) -> Vec<String> {
    let (explanation, advice) = if let [explanation @ .., advice] = &finding.brief[..] {
        (explanation.join(" "), advice.clone())
    } else {
        let opening = steps.proposed.iter().map_while(Step::advice);
        (
            finding.explanation.clone(),
            opening.collect::<Vec<_>>().join(" "),
        )
    };
    let mut advice = paragraph(&advice, width);
    if advice.len() > height {
        let rest = advice.split_off(height.saturating_sub(1)).join(" ");
        advice.push(format::truncate(&rest, width, "…"));
    }
    let ends = explanation.match_indices(". ").map(|(at, _)| at + 1);
    let longer = ends
        .chain([explanation.len()])
        .map(|end| paragraph(&explanation[..end], width));
    let fitting = longer.take_while(|lines| lines.len() + advice.len() <= height);
    let mut lines = fitting.last().unwrap_or_default();
    if lines.is_empty() && advice.is_empty() {
        lines.push(widget::excerpt(&explanation, width));
    }
    lines.extend(advice);
    lines
}

/// `X` acts on the node under the cursor, so it is named only while that is the node of the finding.
fn way_out(view: &View, finding: &Finding, steps: &Steps) -> Option<Line<'static>> {
    let (heading, _) = steps.last_resort.as_ref()?;
    let mut operations = finding.fix.iter().filter_map(|fix| fix.operation());
    let is_at_cursor = |operation: &Operation| match operation {
        Operation::Remove(node) => view.ctx.node_at_cursor().is_some_and(|row| row.id == *node),
        _ => false,
    };
    let (key, what) = if view.ctx.screen == ScreenId::Overview && operations.any(is_at_cursor) {
        ("X", " plans to remove it.")
    } else {
        ("8", " has the steps.")
    };
    let theme = &view.theme;
    Some(Line::from(vec![
        Span::styled(format!("{heading}: "), theme.quiet()),
        Span::styled(key, theme.key()),
        Span::styled(what, theme.quiet()),
    ]))
}
