//! The help screen, generated from the tables that dispatch keys and commands.

use ratatui::{buffer::Buffer, layout::Rect, text::Span};
use ringmaster_ops::format;

use super::interface::{Action, BACK, Char, Command, Context, MOVE, Screen, ScreenId, View, on};
use crate::tui::{
    chord::Hint,
    command,
    context::PromptKind,
    keymap::{self, Keys},
    panel::{Panel, sheet::Sheet},
    scroll::Scroll,
};

type Topic = (&'static str, Vec<Hint>);

/// The widest column of keys. A longer usage has a row of its own.
const KEYS_MAX: usize = 27;

const MOUSE: [(&str, &str); 4] = [
    ("click", "open a tab, select, sort, press a key"),
    ("double", "the same as Enter"),
    ("wheel", "scroll the panel under the pointer"),
    ("Shift", "select text, in most terminals"),
];

const COLOURS: [(&str, &str); 1] = [("--theme light", "if the text is too pale")];

#[rustfmt::skip]
pub const KEYS: Keys = Keys { topic: "Help", screens: &[ScreenId::Help], bindings: &[
    on(&[Char('/')], Action::Search, ("/", "search the keys and commands")),
]};

#[derive(Debug, Clone, Default)]
pub struct Help {
    scroll: Scroll,
    search: String,
}

impl Screen for Help {
    fn act(&mut self, ctx: &mut Context, action: Action) -> Option<Command> {
        match action {
            Action::Step(by) => self.scroll.by(by),
            Action::Edge(by) => self.scroll.edge(by),
            Action::Search => ctx.ask(PromptKind::Filter, &self.search),
            _ => {}
        }
        None
    }

    fn set_filter(&mut self, _: &mut Context, text: &str) {
        (self.search, self.scroll) = (text.to_lowercase(), Scroll::default());
    }

    fn opened(&mut self) {
        *self = Self::default();
    }

    fn back(&mut self, _: &mut Context) -> bool {
        !std::mem::take(&mut self.search).is_empty()
    }

    fn draw(&self, view: &View, buf: &mut Buffer, area: Rect) {
        let keymap = view.ctx.keymap;
        let mut keys = keymap::help(keymap);
        let of_screens = keys.split_off(1);
        for (topic, hints) in [("Mouse", &MOUSE[..]), ("Colours", &COLOURS)] {
            let hints = hints.iter().map(|(what, does)| Hint::new(what, does));
            keys.push((topic, hints.collect()));
        }
        // the operator most likely asks about the screen that was open
        let came_from = view.ctx.trail.last();
        let is_own = |keys: &&Keys| came_from.is_some_and(|id| keys.screens.contains(id));
        let own: Vec<&str> = keymap.iter().filter(is_own).map(|k| k.topic).collect();
        let (own, others): (Vec<_>, Vec<_>) = of_screens
            .into_iter()
            .partition(|(topic, _)| own.contains(topic));
        let commands = vec![("Typed after a colon", command::help())];
        let mut topics = [own, keys, others, commands].concat();
        for (topic, hints) in &mut topics {
            hints.retain(|Hint { keys, what }| {
                let text = format!("{topic} {keys} {what}").to_lowercase();
                self.search
                    .split_whitespace()
                    .all(|word| text.contains(word))
            });
        }
        topics.retain(|(_, hints)| !hints.is_empty());
        let inside = Panel::new("Help")
            .figure(if topics.is_empty() {
                "nothing matches".to_owned()
            } else {
                format::printable(&self.search)
            })
            .keys(&[Action::Search.hint("search"), MOVE, BACK])
            .scrolls("help")
            .draw(view, buf, area);
        sheet(view, area, &topics).draw(view, buf, inside, &self.scroll, None);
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
