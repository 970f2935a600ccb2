//! Sends requests that use one library, through all hosts at once, and checks the responses.

use std::{cell::RefCell, collections::BTreeSet, fmt, time::Duration};

use anyhow::Context;
use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply, http},
    wait::{GENEROUS, eventually, holds},
};
use tokio::time::sleep;

use super::{compiled::CompiledSites, sites::Sites};

/// Leaves CPU time to the nodes.
const PACE: Duration = Duration::from_millis(150);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Job {
    Session,
    Lock,
    /// A response has the count that its own increment produced.
    Count,
    /// A response has the count of a later read.
    CountThenRead,
}

pub struct Consumer {
    /// Also the path of its route.
    library: &'static str,
    job: Job,
    hosts: Vec<Api>,
    seen: RefCell<Seen>,
}

#[derive(Default)]
struct Seen {
    requests: usize,
    failed: usize,
    /// The host of each step that succeeded.
    steps: Vec<usize>,
    /// The cookie and user of each acknowledged login.
    sessions: Vec<(String, Value)>,
    /// From when until when a request held the lock, by the machine's monotonic clock.
    holds: Vec<(f64, f64)>,
    counts: BTreeSet<usize>,
    violations: Vec<String>,
}

impl Consumer {
    fn new<'a>(library: &'static str, job: Job, sites: impl Iterator<Item = &'a str>) -> Self {
        Self {
            library,
            job,
            hosts: sites.map(|site| Api::at(http(), site)).collect(),
            seen: RefCell::default(),
        }
    }

    pub fn compiled(hosts: &[CompiledSites]) -> Vec<Self> {
        let new = |library, job, site: fn(&CompiledSites) -> &str| {
            Self::new(library, job, hosts.iter().map(site))
        };
        vec![
            new("spring-session", Job::Session, |host| &host.spring),
            new("spring-lock", Job::Lock, |host| &host.spring),
            new("shedlock", Job::Lock, |host| &host.spring),
            new("scs", Job::Session, |host| &host.go),
            new("gin", Job::Session, |host| &host.go),
            new("fiber", Job::Session, |host| &host.go),
            new("redsync", Job::Lock, |host| &host.go),
            new("redislock", Job::Lock, |host| &host.go),
        ]
    }

    pub fn all(hosts: &[Sites]) -> Vec<Self> {
        let new = |library, job, site: fn(&Sites) -> &str| {
            Self::new(library, job, hosts.iter().map(site))
        };
        vec![
            new("django", Job::Session, |host| &host.django),
            new("flask-session", Job::Session, |host| &host.flask),
            new("connect-redis", Job::Session, |host| &host.express),
            new("redis-py-lock", Job::Lock, |host| &host.flask),
            new("redlock", Job::Lock, |host| &host.express),
            new("limits", Job::CountThenRead, |host| &host.flask),
            new("rate-limit-redis", Job::Count, |host| &host.express),
            new("rate-limiter-flexible", Job::Count, |host| &host.express),
        ]
    }

    /// Never ends.
    pub async fn run(&self) {
        join_all((0..self.hosts.len()).map(async |host| {
            loop {
                let step = match self.job {
                    Job::Session => self.log_in(host).await,
                    Job::Lock => self.lock(host).await,
                    Job::Count | Job::CountThenRead => self.count(host).await,
                };
                self.seen.borrow_mut().steps.extend(step.map(|()| host));
                sleep(PACE).await;
            }
        }))
        .await;
    }

    /// Waits until the library has worked on each host.
    pub async fn progresses(&self) {
        let before = self.seen.borrow().steps.len();
        eventually("progress on each host", GENEROUS, async || {
            let steps = &self.seen.borrow().steps[before..];
            let works = |host| steps.contains(&host);
            holds((0..self.hosts.len()).all(works), self)
        })
        .await;
    }

    pub async fn check_all_sessions(&self) {
        let sessions = self.seen.borrow().sessions.clone();
        for session in &sessions {
            let read = async || self.check_session(0, session).await.context("it failed");
            eventually("a read of a session", GENEROUS, read).await;
        }
    }

    /// A failed request is fine here, but a response with another user or none is a violation.
    pub async fn read_a_session_on_each_host(&self) {
        let session = self.seen.borrow().sessions.first().cloned();
        if let Some(session) = &session {
            join_all((0..self.hosts.len()).map(|host| self.check_session(host, session))).await;
        }
    }

    pub fn violation(&self) -> Option<String> {
        self.seen.borrow().violations.first().cloned()
    }

    async fn request(&self, host: usize, query: &str, cookie: &str) -> Option<Reply> {
        self.seen.borrow_mut().requests += 1;
        let (path, headers) = (format!("/{}{query}", self.library), [("cookie", cookie)]);
        let reply = self.hosts[host].send_with(Method::GET, &path, &headers, None);
        let reply = reply.await.ok();
        self.seen.borrow_mut().failed += usize::from(!reply.as_ref().is_some_and(is_ok));
        reply
    }

    /// Creates a session, and reads it on another host.
    async fn log_in(&self, host: usize) -> Option<()> {
        let user = self.seen.borrow().requests.to_string();
        let reply = self
            .request(host, &format!("?user={user}"), "")
            .await
            .filter(is_ok)?;
        let header = reply.headers["set-cookie"].to_str().expect("text");
        let (cookie, _attributes) = header.split_once(';').expect("attributes");
        let session = (cookie.to_owned(), json!({"user": user}));
        self.seen.borrow_mut().sessions.push(session.clone());
        self.check_session((host + 1) % self.hosts.len(), &session)
            .await
    }

    async fn check_session(&self, host: usize, (cookie, user): &(String, Value)) -> Option<()> {
        let reply = self.request(host, "", cookie).await.filter(is_ok)?;
        let found: Value = reply.json().expect("a user");
        if found != *user {
            let violation = format!("the session of {user} has {found}");
            self.seen.borrow_mut().violations.push(violation);
        }
        Some(())
    }

    async fn lock(&self, host: usize) -> Option<()> {
        let reply = self.request(host, "", "").await?;
        // a request that failed to release the lock has held it too
        let (from, until) = reply
            .json::<(f64, f64)>()
            .ok()
            .filter(|(from, until)| from < until)?;
        let seen = &mut *self.seen.borrow_mut();
        if let Some(other) = seen.holds.iter().find(|o| o.0 < until && from < o.1) {
            seen.violations
                .push(format!("two holders: {other:?} and ({from}, {until})"));
        }
        seen.holds.push((from, until));
        is_ok(&reply).then_some(())
    }

    /// There is no upper bound, because a client may resend an increment.
    async fn count(&self, host: usize) -> Option<()> {
        let before = self.seen.borrow().least_count();
        let reply = self.request(host, "", "").await.filter(is_ok)?;
        let count = reply.json().expect("a count");
        let mut seen = self.seen.borrow_mut();
        if !seen.counts.insert(count) && self.job == Job::Count {
            seen.violations.push(format!("counted {count} twice"));
        }
        if count <= before {
            seen.violations
                .push(format!("counted {count} after {before}"));
        }
        Some(())
    }
}

fn is_ok(reply: &Reply) -> bool {
    reply.status == 200
}

impl Seen {
    fn least_count(&self) -> usize {
        self.steps.len().max(*self.counts.last().unwrap_or(&0))
    }
}

impl fmt::Display for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seen = self.seen.borrow();
        let (library, steps) = (self.library, seen.steps.len());
        write!(
            f,
            "{library}: {} of {} requests failed; ",
            seen.failed, seen.requests
        )?;
        match self.job {
            Job::Session => write!(f, "{} sessions", seen.sessions.len()),
            Job::Lock => write!(f, "held {} times", seen.holds.len()),
            _ => write!(f, "{steps} acknowledged, {} counted", seen.least_count()),
        }
    }
}
