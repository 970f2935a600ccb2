//! The kinds of requests, and what each response shows about its key.

use std::{ops::Range, time::Duration};

use jiff::Timestamp;
use linearizability::{Effect, Expect, NEVER, Step};
use rand::{Rng, rngs::StdRng, seq::IndexedRandom};
use reqwest::Method;
use ringmaster_shared::{context, id::ClusterId, key::Key};
use serde_json::{Value, json};

use super::{COLLECTED, Store, Target, locked, pool::Tag, redis::Command};
use crate::{
    checks::{mixed::Op, record::Outcome},
    client::Reply,
    observer::{batches::replies_by_key, number, outcome},
};

/// Values expire while their key rests, around its next turn, or after the run.
const TTLS_MS: [Range<u64>; 4] = [1000..1100, 1100..1800, 1800..3000, 600_000..3_600_000];
/// Deadlines are whole milliseconds of the wall clock, and the history has the monotonic one.
const ROUNDING_NANOS: u64 = 5_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Get,
    Put,
    PutIfTag,
    PutIfPresent,
    PutIfAbsent,
    /// With any condition, or none.
    PutKeepTtl,
    PutWithContext,
    /// With `consistency=one`, so that it counts as failed. It is not among the [`KINDS`].
    PutToOne,
    DeleteToOne,
    DeleteWithContext,
    Delete,
    DeleteIfTag,
    DeleteIfPresent,
    Renew,
    RenewIfTag,
    BatchGet,
    BatchPut,
    BatchPutIfAbsent,
    BatchDelete,
    BatchRenew,
    /// Not a [`Request`]; see [`Store::call`].
    Redis(Command),
    /// Several commands that are sent together.
    Pipeline,
}

pub const KINDS: [Kind; 41] = [
    Kind::Get,
    Kind::Put,
    Kind::PutIfTag,
    Kind::PutIfPresent,
    Kind::PutIfAbsent,
    Kind::PutKeepTtl,
    Kind::PutWithContext,
    Kind::DeleteWithContext,
    Kind::Delete,
    Kind::DeleteIfTag,
    Kind::DeleteIfPresent,
    Kind::Renew,
    Kind::RenewIfTag,
    Kind::BatchGet,
    Kind::BatchPut,
    Kind::BatchPutIfAbsent,
    Kind::BatchDelete,
    Kind::BatchRenew,
    Kind::Redis(Command::Get),
    Kind::Redis(Command::Pttl),
    Kind::Redis(Command::Set),
    Kind::Redis(Command::SetNx),
    Kind::Redis(Command::SetXx),
    Kind::Redis(Command::SetGet),
    Kind::Redis(Command::GetDel),
    Kind::Redis(Command::Del),
    Kind::Redis(Command::Pexpire),
    Kind::Redis(Command::Persist),
    Kind::Redis(Command::IncrBy),
    Kind::Redis(Command::CompareAndSet),
    Kind::Redis(Command::Exists),
    Kind::Redis(Command::GetEx),
    Kind::Redis(Command::SetKeepTtl),
    Kind::Redis(Command::HGet),
    Kind::Redis(Command::HSet),
    Kind::Redis(Command::HIncrBy),
    Kind::Redis(Command::ZScore),
    Kind::Redis(Command::ZAdd),
    Kind::Redis(Command::WatchedSet),
    Kind::Redis(Command::WatchedDel),
    Kind::Pipeline,
];

impl Kind {
    pub(super) fn weight(self) -> u32 {
        match self {
            Self::Get => 24,
            Self::PutIfTag => 12,
            Self::Put | Self::PutIfAbsent => 8,
            _ if self.is_batch() => 2,
            Self::Redis(command) if command != Command::Get => 3,
            _ => 5,
        }
    }

    pub(super) fn is_batch(self) -> bool {
        matches!(
            self,
            Self::BatchGet
                | Self::BatchPut
                | Self::BatchPutIfAbsent
                | Self::BatchDelete
                | Self::BatchRenew
        )
    }

    fn needs_one_replica(self) -> bool {
        matches!(self, Self::PutToOne | Self::DeleteToOne)
    }

