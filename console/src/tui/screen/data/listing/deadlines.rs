//! Keeps the countdowns on the screen true. A renewal causes no event, so the page with these rows is listed again,
//! without sizes. A folder without deadlines costs no request.

use std::collections::BTreeMap;

use ringmaster_shared::api::data::ListResponse;

use super::{Countdown, Listing, RETRY_MS, last_name};

/// A countdown that runs is read again this often.
const EVERY_MS: u64 = 5_000;
/// The least time between two requests.
const PAUSE_MS: u64 = 500;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deadlines {
    /// The cursors of the pages after the first, by the name after which each begins.
    pub cursors: BTreeMap<String, String>,
    /// Console clock.
    next_ms: u64,
}

/// The page that has an outdated countdown.
pub struct Outdated {
    pub cursor: Option<String>,
}

impl Listing {
    pub fn countdown(&self, key: &str) -> Option<Countdown> {
        self.keys[self.key(key).ok()?].countdown
    }

    pub fn set_countdown(&mut self, key: &str, countdown: Option<Countdown>) {
        if let Ok(at) = self.key(key) {
            self.keys[at].countdown = countdown;
        }
    }

    /// Among the keys within `reach` rows of `row`.
    pub fn outdated(&self, row: usize, reach: usize, now_ms: u64) -> Option<Outdated> {
        if now_ms < self.deadlines.next_ms {
            return None;
        }
        let rows = self.near(row, reach);
        let (_, key) = rows
            .filter_map(|row| Some((row.countdown?, &row.key)))
            .filter(|(own, _)| own.is_overdue(now_ms) || now_ms >= own.read_ms + EVERY_MS)
            .min_by_key(|(own, _)| own.read_ms)?;
        let before = self.deadlines.cursors.range::<String, _>(..key).next_back();
        let cursor = before.map(|(_, cursor)| cursor.clone());
        Some(Outdated { cursor })
    }

    /// Takes the page after `cursor`, or `None` after a failure.
    pub fn set_deadlines(&mut self, cursor: Option<&str>, page: Option<ListResponse>, now_ms: u64) {
        self.deadlines.next_ms = now_ms + if page.is_some() { PAUSE_MS } else { RETRY_MS };
        let cursors = &mut self.deadlines.cursors;
        let after = cursor.map_or(Some(String::new()), |cursor| {
            let mut all = cursors.iter();
            all.find_map(|(after, known)| (known == cursor).then(|| after.clone()))
        });
        let Some((after, page)) = after.zip(page) else {
            return;
        };
        let last = last_name(&page).unwrap_or(&after);
        let covers = |name: &String| *name > after && (page.cursor.is_none() || name <= last);
        // with new keys, the page ends before the next known one begins
        if let Some(cursor) = page.cursor.as_ref().filter(|_| !cursors.keys().any(covers)) {
            cursors.insert(last.clone(), cursor.clone());
        }
        self.keys.retain_mut(|row| {
            if !covers(&row.key) {
                return true;
            }
            let Ok(at) = page.keys.binary_search(&row.key) else {
                return row.countdown.is_none();
            };
            row.countdown = Countdown::of(page.ttls.get(at).copied().flatten(), now_ms);
            true
        });
    }
}
