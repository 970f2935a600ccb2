//! Decides which failed requests get a line of the log. Pure.
//!
//! - The first failure of a client and cause gets a line at once. Its repeats get one line in each [`PERIOD`].
//! - At most [`LINES_MAX`] such lines are written in an hour. Beyond that, each cause gets one line in each period
//!   for all its clients. So a flood with one cause hides no other.
//! - Every failure is counted in exactly one line, at most a period later.

use std::{
    borrow::{Borrow, Cow},
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    fmt,
    net::IpAddr,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use ringd_node::usage::Client;
use ringmaster_shared::id::NodeId;

use super::{Cause, FailedRequest};

const PERIOD: Duration = Duration::from_secs(600);
const HOUR: Duration = Duration::from_secs(3600);
const LINES_MAX: usize = 60;
/// Of each cause. Further clients are counted together, as [`OTHERS`].
const CLIENTS_MAX: usize = 200;
/// No token or agent has this name.
const OTHERS: &str = "other clients";
/// Clients, operations, addresses or replicas in one line.
const NAMED_MAX: usize = 4;

#[derive(Default)]
pub struct Throttle {
    /// The clients of each cause, by name.
    causes: HashMap<Cause, BTreeMap<String, Entry>>,
    budget: Budget,
}

/// When the lines of the last hour were written.
#[derive(Default)]
struct Budget(Vec<Instant>);

#[derive(Default)]
struct Entry {
    logged_at: Option<Instant>,
    /// The failures that no line has counted yet, and when the first of them came.
    pending: Option<(Instant, Failures)>,
}

pub struct Line {
    pub cause: Cause,
    pub client: String,
    pub failures: Failures,
    /// It is written at the time of its only failure.
    pub is_first: bool,
}

#[derive(Default)]
pub struct Failures {
    pub count: u64,
    pub first: Timestamp,
    pub last: Timestamp,
    pub operations: Sample<String>,
    pub addresses: Sample<IpAddr>,
    pub missing: Sample<NodeId>,
    /// Of the last one.
    pub request_id: String,
}

/// The first distinct values, and one more, which shows that there are others.
pub struct Sample<T>(Vec<T>);

impl Throttle {
    /// Returns the line to write at once, if any.
    pub fn add(&mut self, request: &FailedRequest, now: Instant, utc: Timestamp) -> Option<Line> {
        let clients = self.causes.entry(request.cause).or_default();
        let mut name = name_of(request.client);
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(&*name) {
            name = OTHERS.into();
        }
        if let Some(entry) = clients.get_mut(&*name) {
            entry.add(request, now, utc);
            return None;
        }
        let entry = clients.entry(name.to_string()).or_default();
        entry.add(request, now, utc);
        let line = entry.take_line(request.cause, &name, &mut self.budget, now)?;
        Some(Line {
            is_first: true,
            ..line
        })
    }

    pub fn take_due(&mut self, now: Instant) -> Vec<Line> {
        self.take(now, |since| now.duration_since(since) >= PERIOD)
    }

    pub fn take_all(&mut self, now: Instant) -> Vec<Line> {
        let lines = self.take(now, |_| true);
        self.causes.clear();
        lines
    }

    fn take(&mut self, now: Instant, is_over: impl Fn(Instant) -> bool) -> Vec<Line> {
        let mut causes: Vec<_> = self.causes.iter_mut().collect();
        // failures of the cluster get the remaining lines before mistakes of clients
        causes.sort_by_key(|(cause, _)| (Reverse(cause.status), cause.reason));
        let mut lines = Vec::new();
        for (cause, clients) in causes {
            let is_due = |entry: &Entry| entry.logged_at.is_none_or(&is_over);
            clients.retain(|_, entry| entry.pending.is_some() || !is_due(entry));
            for (name, entry) in clients.iter_mut().filter(|(_, entry)| is_due(entry)) {
                lines.extend(entry.take_line(*cause, name, &mut self.budget, now));
            }
            let mut pending = clients.values().filter_map(|entry| entry.pending.as_ref());
            if pending.any(|(since, _)| is_over(*since)) {
                lines.push(summary(*cause, clients));
            }
        }
        lines
    }
}

/// The name by which `top` and `limit` know the client.
fn name_of(client: Client<'_>) -> Cow<'_, str> {
    match (client.token, client.agent) {
        ("", "") => client.address.to_string().into(),
        ("", name) | (name, _) => name.into(),
    }
}

/// One line for the pending failures of all clients. It names those with the most.
fn summary(cause: Cause, clients: &mut BTreeMap<String, Entry>) -> Line {
    let pending = clients.iter_mut();
    let pending = pending.filter_map(|(name, entry)| Some((name, entry.pending.take()?.1)));
    let mut pending: Vec<_> = pending.collect();
    pending.sort_by_key(|(name, failures)| (*name == OTHERS, Reverse(failures.count)));
    let (mut names, mut all) = (Sample::<String>::default(), Failures::default());
    for (name, failures) in pending {
        names.add(name);
        all.merge(&failures);
    }
    Line {
        cause,
        client: names.to_string(),
        failures: all,
        is_first: false,
    }
}

impl Budget {
    fn take(&mut self, now: Instant) -> bool {
        self.0.retain(|at| now - *at < HOUR);
        let has_room = self.0.len() < LINES_MAX;
        self.0.extend(has_room.then_some(now));
        has_room
    }
}

impl Entry {
    /// Allocates nothing for a failure that repeats, as in a flood.
    fn add(&mut self, request: &FailedRequest, now: Instant, utc: Timestamp) {
        let (_, failures) = self.pending.get_or_insert((now, Failures::default()));
        failures.count_in(1, (utc, utc), request.request_id);
        failures.operations.add(request.operation);
        failures.addresses.add(&request.client.address);
        failures.missing.add_all(request.missing);
    }

    /// `None` if the budget is used up.
    fn take_line(
        &mut self,
        cause: Cause,
        client: &str,
        budget: &mut Budget,
        now: Instant,
    ) -> Option<Line> {
        let (_, failures) = self.pending.take_if(|_| budget.take(now))?;
        self.logged_at = Some(now);
        Some(Line {
            cause,
            client: client.to_owned(),
            failures,
            is_first: false,
        })
    }
}

impl Failures {
    fn count_in(&mut self, count: u64, (first, last): (Timestamp, Timestamp), request_id: &str) {
        if self.count == 0 || first < self.first {
            self.first = first;
        }
        if last >= self.last {
            self.last = last;
            request_id.clone_into(&mut self.request_id);
        }
        self.count += count;
    }

    fn merge(&mut self, other: &Self) {
        self.count_in(other.count, (other.first, other.last), &other.request_id);
        self.operations.add_all(&other.operations.0);
        self.addresses.add_all(&other.addresses.0);
        self.missing.add_all(&other.missing.0);
    }
}

impl<T> Default for Sample<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Clone + PartialEq> Sample<T> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add<V: ToOwned<Owned = T> + PartialEq + ?Sized>(&mut self, value: &V)
    where
        T: Borrow<V>,
    {
        if self.0.len() <= NAMED_MAX && self.0.iter().all(|known| known.borrow() != value) {
            self.0.push(value.to_owned());
        }
    }

    fn add_all(&mut self, values: &[T]) {
        for value in values {
            self.add::<T>(value);
        }
    }
}

/// `a,b,c,d,...`
impl<T: fmt::Display> fmt::Display for Sample<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words: Vec<String> = self.0.iter().take(NAMED_MAX).map(T::to_string).collect();
        words.extend((self.0.len() > NAMED_MAX).then(|| "...".to_owned()));
        f.write_str(&words.join(","))
    }
}

#[cfg(test)]
mod tests;
