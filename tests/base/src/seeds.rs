//! The seeds of a random test, which are fixed unless variables choose others.

use std::ops::Range;

/// The number in the variable `name`, or `usual` without it.
pub fn number(name: &str, usual: u64) -> u64 {
    let parse = |text: String| {
        text.parse()
            .unwrap_or_else(|_| panic!("{name} is no number"))
    };
    std::env::var(name).map_or(usual, parse)
}

/// Consecutive seeds, as many as the variable `size` says. The variable `which` counts such blocks from 1.
pub fn block(which: &str, size: &str, usual_size: u64) -> Range<u64> {
    let size = number(size, usual_size);
    let end = number(which, 1).max(1) * size;
    end - size..end
}
