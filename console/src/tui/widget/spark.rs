//! A sparkline in one row.

use ringmaster_ops::format;

use crate::tui::theme::Theme;

/// The highest step. Higher ones would touch the row above.
const STEP_MAX: f64 = 5.0;

/// A rising step for each sample, from 0 to `top`; `None` is a gap.
pub fn line(samples: &[Option<f64>], top: f64, theme: &Theme) -> String {
    let step = |value: f64| format::whole((value / top).min(1.0) * STEP_MAX) as usize;
    let glyph = |sample: &Option<f64>| sample.map_or(" ", |value| theme.glyphs.spark[step(value)]);
    samples.iter().map(glyph).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_rise_with_the_values() {
        let samples = [Some(0.0), None, Some(4.0), Some(10.0), Some(99.0)];
        assert_eq!(line(&samples, 10.0, &Theme::default()), "▁ ▃▆▆");
    }
}
