//! Clients that compete for locks. A holder renews its lock, sometimes too late, and then releases or abandons it.

use rand::Rng;
use reqwest::Method;
use serde_json::json;

use super::{Action, Client, Step};

const LOCKS: usize = 2;
const RENEWALS_MAX: usize = 3;

pub(super) async fn run(mut client: Client) {
    while !client.store.crowd.is_over() {
        let number = client.random.random_range(0..LOCKS);
        let key = format!("{}lock-{number}", client.store.prefix);
        if client.random.random_bool(0.2) {
            client.read(&key).await;
        } else if let Some((value, context)) = acquire(&mut client, &key).await {
            hold(&mut client, &key, value, &context).await;
        }
        client.pause(10..120).await;
    }
}

/// Returns the value and the context of the holder.
async fn acquire(client: &mut Client, key: &str) -> Option<(u64, String)> {
    let (value, ttl) = (client.store.new_value(), client.ttl());
    let (path, headers) = (format!("data/{key}"), [("if-none-match", "*")]);
    let body = json!({"value": value, "ttl": ttl.as_secs_f64()});
    let exchange = client.send(Method::PUT, &path, &headers, Some(body)).await;
    let action = Action::Write {
        value,
        ttl: Some(ttl),
    };
    let answer = client.record(&Step::if_absent(key, action), &exchange)?;
    assert!(answer["fence"].is_u64(), "{answer}");
    Some((value, answer["context"].as_str().expect("a context").into()))
}

async fn hold(client: &mut Client, key: &str, value: u64, context: &str) {
    let headers = [("if-match", context)];
    for _ in 0..client.random.random_range(0..=RENEWALS_MAX) {
        let is_slow = client.random.random_bool(0.2);
        client.pause(if is_slow { 900..2100 } else { 5..200 }).await;
        if client.store.crowd.is_over() {
            return;
        }
        let ttl = client.ttl();
        let path = format!("data/{key}/renew?ttl={}", ttl.as_secs_f64());
        let exchange = client.send(Method::POST, &path, &headers, None).await;
        client.record(
            &Step::on_value(key, Action::Renew { value, ttl }, value),
            &exchange,
        );
    }
    if client.random.random_bool(0.6) {
        let path = format!("data/{key}");
        let exchange = client.send(Method::DELETE, &path, &headers, None).await;
        client.record(
            &Step::on_value(key, Action::Delete { value }, value),
            &exchange,
        );
    }
}
