//! The rows of each panel, in their order.

use std::{cmp::Reverse, collections::BTreeMap};

use ringmaster_ops::cluster::locks::Held;
use ringmaster_shared::api::{
    contents::{KeySize, Size},
    top::{
        ClientId, ClientLoad, KeyLoad, Load, LoggedRequest, Operation, TopResponse, WatchKind,
        Watchers,
    },
};

use super::{Top, cursor::Pane};
use crate::tui::message::top::ROWS;

/// A key with a smaller share of the load is not hot,
pub const HOT_SHARE: f64 = 0.01;
/// but so many keys are listed anyway.
const KEYS_MIN: usize = 5;

/// What a row stands for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    Prefix(String),
    Key(String),
    Client(ClientId),
    /// By its ID.
    Request(String),
    /// Keys that are unknown, or that the token may not read.
    Other,
}

impl Name {
    fn of(key: Option<&String>, is_prefix: bool) -> Self {
        match key.cloned() {
            Some(prefix) if is_prefix => Self::Prefix(prefix),
            Some(key) => Self::Key(key),
            None => Self::Other,
        }
    }

    pub fn of_key_in(request: &LoggedRequest) -> Self {
        Self::of(request.key.as_ref(), request.operation == Operation::List)
    }
}

/// Of the prefixes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Load,
    Size,
    Keys,
}

impl Order {
    pub fn next(self) -> Self {
        match self {
            Self::Load => Self::Size,
            Self::Size => Self::Keys,
            Self::Keys => Self::Load,
        }
    }

    pub fn measure(self, row: &PrefixRow) -> f64 {
        match self {
            Self::Load => row.load.unwrap_or_default().weight(),
            Self::Size => row.size.unwrap_or_default().bytes as f64,
            Self::Keys => row.size.unwrap_or_default().keys as f64,
        }
    }
}

/// Its figures are `None` where they are unknown.
pub struct PrefixRow {
    pub name: Name,
    pub load: Option<Load>,
    pub size: Option<Size>,
}

impl Top {
    pub(super) fn load(&self) -> Option<&TopResponse> {
        self.reports.load.value.as_ref()
    }

    /// Whether the figures of the load are estimates.
    pub(super) fn is_sampled(&self) -> bool {
        self.load().is_some_and(|report| report.estimated)
    }

    /// Those with load or with keys. Narrowed to a client, only those that it uses.
    pub(super) fn prefixes(&self) -> Vec<PrefixRow> {
        let load = self.load();
        let mut joined = BTreeMap::<Name, (Option<Load>, Option<Size>)>::new();
        if let Some(report) = load {
            let named = report.prefixes.iter();
            let named = named.map(|row| (Name::Prefix(row.prefix.clone()), row.load));
            let other = (report.other != Load::default()).then_some((Name::Other, report.other));
            for (name, load) in named.chain(other) {
                joined.entry(name).or_default().0 = Some(load);
            }
        }
        if let Some(sizes) = &self.reports.sizes.value {
            let named = sizes.prefixes.iter();
            let named = named.map(|row| (Name::Prefix(row.prefix.clone()), row.size));
            let other = (sizes.other.keys > 0).then_some((Name::Other, sizes.other));
            for (name, size) in named.chain(other) {
                if self.reports.scope().client.is_none() || joined.contains_key(&name) {
                    joined.entry(name).or_default().1 = Some(size);
                }
            }
        }
        // a list that is cut says nothing about the prefixes that it lacks
        let idle = load
            .filter(|report| report.prefixes.len() < ROWS)
            .map(|_| Load::default());
        let rows = joined.into_iter().map(|(name, (load, size))| PrefixRow {
            name,
            load: load.or(idle),
            size,
        });
        let mut rows: Vec<PrefixRow> = rows.collect();
        for order in [Order::Size, self.order] {
            rows.sort_by(|a, b| order.measure(b).total_cmp(&order.measure(a)));
        }
        rows
    }

    pub(super) fn hot_keys(&self) -> &[KeyLoad] {
        let Some(report) = &self.reports.load.value else {
            return &[];
        };
        let least = report.total.weight() * HOT_SHARE;
        let hot = report
            .keys
            .partition_point(|key| key.load.weight() >= least);
        &report.keys[..hot.max(KEYS_MIN).min(report.keys.len())]
    }

    pub(super) fn largest_keys(&self) -> &[KeySize] {
        let sizes = self.reports.sizes.value.as_ref();
        sizes.map_or(&[], |sizes| &sizes.largest)
    }

    pub(super) fn clients(&self) -> &[ClientLoad] {
        self.load().map_or(&[], |report| &report.clients)
    }

    /// Those of the client to which the screen is narrowed. They follow its row.
    pub(super) fn watches(&self) -> &[Watchers] {
        let narrowed = self
            .load()
            .filter(|_| self.reports.scope().client.is_some());
        narrowed.map_or(&[], |report| &report.watches)
    }

    /// Those that never expire come first, and among them the oldest.
    pub(super) fn locks(&self) -> Vec<&Held> {
        let locks = self.reports.locks.value.iter();
        let mut held: Vec<&Held> = locks.flat_map(|locks| &locks.held).collect();
        held.sort_by_key(|lock| {
            (
                lock.ttl.is_some(),
                Reverse(self.waiters(lock).filter(|_| lock.ttl.is_some())),
                lock.claim.since,
            )
        });
        held
    }

    pub(super) fn waiters(&self, lock: &Held) -> Option<u64> {
        self.reports.locks.value.as_ref()?.waiters_of(lock)
    }

    pub(super) fn requests(&self) -> &[LoggedRequest] {
        self.load().map_or(&[], |report| &report.requests)
    }

    /// Of the rows of the focused panel.
    pub(super) fn names(&self) -> Vec<Name> {
        let key = |key: &String| Name::Key(key.clone());
        match self.cursor.pane {
            Pane::Prefixes => self.prefixes().into_iter().map(|row| row.name).collect(),
            Pane::Keys if self.shows_largest => self
                .largest_keys()
                .iter()
                .map(|row| key(&row.key))
                .collect(),
            Pane::Keys => {
                let keys = self.hot_keys().iter();
                keys.map(|row| Name::of(Some(&row.key), row.listing))
                    .collect()
            }
            Pane::Clients => {
                let clients = self
                    .clients()
                    .iter()
                    .map(|row| Name::Client(row.client.clone()));
                let watched = |watch: &Watchers| {
                    Name::of(watch.key.as_ref(), watch.kind == WatchKind::Prefix)
                };
                clients.chain(self.watches().iter().map(watched)).collect()
            }
            Pane::Locks => self.locks().iter().map(|lock| key(&lock.key)).collect(),
            Pane::Requests => {
                let requests = self.requests().iter();
                requests
                    .map(|row| Name::Request(row.request_id.clone()))
                    .collect()
            }
            Pane::Work => Vec::new(),
        }
    }
}
