//! A share as a bar in one row. Well is thin, trouble is thick.

use ratatui::{style::Style, text::Span};
use ringmaster_ops::format;

use crate::tui::theme::Theme;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weight {
    Thin,
    Thick,
    Solid,
}

/// The cells of `width` that a share from 0 to 1 fills: none or all only if that is exact.
pub fn filled(share: f64, width: usize) -> usize {
    let cells = format::whole(share * width as f64) as usize;
    let least = usize::from(share > 0.0);
    let most = width.saturating_sub(usize::from(share < 1.0));
    cells.max(least).min(most)
}

pub fn bar(
    share: f64,
    width: usize,
    weight: Weight,
    style: Style,
    theme: &Theme,
) -> [Span<'static>; 2] {
    let glyph = match weight {
        Weight::Thin => "━",
        Weight::Thick => "■",
        Weight::Solid => "█",
    };
    let filled = filled(share, width);
    [
        Span::styled(glyph.repeat(filled), style),
        Span::styled("─".repeat(width - filled), theme.faint()),
    ]
}

/// The progress of some work, or the time that is left.
pub fn progress(share: f64, width: usize, theme: &Theme) -> [Span<'static>; 2] {
    bar(share, width, Weight::Thin, theme.focus(), theme)
}

/// A count that changes from `now` to `after`, where `most` fills the width.
///
/// What stays is solid, what is still to come is dotted, and what goes is hollow.
pub fn change(
    [now, after, most]: [usize; 3],
    width: usize,
    style: Style,
    theme: &Theme,
) -> [Span<'static>; 3] {
    let length = |count: usize| filled(count as f64 / most.max(1) as f64, width);
    let kept = length(now.min(after));
    let coming = if theme.is_ascii() { "." } else { "·" };
    [
        Span::styled("■".repeat(kept), style),
        Span::styled(coming.repeat(length(after) - kept), style),
        Span::styled("□".repeat(length(now) - kept), theme.quiet()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_is_empty_or_full_only_if_that_is_exact() {
        let shares = [0.0, 0.001, 0.5, 0.999, 1.0, 7.0, f64::NAN];
        assert_eq!(
            shares.map(|share| filled(share, 10)),
            [0, 1, 5, 9, 10, 10, 0]
        );
        assert_eq!(filled(0.5, 0), 0);
    }
}
