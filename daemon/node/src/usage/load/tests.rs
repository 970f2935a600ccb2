use std::net::Ipv6Addr;

use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::*;
use crate::usage::{Access, request_sample::RequestSample};

const START_S: u64 = 1000;
const END_S: u64 = START_S + WINDOW_SECONDS as u64;

fn client(token: &str) -> Client<'_> {
    Client {
        token,
        address: [10, 0, 0, 1].into(),
        agent: "",
    }
}

fn read(key: &str) -> Access<'_> {
    Access {
        key: Some(key),
        is_listing: false,
        is_write: false,
        is_refused: false,
        requests: 1.0,
        keys: 1.0,
        bytes: 100.0,
    }
}

fn report(sample: &mut RequestSample, scope: &Scope, clients: &ClientFilter) -> TopResponse {
    rates(&sample.window(END_S), END_S, (scope, clients), 20)
}

fn all(sample: &mut RequestSample) -> TopResponse {
    report(sample, &Scope::default(), &ClientFilter::default())
}

fn prefixes(report: &TopResponse) -> Vec<(&str, u64)> {
    let rows = report.prefixes.iter();
    rows.map(|row| (row.prefix.as_str(), count(row.load.keys())))
        .collect()
}

#[expect(clippy::cast_sign_loss, reason = "rates are not negative")]
fn count(rate: f64) -> u64 {
    (rate * WINDOW_SECONDS as f64).round() as u64
}

fn small_sample() -> RequestSample {
    let mut sample = RequestSample::new(1);
    for (token, key, times) in [
        ("web", "app/a/1", 5),
        ("web", "app/secret/1", 4),
        ("cron", "user:1", 3),
        ("cron", "loose", 2),
    ] {
        (0..times).for_each(|_| sample.add(START_S, client(token), &read(key)));
    }
    sample
}

#[test]
fn few_requests_are_counted_exactly_and_narrow_by_prefix_or_client() {
    let mut sample = small_sample();
    let whole = all(&mut sample);
    assert!(!whole.estimated);
    assert_eq!(prefixes(&whole), [("app/", 9), ("user:", 3), ("", 2)]);
    let history: Vec<_> = whole.clients[0]
        .history
        .iter()
        .map(|n| count(n / 10.0))
        .collect();
    assert_eq!(history, [9, 0, 0, 0, 0, 0, 0, 0, 0, 0]);

    let scope = Scope {
        prefix: "app/".to_owned(),
        readable: None,
    };
    let narrowed = report(&mut sample, &scope, &ClientFilter::default());
    assert_eq!(prefixes(&narrowed), [("app/a/", 5), ("app/secret/", 4)]);
    assert_eq!(narrowed.clients.len(), 1);

    let cron = ClientFilter {
        token: Some("cron".to_owned()),
        ..ClientFilter::default()
    };
    let narrowed = report(&mut sample, &Scope::default(), &cron);
    assert_eq!(prefixes(&narrowed), [("user:", 3), ("", 2)]);
}

#[test]
fn unreadable_keys_count_as_other_and_cannot_be_guessed() {
    let mut sample = small_sample();
    let mut within = |prefix: &str| {
        let scope = Scope {
            prefix: prefix.to_owned(),
            readable: Some(vec!["app/a/".to_owned()]),
        };
        report(&mut sample, &scope, &ClientFilter::default())
    };
    let whole = within("");
    assert_eq!(prefixes(&whole), [("app/", 5)]);
    assert_eq!((whole.keys.len(), count(whole.other.reads)), (1, 9));
    assert_eq!(within("app/secret/"), within("app/absent/"));
}

#[test]
fn only_the_whole_seconds_of_the_window_count() {
    let mut sample = RequestSample::new(1);
    // the first is from a clock that was ahead
    for now_s in [5000, START_S - 1, START_S, END_S - 1, END_S] {
        sample.add(now_s, client(""), &read("k"));
    }
    assert_eq!(count(all(&mut sample).total.requests), 2);
    assert!(sample.window(END_S + 11).is_empty());
}

#[test]
fn the_hottest_keys_of_a_zipfian_load_and_a_rare_listing_are_found() {
    let (mut sample, mut random) = (RequestSample::new(1), SmallRng::seed_from_u64(2));
    let mut counts = [0_u32; 10];
    let listing = Access {
        is_listing: true,
        keys: 1000.0,
        ..read("user:")
    };
    for now_s in START_S..END_S {
        for _ in 0..40_000 {
            // rank r has the probability ln(1 + 1/r) / ln(a million)
            #[expect(clippy::cast_sign_loss, reason = "at least 1")]
            let rank = 1e6_f64.powf(random.random()) as usize;
            if let Some(count) = counts.get_mut(rank - 1) {
                *count += 1;
            }
            sample.add(now_s, client("web"), &read(&format!("key:{rank}")));
        }
        sample.add(now_s, client("cron"), &listing);
    }
    let report = all(&mut sample);
    assert!(report.estimated);
    for (rank, real) in (1..).zip(counts) {
        let key = format!("key:{rank}");
        let row = report
            .keys
            .iter()
            .find(|row| row.key == key)
            .expect("found");
        let ratio = count(row.load.reads) as f64 / f64::from(real);
        assert!((0.8..1.2).contains(&ratio), "{key}: {ratio}");
    }
    let cron = &report.clients[1];
    assert_eq!(
        (count(cron.load.requests), count(cron.load.reads)),
        (10, 10_000)
    );
}

#[test]
fn different_keys_and_addresses_take_bounded_memory() {
    let mut sample = RequestSample::new(1);
    let mut n = 0_u128;
    // short keys fill the entries, long ones the text, and those in between both
    for width in [8, 60, 2000] {
        for now_s in START_S..=END_S {
            for _ in 0..10_000 {
                n += 1;
                let address = Ipv6Addr::from(n).into();
                let key = format!("{n:x}:{}", "é".repeat(width / 2));
                sample.add(
                    now_s,
                    Client {
                        address,
                        ..client("t")
                    },
                    &read(&key),
                );
            }
        }
        assert!(
            sample.memory_bytes() < 8_000_000,
            "{}",
            sample.memory_bytes()
        );
        let ratio = count(all(&mut sample).total.reads) as f64 / 100_000.0;
        assert!((0.9..1.1).contains(&ratio), "{width}: {ratio}");
    }
}
