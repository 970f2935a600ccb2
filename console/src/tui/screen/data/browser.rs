//! The folders and keys on the screen, and the pages that they still need.
//!
//! One page is on its way at a time. A more urgent one replaces it, and its late answer is dropped.
//! A page may be older than the changes that a watch has reported since its request, so these are applied again after it.

use std::collections::{BTreeMap, BTreeSet};

use ringmaster_shared::{
    api::data::{Folder, ListResponse},
    folder::{DELIMITERS, folder_of},
};

use super::{
    countdown::Countdown,
    listing::{Failure, Interest, KEYS_MAX, KeyRow, Listing, uncounted},
    search::Search,
    sizes::Sizes,
    sort::{LOADED_TO, Sort},
};
use crate::tui::{
    context::Context,
    message::{KeysFailure, KeysRequest, Listed, Op},
};

/// Beyond so many loaded folders, those that are not on the screen are dropped.
const LISTINGS_MAX: usize = 32;
/// A folder that was read longer ago is read again when the operator returns to it.
const FRESH_MS: u64 = 10_000;
/// Folders whose subfolders have sizes at a time.
const SIZED_MAX: usize = 16;

#[derive(Debug, Clone, Default)]
pub struct Browser {
    /// The folder that the list shows. The top level is empty.
    pub folder: String,
    /// While there is one, the list shows its results.
    pub search: Option<Search>,
    /// The folders whose subfolders the tree shows.
    pub open: BTreeSet<String>,
    pub sizes: Sizes,
    pub sort: Sort,
    /// Of the listed folder; see [`Rows::order`].
    order: Vec<usize>,
    listings: BTreeMap<String, Listing>,
    /// The listed folder at the last poll.
    visited: String,
    awaited: Option<(u64, KeysRequest)>,
    /// The keys that have changed since that request, and whether they have a value.
    overtaking: BTreeMap<String, bool>,
}

/// The rows of the list: subfolders, then keys.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rows<'a> {
    pub folders: &'a [Folder],
    pub keys: &'a [KeyRow],
    /// For each row, its index in the order by name. Empty in that order.
    pub order: &'a [usize],
}

#[derive(Debug, Clone, Copy)]
pub enum Row<'a> {
    Folder(&'a Folder),
    Key(&'a KeyRow),
}

impl<'a> Row<'a> {
    /// The whole key, or the whole prefix of the folder.
    pub fn name(self) -> &'a str {
        match self {
            Self::Folder(folder) => &folder.prefix,
            Self::Key(row) => &row.key,
        }
    }
}

impl<'a> Rows<'a> {
    pub fn len(self) -> usize {
        self.folders.len() + self.keys.len()
    }

    pub fn get(self, row: usize) -> Option<Row<'a>> {
        let row = self.order.get(row).copied().unwrap_or(row);
        match row.checked_sub(self.folders.len()) {
            None => self.folders.get(row).map(Row::Folder),
            Some(row) => self.keys.get(row).map(Row::Key),
        }
    }
}

/// A number of keys, and whether there may be more.
pub type Count = (u64, bool);

/// A row of the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Branch<'a> {
    pub prefix: &'a str,
    /// The prefix without that of its parent.
    pub name: &'a str,
    pub depth: usize,
    pub count: Option<Count>,
}

/// The folders that contain `name`, from the top level down. A folder contains itself.
pub fn path(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(""), move |prefix| folder_of(name, prefix, &DELIMITERS))
}

/// The folder that lists this key.
pub fn folder_with(key: &str) -> &str {
    path(key).last().unwrap_or_default()
}

pub fn parent(folder: &str) -> Option<&str> {
    path(folder).take_while(|p| *p != folder).last()
}

