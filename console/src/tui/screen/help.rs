//! The help screen, generated from the tables that dispatch keys and commands.

use ratatui::{buffer::Buffer, layout::Rect, text::Span};
use ringmaster_ops::format;

use super::interface::{Action, BACK, Command, Context, MOVE, Screen, Size, View};
use crate::tui::{
    chord::Hint,
    command,
    keymap::{self, Keys},
    panel::{Panel, sheet::Sheet},
    scroll::Scroll,
    widget,
};

type Topic = (&'static str, Vec<Hint>);

/// The panels from left to right, for the mouse.
const PANELS: [&str; 3] = ["first", "second", "third"];
/// The widest column of keys. A longer usage has a row of its own.
const KEYS_MAX: usize = 20;

const MOUSE: [(&str, &str); 4] = [
    ("click", "open a tab, select, sort, press a key"),
    ("double", "the same as Enter"),
    ("wheel", "scroll the panel under the pointer"),
    ("Shift", "select text, in most terminals"),
];

const COLOURS: [(&str, &str); 1] = [("--theme light", "if the text is too pale")];

#[derive(Debug, Clone, Default)]
pub struct Help {
    scrolls: [Scroll; PANELS.len()],
}

impl Screen for Help {
    fn act(&mut self, _: &mut Context, action: Action) -> Option<Command> {
        for scroll in &mut self.scrolls {
            match action {
                Action::Step(by) => scroll.by(by),
                Action::Edge(by) => scroll.edge(by),
                _ => {}
            }
        }
        None
    }

    fn scroll(&mut self, _: &mut Context, panel: &'static str, by: isize) -> Option<Command> {
        self.scrolls[PANELS.iter().position(|name| *name == panel)?].by(by);
        None
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let keymap = view.ctx.keymap;
        let mut keys = keymap::help(keymap);
        let mut of_screens = keys.split_off(1);
        for (topic, hints) in [("Mouse", &MOUSE[..]), ("Colours", &COLOURS)] {
            let hints = hints.iter().map(|(what, does)| Hint::new(what, does));
            keys.push((topic, hints.collect()));
        }
        // the operator most likely asks about the screen that was open
        let came_from = view.ctx.trail.last();
        let is_own = |keys: &&Keys| came_from.is_some_and(|id| keys.screens.contains(id));
        let own: Vec<&str> = keymap.iter().filter(is_own).map(|k| k.topic).collect();
        of_screens.sort_by_key(|(topic, _)| !own.contains(topic));
        let commands = vec![("Typed after a colon", command::help())];
        let panels = match Size::of(area) {
            Size::Compact => {
                let (own, others): (Vec<_>, Vec<_>) = of_screens
                    .into_iter()
                    .partition(|(topic, _)| own.contains(topic));
                vec![("Help", [own, keys, others, commands].concat())]
            }
            Size::Normal => vec![
                ("Keys of the screens", of_screens),
                ("Keys and commands", [keys, commands].concat()),
            ],
            Size::Large => vec![
                ("Keys of the screens", of_screens),
                ("Keys", keys),
                ("Commands", commands),
            ],
        };
        let mut rest = area;
        for (at, (title, topics)) in panels.iter().enumerate() {
            let place;
            [place, rest] = widget::beside(rest, rest.width / widget::cells(panels.len() - at));
            let keys = if at == 0 { &[MOVE, BACK][..] } else { &[] };
            let inside = Panel::new(*title)
                .keys(keys)
                .scrolls(PANELS[at])
                .draw(view, buf, place);
            sheet(view, place, topics).draw(view, buf, inside, &self.scrolls[at], None);
        }
    }

    fn needs_cluster(&self) -> bool {
        false
    }
}

fn sheet(view: &View, area: Rect, topics: &[Topic]) -> Sheet {
    let theme = &view.theme;
    let mut sheet = Sheet::new(view, area);
    for (topic, hints) in topics {
        sheet.heading(topic);
        let widths = hints.iter().map(|hint| format::width(hint.keys));
        let wide = widths.max().unwrap_or(0).clamp(8, KEYS_MAX);
        for Hint { keys, what } in hints {
            let is_long = format::width(keys) > wide;
            if is_long {
                sheet.text(keys, theme.key());
            }
            let keys = format::left(if is_long { "" } else { keys }, wide + 2);
            sheet.hanging(Span::styled(keys, theme.key()), what, theme.plain());
        }
    }
    sheet
}