    fn verb(self) -> Verb {
        match self {
            Self::Get | Self::BatchGet => Verb::Get,
            Self::Delete
            | Self::DeleteIfTag
            | Self::DeleteIfPresent
            | Self::DeleteWithContext
            | Self::DeleteToOne
            | Self::BatchDelete => Verb::Delete,
            Self::Renew | Self::RenewIfTag | Self::BatchRenew => Verb::Renew,
            _ => Verb::Put,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Get,
    Put,
    Delete,
    Renew,
}

#[derive(Clone)]
enum Condition {
    Tag(Tag),
    Present,
    Absent,
}

pub(super) struct Request {
    kind: Kind,
    condition: Option<Condition>,
    context: Option<String>,
    entries: Vec<Entry>,
}

/// The part of a request that is about one key.
struct Entry {
    key: String,
    /// Only a put sends it.
    value: u64,
    ttl: Option<Duration>,
}

/// A request in the history, without the part that differs by key.
struct Exchange<'a> {
    node: &'a str,
    request: &'a Request,
    /// `None` until a watcher has learned it.
    cluster: Option<&'a ClusterId>,
    called: u64,
    returned: u64,
    /// The wall clock just before `returned`.
    wall_clock: Timestamp,
}

pub(super) fn any_ttl(random: &mut StdRng) -> Duration {
    let ttls_ms = TTLS_MS.choose(random).expect("a range").clone();
    Duration::from_millis(random.random_range(ttls_ms))
}

/// A TTL counts at the earliest from the call.
pub(super) fn earliest_deadline(ttl: Option<Duration>, called: u64) -> u64 {
    ttl.map_or(NEVER, |ttl| {
        (called + ttl.as_nanos() as u64).saturating_sub(ROUNDING_NANOS)
    })
}

impl Request {
    pub fn read(key: &str) -> Self {
        Self::unconditional(Kind::Get, key, 0, None)
    }

    pub fn unconditional(kind: Kind, key: &str, value: u64, ttl: Option<Duration>) -> Self {
        let key = key.to_owned();
        Self {
            kind,
            condition: None,
            context: None,
            entries: vec![Entry { key, value, ttl }],
        }
    }

    /// Reads instead if the kind needs a tag and the key has none yet.
    pub fn draw(store: &Store, kind: Kind, keys: &[String], random: &mut StdRng) -> Self {
        let tag = locked(&store.pool).usage(&keys[0]).any_tag(random);
        let has_context = matches!(kind, Kind::PutWithContext | Kind::DeleteWithContext);
        let context = tag.clone().filter(|_| has_context).map(|tag| tag.context);
        let tag = tag.map(Condition::Tag);
        let condition = match kind {
            Kind::PutIfTag | Kind::DeleteIfTag | Kind::RenewIfTag if tag.is_none() => {
                return Self::read(&keys[0]);
            }
            Kind::PutIfTag | Kind::DeleteIfTag | Kind::RenewIfTag => tag,
            Kind::PutIfPresent | Kind::DeleteIfPresent => Some(Condition::Present),
            Kind::PutIfAbsent | Kind::BatchPutIfAbsent => Some(Condition::Absent),
            Kind::PutKeepTtl => {
                let conditions = [tag, Some(Condition::Present), Some(Condition::Absent)];
                let chosen = conditions.choose(random).cloned().flatten();
                chosen.or(Some(Condition::Present))
            }
            _ => None,
        };
        let entry = |key: &String| {
            let has_ttl = match kind.verb() {
                Verb::Put => kind != Kind::PutKeepTtl && random.random_bool(0.6),
                verb => verb == Verb::Renew,
            };
            Entry {
                key: key.clone(),
                value: store.next_number(),
                ttl: has_ttl.then(|| any_ttl(random)),
            }
        };
        Self {
            kind,
            condition,
            context,
            entries: keys.iter().map(entry).collect(),
        }
    }

    fn keys(&self) -> Vec<String> {
        self.entries.iter().map(|entry| entry.key.clone()).collect()
    }

    fn fields(&self, entry: &Entry) -> Value {
        let mut fields = json!({});
        if self.kind.is_batch() {
            fields["key"] = entry.key.as_str().into();
        }
        if self.kind.verb() == Verb::Put {
            fields["value"] = entry.value.into();
        }
        if self.kind == Kind::PutKeepTtl {
            fields["keep_ttl"] = true.into();
        }
        if let Some(context) = &self.context {
            fields["context"] = context.as_str().into();
        }
        if let Some(ttl) = entry.ttl {
            fields["ttl"] = ttl.as_secs_f64().into();
        }
        fields
    }

