//! What an event means and what the operator should do, as the manual says it.

use ringmaster_ops::format;
use ringmaster_shared::event::EventCode;

const PAGE: &str = include_str!("../../../../events.md");

/// The meaning of the event, and the action of the operator, which is empty if there is none.
pub fn of(code: EventCode) -> (String, String) {
    let start = format!("| `{}` |", format::word(&code));
    let row = PAGE.lines().find_map(|line| line.strip_prefix(&start));
    let mut cells = row.unwrap_or_default().split('|').map(str::trim);
    let mut next = || without_markdown(cells.next().unwrap_or_default());
    (next(), next())
}

/// A link becomes the name of its section and page.
fn without_markdown(text: &str) -> String {
    let link = text.split_once('[').and_then(|(before, rest)| {
        let (section, rest) = rest.split_once("](")?;
        let (target, after) = rest.split_once(')')?;
        let page = target.trim_start_matches("../").split('#').next()?;
        let see = if before.is_empty() { "See" } else { "see" };
        Some(format!("{before}{see} \"{section}\" in docs/{page}{after}"))
    });
    link.as_deref().unwrap_or(text).replace('`', "")
}

#[cfg(test)]
mod tests {
    use utoipa::PartialSchema;

    use super::*;

    /// The schema lists all codes, so a new one cannot be missed.
    #[test]
    fn the_events_page_explains_each_code() {
        let schema = serde_json::to_value(EventCode::schema()).expect("a schema is JSON");
        let names = schema["enum"].as_array().expect("an enum");
        for name in names {
            let (meaning, action) = of(serde_json::from_value(name.clone()).expect("a code"));
            assert!(meaning.ends_with('.'), "{name}: {meaning}");
            assert!(
                action.is_empty() || action.ends_with('.'),
                "{name}: {action}"
            );
        }
        let (_, table) = PAGE.split_once("## Codes").expect("the heading");
        assert_eq!(table.matches("\n| `").count(), names.len());
    }
}
