//! What a restart would do, or why it cannot start.

use ratatui::{
    buffer::Buffer,
    text::{Line, Span},
};
use ringmaster_ops::{
    format,
    operations::progress::{Preview, StepState},
};

use super::{
    Page,
    text::{self, Lines},
};
use crate::tui::{
    action::{Action, ScreenId},
    keymap::{BACK, MOVE},
    panel::{Panel, events},
    screen::procedures::TEXT,
    theme::{Theme, Tone},
    widget::{self, cells},
};

pub fn draw(page: Page, buf: &mut Buffer, preview: &Preview) {
    if !preview.blocked.is_empty() {
        return draw_blocked(page, buf, preview);
    }
    let (view, theme, kind) = (page.view, &page.view.theme, preview.job.kind());
    let nodes = format::plural(preview.nodes.len(), "node");
    let [top, lower] = page.split(3);
    let panel = Panel::new(format!("{} of {nodes}", kind.title()))
        .figure("not started; this is the plan")
        .keys(&[Action::Enter.hint("confirm"), BACK]);
    let inside = panel.focused(true).draw(view, buf, top);
    let ready = format!("{} Ready to start.", theme.glyphs.good);
    let ready = Line::styled(ready, theme.strong(Tone::Good));
    let phases = text::phases(page, &nodes, 0, StepState::Running);
    widget::draw_ends(buf, inside.text, phases, &ready);
    let words = plan_lines(theme, preview, page.text_width());
    let scrolls = cells(words.len() + 2) > lower.height;
    let panel = Panel::new("Plan").figure(format::plural(preview.steps.len(), "step"));
    let inside = panel
        .key_if(scrolls, MOVE)
        .scrolls(TEXT)
        .draw(view, buf, lower);
    text::draw_scrolled(page, buf, inside, page.padded(inside), &words);
}

/// The effects come first, because the steps of a large cluster fill the panel.
fn plan_lines(theme: &Theme, preview: &Preview, width: u16) -> Lines {
    let digits = preview.steps.len().to_string().len();
    let mark = |mark: &str| Span::styled(format::right(mark, digits), theme.quiet());
    let mut lines = Vec::new();
    for effect in &preview.effects {
        lines.extend(text::marked(&mark("•"), effect, width, theme.plain()));
    }
    lines.push(Line::default());
    for (number, step) in (1_usize..).zip(&preview.steps) {
        let number = mark(&number.to_string());
        lines.extend(text::marked(&number, step, width, theme.plain()));
    }
    lines
}

fn draw_blocked(page: Page, buf: &mut Buffer, preview: &Preview) {
    let (view, theme, width) = (page.view, &page.view.theme, page.text_width());
    let mut lines = vec![Line::default()];
    for why in &preview.blocked {
        lines.extend(text::sentence(theme, Tone::Bad, why, width));
    }
    let doctor = ScreenId::Doctor.key();
    let advice =
        format!("Nothing was started. Enter checks again; {doctor} shows the doctor's findings.");
    lines.push(Line::default());
    lines.extend(text::wrapped(&advice, width, theme.quiet()));
    let [top, lower] = page.split(cells(lines.len() + 3));
    let panel = Panel::new(preview.job.kind().title())
        .figure("cannot be started now")
        .keys(&[Action::Enter.hint("check again"), MOVE, BACK]);
    let inside = panel.focused(true).scrolls(TEXT).draw(view, buf, top);
    text::draw_scrolled(page, buf, inside, page.padded(inside), &lines);
    events::draw(view, buf, lower);
}