    /// The method, the path below `/api/v1/`, and the body.
    fn http(&self) -> (Method, String, Option<Value>) {
        let fields: Vec<Value> = self
            .entries
            .iter()
            .map(|entry| self.fields(entry))
            .collect();
        let batch = |route: &str, body| (Method::POST, format!("batch/{route}"), Some(body));
        let query = if self.kind.needs_one_replica() {
            "?consistency=one"
        } else {
            ""
        };
        let path = format!("data/{}{query}", self.entries[0].key);
        match (self.kind.verb(), self.kind.is_batch()) {
            (Verb::Get, true) => batch("get", json!({"keys": self.keys()})),
            (Verb::Put, true) if self.condition.is_some() => {
                batch("put?if_absent=true", json!({"entries": fields}))
            }
            (Verb::Put, true) => batch("put", json!({"entries": fields})),
            (Verb::Delete, true) => batch("delete", json!({"entries": fields})),
            (Verb::Renew, true) => batch("renew", json!({"entries": fields})),
            (Verb::Get, false) => (Method::GET, path, None),
            (Verb::Put, false) => (Method::PUT, path, Some(fields[0].clone())),
            (Verb::Delete, false) => (
                Method::DELETE,
                path,
                self.context.as_ref().map(|_| fields[0].clone()),
            ),
            (Verb::Renew, false) => (
                Method::POST,
                format!("{path}/renew?ttl={}", fields[0]["ttl"]),
                None,
            ),
        }
    }

    fn header(&self) -> Option<(&str, &str)> {
        let condition = self.condition.as_ref().filter(|_| !self.kind.is_batch());
        condition.map(|condition| match condition {
            Condition::Tag(tag) => ("if-match", tag.context.as_str()),
            Condition::Present => ("if-match", "*"),
            Condition::Absent => ("if-none-match", "*"),
        })
    }

    /// What the request does if it succeeds.
    fn intent(&self, entry: &Entry, called: u64) -> Step {
        let deadline = earliest_deadline(entry.ttl, called);
        let value = entry.value;
        let effect = match self.kind.verb() {
            Verb::Get => Effect::None,
            Verb::Put if self.kind == Kind::PutKeepTtl => Effect::PutKeepingDeadline { value },
            Verb::Put => Effect::Put { value, deadline },
            Verb::Delete => Effect::Delete,
            Verb::Renew => Effect::Renew { deadline },
        };
        let expects = match &self.condition {
            None => Expect::Anything,
            Some(Condition::Tag(tag)) => Expect::exactly(tag.value),
            Some(Condition::Present) => Expect::Present,
            Some(Condition::Absent) => Expect::Absent,
        };
        Step::new(expects, effect)
    }
}

impl Exchange<'_> {
    /// The step that a response proves; `None` if it proves none.
    fn proven(&self, intent: Step, status: u16, body: &Value) -> Option<Step> {
        let finds = |expects| Step::new(expects, Effect::None);
        let reporting = |step, deadline| Step {
            reported: Some(deadline),
            ..step
        };
        match (status, intent.effect, &self.request.condition) {
            (200, Effect::None, _) => {
                let value = number(&body["value"]);
                Some(reporting(
                    finds(Expect::Value(value)),
                    self.deadline_in(body),
                ))
            }
            (200, Effect::PutKeepingDeadline { .. } | Effect::Renew { .. }, _) => {
                Some(reporting(intent, self.deadline_in(body)))
            }
            (200, ..) => Some(intent).filter(|_| !self.request.kind.needs_one_replica()),
            (404, ..) | (412, _, Some(Condition::Present)) => Some(finds(Expect::Absent)),
            // a tag can fail although the value is unchanged, so only `*` shows something
            (412, _, Some(Condition::Absent)) => Some(finds(Expect::Present)),
            (409, ..) if body["details"]["reason"] == "no_deadline" => {
                Some(reporting(finds(Expect::Present), NEVER))
            }
            _ => None,
        }
    }

    /// `expires_at` as a time of the recording.
    fn deadline_in(&self, body: &Value) -> u64 {
        body["expires_at"].as_str().map_or(NEVER, |text| {
            let deadline: Timestamp = text.parse().expect("a time");
            let left = deadline.duration_since(self.wall_clock).as_nanos();
            self.returned.saturating_add_signed(left as i64)
        })
    }

