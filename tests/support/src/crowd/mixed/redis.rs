//! The commands that go to the Redis port, and what each reply shows about its key.
//!
//! A hash or sorted set holds the number of its key in its only element, `n`. So all types share the keys.

use std::{ops::Range, time::Duration};

use linearizability::{Effect, Expect, NEVER, Order, Step};
use rand::{Rng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::timeout;

use super::{
    Kind, Store, Target, locked,
    request::{any_ttl, earliest_deadline},
};
use crate::{
    checks::mixed::Op,
    redis::{Redis, Resp, encode},
    wait::GENEROUS,
};

/// So wide that no sum repeats a value of its key.
const AMOUNTS: Range<u64> = 1 << 40..1 << 52;
const COMPARE_AND_SET: &str = "local found = redis.call('GET', KEYS[1]) \
    if found == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2], 'KEEPTTL') end \
    return found";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    Get,
    Pttl,
    Set,
    SetNx,
    SetXx,
    SetGet,
    GetDel,
    Del,
    Pexpire,
    Persist,
    IncrBy,
    CompareAndSet,
    Exists,
    GetEx,
    SetKeepTtl,
    HGet,
    HSet,
    HIncrBy,
    ZScore,
    ZAdd,
    /// `WATCH`, `GET`, and a transaction with this write.
    WatchedSet,
    WatchedDel,
}

/// Commands that share an election in a pipeline, and some that do not.
const PIPELINED: [Command; 10] = [
    Command::IncrBy,
    Command::IncrBy,
    Command::SetNx,
    Command::CompareAndSet,
    Command::Pexpire,
    Command::Get,
    Command::Set,
    Command::Del,
    Command::HIncrBy,
    Command::ZAdd,
];
/// Above the sequences of fencing tokens and watchers.
const FIRST_SEQUENCE: usize = 1000;

/// A command with the arguments that it may need.
struct Call<'a> {
    command: Command,
    key: &'a str,
    value: u64,
    amount: u64,
    /// A recent value of the key.
    expected: u64,
    ttl: Option<Duration>,
}

