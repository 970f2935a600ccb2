//! Which clients hold the connections of this node, for the operator of a node that has none left.

use std::{cmp::Reverse, collections::HashMap, net::IpAddr, sync::Arc};

use parking_lot::Mutex;

/// The connections count as used up for so long after the limit was hit, unless a tenth of them has been closed.
const FULL_MS: u64 = 30_000;
const HOLDERS_NAMED: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holder {
    pub address: IpAddr,
    /// The first product in the first `User-Agent`. For a Redis client its name, that of its token, or `Redis`.
    pub program: String,
}

#[derive(Default)]
struct State {
    open: HashMap<Holder, usize>,
    /// When no connection was left, and their limit.
    full: Option<(u64, usize)>,
}

#[derive(Default)]
pub struct Connections(Arc<Mutex<State>>);

/// Counts one connection until it is dropped.
pub struct Held {
    state: Arc<Mutex<State>>,
    holder: Mutex<Holder>,
}

impl Connections {
    pub fn hold(&self, holder: Holder) -> Held {
        self.0.lock().add(holder.clone());
        Held {
            state: self.0.clone(),
            holder: Mutex::new(holder),
        }
    }

    pub fn record_full(&self, now_ms: u64, limit: usize) {
        self.0.lock().full = Some((now_ms, limit));
    }

    /// `64 of 64 client connections are in use: 60 by 10.0.0.7 (Redis), 4 by 10.0.0.8 (curl)`, while they are used up.
    pub fn describe_if_full(&self, now_ms: u64) -> Option<String> {
        let state = self.0.lock();
        let (_, limit) = state
            .full
            .filter(|(at_ms, _)| now_ms.abs_diff(*at_ms) < FULL_MS)?;
        let open = state.open.values().sum::<usize>().min(limit);
        if open * 10 < limit * 9 {
            return None;
        }
        let mut holders: Vec<_> = state.open.iter().collect();
        holders.sort_unstable_by_key(|(holder, count)| (Reverse(**count), *holder));
        let named =
            holders
                .iter()
                .take(HOLDERS_NAMED)
                .map(
                    |(Holder { address, program }, count)| match program.as_str() {
                        "" => format!("{count} by {address}"),
                        _ => format!("{count} by {address} ({program})"),
                    },
                );
        Some(format!(
            "{open} of {limit} client connections are in use: {}",
            named.collect::<Vec<_>>().join(", ")
        ))
    }
}

impl State {
    fn add(&mut self, holder: Holder) {
        *self.open.entry(holder).or_default() += 1;
    }

    fn remove(&mut self, holder: &Holder) {
        match self.open.get_mut(holder) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.open.remove(holder)),
        }
    }
}

impl Held {
    /// Counts the connection for another holder.
    pub fn transfer(&self, new: Holder) {
        let mut state = self.state.lock();
        state.remove(&std::mem::replace(&mut self.holder.lock(), new.clone()));
        state.add(new);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.state.lock().remove(self.holder.get_mut());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holders_are_named_until_connections_are_free_again() {
        let connections = Connections::default();
        let hold = |host: u8, program: &str| {
            let (address, program) = ([10, 0, 0, host].into(), program.to_owned());
            connections.hold(Holder { address, program })
        };
        let mut open = vec![hold(8, ""), hold(7, "Redis"), hold(7, "Redis")];
        assert_eq!(
            connections.describe_if_full(0),
            None,
            "no client has missed one"
        );
        connections.record_full(1_000, 3);
        let named = "3 of 3 client connections are in use: 2 by 10.0.0.7 (Redis), 1 by 10.0.0.8";
        assert_eq!(connections.describe_if_full(2_000).as_deref(), Some(named));
        let (address, program) = ([10, 0, 0, 8].into(), "shop".to_owned());
        open[0].transfer(Holder { address, program });
        let renamed = format!("{named} (shop)");
        assert_eq!(connections.describe_if_full(2_000), Some(renamed));
        assert_eq!(connections.describe_if_full(1_000 + FULL_MS), None);
        open.pop();
        assert_eq!(connections.describe_if_full(2_000), None);
        open.clear();
        assert!(connections.0.lock().open.is_empty());
    }
}
