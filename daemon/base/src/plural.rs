//! Counts with their nouns, for messages.

use std::fmt::Display;

/// `1 hint`, `12 hints`.
pub fn plural(count: impl Display, noun: &str) -> String {
    plural_of(count, noun, &format!("{noun}s"))
}

/// `1 record is`, `2 records are`.
pub fn plural_of(count: impl Display, one: &str, many: &str) -> String {
    let count = count.to_string();
    let words = if count == "1" { one } else { many };
    format!("{count} {words}")
}