/// The subfolders that lead to the token's prefixes. They stand for a folder that it may not list.
fn readable_folders(ctx: &Context, folder: &str) -> ListResponse {
    let rights = ctx.cluster.limited_rights().into_iter();
    let prefixes = rights.flat_map(|rights| rights.read.iter().chain(&rights.write));
    let below: BTreeSet<&str> = prefixes
        .filter(|prefix| prefix.starts_with(folder))
        .filter_map(|prefix| folder_of(prefix, folder, &DELIMITERS))
        .collect();
    ListResponse {
        folders: below.into_iter().map(uncounted).collect(),
        ..ListResponse::default()
    }
}

pub fn count_of(folder: &Folder) -> Option<Count> {
    folder.count.map(|count| (count, folder.at_least))
}

impl Browser {
    pub fn listing(&self, folder: &str) -> Option<&Listing> {
        self.listings.get(folder)
    }

    pub fn rows_of(&self, folder: &str) -> Rows<'_> {
        self.listing(folder)
            .map_or_else(Rows::default, |listing| Rows {
                folders: &listing.folders,
                keys: &listing.keys,
                order: &[],
            })
    }

    pub fn rows(&self) -> Rows<'_> {
        match &self.search {
            Some(search) => Rows {
                keys: &search.found,
                ..Rows::default()
            },
            None => Rows {
                order: &self.order,
                ..self.rows_of(&self.folder)
            },
        }
    }

    /// The order in effect. Search results have no sizes or deadlines.
    pub fn sorted_by(&self) -> Sort {
        if self.has_sizes() {
            self.sort
        } else {
            Sort::Name
        }
    }

    /// Sorts the list again, after its rows may have changed.
    pub fn arrange(&mut self) {
        let mut order = std::mem::take(&mut self.order);
        self.sorted_by()
            .arrange(&mut order, self.rows_of(&self.folder), &self.sizes);
        self.order = order;
    }

    fn awaits(&self, is_it: impl FnOnce(&KeysRequest) -> bool) -> bool {
        self.awaited.as_ref().is_some_and(|(_, own)| is_it(own))
    }

    /// Whether more rows of the list are on their way.
    pub fn awaits_names(&self) -> bool {
        self.awaits(|request| request.kind == Listed::Names && request.prefix == self.folder)
    }

    pub fn has_sizes(&self) -> bool {
        self.search.is_none()
    }

    pub fn countdown(&self, key: &str) -> Option<Countdown> {
        self.listing(folder_with(key))?.countdown(key)
    }

    pub fn set_countdown(&mut self, key: &str, countdown: Option<Countdown>) {
        if let Some(listing) = self.listings.get_mut(folder_with(key)) {
            listing.set_countdown(key, countdown);
        }
    }

    /// Whether the first page of the list is still to come.
    pub fn is_loading(&self) -> bool {
        self.is_searching()
            || self.awaits(|request| request.prefix == self.folder && request.cursor.is_none())
    }

    /// Whether a page of the search is on its way.
    pub fn is_searching(&self) -> bool {
        self.awaits(|request| request.kind == Listed::Search)
    }

    /// The keys below a folder, as far as they are known.
    pub fn total(&self, folder: &str) -> Option<Count> {
        let counted = parent(folder).and_then(|parent| {
            let parent = self.listing(parent)?;
            count_of(&parent.folders[parent.folder(folder).ok()?])
        });
        let summed = self.listing(folder).filter(|l| l.is_loaded).map(|listing| {
            let counts = listing
                .folders
                .iter()
                .map(|f| count_of(f).unwrap_or((1, true)));
            let own = (listing.keys.len() as u64, !listing.is_complete());
            counts.fold(own, |sum, count| (sum.0 + count.0, sum.1 || count.1))
        });
        let known = summed.into_iter().chain(counted);
        let exact = known.clone().find(|(_, at_least)| !at_least);
        exact.or(known.max())
    }

    /// The top level has a row only if there is something to select in it.
    pub fn tree(&self) -> Vec<Branch<'_>> {
        let mut tree = Vec::new();
        let keys = self.rows_of("").keys.len() as u64;
        if keys > 0 || self.folder.is_empty() {
            let is_complete = self.listing("").is_some_and(Listing::is_complete);
            tree.push(Branch {
                prefix: "",
                name: "",
                depth: 0,
                count: (keys > 0).then_some((keys, !is_complete)),
            });
        }
        self.add_branches("", 0, &mut tree);
        tree
    }

    fn add_branches<'a>(&'a self, parent: &str, depth: usize, tree: &mut Vec<Branch<'a>>) {
        let folders = self.rows_of(parent).folders.iter();
        let mut children: Vec<_> = folders.map(|f| (f.prefix.as_str(), count_of(f))).collect();
        // the listed folder has a row even if it is empty, or if the token may not list its parent
        if let Some(own) = folder_of(&self.folder, parent, &DELIMITERS)
            && let Err(at) = children.binary_search_by(|(prefix, _)| (*prefix).cmp(own))
        {
            children.insert(at, (own, None));
        }
        for (prefix, count) in children {
            let name = prefix.strip_prefix(parent).unwrap_or(prefix);
            tree.push(Branch {
                prefix,
                name,
                depth,
                count,
            });
            if self.open.contains(prefix) {
                self.add_branches(prefix, depth + 1, tree);
            }
        }
    }

    /// Lists a folder, and opens the tree down to it.
    pub fn show(&mut self, folder: &str) {
        self.search = None;
        if folder != self.folder {
            self.order.clear();
        }
        folder.clone_into(&mut self.folder);
        let above = path(folder).filter(|p| *p != folder && !p.is_empty());
        self.open.extend(above.map(str::to_owned));
    }

    /// Lets the loaded keys of the listed folder follow the selected one.
    pub fn follow(&mut self, key: &str) {
        if self.search.is_none()
            && self.sorted_by() == Sort::Name
            && !key.is_empty()
            && folder_with(key) == self.folder
            && let Some(listing) = self.listings.get_mut(&self.folder)
        {
            listing.follow(&self.folder, key);
        }
    }

    /// Lets the list begin with the first key of its folder.
    pub fn rewind(&mut self) {
        if let Some(listing) = self.listings.get_mut(&self.folder) {
            listing.rewind();
        }
    }

    /// Closes a folder of the tree, with all below it.
    pub fn close(&mut self, folder: &str) {
        self.open.retain(|open| !open.starts_with(folder));
    }

    pub fn find(&mut self, text: &str) {
        let known = self.search.take().map(|s| s.found).unwrap_or_default();
        self.search = (!text.is_empty()).then(|| Search::new(text, &self.folder, known));
    }

    /// Reads everything again. The rows stay until their pages arrive.
    pub fn reload(&mut self) {
        self.awaited = None;
        self.listings.values_mut().for_each(Listing::reload);
        if let Some(search) = &mut self.search {
            *search = Search::new(&search.text, &self.folder, Vec::new());
        }
    }

    /// Reads everything again after keys of this folder were deleted. If it `is_gone`, so is its row.
    pub fn forget(&mut self, folder: &str, is_gone: bool) {
        self.listings
            .retain(|prefix, _| !prefix.starts_with(folder));
        if is_gone {
            self.close(folder);
            if let Some(above) = parent(folder).and_then(|above| self.listings.get_mut(above)) {
                above.folders.retain(|row| row.prefix != folder);
            }
        }
        self.reload();
        self.sizes.reload();
    }

    /// Requests the sizes of the listed folder, of its subfolders, and of the folders in the tree.
    pub fn poll_sizes(&mut self, ctx: &mut Context, endpoint: &str, has_tree: bool) {
        let in_tree = [""].into_iter().chain(self.open.iter().map(String::as_str));
        let shown = parent(&self.folder)
            .into_iter()
            .chain([self.folder.as_str()]);
        let shown = shown.chain(in_tree.filter(|_| has_tree));
        let has_subfolders = |prefix: &&str| {
            self.listings
                .get(*prefix)
                .is_some_and(|l| !l.folders.is_empty())
        };
        let shown: Vec<&str> = shown.filter(has_subfolders).take(SIZED_MAX).collect();
        self.sizes.poll(ctx, endpoint, &shown);
    }

    /// Reads the listed folder again.
    pub fn reload_folder(&mut self) {
        self.awaited
            .take_if(|(_, request)| request.prefix == self.folder);
        if let Some(listing) = self.listings.get_mut(&self.folder) {
            listing.reload();
        }
    }

    /// Counts the folders that contain the listed one again, when they are due.
    pub fn recount_above(&mut self) {
        for prefix in path(&self.folder).filter(|prefix| *prefix != self.folder) {
            if let Some(listing) = self.listings.get_mut(prefix) {
                listing.has_old_counts = true;
            }
        }
    }

    /// Follows the report of a watch.
    pub fn changed(&mut self, key: &str, exists: bool, now_ms: u64) {
        if self.awaited.is_some() {
            self.overtaking.insert(key.to_owned(), exists);
        }
        let was_listed = self.listing(folder_with(key)).is_some_and(|l| l.has(key));
        for prefix in path(key) {
            let Some(listing) = self.listings.get_mut(prefix) else {
                continue;
            };
            match folder_of(key, prefix, &DELIMITERS) {
                None => listing.key_changed(key, exists, now_ms),
                Some(_) if was_listed && exists => {}
                Some(below) => listing.subfolder_changed(below, exists),
            }
        }
    }

    /// Follows what the console has read or written; `size` is `None` without a value.
    pub fn learn(&mut self, key: &str, size: Option<u64>, is_written: bool) {
        if let Some(search) = &mut self.search {
            search.learn(key, size.is_some());
        }
        for prefix in path(key) {
            let Some(listing) = self.listings.get_mut(prefix) else {
                continue;
            };
            let Some(below) = folder_of(key, prefix, &DELIMITERS) else {
                return listing.learn(key, size);
            };
            if size.is_some() {
                listing.learn_folder(below);
            }
            if is_written {
                listing.recount();
                self.awaited
                    .take_if(|(_, request)| request.kind == Listed::Counts);
            }
        }
    }

    /// Requests the most urgent page. `row` is the cursor of the list, and `subfolder` the folder under it.
    pub fn poll(
        &mut self,
        ctx: &mut Context,
        endpoint: String,
        row: usize,
        subfolder: Option<&str>,
    ) {
        if self.visited != self.folder {
            self.visited.clone_from(&self.folder);
            let listing = self.listings.get_mut(&self.folder);
            if let Some(old) = listing.filter(|listing| listing.read_ms + FRESH_MS < ctx.now_ms) {
                old.reload();
            }
        }
        if self.awaited.is_none() {
            for listing in self.listings.values_mut() {
                listing.refresh_if_due(ctx.now_ms);
            }
        }
        // the size or deadline of any key can bring it onto the screen of a sorted list
        let (row, reach) = match self.sorted_by() {
            Sort::Name => (row, ctx.size.1.into()),
            Sort::Size | Sort::Expiry => (LOADED_TO, KEYS_MAX),
        };
        let page = self.next_page(ctx.now_ms, row, subfolder);
        let page = page.or_else(|| self.next_deadlines(ctx, row, reach));
        let Some(request) = page.or_else(|| self.next_size(row, reach)) else {
            self.awaited = None;
            return;
        };
        if self.awaits(|awaited| *awaited == request) {
            return;
        }
        if self.listings.len() > LISTINGS_MAX {
            self.listings.retain(|prefix, _| {
                self.folder.starts_with(prefix)
                    || self.open.contains(prefix)
                    || subfolder == Some(prefix)
            });
        }
        self.awaited = Some((ctx.request(endpoint, Op::Keys(request.clone())), request));
        self.overtaking.clear();
    }

    fn next_page(&self, now_ms: u64, row: usize, subfolder: Option<&str>) -> Option<KeysRequest> {
        if let Some(search) = &self.search
            && search
                .failure
                .as_ref()
                .is_none_or(|f| f.is_denied || !f.blocks(now_ms))
            && let Some((prefix, cursor)) = search.next(row)
        {
            return Some(KeysRequest::new(Listed::Search, prefix, cursor));
        }
        let unread = Listing::default();
        let shown = [self.folder.as_str()]
            .into_iter()
            .chain(subfolder)
            .chain([""]);
        let shown = shown.chain(self.open.iter().map(String::as_str));
        let mut pages = [Listed::Names, Listed::Counts]
            .into_iter()
            .flat_map(|kind| shown.clone().map(move |p| (kind, p)));
        pages.find_map(|(kind, prefix)| {
            let listing = self.listing(prefix).unwrap_or(&unread);
            let interest = Interest {
                row: (prefix == self.folder && self.search.is_none()).then_some(row),
                is_open: prefix.is_empty() || self.open.contains(prefix),
            };
            let is_blocked = listing.failure.as_ref().is_some_and(|f| f.blocks(now_ms));
            (!is_blocked && listing.needs(kind, interest))
                .then(|| KeysRequest::new(kind, prefix, listing.cursor(kind)))
        })
    }

    fn next_deadlines(&self, ctx: &Context, row: usize, reach: usize) -> Option<KeysRequest> {
        let is_running = self.has_sizes() && ctx.frozen.is_none();
        let listing = self.listing(&self.folder).filter(|_| is_running)?;
        let cursor = listing.outdated(row, reach, ctx.now_ms)?.cursor;
        Some(KeysRequest::new(Listed::Deadlines, &self.folder, cursor))
    }

    /// A watch reports no sizes or deadlines, so those of the changed keys on the screen are read, one at a time.
    fn next_size(&self, row: usize, reach: usize) -> Option<KeysRequest> {
        let listing = self.listing(&self.folder).filter(|_| self.has_sizes())?;
        let key = listing.oldest_size(row, reach)?;
        Some(KeysRequest::new(Listed::Size, key, None))
    }

    pub fn answered(&mut self, ctx: &Context, id: u64, page: Result<ListResponse, KeysFailure>) {
        let Some((_, request)) = self.awaited.take_if(|(awaited, _)| *awaited == id) else {
            return;
        };
        let readable = readable_folders(ctx, &request.prefix);
        let page = match page {
            Ok(page) => Ok(page),
            Err(KeysFailure {
                is_denied: true, ..
            }) if request.kind != Listed::Search && !readable.folders.is_empty() => Ok(readable),
            Err(KeysFailure { why, is_denied }) => Err(Failure {
                why,
                is_denied,
                at_ms: ctx.now_ms,
            }),
        };
        match (request.kind, &mut self.search, page) {
            (Listed::Search, Some(search), Ok(page)) => search.add(page),
            (Listed::Search, Some(search), Err(failure)) => search.failed(failure),
            (Listed::Search, None, _) => {}
            (Listed::Size, _, page) => {
                if let Some(listing) = self.listings.get_mut(folder_with(&request.prefix)) {
                    listing.set_size(&request.prefix, page.as_ref().ok(), ctx.now_ms);
                }
            }
            (Listed::Deadlines, _, page) => {
                if let Some(listing) = self.listings.get_mut(&request.prefix) {
                    listing.set_deadlines(request.cursor.as_deref(), page.ok(), ctx.now_ms);
                }
            }
            (kind, _, page) => {
                let listing = self.listings.entry(request.prefix.clone()).or_default();
                listing.read_ms = ctx.now_ms;
                match page {
                    Ok(page) => listing.add(kind, page),
                    Err(failure) => listing.failure = Some(failure),
                }
            }
        }
        for (key, exists) in std::mem::take(&mut self.overtaking) {
            self.changed(&key, exists, ctx.now_ms);
        }
    }
}
