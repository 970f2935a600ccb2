//! The three reports of the screen, and when each is requested. One request of each is on its way at a time.

use jiff::{SignedDuration, Timestamp};
use ringmaster_shared::api::{
    contents::SizesResponse,
    top::{ClientId, TopQuery, TopResponse},
};

use crate::tui::{
    context::{Context, moment::time_of},
    message::{
        Op,
        top::{Answer, Locks, ROWS, Request},
    },
};

/// A little less than whole seconds, so that the clock's message finds a request due.
const LOAD_EVERY_MS: u64 = 900;
const LOCKS_EVERY_MS: u64 = 1_900;
/// The nodes read a sample of their data for it.
const SIZES_EVERY_MS: u64 = 30_000;
/// A report is outdated if the next one is so late.
const LATE_MS: u64 = 4_000;

/// What the screen is narrowed to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scope {
    pub prefix: String,
    pub client: Option<ClientId>,
}

#[derive(Debug, Clone, Default)]
pub struct Reports {
    scope: Scope,
    /// The time of `load`, unless that is the present.
    pub at: Option<Timestamp>,
    pub load: Polled<TopResponse, LOAD_EVERY_MS>,
    pub sizes: Polled<SizesResponse, SIZES_EVERY_MS>,
    pub locks: Polled<Locks, LOCKS_EVERY_MS>,
}

#[derive(Debug, Clone, Default)]
pub struct Polled<T, const EVERY_MS: u64> {
    /// The last answer; it stays when a later request fails.
    pub value: Option<T>,
    /// Console clock.
    pub received_ms: u64,
    /// Of the last request.
    pub failure: Option<String>,
    /// The endpoint and the console clock of the last request.
    asked: Option<(String, u64)>,
    awaited: Option<u64>,
}

impl<T, const EVERY_MS: u64> Polled<T, EVERY_MS> {
    pub fn is_answered(&self) -> bool {
        self.value.is_some() || self.failure.is_some()
    }

    pub fn is_outdated(&self, now_ms: u64) -> bool {
        let is_late = now_ms > self.received_ms + EVERY_MS + LATE_MS;
        self.value.is_some() && (is_late || self.failure.is_some())
    }

    pub fn reload(&mut self) {
        self.asked = None;
    }

    fn is_due(&self, ctx: &Context, endpoint: &str) -> bool {
        match &self.asked {
            _ if ctx.frozen.is_some() && self.is_answered() => false,
            None => true,
            // the new endpoint may respond where the old one hangs or refuses
            Some((before, _))
                if before != endpoint && (self.awaited.is_some() || self.failure.is_some()) =>
            {
                true
            }
            Some((_, asked_ms)) => self.awaited.is_none() && ctx.now_ms >= asked_ms + EVERY_MS,
        }
    }

    fn poll(&mut self, ctx: &mut Context, endpoint: &str, request: impl FnOnce() -> Request) {
        if self.is_due(ctx, endpoint) {
            self.awaited = Some(ctx.request(endpoint, Op::Top(request())));
            self.asked = Some((endpoint.to_owned(), ctx.now_ms));
        }
    }

    fn answered(&mut self, ctx: &Context, id: u64, result: Result<T, String>) {
        let is_awaited = self.awaited.take_if(|awaited| *awaited == id).is_some();
        if !is_awaited || (ctx.frozen.is_some() && self.is_answered()) {
            return;
        }
        match result {
            Ok(value) => {
                (self.value, self.failure, self.received_ms) = (Some(value), None, ctx.now_ms);
            }
            Err(failure) => self.failure = Some(failure),
        }
    }
}

impl Reports {
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Drops the reports of the previous scope, and their late answers.
    pub fn set_scope(&mut self, scope: Scope) {
        if scope.prefix != self.scope.prefix {
            (self.sizes, self.locks) = Default::default();
        }
        (self.scope, self.load) = (scope, Polled::default());
    }

    pub fn reload(&mut self) {
        self.load.reload();
        self.sizes.reload();
        self.locks.reload();
    }

    pub fn poll(&mut self, ctx: &mut Context) {
        let Ok(endpoint) = ctx.connected_endpoint() else {
            return;
        };
        let at = ctx.moment.map(time_of);
        if std::mem::replace(&mut self.at, at) != at {
            self.load = Polled::default();
        }
        let Scope { prefix, client } = &self.scope;
        self.load.poll(ctx, &endpoint, || {
            let query = TopQuery {
                prefix: prefix.clone(),
                limit: Some(ROWS),
                // a sample of the graphs covers the seconds before its time
                at: at.map(|at| at - SignedDuration::from_secs(1)),
                ..TopQuery::default()
            };
            Request::Load(client.iter().fold(query, TopQuery::of_client))
        });
        self.sizes
            .poll(ctx, &endpoint, || Request::Sizes(prefix.clone()));
        self.locks
            .poll(ctx, &endpoint, || Request::Locks(prefix.clone()));
    }

    pub fn answered(&mut self, ctx: &Context, id: u64, answer: Answer) {
        match answer {
            Answer::Load(result) => self.load.answered(ctx, id, result),
            Answer::Sizes(result) => self.sizes.answered(ctx, id, result),
            Answer::Locks(result) => self.locks.answered(ctx, id, result),
        }
    }
}
