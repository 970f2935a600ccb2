//! How many colours the console uses.

use std::str::FromStr;

/// The colours that the terminal supports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ColorTier {
    /// No colours, only bold, dim and reverse.
    #[default]
    None,
    /// The terminal's own sixteen.
    Ansi16,
    Ansi256,
    True,
}

/// The value of `--color`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ColorChoice {
    #[default]
    Auto,
    Fixed(ColorTier),
}

impl FromStr for ColorChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text.to_ascii_lowercase().as_str() {
            "auto" => Self::Auto,
            "never" | "mono" => Self::Fixed(ColorTier::None),
            "16" => Self::Fixed(ColorTier::Ansi16),
            "256" => Self::Fixed(ColorTier::Ansi256),
            "true" | "truecolor" => Self::Fixed(ColorTier::True),
            other => {
                return Err(format!(
                    "unknown colour mode {other:?}; use auto, never, 16, 256 or true"
                ));
            }
        })
    }
}

impl ColorChoice {
    /// Selects the tier. An explicit choice overrides `NO_COLOR` (any non-empty value), which
    /// overrides what the terminal reports.
    pub fn resolve(self, env: impl Fn(&str) -> Option<String>) -> ColorTier {
        if let Self::Fixed(tier) = self {
            return tier;
        }
        if env("NO_COLOR").is_some_and(|v| !v.is_empty()) {
            return ColorTier::None;
        }
        let term = env("TERM").unwrap_or_default();
        let deep = env("COLORTERM").unwrap_or_default();
        if term == "dumb" {
            ColorTier::None
        } else if deep == "truecolor" || deep == "24bit" {
            ColorTier::True
        } else if term.contains("256color") || env("TMUX").is_some() {
            ColorTier::Ansi256
        } else {
            ColorTier::Ansi16
        }
    }
}
