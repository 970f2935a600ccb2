//! What one change did to the value of its key.

use ringmaster_client::{
    admin::Content,
    history::{ChangeKind, KeyVersion},
};
use ringmaster_shared::time::TimeFormat;

use super::{Change, time_text};
use crate::diff::{self, Mark};

fn text(version: &KeyVersion) -> Option<String> {
    let content = Content::of(version.value.clone()?, version.raw.unwrap_or_default());
    Some(diff::text(&content))
}

/// The lines may contain control characters.
pub fn lines(change: &Change, times: &TimeFormat) -> Vec<(Mark, String)> {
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
                time_text(new.expires_at.unwrap_or_default(), times)
            ),
        ),
    ];
    let notes = notes.into_iter().filter(|(applies, _)| *applies);
    let notes = notes.map(|(_, note)| (Mark::Note, note));
    notes.chain(diff::lines(&texts)).collect()
}
