//! Keeps the screen current while it is open: one watch for the listed folder, and one for the selected key.
//!
//! The watches have no values. A change in the folder updates its rows, and a change of the key causes a read.

use std::collections::BTreeMap;

use ringmaster_client::admin::{Condition, Scope};
use ringmaster_data::watch::batches::{Batch, Liveness};
use ringmaster_shared::folder::{DELIMITERS, folder_of};

use super::{Data, browser::Browser};
use crate::tui::{action::ScreenId, context::Context, message::WatchRequest};

/// So long a row is marked after its change.
const MARK_MS: u64 = 3_000;
/// A folder that is too busy for a watch is read again this often,
pub const BUSY_POLL_MS: u64 = 10_000;
/// and watched again after this time.
const BUSY_FOR_MS: u64 = 300_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    New,
    Changed,
}

#[derive(Debug, Clone, Default)]
pub struct Live {
    folder: Option<FolderWatch>,
    key: Option<KeyWatch>,
}

#[derive(Debug, Clone)]
struct FolderWatch {
    request: WatchRequest,
    liveness: Option<Liveness>,
    /// Console clock at its last batch, and at the last reload in place of one.
    heard_ms: u64,
    polled_ms: u64,
    /// By the whole name of the row, with the console clock at the change.
    marks: BTreeMap<String, (Mark, u64)>,
}

#[derive(Debug, Clone)]
struct KeyWatch {
    request: WatchRequest,
    /// The latest one that the watch has reported.
    version: Option<Condition>,
    /// No read has begun since then.
    is_unread: bool,
}

impl Live {
    pub fn requests(&self) -> [Option<&WatchRequest>; 2] {
        [
            self.folder.as_ref().map(|watch| &watch.request),
            self.key.as_ref().map(|watch| &watch.request),
        ]
    }

    /// Of the list.
    pub fn liveness(&self) -> Option<&Liveness> {
        self.folder.as_ref()?.liveness.as_ref()
    }

    pub fn mark(&self, name: &str, now_ms: u64) -> Option<Mark> {
        let &(mark, at_ms) = self.folder.as_ref()?.marks.get(name)?;
        (now_ms < at_ms + MARK_MS).then_some(mark)
    }

    /// Whether the selected key has another version than `known`, which no read will bring.
    pub fn has_other_version(&self, known: Option<&Condition>) -> bool {
        let unread = self.key.as_ref().filter(|watch| watch.is_unread);
        let version = unread.and_then(|watch| watch.version.as_ref());
        version.is_some_and(|version| Some(version) != known)
    }

    pub fn set_unread(&mut self, is_unread: bool) {
        if let Some(watch) = &mut self.key {
            watch.is_unread = is_unread;
        }
    }
}

/// Lets the watches follow the cursor and the connection, and ends them with the screen.
pub fn poll(data: &mut Data, ctx: &mut Context) {
    let (live, browser, now_ms) = (&mut data.live, &mut data.browser, ctx.now_ms);
    let is_shown = ctx.screen == ScreenId::Data && ctx.frozen.is_none();
    let endpoint = ctx.connected_endpoint().ok();
    let Some(endpoint) = endpoint.filter(|_| is_shown) else {
        (live.folder, live.key) = (None, None);
        return;
    };
    let folder = browser
        .search
        .is_none()
        .then(|| Scope::Prefix(browser.folder.clone()));
    let key = (!data.key.is_empty()).then(|| Scope::Key(data.key.clone()));
    let is_for = |request: &WatchRequest, scope: &Option<Scope>| {
        request.endpoint == endpoint && Some(&request.scope) == scope.as_ref()
    };
    live.folder
        .take_if(|watch| !is_for(&watch.request, &folder));
    live.key.take_if(|watch| !is_for(&watch.request, &key));

    if let Some(watch) = &mut live.folder
        && watch.liveness == Some(Liveness::Busy)
    {
        if now_ms >= watch.heard_ms + BUSY_FOR_MS {
            live.folder = None;
        } else if now_ms >= watch.polled_ms + BUSY_POLL_MS {
            watch.polled_ms = now_ms;
            browser.reload_folder();
            browser.recount_above();
        }
    }

    let mut request = |scope| WatchRequest {
        id: ctx.next_request(),
        endpoint: endpoint.clone(),
        scope,
    };
    if live.folder.is_none() {
        live.folder = folder.map(|scope| FolderWatch {
            request: request(scope),
            liveness: None,
            heard_ms: now_ms,
            polled_ms: now_ms,
            marks: BTreeMap::new(),
        });
    }
    if live.key.is_none() {
        live.key = key.map(|scope| KeyWatch {
            request: request(scope),
            version: None,
            is_unread: false,
        });
    }
}

/// A batch of a watch that has been replaced is dropped.
pub fn watched(data: &mut Data, ctx: &Context, id: u64, mut batch: Batch) {
    let has_failed = data
        .displayed()
        .is_some_and(|shown| shown.answer.condition().is_none());
    let live = &mut data.live;
    if let Some(watch) = live.key.as_mut().filter(|watch| watch.request.id == id) {
        if let Some((_, context)) = batch.keys.pop_first() {
            watch.version = Some(context.map_or(Condition::Absent, Condition::Match));
            watch.is_unread = true;
        }
        watch.is_unread |= has_failed && batch.liveness == Some(Liveness::Live);
    } else if let Some(watch) = live.folder.as_mut().filter(|watch| watch.request.id == id) {
        watch.take(batch, &mut data.browser, ctx.now_ms);
    }
}

impl FolderWatch {
    fn take(&mut self, batch: Batch, browser: &mut Browser, now_ms: u64) {
        self.heard_ms = now_ms;
        self.liveness = batch.liveness.or(self.liveness.take());
        if batch.is_reset {
            browser.reload_folder();
        }
        self.marks.retain(|_, (_, at_ms)| now_ms < *at_ms + MARK_MS);
        for (key, context) in batch.keys {
            let subfolder = folder_of(&key, &browser.folder, &DELIMITERS);
            let name = subfolder.unwrap_or(&key);
            let listing = browser.listing(&browser.folder);
            let is_new = listing.is_some_and(|listing| !listing.has(name));
            let mark = if is_new { Mark::New } else { Mark::Changed };
            // a new row stays new for its time, however often it changes
            let marked = self.marks.entry(name.to_owned()).or_insert((mark, now_ms));
            if marked.0 == Mark::Changed {
                *marked = (mark, now_ms);
            }
            browser.changed(&key, context.is_some(), now_ms);
        }
    }
}