impl Call<'_> {
    fn words(&self) -> Vec<String> {
        let Self { key, value, .. } = self;
        let ttl_ms = self.ttl.map(|ttl| ttl.as_millis());
        let px = ttl_ms.map(|ms| format!(" PX {ms}")).unwrap_or_default();
        let line = match self.command {
            Command::Get => format!("GET {key}"),
            Command::Exists => format!("EXISTS {key}"),
            Command::GetEx => format!("GETEX {key}{px}"),
            Command::SetKeepTtl => format!("SET {key} {value} KEEPTTL"),
            Command::HGet => format!("HGET {key} n"),
            Command::HSet => format!("HSET {key} n {value}"),
            Command::HIncrBy => format!("HINCRBY {key} n {}", self.amount),
            Command::ZScore => format!("ZSCORE {key} n"),
            Command::ZAdd => format!("ZADD {key} {value} n"),
            Command::WatchedSet | Command::WatchedDel => "EXEC".to_owned(),
            Command::Pttl => format!("PTTL {key}"),
            Command::Set => format!("SET {key} {value}{px}"),
            Command::SetNx => format!("SET {key} {value} NX{px}"),
            Command::SetXx => format!("SET {key} {value} XX{px}"),
            Command::SetGet => format!("SET {key} {value} GET{px}"),
            Command::GetDel => format!("GETDEL {key}"),
            Command::Del => format!("DEL {key}"),
            Command::Pexpire => format!("PEXPIRE {key} {}", ttl_ms.expect("a TTL")),
            Command::Persist => format!("PERSIST {key}"),
            Command::IncrBy => format!("INCRBY {key} {}", self.amount),
            Command::CompareAndSet => format!("EVAL 1 {key} {} {value}", self.expected),
        };
        let mut words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        if self.command == Command::CompareAndSet {
            words.insert(1, COMPARE_AND_SET.to_owned());
        }
        words
    }

    /// Sends all but `EXEC`, and expects the value that it has read; 0 stands for none.
    async fn open_transaction(&mut self, connection: &mut Redis) -> Option<()> {
        let mut send = async |words: &[&str]| connection.send(words).await.ok();
        send(&["WATCH", self.key])
            .await
            .filter(|reply| *reply == Resp::ok())?;
        self.expected = match send(&["GET", self.key]).await? {
            Resp::Nil => 0,
            Resp::Bulk(digits) => str::from_utf8(&digits).ok()?.parse().ok()?,
            _ => return None,
        };
        send(&["MULTI"]).await?;
        if self.command == Command::WatchedDel {
            return send(&["DEL", self.key]).await.map(drop);
        }
        send(&["SET", self.key, &self.value.to_string(), "KEEPTTL"])
            .await
            .map(drop)
    }

    /// What the command does if its condition holds.
    fn intent(&self, called: u64) -> Step {
        let Self { value, amount, .. } = *self;
        let deadline = earliest_deadline(self.ttl, called);
        let put = Effect::Put { value, deadline };
        let (expects, effect) = match self.command {
            Command::Get | Command::Pttl | Command::Exists | Command::HGet | Command::ZScore => {
                (Expect::Present, Effect::None)
            }
            Command::Set | Command::SetGet => (Expect::Anything, put),
            Command::SetNx => (Expect::Absent, put),
            Command::SetXx => (Expect::Present, put),
            Command::GetDel | Command::Del => (Expect::Present, Effect::Delete),
            Command::SetKeepTtl | Command::HSet | Command::ZAdd => {
                (Expect::Anything, Effect::PutKeepingDeadline { value })
            }
            Command::Pexpire | Command::GetEx => {
                (Expect::Present, Effect::SetDeadline { deadline })
            }
            Command::Persist => (Expect::Present, Effect::SetDeadline { deadline: NEVER }),
            Command::IncrBy | Command::HIncrBy => (Expect::Anything, Effect::Add { amount }),
            Command::WatchedDel if self.expected == 0 => (Expect::Absent, Effect::None),
            Command::WatchedDel => (Expect::Value(self.expected), Effect::Delete),
            Command::WatchedSet => (
                Expect::exactly(Some(self.expected).filter(|value| *value != 0)),
                Effect::PutKeepingDeadline { value },
            ),
            Command::CompareAndSet => (
                Expect::Value(self.expected),
                Effect::PutKeepingDeadline { value },
            ),
        };
        Step::new(expects, effect)
    }

    /// The step that a reply proves. Panics if the command cannot have this reply.
    fn proven(&self, intent: Step, reply: &Resp) -> Step {
        let finds = |expects| Step::new(expects, Effect::None);
        let found = Expect::exactly(reply.text().and_then(|text| text.parse().ok()));
        match (self.command, reply) {
            _ if reply.is_error("WRONGTYPE") => finds(Expect::Present),
            (Command::HGet | Command::ZScore, Resp::Bulk(_) | Resp::Nil) => finds(found),
            (Command::HSet | Command::ZAdd, Resp::Integer(added)) => Step::new(
                if *added == 1 {
                    Expect::Absent
                } else {
                    Expect::Present
                },
                intent.effect,
            ),
            (Command::WatchedSet | Command::WatchedDel, Resp::NilArray) => finds(Expect::Anything),
            (Command::Get | Command::GetDel | Command::GetEx | Command::SetXx, Resp::Nil)
            | (Command::Del | Command::Pexpire | Command::Exists, Resp::Integer(0))
            | (Command::Pttl, Resp::Integer(-2)) => finds(Expect::Absent),
            (Command::SetNx, Resp::Nil) => finds(Expect::Present),
            // the key is absent, or has no deadline
            (Command::Persist, Resp::Integer(0)) => Step {
                reported: Some(NEVER),
                ..finds(Expect::Anything)
            },
            (
                Command::Set | Command::SetNx | Command::SetXx | Command::SetKeepTtl,
                Resp::Status(_),
            )
            | (
                Command::Del | Command::Pexpire | Command::Persist | Command::Exists,
                Resp::Integer(1),
            )
            | (Command::WatchedSet | Command::WatchedDel, Resp::Array(_)) => intent,
            (Command::CompareAndSet, Resp::Bulk(_) | Resp::Nil) if found != intent.expects => {
                finds(found)
            }
            (
                Command::Get
                | Command::GetDel
                | Command::GetEx
                | Command::SetGet
                | Command::CompareAndSet,
                Resp::Bulk(_) | Resp::Nil,
            ) => Step::new(found, intent.effect),
            // the node's clock may be wrong, so this only shows whether there is a deadline
            (Command::Pttl, Resp::Integer(left)) => Step {
                reported: Some(if *left == -1 { NEVER } else { NEVER - 1 }),
                ..intent
            },
            (Command::IncrBy | Command::HIncrBy, Resp::Integer(sum)) => {
                let value = sum.cast_unsigned();
                let before = (value != self.amount).then(|| value - self.amount);
                Step::new(
                    Expect::exactly(before),
                    Effect::PutKeepingDeadline { value },
                )
            }
            _ => panic!("{:?} returned {reply:?}", self.words()),
        }
    }
}

