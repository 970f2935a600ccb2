//! Colours, attributes and glyphs.
//!
//! - Text and background are the terminal's own. Amber and red mean trouble, and nothing else.
//! - The tier without colours sets only bold, dim and reverse. A colour reset would clear these
//!   attributes, as the terminal library's own `NO_COLOR` handling does.
//! - No state is shown by colour alone: each has a glyph and a word.

mod palette;

use ratatui::{
    style::{Color, Modifier, Style},
    text::Span,
};
use ringmaster_shared::member::{Lifecycle, MemberStatus};

pub use crate::config::ColorTier as Tier;
use crate::config::{Background, Display, clusters::NameColor};
pub use palette::NodeColor;
use palette::{Paint, Palette};

/// The meaning of a text; the theme maps it to a style.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Tone {
    /// Labels, units and other secondary text.
    Quiet,
    Good,
    /// In progress.
    Busy,
    Warn,
    Bad,
}

/// Symbols, each one cell wide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Glyphs {
    pub good: &'static str,
    pub done: &'static str,
    pub warn: &'static str,
    pub bad: &'static str,
    pub stopped: &'static str,
    pub busy: &'static str,
    pub standby: &'static str,
    pub pending: &'static str,
    pub dot: &'static str,
    pub dash: &'static str,
    pub ellipsis: &'static str,
    pub caret: &'static str,
    pub select: &'static str,
    pub sort_up: &'static str,
    pub sort_down: &'static str,
    /// Eight rising steps of a sparkline.
    pub spark: [&'static str; 8],
}

pub const UNICODE: Glyphs = Glyphs {
    good: "●",
    done: "✓",
    warn: "▲",
    bad: "✖",
    stopped: "■",
    busy: "◐",
    standby: "◌",
    pending: "○",
    dot: "·",
    dash: "–",
    ellipsis: "…",
    caret: "▼",
    select: "▸",
    sort_up: "↑",
    sort_down: "↓",
    spark: ["▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"],
};

