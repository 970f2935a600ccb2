//! Lists in messages.

use std::fmt::Display;

/// `a, b, c`.
pub fn with_commas(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(", ")
}

/// `a, b and c`.
pub fn with_and(items: &[impl Display], if_empty: &str) -> String {
    match items {
        [] => if_empty.to_owned(),
        [one] => one.to_string(),
        [most @ .., last] => format!("{} and {last}", with_commas(most)),
    }
}

/// As [`with_and`]; with more than `most` items, `a, b and 4 more`.
pub fn at_most(items: &[impl Display], most: usize, if_empty: &str) -> String {
    match items.split_at_checked(most) {
        Some((shown, rest @ [_, ..])) => format!("{} and {} more", with_commas(shown), rest.len()),
        _ => with_and(items, if_empty),
    }
}