    /// Whether a 404 has the context of a key that was never written.
    fn shows_no_record(&self, key: &str, context: Option<&str>) -> bool {
        let key = Key::new(key).expect("a plain key");
        let is_empty = |cluster, token| {
            context::decode(cluster, &key, token).is_ok_and(|clock| clock.is_empty())
        };
        self.cluster
            .is_some_and(|cluster| context.is_none_or(|token| is_empty(cluster, token)))
    }
}

impl Store {
    /// Sends and records a request. Returns whether a response decided it for all keys.
    pub(super) async fn send(&self, (node, api): &Target, request: &Request) -> bool {
        let recorder = &self.crowd.recorder;
        let (method, path, body) = request.http();
        let (path, header) = (format!("/api/v1/{path}"), request.header());
        let called = recorder.now();
        let result = api
            .send_with(method, &path, header.as_slice(), body.as_ref())
            .await;
        let (wall_clock, returned) = (Timestamp::now(), recorder.now());
        let exchange = Exchange {
            node,
            request,
            cluster: recorder.known_cluster(),
            called,
            returned,
            wall_clock,
        };
        let replies = request
            .kind
            .is_batch()
            .then(|| replies_by_key(&result, &request.keys()))
            .flatten();
        let mut is_decided = true;
        for (n, entry) in request.entries.iter().enumerate() {
            // the failure of a whole batch is that of each key
            let of_key = replies.as_ref().map_or(result.as_ref(), |all| Ok(&all[n]));
            is_decided &= self.record(&exchange, entry, of_key);
        }
        is_decided
    }

    fn record(
        &self,
        exchange: &Exchange,
        entry: &Entry,
        result: Result<&Reply, &reqwest::Error>,
    ) -> bool {
        let Exchange {
            request, called, ..
        } = *exchange;
        let status = result.map_or(0, |reply| reply.status);
        let body: Value = result
            .ok()
            .and_then(|reply| reply.json().ok())
            .unwrap_or_default();
        assert!(
            !matches!(status, 400 | 500),
            "{:?} of {}: {body}",
            request.kind,
            entry.key
        );
        let intent = request.intent(entry, called);
        let proven = exchange.proven(intent, status, &body);
        let replaces = matches!(request.kind.verb(), Verb::Put | Verb::Delete);
        match proven {
            Some(step) => self.learn(exchange, &entry.key, step, status, &body),
            None if replaces && outcome(result, 0) != Outcome::Refused => {
                self.count_unknown(&entry.key);
            }
            None => return status == 412,
        }
        let is_write = replaces && status == 200;
        let is_elected = replaces && request.condition.is_some();
        let op = Op {
            timing: self.timing(is_elected, proven.is_none()),
            client: format!("{:?} at {}", request.kind, exchange.node),
            step: proven.unwrap_or(intent),
            called,
            returned: proven.map(|_| exchange.returned),
            needs_fence: is_write && request.condition.is_some(),
            fence: body["fence"].as_u64().filter(|_| is_write),
        };
        self.add_to_history(&entry.key, op);
        proven.is_some()
    }

    /// Counts a response, and keeps its tag for later conditions.
    fn learn(&self, exchange: &Exchange, key: &str, step: Step, status: u16, body: &Value) {
        let kind = exchange.request.kind;
        let context = body["context"]
            .as_str()
            .or(body["details"]["context"].as_str());
        if status == 200 {
            self.count(&format!("{kind:?}"));
        }
        let value = match (kind.verb(), status, step.expects) {
            (Verb::Get, _, Expect::Value(value)) => Some(value),
            (Verb::Get, ..) | (Verb::Put | Verb::Delete, 200, _) => step.effect.value(),
            _ => return,
        };
        let mut pool = locked(&self.pool);
        let usage = pool.usage(key);
        if status == 200 {
            usage.stored_at.get_or_insert(exchange.returned);
        } else if usage.stored_at.is_some_and(|at| at < exchange.called)
            && exchange.shows_no_record(key, context)
        {
            usage.stored_at = None;
            self.count(COLLECTED);
        }
        if let Some(context) = context.map(str::to_owned) {
            usage.add_tag(Tag { context, value });
        }
    }
}
