//! Clients of sessions: keys that are written once with a `ttl`, and then read, listed and renewed by all clients.
//!
//! Some are deleted or overwritten for good. Many requests are sent at a deadline, where they meet the expiry.

use std::{collections::VecDeque, ops::Range, time::Duration};

use rand::{Rng, seq::IteratorRandom};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Action, Client, Step, locked};

/// A session stays in the pool for so long, most of it after its deadline.
const KEPT: Duration = Duration::from_secs(6);
const BATCH_KEYS: Range<usize> = 2..5;
/// A client waits for a deadline that is this near.
const NEAR: Duration = Duration::from_millis(150);

/// The sessions that clients use, the oldest first.
pub(super) type Pool = VecDeque<Session>;

#[derive(Clone)]
pub(super) struct Session {
    key: String,
    value: u64,
    created: Duration,
    /// An estimate of its first deadline.
    due: Duration,
    /// Its write was acknowledged, and no client has begun to delete or overwrite it.
    is_replaceable: bool,
}

pub(super) async fn run(mut client: Client) {
    while !client.store.crowd.is_over() {
        match client.random.random_range(0..100) {
            0..10 => create(&mut client).await,
            10..13 => create_batch(&mut client).await,
            13..17 => read_batch(&mut client).await,
            17..20 => renew_batch(&mut client).await,
            dice => {
                if let Some(session) = pick(&mut client).await {
                    match dice {
                        20..35 => renew(&mut client, &session).await,
                        35..40 => replace(&mut client, &session).await,
                        40..44 => list(&mut client, &session.key).await,
                        _ => client.read(&session.key).await,
                    }
                }
            }
        }
        client.pause(10..60).await;
    }
}

/// A new session, its write, and the fields of the request.
fn new_session(client: &mut Client) -> (Session, Action, Value) {
    let (value, ttl, now) = (client.store.new_value(), client.ttl(), client.store.now());
    let session = Session {
        // no key is the prefix of another
        key: format!("{}session-{value}.", client.store.prefix),
        value,
        created: now,
        due: now + ttl,
        is_replaceable: false,
    };
    let fields = json!({"value": value, "ttl": ttl.as_secs_f64()});
    (
        session,
        Action::Write {
            value,
            ttl: Some(ttl),
        },
        fields,
    )
}

/// Leaves some sessions to the sweep alone.
fn publish(client: &mut Client, session: Session, is_acknowledged: bool) {
    let mut pool = locked(&client.store.sessions);
    pool.retain(|old| old.created + KEPT > session.created);
    if client.random.random_bool(0.8) {
        pool.push_back(Session {
            is_replaceable: is_acknowledged,
            ..session
        });
    }
}

async fn create(client: &mut Client) {
    let (session, action, body) = new_session(client);
    let path = format!("data/{}", session.key);
    let exchange = client.send(Method::PUT, &path, &[], Some(body)).await;
    let answer = client.record(&Step::unconditional(&session.key, action), &exchange);
    publish(client, session, answer.is_some());
}

async fn create_batch(client: &mut Client) {
    let count = client.random.random_range(BATCH_KEYS);
    let mut new: Vec<_> = (0..count).map(|_| new_session(client)).collect();
    let if_absent = client.random.random_bool(0.5);
    let step = if if_absent {
        Step::if_absent
    } else {
        Step::unconditional
    };
    for (session, _, fields) in &mut new {
        fields["key"] = session.key.as_str().into();
    }
    let entries: Vec<&Value> = new.iter().map(|(_, _, fields)| fields).collect();
    let (path, body) = (
        format!("batch/put?if_absent={if_absent}"),
        json!({"entries": entries}),
    );
    let exchange = client.send(Method::POST, &path, &[], Some(body)).await;
    let steps: Vec<Step> = new
        .iter()
        .map(|(session, action, _)| step(&session.key, *action))
        .collect();
    let acknowledged = client.record_batch(&steps, &exchange);
    for ((session, ..), is_acknowledged) in new.into_iter().zip(acknowledged) {
        publish(client, session, is_acknowledged);
    }
}

