//! The sizes of the folders on the screen. The nodes read a sample of their data for each request, so one is on its way
//! at a time, and each folder is asked for rarely.

use std::collections::BTreeMap;

use ringmaster_shared::api::contents::{PrefixSize, Size};

use super::browser::parent;
use crate::tui::{context::Context, message::Op};

/// From an answer to the next request for the same folder.
const EVERY_MS: u64 = 30_000;

#[derive(Debug, Clone, Default)]
pub struct Sizes {
    /// By the parent of the folders.
    below: BTreeMap<String, Subfolders>,
    /// The ID and the folder of the request on its way.
    awaited: Option<(u64, String)>,
}

#[derive(Debug, Clone)]
struct Subfolders {
    sizes: BTreeMap<String, Size>,
    /// Console clock.
    due_ms: u64,
}

impl Sizes {
    pub fn of(&self, folder: &str) -> Option<Size> {
        self.below.get(parent(folder)?)?.sizes.get(folder).copied()
    }

    /// The sizes stay until the new ones arrive.
    pub fn reload(&mut self) {
        self.awaited = None;
        for subfolders in self.below.values_mut() {
            subfolders.due_ms = 0;
        }
    }

    /// `shown` are the folders whose subfolders are on the screen, the most urgent first.
    pub fn poll(&mut self, ctx: &mut Context, endpoint: &str, shown: &[&str]) {
        let now_ms = ctx.now_ms;
        if ctx.frozen.is_some() {
            return;
        }
        self.below
            .retain(|prefix, known| now_ms < known.due_ms || shown.contains(&prefix.as_str()));
        let is_due = |prefix: &&&str| self.below.get(**prefix).is_none_or(|k| now_ms >= k.due_ms);
        if let (None, Some(&prefix)) = (&self.awaited, shown.iter().find(is_due)) {
            let id = ctx.request(endpoint, Op::Sizes(prefix.to_owned()));
            self.awaited = Some((id, prefix.to_owned()));
        }
    }

    pub fn answered(&mut self, now_ms: u64, id: u64, sizes: Vec<PrefixSize>) {
        let Some((_, prefix)) = self.awaited.take_if(|(own, _)| *own == id) else {
            return;
        };
        let subfolders = Subfolders {
            sizes: sizes.into_iter().map(|p| (p.prefix, p.size)).collect(),
            due_ms: now_ms + EVERY_MS,
        };
        self.below.insert(prefix, subfolders);
    }
}
