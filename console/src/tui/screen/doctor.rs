//! The doctor's findings in the order of their steps, and the selected one with what to do, its cause and the evidence.

mod checks;
mod detail;
mod state;
#[cfg(test)]
mod tests;

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};
use ringmaster_ops::{
    doctor::{Finding, order::in_order},
    format,
};

use super::interface::{
    Action, Char, Code, Command, Context, KeyCode, Keys, SELECT, Screen, ScreenId, Size, Target,
    View, on,
};
use crate::tui::{
    panel::{
        Panel,
        finding::steps::mark,
        sheet::{COMMANDS, paragraph},
    },
    widget::{self, cells},
};
pub use state::Doctor;

/// Names for the mouse.
const LIST: &str = "findings";
const DETAIL: &str = "finding";
const LIST_WIDTH: u16 = 40;
/// Rows of the list above the finding, without its border.
const LOW_LIST_MAX: usize = 4;
/// Cells before a title: the mark of the selection and the glyph, each with a space.
const INDENT: usize = 4;

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Doctor", screens: &[ScreenId::Doctor], bindings: &[
    on(&[Code(KeyCode::Enter)], Action::Enter, ("Enter", "do what the finding proposes")),
    on(&[Char('t')], Action::Alternative, ("t", "use the alternative")),
    on(&[Code(KeyCode::Tab)], Action::NextNode, ("Tab", "select the next command, for Enter and y")),
]};

impl Screen for Doctor {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        let findings = in_order(&View::new(ctx).findings);
        let at = self.position(&findings);
        let finding = findings.get(at)?;
        match action {
            Action::Step(by @ (-1 | 1)) | Action::Edge(by) if findings.len() > 1 => {
                self.select(&findings, at.saturating_add_signed(by));
            }
            Action::Step(by) => self.details.get_mut().by(by),
            Action::Edge(by) => self.details.get_mut().edge(by),
            Action::NextNode => self.next_command(finding),
            Action::Enter => return self.run_selected(finding, ctx),
            Action::Alternative => return state::proposal(finding, ctx, 1),
            _ => {}
        }
        None
    }

    fn point(&mut self, ctx: &mut Context, target: &Target) -> Option<Command> {
        let findings = in_order(&View::new(ctx).findings);
        match *target {
            Target::Item(LIST, at) => self.select(&findings, at),
            Target::Item(COMMANDS, number) => {
                self.select_command(findings.get(self.position(&findings))?, number);
            }
            _ => {}
        }
        None
    }

    fn scroll(&mut self, ctx: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        if panel == LIST {
            return self.act(ctx, Action::Step(by));
        }
        self.details.get_mut().by(by);
        None
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let findings = in_order(&view.findings);
        let at = self.position(&findings);
        let Some(finding) = findings.get(at) else {
            return checks::draw_all_well(view, buf, area);
        };
        let is_compact = Size::of(area) == Size::Compact;
        let width = if is_compact { area.width } else { LIST_WIDTH };
        let item = |finding| item(view, finding, usize::from(width), is_compact);
        let items: Vec<Vec<Line>> = findings.iter().map(item).collect();
        let [mut list, beside] = if is_compact {
            widget::above(area, cells(items.len().min(LOW_LIST_MAX) + 2))
        } else {
            widget::beside(area, LIST_WIDTH)
        };
        let wanted = cells(items.iter().map(Vec::len).sum::<usize>() + 2);
        let height = checks::height(view);
        if !is_compact && checks::are_known(view) && wanted.saturating_add(height) <= list.height {
            let [upper, lower] = widget::above(list, list.height - height);
            checks::draw(view, buf, lower);
            list = upper;
        }
        draw_list(view, buf, list, &items, at);
        detail::draw(view, buf, beside, self, finding);
    }

    fn poll(&mut self, ctx: &mut Context, is_second: bool) {
        if is_second && ctx.screen == ScreenId::Doctor {
            self.inquire(ctx);
        }
    }

    fn back(&mut self, _: &mut Context) -> bool {
        self.command.take().is_some()
    }

    fn selection(&self, ctx: &Context) -> Option<String> {
        let findings = in_order(&View::new(ctx).findings);
        self.to_copy(findings.get(self.position(&findings))?)
    }

    fn needs_cluster(&self) -> bool {
        false
    }
}

/// The rows of a finding in a list of this width: one, or its whole title and then its code and age.
fn item(view: &View, finding: &Finding, width: usize, is_one_row: bool) -> Vec<Line<'static>> {
    let theme = &view.theme;
    let (glyph, tone) = mark(view, finding);
    let age = finding
        .since
        .map(|since| format::age_short(view.since(since)));
    let age = age.unwrap_or_default();
    // a consequence is set off from the causes above it
    let inset = if finding.consequence_of.is_some() {
        "  "
    } else {
        ""
    };
    let room = width.saturating_sub(INDENT + inset.len() + 3);
    let beside_age = |text: &str| format::left(text, room.saturating_sub(age.len() + 1)) + " ";
    let titles = if is_one_row {
        vec![beside_age(&format::printable(&finding.title))]
    } else {
        paragraph(&finding.title, room)
    };
    let glyph = Span::styled(format!("  {inset}{glyph} "), theme.style(tone));
    let mut lines = widget::hanging(glyph, titles, theme.plain());
    if !is_one_row {
        let code = Span::styled(beside_age(&finding.code.to_string()), theme.quiet());
        lines.push(vec![" ".repeat(INDENT + inset.len()).into(), code].into());
    }
    if let Some(last) = lines.last_mut() {
        last.push_span(Span::styled(age, theme.quiet()));
    }
    lines
}

fn draw_list(view: &View, buf: &mut Buffer, area: Rect, items: &[Vec<Line>], selected: usize) {
    let inside = Panel::new("Findings")
        .figure(format::plural(items.len(), "finding"))
        .key_if(items.len() > 1, SELECT)
        .focused(true)
        .scrolls(LIST)
        .draw(view, buf, area);
    let rows = items.iter().enumerate();
    let rows: Vec<_> = rows
        .flat_map(|(at, lines)| lines.iter().map(move |line| (at, line)))
        .collect();
    let end = rows.partition_point(|(at, _)| *at <= selected);
    let top = end.saturating_sub(inside.full.height.into());
    let mut is_marked = false;
    for ((at, line), place) in rows[top..].iter().zip(inside.full.rows()) {
        widget::draw_line(buf, place, line);
        view.target(place, Target::Item(LIST, *at));
        // a bar may span several rows, an arrow only one
        if *at == selected && (view.theme.has_shades() || !is_marked) {
            is_marked = true;
            widget::select(buf, place, &view.theme);
        }
    }
    inside.scroll_bar(view, buf, inside.full, top, rows.len());
}