/// Any session, or one that is just becoming due.
async fn pick(client: &mut Client) -> Option<Session> {
    let now = client.store.now();
    let (near, any) = {
        let pool = locked(&client.store.sessions);
        let near = pool.iter().find(|s| (now..now + NEAR).contains(&s.due));
        (
            near.cloned(),
            pool.iter().choose(&mut client.random).cloned(),
        )
    };
    let Some(near) = near.filter(|_| client.random.random_bool(0.3)) else {
        return any;
    };
    let early = Duration::from_millis(client.random.random_range(0..10));
    sleep(near.due.saturating_sub(now + early)).await;
    Some(near)
}

fn pick_several(client: &mut Client) -> Vec<Session> {
    let count = client.random.random_range(BATCH_KEYS);
    let pool = locked(&client.store.sessions);
    pool.iter()
        .cloned()
        .choose_multiple(&mut client.random, count)
}

async fn read_batch(client: &mut Client) {
    let sessions = pick_several(client);
    let keys: Vec<&str> = sessions.iter().map(|s| s.key.as_str()).collect();
    if !keys.is_empty() {
        let exchange = client
            .send(Method::POST, "batch/get", &[], Some(json!({"keys": keys})))
            .await;
        let read = |key| Step::unconditional(key, Action::Read);
        client.record_batch(&keys.into_iter().map(read).collect::<Vec<_>>(), &exchange);
    }
}

async fn list(client: &mut Client, key: &str) {
    let exchange = client
        .send(Method::GET, &format!("data?prefix={key}"), &[], None)
        .await;
    client.record(&Step::unconditional(key, Action::Read), &exchange);
}

/// It needs no condition: a session has only one value with a deadline.
fn renewal(session: &Session, ttl: Duration) -> Step<'_> {
    let value = session.value;
    Step::on_value(&session.key, Action::Renew { value, ttl }, value)
}

async fn renew(client: &mut Client, session: &Session) {
    let ttl = client.ttl();
    let path = format!("data/{}/renew?ttl={}", session.key, ttl.as_secs_f64());
    let exchange = client.send(Method::POST, &path, &[], None).await;
    client.record(&renewal(session, ttl), &exchange);
}

async fn renew_batch(client: &mut Client) {
    let (sessions, ttl) = (pick_several(client), client.ttl());
    let entry = |session: &Session| json!({"key": session.key, "ttl": ttl.as_secs_f64()});
    let entries: Vec<Value> = sessions.iter().map(entry).collect();
    if !entries.is_empty() {
        let exchange = client
            .send(
                Method::POST,
                "batch/renew",
                &[],
                Some(json!({"entries": entries})),
            )
            .await;
        let steps: Vec<Step> = sessions.iter().map(|s| renewal(s, ttl)).collect();
        client.record_batch(&steps, &exchange);
    }
}

/// A plain delete, or a plain write of a value that never expires.
async fn replace(client: &mut Client, session: &Session) {
    let is_first = {
        let mut pool = locked(&client.store.sessions);
        let shared = pool.iter_mut().find(|s| s.value == session.value);
        shared.is_some_and(|s| std::mem::take(&mut s.is_replaceable))
    };
    if !is_first {
        return;
    }
    let (method, action, body) = if client.random.random_bool(0.5) {
        (
            Method::DELETE,
            Action::Delete {
                value: session.value,
            },
            None,
        )
    } else {
        let value = client.store.new_value();
        (
            Method::PUT,
            Action::Write { value, ttl: None },
            Some(json!({"value": value})),
        )
    };
    let exchange = client
        .send(method, &format!("data/{}", session.key), &[], body)
        .await;
    client.record(&Step::unconditional(&session.key, action), &exchange);
}
