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

/// `12,031`.
pub fn thousands(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (i, c) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(c);
    }
    out
}
