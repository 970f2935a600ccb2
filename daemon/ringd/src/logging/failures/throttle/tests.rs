use rand::{Rng, SeedableRng, rngs::StdRng};
use ringmaster_shared::error::ErrorCode::{self, NotAuthenticated, QuorumNotMet, TooBusy};

use super::*;

/// A throttle on a clock that counts seconds, with the lines that it has written and their seconds.
struct Log {
    throttle: Throttle,
    start: Instant,
    second: u64,
    lines: Vec<(u64, Line)>,
}

impl Log {
    fn new() -> Self {
        Self {
            throttle: Throttle::default(),
            start: Instant::now(),
            second: 0,
            lines: Vec::new(),
        }
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_secs(self.second)
    }

    fn fail(&mut self, agent: &str, operation: &str, code: ErrorCode) {
        let request = FailedRequest {
            cause: code.into(),
            client: Client {
                token: "",
                address: [10, 0, 0, 7].into(),
                agent,
            },
            operation,
            request_id: &format!("r{}", self.second),
            missing: &[],
        };
        let utc = Timestamp::UNIX_EPOCH + Duration::from_secs(self.second);
        let line = self.throttle.add(&request, self.now(), utc);
        self.lines.extend(line.map(|line| (self.second, line)));
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let due = self.throttle.take_due(self.now()).into_iter();
            self.lines.extend(due.map(|line| (self.second, line)));
        }
    }

    fn take_texts(&mut self) -> Vec<String> {
        let text = |(second, line): (u64, Line)| {
            let (client, status) = (line.client, line.cause.status);
            let Failures {
                operations,
                count,
                request_id,
                ..
            } = line.failures;
            format!("{second}: {client} {operations} {status} {count} {request_id}")
        };
        self.lines.drain(..).map(text).collect()
    }
}

#[test]
fn a_failure_is_logged_at_once_and_its_repeats_after_ten_minutes() {
    let mut log = Log::new();
    for operation in ["put", "put", "get", "put"] {
        log.fail("shop", operation, QuorumNotMet);
        log.wait(10);
    }
    log.fail("shop", "get", TooBusy);
    log.fail("", "get", TooBusy);
    log.wait(2000);
    log.fail("shop", "list", QuorumNotMet);
    let expected = [
        "0: shop put 503 1 r0",
        "40: shop get 429 1 r40",
        "40: 10.0.0.7 get 429 1 r40",
        "600: shop put,get 503 3 r30",
        "2040: shop list 503 1 r2040",
    ];
    assert_eq!(log.take_texts(), expected);
}

#[test]
fn a_thousand_clients_get_sixty_lines_and_hide_no_other_cause() {
    let mut log = Log::new();
    for client in 0..1000 {
        log.fail(&format!("c{client:03}"), "get", NotAuthenticated);
    }
    log.fail("c150", "get", NotAuthenticated);
    assert_eq!(log.take_texts().len(), 60);
    log.wait(300);
    log.fail("shop", "put", QuorumNotMet);
    log.wait(600);
    let expected = [
        "600: c150,c060,c061,c062,... get 401 941 r0",
        "900: shop put 503 1 r300",
    ];
    assert_eq!(log.take_texts(), expected);
}

#[test]
fn a_stop_logs_what_is_only_counted() {
    let mut log = Log::new();
    for _ in 0..3 {
        log.fail("shop", "put", QuorumNotMet);
    }
    let lines = log.throttle.take_all(log.now());
    let counts: Vec<u64> = lines.iter().map(|line| line.failures.count).collect();
    assert_eq!(counts, [2]);
    log.fail("shop", "put", QuorumNotMet);
    assert_eq!(log.lines.len(), 2, "the next generation logs it again");
}

fn random_log(random: &mut impl Rng, codes: &[ErrorCode]) -> (Log, u64) {
    let (mut log, mut failures) = (Log::new(), 0);
    let clients = [3, 30, 3000][random.random_range(0..3)];
    while log.second < 3 * 3600 {
        for _ in 0..[1, 5, 300][random.random_range(0..3)] {
            let code = codes[random.random_range(0..codes.len())];
            log.fail(&random.random_range(0..clients).to_string(), "get", code);
            failures += 1;
        }
        let mut sizes = log.throttle.causes.values().map(BTreeMap::len);
        assert!(sizes.all(|size| size <= CLIENTS_MAX + 1));
        log.wait(random.random_range(0..400));
    }
    log.wait(PERIOD.as_secs());
    (log, failures)
}

#[test]
fn every_failure_is_counted_within_ten_minutes_in_few_lines() {
    let codes = [NotAuthenticated, QuorumNotMet, TooBusy];
    for seed in 0..6 {
        let (log, failures) = random_log(&mut StdRng::seed_from_u64(seed), &codes);
        let counts = log.lines.iter().map(|(_, line)| line.failures.count);
        assert_eq!(counts.sum::<u64>(), failures, "seed {seed}");
        for (at, (second, line)) in log.lines.iter().enumerate() {
            let waited = second - line.failures.first.as_second().cast_unsigned();
            assert!(waited <= PERIOD.as_secs(), "seed {seed}: {waited}");
            let in_hour = log.lines[at..].iter().filter(|(s, _)| *s < second + 3600);
            let in_hour = in_hour.count();
            assert!(in_hour <= LINES_MAX + 6 * codes.len(), "seed {seed}");
        }
    }
}
