//! The endpoints, configured or learned from the members, and their state.

use super::REST_FRESH_MS;
use crate::cluster::{
    FailureCause,
    link::{EndpointView, Way},
    same_address,
};

/// Maximum number of endpoints; enough to reach a larger cluster, too.
const ENDPOINTS_MAX: usize = 64;

#[derive(Debug, Clone, Default)]
pub(super) struct Endpoints {
    all: Vec<Entry>,
    /// The address that the next round starts with.
    first: Option<String>,
}

#[derive(Debug, Clone)]
struct Entry {
    view: EndpointView,
    rest_at_ms: u64,
}

impl Endpoints {
    pub(super) fn new(configured: &[String]) -> Self {
        let mut endpoints = Self::default();
        for address in configured {
            endpoints.add(address, false);
        }
        endpoints
    }

    fn add(&mut self, address: &str, learned: bool) {
        let known = self
            .all
            .iter()
            .any(|e| same_address(&e.view.address, address));
        if !known && self.all.len() < ENDPOINTS_MAX {
            let view = EndpointView {
                address: address.to_owned(),
                learned,
                ..EndpointView::default()
            };
            self.all.push(Entry {
                view,
                rest_at_ms: 0,
            });
        }
    }

    /// Adds an address that stays, like a configured one. In a full list it replaces the last learned one.
    pub(super) fn configure(&mut self, address: &str) {
        let is_known = |e: &Entry| same_address(&e.view.address, address);
        if self.all.len() == ENDPOINTS_MAX
            && !self.all.iter().any(is_known)
            && let Some(last) = self.all.iter().rposition(|e| e.view.learned)
        {
            self.all.remove(last);
        }
        self.add(address, false);
        for entry in self.all.iter_mut().filter(|e| is_known(e)) {
            entry.view.learned = false;
        }
    }

    /// Adds the members' addresses, and removes learned ones that no member has, except the one in
    /// use.
    pub(super) fn learn(&mut self, members: &[String], keep: Option<&str>) {
        self.all.retain(|e| {
            !e.view.learned
                || keep == Some(e.view.address.as_str())
                || members.iter().any(|m| same_address(m, &e.view.address))
        });
        self.learn_more(members);
    }

    /// Adds addresses without removing any.
    pub(super) fn learn_more(&mut self, members: &[String]) {
        for address in members {
            self.add(address, true);
        }
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.all.iter().map(|e| e.view.address.clone()).collect()
    }

    /// All addresses, starting with the last good one, or after the last failed one.
    pub(super) fn order_for_feed(&self) -> Vec<String> {
        let start = self.first.as_ref().and_then(|first| self.position(first));
        let mut order = self.addresses();
        order.rotate_left(start.unwrap_or(0));
        order
    }

    /// All addresses, starting with `source`; those that are down come last.
    pub(super) fn order_for_poll(&self, source: Option<&str>) -> Vec<String> {
        let mut order = self.order_for_feed();
        let rank = |address: &str| {
            let rest = self.position(address).map(|at| self.all[at].view.rest);
            match rest.unwrap_or(Way::Untried) {
                Way::Down => 3,
                _ if source == Some(address) => 0,
                Way::Up => 1,
                Way::Untried | Way::Trying => 2,
            }
        };
        order.sort_by_key(|a| rank(a));
        order
    }

    fn position(&self, address: &str) -> Option<usize> {
        self.all.iter().position(|e| e.view.address == address)
    }

    fn change(&mut self, address: &str, change: impl FnOnce(&mut Entry)) {
        if let Some(at) = self.position(address) {
            change(&mut self.all[at]);
        }
    }

    pub(super) fn ws_up(&mut self, address: &str) {
        self.first = Some(address.to_owned());
        self.ws_answers(address);
    }

    /// Its feed delivers frames.
    pub(super) fn ws_answers(&mut self, address: &str) {
        self.change(address, |e| {
            e.view.ws = Way::Up;
            e.view.failure = None;
            e.view.last_error = None;
        });
    }