pub const ASCII: Glyphs = Glyphs {
    good: "*",
    done: "+",
    warn: "!",
    bad: "X",
    stopped: "#",
    busy: "~",
    standby: "o",
    pending: ".",
    dot: "|",
    dash: "-",
    ellipsis: "~",
    caret: "v",
    select: ">",
    sort_up: "^",
    sort_down: "v",
    spark: ["_", ".", ":", "-", "=", "+", "*", "#"],
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Theme {
    pub tier: Tier,
    pub glyphs: Glyphs,
    background: Background,
}

impl Default for Theme {
    fn default() -> Self {
        Self::new(Tier::Ansi16, false)
    }
}

impl From<Display> for Theme {
    fn from(display: Display) -> Self {
        Self {
            background: display.background,
            ..Self::new(display.tier, display.ascii)
        }
    }
}

#[allow(clippy::unused_self)] // callers get every style from the theme, also constant ones
impl Theme {
    pub fn new(tier: Tier, ascii: bool) -> Self {
        Self {
            tier,
            glyphs: if ascii { ASCII } else { UNICODE },
            background: Background::DARK,
        }
    }

    pub fn is_mono(&self) -> bool {
        self.tier == Tier::None
    }

    pub fn is_ascii(&self) -> bool {
        self.glyphs.good == ASCII.good
    }

    /// Whether the palette applies. The terminal's own sixteen colours have no shades.
    pub fn has_shades(&self) -> bool {
        self.tier >= Tier::Ansi256
    }

    fn palette(&self) -> &'static Palette {
        Palette::on(self.background)
    }

    /// `basic` is for sixteen colours, `mono` for none.
    fn paint(&self, paint: Paint, basic: Style, mono: Style) -> Style {
        match self.tier {
            Tier::None => mono,
            Tier::Ansi16 => basic,
            Tier::Ansi256 | Tier::True => Style::new().fg(paint.color(self.tier)),
        }
    }

    /// The colour of a tone alone, for shapes.
    pub fn ink(&self, tone: Tone) -> Style {
        let (palette, plain) = (self.palette(), Style::new());
        match tone {
            Tone::Quiet => self.paint(palette.label, plain.dim(), plain.dim()),
            Tone::Good => self.paint(palette.good, plain.green(), plain),
            Tone::Busy => plain,
            Tone::Warn => self.paint(palette.warn, plain.yellow(), plain),
            Tone::Bad => self.paint(palette.bad, plain.red(), plain),
        }
    }

    pub fn style(&self, tone: Tone) -> Style {
        match tone {
            Tone::Busy | Tone::Bad => self.ink(tone).bold(),
            Tone::Warn if self.is_mono() => self.bold(),
            Tone::Quiet | Tone::Good | Tone::Warn => self.ink(tone),
        }
    }

    /// For a verdict, a title or the main figure.
    pub fn strong(&self, tone: Tone) -> Style {
        match tone {
            Tone::Quiet => self.quiet(),
            _ => self.ink(tone).bold(),
        }
    }

    /// Text on a block of the tone's colour.
    pub fn block(&self, tone: Tone) -> Style {
        self.ink(tone).bold().reversed()
    }

    /// The glyph of a state that has none of its own.
    pub fn glyph(&self, tone: Tone) -> &'static str {
        match tone {
            Tone::Quiet => self.glyphs.pending,
            Tone::Good => self.glyphs.good,
            Tone::Busy => self.glyphs.busy,
            Tone::Warn => self.glyphs.warn,
            Tone::Bad => self.glyphs.bad,
        }
    }

    /// As [`Self::glyph`], but with a tick for success.
    pub fn outcome_glyph(&self, tone: Tone) -> &'static str {
        match tone {
            Tone::Good => self.glyphs.done,
            _ => self.glyph(tone),
        }
    }

    /// A glyph in the style of a tone, with the blank before its text.
    pub fn bullet(&self, glyph: &str, tone: Tone) -> Span<'static> {
        Span::styled(format!("{glyph} "), self.style(tone))
    }

    pub fn bold_if(&self, is_bold: bool) -> Style {
        if is_bold { self.bold() } else { self.plain() }
    }

    pub fn quiet_if(&self, is_quiet: bool) -> Style {
        if is_quiet { self.quiet() } else { self.plain() }
    }

    pub fn plain(&self) -> Style {
        Style::new()
    }

    pub fn quiet(&self) -> Style {
        self.style(Tone::Quiet)
    }

    pub fn bold(&self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    /// Borders, and the empty part of a bar.
    pub fn faint(&self) -> Style {
        let dim = Style::new().dim();
        self.paint(self.palette().border, dim, dim)
    }

    /// The border of the focused panel.
    pub fn focus(&self) -> Style {
        let plain = Style::new();
        self.paint(self.palette().focus, plain.light_blue(), plain)
    }

    /// A key to press, and the title of the focused panel.
    pub fn key(&self) -> Style {
        self.focus().bold()
    }

    /// The open tab.
    pub fn selected(&self) -> Style {
        self.key().reversed()
    }

    /// The background of a selected row or a command.
    pub fn shade(&self) -> Style {
        if self.has_shades() {
            Style::new().bg(self.palette().shade.color(self.tier))
        } else {
            Style::new()
        }
    }

    pub fn node(&self, color: NodeColor) -> Style {
        let (index, plain) = (color.index(), Style::new());
        let basic = [Color::LightBlue, Color::Cyan, Color::Magenta][index % 3];
        self.paint(self.palette().nodes[index], plain.fg(basic), plain)
    }

    /// For a node that is well while something else deserves the attention.
    pub fn node_muted(&self, color: NodeColor) -> Style {
        let dim = Style::new().dim();
        self.paint(self.palette().muted[color.index()], dim, dim)
    }

    /// Moves a true colour toward the background, by a share from 0 to 1.
    pub fn faded(&self, style: Style, share: f64) -> Style {
        match style.fg {
            Some(Color::Rgb(red, green, blue)) => {
                style.fg(palette::mix([red, green, blue], self.background.0, share))
            }
            _ => style,
        }
    }

    /// The name of a cluster in its own colour, so that it is not mistaken for another.
    pub fn name_style(&self, color: NameColor) -> Style {
        if self.is_mono() {
            return self.bold();
        }
        let color = match color {
            NameColor::None => return self.bold(),
            NameColor::Red => Color::Red,
            NameColor::Yellow => Color::Yellow,
            NameColor::Green => Color::Green,
            NameColor::Blue => Color::Blue,
            NameColor::Magenta => Color::Magenta,
            NameColor::Cyan => Color::Cyan,
        };
        self.bold().reversed().fg(color)
    }
}

/// The symbol, word and tone of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    pub glyph: &'static str,
    pub word: &'static str,
    pub tone: Tone,
}

impl Mark {
    pub fn new(glyph: &'static str, word: &'static str, tone: Tone) -> Self {
        Self { glyph, word, tone }
    }
}

impl Theme {
    /// A state that has no glyph of its own.
    pub fn mark(&self, tone: Tone, word: &'static str) -> Mark {
        Mark::new(self.glyph(tone), word, tone)
    }

