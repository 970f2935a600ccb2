//! The status of the configured seeds: which are reachable, and why others are not.
//!
//! `contacts.rs` retries them. This module watches the results, and reports once that a seed has
//! not responded for a long time, and once that it does again.

use ringmaster_shared::{api::membership::SeedInfo, id::NodeId};

use super::{Core, MembershipEvent};
use crate::claim::Now;

/// A seed that has been silent this long is reported.
const REPORT_AFTER_MS: u64 = 60_000;
/// Seeds that are watched and listed.
const SEEDS_MAX: usize = 64;

#[derive(Debug, Default)]
struct Seed {
    address: String,
    /// The node that answered there last; it may advertise another address.
    answered_by: Option<NodeId>,
    /// The last attempt, successful or not.
    tried_ms: Option<u64>,
    /// Why the last attempt failed.
    error: Option<String>,
    /// Since when no reachable member is known at this address.
    silent_since_ms: Option<u64>,
    /// Its silence was reported.
    reported: bool,
}

#[derive(Debug, Default)]
pub struct Seeds(Vec<Seed>);

impl Seeds {
    /// Without duplicates and this node's own address.
    pub fn new(now: Now, addresses: &[String], own_address: &str) -> Self {
        let mut seeds: Vec<Seed> = Vec::new();
        for address in addresses {
            let known = seeds.iter().any(|s| s.address == *address);
            if address != own_address && !known && seeds.len() < SEEDS_MAX {
                seeds.push(Seed {
                    address: address.clone(),
                    silent_since_ms: Some(now.ms),
                    ..Seed::default()
                });
            }
        }
        Self(seeds)
    }

    /// The seed that a joining node contacts first.
    pub fn first(&self) -> Option<&str> {
        self.0.first().map(|s| s.address.as_str())
    }

    fn at(&mut self, address: &str) -> Option<&mut Seed> {
        self.0.iter_mut().find(|s| s.address == address)
    }

    pub fn answered(&mut self, now: Now, address: &str, by: &NodeId, me: &NodeId) {
        if let Some(seed) = self.at(address) {
            seed.tried_ms = Some(now.ms);
            seed.answered_by = Some(by.clone());
            seed.error = (by == me).then(|| "only this node itself answers there".to_owned());
        }
    }

    fn failed(&mut self, now: Now, address: &str, why: &str) {
        if let Some(seed) = self.at(address) {
            seed.tried_ms = Some(now.ms);
            seed.error = Some(why.to_owned());
        }
    }
}

impl Core {
    /// An address could not be contacted; `why` is for display.
    pub fn contact_failed(&mut self, now: Now, address: &str, why: &str) {
        self.seeds.failed(now, address, why);
    }

    /// The seeds with their status.
    pub(super) fn seed_infos(&self) -> Vec<SeedInfo> {
        let info = |seed: &Seed| SeedInfo {
            address: seed.address.clone(),
            reachable: self.is_reachable(seed),
            answered_by: seed.answered_by.clone().or_else(|| {
                let mut reachable = self.members.reachable();
                let at = reachable.find(|m| m.state.address == seed.address);
                at.map(|m| m.state.id.clone())
            }),
            silent_since: seed.silent_since_ms.map(|ms| self.wall_time(ms)),
            last_tried: seed.tried_ms.map(|ms| self.wall_time(ms)),
            last_error: seed.error.clone(),
        };
        self.seeds.0.iter().map(info).collect()
    }

    /// Whether the node that answered there last is a reachable member, or a reachable member
    /// advertises the address. This node itself counts only while it reaches others: alone, it has
    /// not found its cluster.
    fn is_reachable(&self, seed: &Seed) -> bool {
        let by_name = seed.answered_by.as_ref().is_some_and(|id| {
            let member = || self.members.get(id);
            let own = *id == self.local.id && self.members.reachable_count() > 0;
            own || member().is_some_and(|m| m.state.status.is_reachable())
        });
        let mut reachable = self.members.reachable();
        by_name || reachable.any(|m| m.state.address == seed.address)
    }

    pub(super) fn watch_seeds(&mut self, now: Now) {
        for at in 0..self.seeds.0.len() {
            let reachable = self.is_reachable(&self.seeds.0[at]);
            let seed = &mut self.seeds.0[at];
            let address = seed.address.clone();
            if reachable {
                seed.error = None;
                let since = seed.silent_since_ms.take().unwrap_or(now.ms);
                if std::mem::take(&mut seed.reported) {
                    let after_ms = now.ms.saturating_sub(since);
                    self.happened(MembershipEvent::SeedAnswers { address, after_ms });
                }
                continue;
            }
            let since = *seed.silent_since_ms.get_or_insert(now.ms);
            let silent_ms = now.ms.saturating_sub(since);
            if silent_ms >= REPORT_AFTER_MS && !std::mem::replace(&mut seed.reported, true) {
                let error = seed.error.clone();
                self.happened(MembershipEvent::SeedUnreachable {
                    address,
                    silent_ms,
                    error,
                });
            }
        }
    }
}
