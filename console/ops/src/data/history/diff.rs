//! What one change did to the value of its key, line by line. JSON has a line for each field, and so has a hash.

use std::time::Duration;

use ringmaster_client::{
    admin::Content,
    history::{ChangeKind, KeyVersion},
};
use ringmaster_shared::json_text::pretty;
use similar::{ChangeTag, TextDiff};

use super::{Change, time_text};
use crate::format;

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

fn text(version: &KeyVersion) -> Option<String> {
    Some(
        match Content::of(version.value.clone()?, version.raw.unwrap_or_default()) {
            Content::Raw(bytes) => String::from_utf8(bytes).unwrap_or_else(|binary| {
                let lines = binary.as_bytes().chunks(32).map(format::hex);
                lines.collect::<Vec<_>>().join("\n")
            }),
            Content::Json(json) | Content::Collection(_, json) => {
                let lines = json.contents().filter(|text| text.contains('\n'));
                lines.unwrap_or_else(|| pretty(json.as_str()))
            }
        },
    )
}

/// The lines may contain control characters.
pub fn lines(change: &Change) -> Vec<(Mark, String)> {
    let (new, old) = (&change.version, change.previous.as_ref());
    let old = old.filter(|_| ![ChangeKind::Created, ChangeKind::Written].contains(&new.change));
    let had_none = new.unchanged && new.change == ChangeKind::Deleted;
    let old = old.filter(|_| !had_none);
    let texts = [old.and_then(text), text(new)];
    let notes = [
        (
            old.is_none() && new.change != ChangeKind::Created && !had_none,
            "the earlier value is not known".to_owned(),
        ),
        (
            old.is_some_and(|old| old.purged),
            "the earlier value was purged".to_owned(),
        ),
        (new.purged, "this value was purged".to_owned()),
        (had_none, "it deleted a key that had no value".to_owned()),
        (
            texts[0].is_some() && texts[0] == texts[1],
            "the value stayed the same".to_owned(),
        ),
        (
            new.expires_at.is_some(),
            format!(
                "with a TTL, until {}",
                time_text(new.expires_at.unwrap_or_default())
            ),
        ),
    ];
    let notes = notes.into_iter().filter(|(applies, _)| *applies);
    let mut lines: Vec<_> = notes.map(|(_, note)| (Mark::Note, note)).collect();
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