    /// The state of a member, from its gossip status and the lifecycle it reports itself.
    pub fn member(&self, status: MemberStatus, lifecycle: Lifecycle) -> Mark {
        let g = &self.glyphs;
        if status != MemberStatus::Alive {
            return self.status(status);
        }
        let (glyph, tone) = match lifecycle {
            Lifecycle::Stopped => (g.stopped, Tone::Warn),
            Lifecycle::Serving => (g.good, Tone::Good),
            Lifecycle::Standby => (g.standby, Tone::Warn),
            Lifecycle::Candidate => (g.pending, Tone::Busy),
            _ => (g.busy, Tone::Busy),
        };
        Mark::new(glyph, lifecycle.as_str(), tone)
    }

    /// The status of a member as another node sees it.
    pub fn status(&self, status: MemberStatus) -> Mark {
        let g = &self.glyphs;
        let (glyph, tone) = match status {
            MemberStatus::Alive => (g.good, Tone::Good),
            MemberStatus::Suspected => (g.warn, Tone::Warn),
            MemberStatus::Dead => (g.bad, Tone::Bad),
            MemberStatus::Stopped => (g.stopped, Tone::Warn),
            MemberStatus::Left => (g.pending, Tone::Quiet),
        };
        Mark::new(glyph, status.as_str(), tone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::color::ColorChoice;

    fn tier(choice: &str, env: &[(&str, &str)]) -> Tier {
        let choice: ColorChoice = choice.parse().expect("a mode");
        choice.resolve(|name| {
            let found = env.iter().find(|(n, _)| *n == name);
            found.map(|(_, v)| (*v).to_owned())
        })
    }

    #[test]
    fn the_tier_follows_choice_then_no_color_then_the_terminal() {
        type Env<'a> = &'a [(&'a str, &'a str)];
        let deep = ("COLORTERM", "truecolor");
        let cases: [(&str, Env, Tier); 9] = [
            ("auto", &[("TERM", "screen"), ("TMUX", "a")], Tier::Ansi256),
            ("auto", &[], Tier::Ansi16),
            ("auto", &[("TERM", "xterm-256color")], Tier::Ansi256),
            ("auto", &[("TERM", "xterm-256color"), deep], Tier::True),
            ("auto", &[deep, ("NO_COLOR", "1")], Tier::None),
            ("auto", &[deep, ("NO_COLOR", "")], Tier::True),
            ("auto", &[("TERM", "dumb")], Tier::None),
            ("256", &[("NO_COLOR", "1")], Tier::Ansi256),
            ("never", &[deep], Tier::None),
        ];
        for (choice, env, want) in cases {
            assert_eq!(tier(choice, env), want, "{choice} {env:?}");
        }
        assert!("pink".parse::<ColorChoice>().is_err());
    }

    #[test]
    fn three_nodes_differ_in_sixteen_colours() {
        let [a, b, c] = [0, 1, 2].map(|n| Theme::default().node(NodeColor::spread(n)));
        assert!(a != b && b != c && a != c);
    }

    #[test]
    fn mono_sets_no_colour_anywhere() {
        let theme = Theme::new(Tier::None, false);
        let tones = [Tone::Quiet, Tone::Good, Tone::Busy, Tone::Warn, Tone::Bad];
        let mut styles: Vec<Style> = tones.map(|t| theme.style(t)).to_vec();
        styles.extend([
            theme.selected(),
            theme.bold(),
            theme.node(NodeColor(3)),
            theme.shade(),
            theme.faint(),
        ]);
        for style in styles {
            assert_eq!((style.fg, style.bg), (None, None));
        }
    }

    #[test]
    fn every_state_differs_without_colour() {
        for theme in [Theme::default(), Theme::new(Tier::None, true)] {
            let seen: Vec<Mark> = [
                (MemberStatus::Alive, Lifecycle::Serving),
                (MemberStatus::Alive, Lifecycle::Standby),
                (MemberStatus::Alive, Lifecycle::Draining),
                (MemberStatus::Suspected, Lifecycle::Serving),
                (MemberStatus::Dead, Lifecycle::Serving),
                (MemberStatus::Stopped, Lifecycle::Stopped),
            ]
            .map(|(s, l)| theme.member(s, l))
            .to_vec();
            for (i, a) in seen.iter().enumerate() {
                for b in &seen[i + 1..] {
                    assert!(a.glyph != b.glyph && a.word != b.word, "{a:?} {b:?}");
                }
            }
        }
    }
}