impl Store {
    pub(super) async fn pipeline(
        &self,
        node: &Target,
        keys: &[String],
        random: &mut StdRng,
    ) -> bool {
        let count = random.random_range(2..=4);
        let commands: Vec<_> = PIPELINED.choose_multiple(random, count).copied().collect();
        let is_decided = self.call(node, &commands, keys, random).await;
        if is_decided {
            self.count(&format!("{:?}", Kind::Pipeline));
        }
        is_decided
    }

    /// Sends these commands together, each for one of the keys, and records them. Returns whether replies decided all.
    pub(super) async fn call(
        &self,
        (node, api): &Target,
        commands: &[Command],
        keys: &[String],
        random: &mut StdRng,
    ) -> bool {
        let Ok(mut connection) = api.redis().await else {
            return false;
        };
        let mut calls: Vec<_> = commands
            .iter()
            .map(|command| self.draw(*command, keys.choose(random).expect("a key"), random))
            .collect();
        if matches!(commands, [Command::WatchedSet | Command::WatchedDel]) {
            let opening = timeout(
                api.patience.unwrap_or(GENEROUS),
                calls[0].open_transaction(&mut connection),
            );
            if !matches!(opening.await, Ok(Some(()))) {
                return false;
            }
        }
        let bytes: Vec<u8> = calls
            .iter()
            .flat_map(|call| encode(&call.words()))
            .collect();
        let (sequence, called) = (
            FIRST_SEQUENCE + self.next_number() as usize,
            self.crowd.recorder.now(),
        );
        let (mut is_open, mut is_decided) = (connection.write(&bytes).await.is_ok(), true);
        for (position, call) in (0..).zip(&calls) {
            let mut reply = None;
            if is_open {
                let reading = timeout(api.patience.unwrap_or(GENEROUS), connection.read());
                reply = reading.await.ok().and_then(Result::ok);
            }
            is_open = reply.is_some();
            let order = Order { sequence, position };
            is_decided &= self.record_reply(node, call, reply.as_ref(), called, order);
        }
        is_decided
    }

    fn draw<'a>(&self, command: Command, key: &'a str, random: &mut StdRng) -> Call<'a> {
        let tag = locked(&self.pool).usage(key).any_tag(random);
        let needs_ttl = matches!(command, Command::Pexpire | Command::GetEx);
        Call {
            command,
            key,
            value: self.next_number(),
            amount: random.random_range(AMOUNTS),
            expected: tag.and_then(|tag| tag.value).unwrap_or(0),
            ttl: (needs_ttl || random.random_bool(0.6)).then(|| any_ttl(random)),
        }
    }

    fn record_reply(
        &self,
        node: &str,
        call: &Call,
        reply: Option<&Resp>,
        called: u64,
        order: Order,
    ) -> bool {
        let (returned, intent) = (self.crowd.recorder.now(), call.intent(called));
        let proven = match reply {
            Some(reply) if reply.is_error("TRYAGAIN") => return false,
            Some(reply) if !reply.is_error("ERR outcome unknown") => Some(Step {
                order: Some(order),
                ..call.proven(intent, reply)
            }),
            _ if intent.effect == Effect::None => return false,
            _ => None,
        };
        let kind = Kind::Redis(call.command);
        let step = proven.unwrap_or(intent);
        match proven {
            None => self.count_unknown(call.key),
            Some(_) if step.effect == Effect::None && intent.effect != Effect::None => {}
            Some(_) => self.count(&format!("{kind:?}")),
        }
        let is_elected = call.command != Command::Set && step.effect != Effect::None;
        let op = Op {
            client: format!("{kind:?} at {node}"),
            step,
            called,
            returned: proven.map(|_| returned),
            timing: self.timing(is_elected, proven.is_none()),
            needs_fence: false,
            fence: None,
        };
        self.add_to_history(call.key, op);
        proven.is_some()
    }
}
