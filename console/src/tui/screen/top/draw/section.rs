//! The box of each panel. It says what the figures are narrowed to, which nodes they lack, and when they are old.

use std::{collections::BTreeMap, time::Duration};

use ratatui::{
    buffer::Buffer,
    layout::{Margin, Rect},
    text::Line,
};
use ringmaster_ops::{
    cluster::{LinkState, top::missing_note},
    format,
    operations::limits,
};
use ringmaster_shared::{api::top::Absence, id::NodeId};

use super::{figures, list::List};
use crate::tui::{
    panel::{KeyHint, Panel, sheet::paragraph},
    screen::{
        interface::{Action, Target, View},
        top::{Top, cursor::Pane, reports::Polled},
    },
    theme::Tone,
    widget::{self, Rows, above, cells, table::Places},
};

/// Lines of one warning.
const WARNING_LINES: usize = 2;

pub struct Section<'a> {
    view: &'a View<'a>,
    top: &'a Top,
    pane: Pane,
    pub title: String,
    pub figure: Line<'static>,
    pub keys: Vec<KeyHint<'static>>,
    /// Shown in the last rows.
    warnings: Vec<String>,
    /// Why there are no figures.
    absence: Option<String>,
    is_outdated: bool,
}

impl<'a> Section<'a> {
    pub fn new(view: &'a View<'a>, top: &'a Top, pane: Pane, title: &str) -> Self {
        Self {
            view,
            top,
            pane,
            title: title.to_owned(),
            figure: Line::default(),
            keys: Vec::new(),
            warnings: Vec::new(),
            absence: None,
            is_outdated: false,
        }
    }

    pub fn name_prefix(&mut self) {
        let prefix = &self.top.reports.scope().prefix;
        if !prefix.is_empty() {
            self.title = format!("{} in {}", self.title, figures::key(prefix));
        }
    }

    /// Takes the state of the report that fills the panel; `what` is its name.
    pub fn shows<T, const EVERY_MS: u64>(&mut self, report: &Polled<T, EVERY_MS>, what: &str) {
        let link = &self.view.ctx.link;
        self.is_outdated = report.is_outdated(self.view.now_ms);
        self.absence = match (&report.value, &report.failure) {
            (Some(_), _) => None,
            (None, Some(failure)) => Some(format::capitalised(&cannot_read(what, failure))),
            _ if link.is_file => Some(format!("A bundle has no {what}.")),
            _ if link.state == LinkState::Disconnected => Some("No node responds.".to_owned()),
            _ => Some("Loading…".to_owned()),
        };
        self.warn_of_age(report, what);
    }

    pub fn shows_load(&mut self) {
        let load = &self.top.reports.load;
        self.name_prefix();
        // a client narrows only the load
        if let Some(client) = &self.top.reports.scope().client {
            let name = format::printable(client.name());
            self.title = format!("{} of {name}", self.title);
        }
        if let Some(at) = self.top.reports.at {
            self.title = format!("{} until {}", self.title, self.view.time(at));
        }
        let is_past = self.top.reports.at.is_some();
        self.shows(load, if is_past { "past load" } else { "load" });
        if let Some(report) = &load.value {
            self.lacks(&report.missing);
        }
    }

    /// Takes the state of a report that fills only some columns.
    pub fn also_shows<T, const EVERY_MS: u64>(&mut self, report: &Polled<T, EVERY_MS>, what: &str) {
        match (&report.value, &report.failure) {
            (None, Some(failure)) if self.absence.is_none() => {
                self.warn(cannot_read(what, failure));
            }
            _ => self.warn_of_age(report, what),
        }
    }

    fn warn_of_age<T, const EVERY_MS: u64>(&mut self, report: &Polled<T, EVERY_MS>, what: &str) {
        // otherwise the headline says it for all panels
        if report.is_outdated(self.view.now_ms) && !self.view.standing.level.is_outdated() {
            let age = Duration::from_millis(self.view.now_ms.saturating_sub(report.received_ms));
            let text = format!("{what} of {} ago", format::age_short(age));
            self.warn(match &report.failure {
                Some(why) => format!("{text}: {why}"),
                _ => text,
            });
        }
    }