    pub(super) fn ws_down(&mut self, address: &str, reason: &str) {
        self.change(address, |e| {
            e.view.ws = Way::Down;
            e.view.last_error = Some(format!("feed: {reason}"));
        });
    }

    pub(super) fn rest_up(&mut self, address: &str, now_ms: u64) {
        self.change(address, |e| {
            e.view.rest = Way::Up;
            e.rest_at_ms = now_ms;
            e.view.failure = None;
        });
    }

    pub(super) fn rest_down(&mut self, address: &str, reason: &str, cause: FailureCause) {
        self.change(address, |e| {
            e.view.rest = Way::Down;
            e.view.failure = Some(cause);
            e.view.last_error = Some(format!("REST: {reason}"));
        });
    }

    /// The next round begins after `address`.
    pub(super) fn rotate_past(&mut self, address: &str) {
        if let Some(at) = self.position(address) {
            let next = (at + 1) % self.all.len();
            self.first = Some(self.all[next].view.address.clone());
        }
    }

    /// From when no REST answer is fresh; 0 if no endpoint is up.
    pub(super) fn rest_stale_at_ms(&self) -> u64 {
        let up = self.all.iter().filter(|e| e.view.rest == Way::Up);
        let latest = up.map(|e| e.rest_at_ms).max();
        latest.map_or(0, |at| at + REST_FRESH_MS + 1)
    }

    pub(super) fn views(&self, live: Option<&str>, trying: &[&str]) -> Vec<EndpointView> {
        let mut views: Vec<_> = self.all.iter().map(|e| e.view.clone()).collect();
        for view in &mut views {
            if live == Some(view.address.as_str()) {
                view.ws = Way::Up;
            } else if trying.contains(&view.address.as_str()) {
                view.ws = Way::Trying;
            }
        }
        views
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(names: &[&str]) -> Vec<String> {
        names.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn members_are_learned_once_and_removed_when_they_leave() {
        let mut e = Endpoints::new(&list(&["localhost:1", "localhost:1", "a:2"]));
        assert_eq!(e.addresses(), ["localhost:1", "a:2"]);
        e.learn(&list(&["127.0.0.1:1", "b:3", "c:4"]), None);
        assert_eq!(e.addresses(), ["localhost:1", "a:2", "b:3", "c:4"]);
        e.learn(&list(&["d:5"]), Some("c:4"));
        assert_eq!(e.addresses(), ["localhost:1", "a:2", "c:4", "d:5"]);
        let many: Vec<String> = (0..500).map(|n| format!("n{n}:1")).collect();
        e.learn(&many, None);
        assert_eq!(e.addresses().len(), ENDPOINTS_MAX);
        e.configure("added:1");
        e.configure("n0:1");
        e.learn(&[], None);
        assert_eq!(e.addresses(), ["localhost:1", "a:2", "n0:1", "added:1"]);
    }

    #[test]
    fn a_refused_token_is_remembered_until_the_node_answers() {
        let mut e = Endpoints::new(&list(&["a:1"]));
        e.rest_down("a:1", "unknown token", FailureCause::Token);
        e.ws_down("a:1", "closed");
        assert_eq!(e.all[0].view.failure, Some(FailureCause::Token));
        e.rest_up("a:1", 5);
        assert_ne!(e.all[0].view.failure, Some(FailureCause::Token));
    }

    #[test]
    fn rounds_start_with_the_last_good_or_after_the_last_failed() {
        let mut e = Endpoints::new(&list(&["a:1", "b:1", "c:1"]));
        assert_eq!(e.order_for_feed(), ["a:1", "b:1", "c:1"]);
        e.ws_up("b:1");
        assert_eq!(e.order_for_feed(), ["b:1", "c:1", "a:1"]);
        e.rotate_past("b:1");
        assert_eq!(e.order_for_feed(), ["c:1", "a:1", "b:1"]);
        e.rest_down("c:1", "refused", FailureCause::Other);
        e.rest_up("b:1", 5);
        assert_eq!(e.order_for_poll(Some("a:1")), ["a:1", "b:1", "c:1"]);
        assert_eq!(e.order_for_poll(Some("c:1")), ["b:1", "a:1", "c:1"]);
    }
}
