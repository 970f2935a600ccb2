//! The list of keys on the data screen. It is read in pages, only as far as the operator moves.

use ringmaster_ops::link::LinkState;
use ringmaster_shared::api::data::ListResponse;

use super::Data;
use crate::tui::{
    action::ScreenId,
    context::Context,
    message::{Effect, KeysRequest},
};

/// Keys per request.
pub const PAGE: usize = 200;
/// Keys in the list. A longer prefix shows those behind them.
pub const KEYS_MAX: usize = 10_000;
/// Time before a failed page is requested again.
const RETRY_MS: u64 = 5_000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyList {
    pub prefix: String,
    /// In byte order.
    pub keys: Vec<String>,
    /// Whether the last page is in.
    pub is_complete: bool,
    pub failure: Option<Failure>,
    /// Console clock at the arrival of the first page.
    pub read_ms: Option<u64>,
    /// The start of the next page; `None` for the first.
    cursor: Option<String>,
    /// The request on its way.
    awaited: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub why: String,
    /// Console clock.
    at_ms: u64,
}

impl KeyList {
    /// Reads the list again from the start. The old keys stay until the first page arrives.
    pub fn reload(&mut self) {
        *self = Self {
            prefix: std::mem::take(&mut self.prefix),
            keys: std::mem::take(&mut self.keys),
            read_ms: self.read_ms,
            ..Self::default()
        };
    }

    pub fn set_prefix(&mut self, prefix: &str) {
        if self.prefix != prefix {
            prefix.clone_into(&mut self.prefix);
            self.keys.retain(|key| key.starts_with(prefix));
            self.reload();
        }
    }

    /// The row of a key, or where it would be.
    pub fn row(&self, key: &str) -> Result<usize, usize> {
        self.keys.binary_search_by(|k| k.as_str().cmp(key))
    }

    /// The key `by` rows away from `key`, which need not be in the list.
    pub fn moved(&self, key: &str, by: isize) -> Option<&String> {
        let last = self.keys.len().checked_sub(1)?;
        let there = match self.row(key) {
            // the row is that of the next key
            Err(row) if by > 0 => row.saturating_add_signed(by - 1),
            Ok(row) | Err(row) => row.saturating_add_signed(by),
        };
        self.keys.get(there.min(last))
    }

    /// Follows an operation of this console: `exists` says whether the key has a value.
    pub fn learn(&mut self, key: &str, exists: bool) {
        match self.row(key) {
            Ok(row) if !exists => {
                self.keys.remove(row);
            }
            // a key behind the last one comes with its page
            Err(row)
                if exists
                    && key.starts_with(&self.prefix)
                    && (row < self.keys.len() || self.is_complete) =>
            {
                self.keys.insert(row, key.to_owned());
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// The request for the next page, if the operator is close to the end of the list.
pub fn next_page(data: &mut Data, ctx: &mut Context) -> Option<Effect> {
    let list = &data.list;
    let endpoint = ctx.link.target().ok()?;
    if ctx.screen != ScreenId::Data
        || ctx.link.state == LinkState::Disconnected
        || list.is_complete
        || list.awaited.is_some()
        || list.keys.len() >= KEYS_MAX
    {
        return None;
    }
    let failure = list.failure.as_ref();
    let is_too_early = failure.is_some_and(|f| ctx.now_ms < f.at_ms + RETRY_MS);
    let row = list.row(&data.key).unwrap_or_else(|row| row);
    if is_too_early || (list.cursor.is_some() && row + PAGE / 2 < list.keys.len()) {
        return None;
    }
    let request = KeysRequest {
        id: ctx.next_request(),
        prefix: list.prefix.clone(),
        cursor: list.cursor.clone(),
    };
    data.list.awaited = Some(request.id);
    Some(Effect::Keys { endpoint, request })
}

pub fn page(data: &mut Data, ctx: &Context, id: u64, result: Result<ListResponse, String>) {
    let list = &mut data.list;
    if list.awaited != Some(id) {
        return;
    }
    list.awaited = None;
    let page = match result {
        Ok(page) => page,
        Err(why) => {
            let at_ms = ctx.now_ms;
            list.failure = Some(Failure { why, at_ms });
            return;
        }
    };
    list.failure = None;
    if list.cursor.is_none() {
        list.keys.clear();
        list.read_ms = Some(ctx.now_ms);
    }
    list.keys.extend(page.keys);
    list.is_complete = page.cursor.is_none();
    list.cursor = page.cursor;
    if data.key.is_empty()
        && let Some(first) = list.keys.first()
    {
        data.key.clone_from(first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(keys: &[&str]) -> KeyList {
        KeyList {
            keys: keys.iter().map(|&k| k.to_owned()).collect(),
            ..KeyList::default()
        }
    }

    #[test]
    fn the_selection_moves_also_from_a_key_that_is_not_listed() {
        let list = list(&["a", "c", "e"]);
        for (from, by, to) in [
            ("a", 1, "c"),
            ("e", 1, "e"),
            ("c", -9, "a"),
            ("b", 1, "c"),
            ("b", -1, "a"),
            ("z", 1, "e"),
            ("", 1, "a"),
            ("c", isize::MAX / 2, "e"),
        ] {
            assert_eq!(list.moved(from, by).map(String::as_str), Some(to), "{from}");
        }
        assert_eq!(KeyList::default().moved("a", 1), None);
    }

    #[test]
    fn the_list_follows_writes_and_deletes() {
        let mut list = list(&["a", "c"]);
        list.learn("b", true);
        list.learn("a", false);
        list.learn("z", true);
        assert_eq!(list.keys, ["b", "c"], "the next page has z");
        list.is_complete = true;
        list.learn("z", true);
        list.learn("z", true);
        assert_eq!(list.keys, ["b", "c", "z"]);
        list.prefix = "c".to_owned();
        list.learn("d", true);
        assert_eq!(list.keys, ["b", "c", "z"]);
    }
}
