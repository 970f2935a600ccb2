//! The difference between two values, line by line. JSON has a line for each field, and so has a hash.

use std::time::Duration;

use ringmaster_client::admin::Content;
use ringmaster_ops::format;
use ringmaster_shared::json_text::pretty;
use similar::{ChangeTag, TextDiff};

/// Unchanged lines around a changed one.
const CONTEXT: usize = 3;
/// After this time, the rest of a large value is shown as replaced.
const PATIENCE: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    Same,
    Removed,
    Added,
    /// No line of a value.
    Note,
}

impl Mark {
    pub fn sign(self) -> char {
        match self {
            Self::Same => ' ',
            Self::Removed => '-',
            Self::Added => '+',
            Self::Note => '#',
        }
    }
}

/// The text of a value, in which a small change alters few lines.
pub fn text(content: &Content) -> String {
    match content {
        Content::Raw(bytes) => str::from_utf8(bytes).map_or_else(
            |_| {
                bytes
                    .chunks(32)
                    .map(format::hex)
                    .collect::<Vec<_>>()
                    .join("\n")
            },
            str::to_owned,
        ),
        Content::Json(json) | Content::Collection(_, json) => {
            let lines = json.contents().filter(|text| text.contains('\n'));
            lines.unwrap_or_else(|| pretty(json.as_str()))
        }
    }
}

/// From the old text to the new one; `None` stands for no value. The lines may contain control characters.
pub fn lines(texts: &[Option<String>; 2]) -> Vec<(Mark, String)> {
    let mut lines = Vec::new();
    let [old, new] = texts.each_ref().map(|text| {
        text.iter()
            .flat_map(|text| text.split('\n'))
            .collect::<Vec<_>>()
    });
    let diff = TextDiff::configure()
        .timeout(PATIENCE)
        .diff_slices(&old, &new);
    for (n, group) in diff.grouped_ops(CONTEXT).iter().enumerate() {
        lines.extend((n > 0).then(|| (Mark::Note, "…".to_owned())));
        lines.extend(
            group
                .iter()
                .flat_map(|op| diff.iter_changes(op))
                .map(|line| {
                    let mark = match line.tag() {
                        ChangeTag::Equal => Mark::Same,
                        ChangeTag::Delete => Mark::Removed,
                        ChangeTag::Insert => Mark::Added,
                    };
                    (mark, line.value().to_owned())
                }),
        );
    }
    lines
}