    /// Names the limits with a prefix, or those without one.
    pub fn shows_limits(&mut self, of_prefixes: bool) {
        let all = self.top.limits().iter();
        let own = all.filter(|limit| limit.selector.prefix.is_some() == of_prefixes);
        self.warnings
            .extend(own.map(|limit| limits::sentence(limit, self.view.utc)));
    }

    /// The prefixes are always on the screen, so the other panels do not repeat their note.
    pub fn lacks(&mut self, missing: &BTreeMap<NodeId, Absence>) {
        if self.pane == Pane::Prefixes
            || self.top.load().is_none_or(|load| load.missing != *missing)
        {
            self.warnings.extend(missing_note(missing));
        }
    }

    pub fn warn(&mut self, text: String) {
        self.warnings.push(text);
    }

    /// The selected row, if the panel has the focus.
    pub fn selected(&self) -> Option<usize> {
        (self.top.cursor.pane == self.pane).then(|| self.top.row())?
    }

    /// Draws the list with a `remark` below it, or `empty` if it has no rows.
    pub fn list(
        &self,
        buf: &mut Buffer,
        area: Rect,
        list: List,
        [empty, remark]: [&str; 2],
    ) -> Places {
        let mut places = Places::default();
        self.draw(buf, area, |buf, inside| {
            if list.rows.is_empty() {
                return self.say(buf, inside, self.absence.as_deref().unwrap_or(empty));
            }
            let gap = usize::from(list.height() + 1 < usize::from(inside.height));
            let [_, below] = above(inside, cells(list.height() + gap));
            places = list.draw(self.view, buf, inside, (self.pane, 0), self.selected());
            self.say(buf, below, remark);
        });
        places
    }

    pub fn say(&self, buf: &mut Buffer, area: Rect, text: &str) {
        let area = area.inner(Margin::new(1, 0));
        let lines = paragraph(text, area.width.into()).into_iter();
        Rows::new(area).lines(
            buf,
            lines.map(|line| Line::styled(line, self.view.theme.quiet())),
        );
    }

    /// `content` gets the rows above the warnings, from border to border.
    pub fn draw(&self, buf: &mut Buffer, area: Rect, content: impl FnOnce(&mut Buffer, Rect)) {
        let (view, theme, name) = (self.view, &self.view.theme, self.pane.name());
        let is_focused = self.top.cursor.pane == self.pane;
        let panel = Panel::new(self.title.as_str()).figure(self.figure.clone());
        let inside = panel
            .keys(&self.keys)
            .focused(is_focused)
            .scrolls(name)
            .draw(view, buf, area);
        if !is_focused {
            // Enter would act on another panel, so a click on a hint here only moves the focus
            let has_enter = self.keys.iter().any(|key| key.action == Action::Enter);
            let [place, _] = above(area, area.height.saturating_sub((!has_enter).into()));
            view.target(place, Target::Focus(name));
        }
        let warnings = self.warning_lines(inside.text.width.into());
        let height = cells(warnings.len()).min(inside.full.height / 2);
        let [rest, below] = above(inside.full, inside.full.height - height);
        content(buf, rest);
        if self.is_outdated {
            widget::grey(buf, above(area, area.height.saturating_sub(1))[0], theme);
        }
        Rows::new(below.inner(Margin::new(1, 0))).lines(buf, warnings);
    }

    fn warning_lines(&self, width: usize) -> Vec<Line<'static>> {
        let theme = &self.view.theme;
        let lines = self.warnings.iter().flat_map(|text| {
            let text = format!("{} {text}", theme.glyphs.warn);
            widget::wrap(&text, theme.style(Tone::Warn), width, 2, WARNING_LINES)
        });
        lines.collect()
    }
}

fn cannot_read(what: &str, why: &str) -> String {
    format!("cannot read the {what}: {why}")
}
