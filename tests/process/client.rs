//! The client crate against real nodes, and the examples of its first page.

mod expiry;
mod watch;

use std::{collections::BTreeSet, fs, path::PathBuf, process::Stdio};

use futures_util::TryStreamExt;
use ringmaster_client::{Client, Entry, ErrorCode, Outcome};
use serde_json::{Value, json};
use test_support::{
    access::AccessFiles,
    binaries::{binaries, workspace},
    cluster::Cluster,
    command::endpoints,
    process,
    released::LATEST,
    wait::GENEROUS,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout},
    time::timeout,
};

/// The program of an example, after a check that the first page shows exactly its source.
fn example(name: &str) -> PathBuf {
    let read = |file: &str| {
        fs::read_to_string(workspace().join("console/client").join(file)).expect("readable")
    };
    let block = format!(
        "```rust,no_run\n{}```",
        read(&format!("examples/{name}.rs"))
    );
    assert!(
        read("README.md").contains(&block),
        "the README differs from {name}.rs"
    );
    binaries().ringd.with_file_name("examples").join(name)
}

/// The running example, and the numbers that it has printed.
struct Counter {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    printed: Vec<u64>,
}

impl Counter {
    fn start(endpoints: &[String]) -> Self {
        let mut command = process::async_command(example("counter"));
        command
            .args(endpoints)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let mut process = command.spawn().expect("the example starts");
        let lines = BufReader::new(process.stdout.take().expect("piped")).lines();
        Self {
            process,
            lines,
            printed: Vec::new(),
        }
    }

    /// False once the program has ended.
    async fn read(&mut self) -> bool {
        let line = timeout(GENEROUS, self.lines.next_line())
            .await
            .expect("it counts");
        let number = line
            .expect("readable")
            .map(|line| line.parse::<u64>().expect("a number"));
        self.printed.extend(number);
        number.is_some()
    }

    async fn counts_beyond(&mut self, number: u64) {
        while self.printed.last().is_none_or(|last| *last <= number) {
            assert!(
                self.read().await,
                "it ended after {:?}",
                self.printed.last()
            );
        }
    }

    /// The printed numbers, and how many increments had an unknown outcome.
    async fn end(mut self) -> (Vec<u64>, usize) {
        self.process.kill().await.expect("killed");
        while self.read().await {}
        let errors = self.process.wait_with_output().await.expect("ended").stderr;
        (
            self.printed,
            String::from_utf8_lossy(&errors).lines().count(),
        )
    }
}

#[tokio::test]
async fn the_counter_of_the_first_page_counts_on_while_each_node_is_killed() {
    let mut cluster = Cluster::start(3).await;
    let mut endpoints = endpoints(&cluster);
    let client = Client::new(&endpoints).expect("a client");
    let visits = async || {
        client
            .get::<u64>("visits")
            .await
            .expect("read")
            .map_or(0, |entry| entry.value)
    };
    let first = Counter::start(&endpoints);
    endpoints.reverse();
    let mut counters = [first, Counter::start(&endpoints)];
    for victim in 0..3 {
        for is_killed in [false, true] {
            if is_killed {
                cluster.nodes[victim].kill9();
            }
            let now = visits().await;
            for counter in &mut counters {
                counter.counts_beyond(now + 10).await;
            }
        }
        cluster.nodes[victim].start(&[]);
        cluster.agree().await;
    }
    let (mut printed, mut unknown) = (Vec::new(), 0);
    for counter in counters {
        let (numbers, errors) = counter.end().await;
        printed.extend(numbers);
        // and the increment in which it was killed
        unknown += errors + 1;
    }
    let distinct: BTreeSet<u64> = printed.iter().copied().collect();
    assert_eq!(distinct.len(), printed.len(), "a number was counted twice");
    let stored = usize::try_from(visits().await).expect("small");
    let (least, most) = (printed.len(), printed.len() + unknown);
    assert!(
        (least..=most).contains(&stored),
        "{stored} is not within {least} and {most}"
    );
}

#[tokio::test]
async fn the_tour_of_the_first_page_runs_and_leaves_no_key() {
    run_tour(&Cluster::start(3).await).await;
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn the_tour_runs_with_a_node_of_the_latest_release() {
    let mut cluster = Cluster::empty();
    cluster.set_program(&LATEST.programs().ringd);
    cluster.add(&[]).await;
    run_tour(&cluster).await;
}

async fn run_tour(cluster: &Cluster) {
    let endpoints = endpoints(cluster);
    let ran = process::async_command(example("tour"))
        .args(&endpoints)
        .kill_on_drop(true)
        .output()
        .await;
    let ran = ran.expect("the example starts");
    assert!(ran.status.success(), "{ran:?}");
    assert_eq!(
        Client::new(&endpoints)
            .expect("a client")
            .list("")
            .next()
            .await,
        None
    );
}

#[tokio::test]
async fn batches_and_listings_pass_the_limits_of_one_request() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let small = (0..1100).map(|n| (format!("small/{n:04}"), json!(n)));
    let large = (0..18).map(|n| {
        (
            format!("large/{n:02}"),
            json!(format!("{n:02}").repeat(500_000)),
        )
    });
    let entries: Vec<(String, Value)> = large.chain(small).collect();
    for written in client
        .put_many(entries.iter().map(|(key, value)| (key, value)))
        .await
    {
        written.expect("written");
    }
    let keys: Vec<String> = client.list("").try_collect().await.expect("listed");
    assert!(keys.iter().eq(entries.iter().map(|(key, _)| key)));
    let read = client.get_many::<Value>(&keys).await.into_iter();
    let values = read.map(|entry| entry.expect("read").expect("a value").value);
    assert!(values.eq(entries.into_iter().map(|(_, value)| value)));

    let odd = client
        .get_many::<u64>(["absent", "", "large/00", "small/0007"])
        .await;
    assert_eq!(odd[0], Ok(None));
    assert!(
        odd[1]
            .as_ref()
            .is_err_and(|error| error.is(ErrorCode::BadKey))
    );
    assert!(odd[2].is_err() && matches!(odd[3], Ok(Some(Entry { value: 7, .. }))));
}

#[tokio::test]
async fn values_return_as_they_were_written() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let bytes = async |key| client.get_bytes(key).await.expect("read").expect("a value");
    let context = client.put_bytes("..", [0, 255]).await.expect("written");
    assert_eq!(bytes("..").await.value, [0, 255]);
    client
        .put_bytes("..", [])
        .if_match(&context)
        .await
        .expect("unchanged");
    assert!(bytes("..").await.value.is_empty());

    client
        .put("like bytes", &json!({"base64": "AP8="}))
        .await
        .expect("written");
    assert_eq!(bytes("like bytes").await.value, br#"{"base64":"AP8="}"#);
    client.put("null", &()).await.expect("written");
    assert!(matches!(
        client.get::<Option<u8>>("null").await,
        Ok(Some(Entry { value: None, .. }))
    ));

    let seen = client.put("big", &u128::MAX).await.expect("written");
    client
        .put("big", &(u128::MAX - 1))
        .superseding(&seen)
        .await
        .expect("written");
    client
        .delete("big")
        .superseding(&seen)
        .await
        .expect("deleted");
    assert_eq!(
        client.get::<u128>("big").await,
        Ok(None),
        "the delete is newer"
    );
    let hidden = client.get_siblings::<u128>("big").await.expect("read");
    assert_eq!(hidden.values, [u128::MAX - 1]);
    client
        .put("big", &7)
        .superseding(&seen)
        .await
        .expect("written");
    let entry = client
        .get::<u128>("big")
        .await
        .expect("read")
        .expect("a value");
    assert_eq!((entry.value, entry.siblings), (7, hidden.values));
}

#[tokio::test]
async fn a_client_logs_in_over_tls() {
    let files = AccessFiles::create(1);
    let cluster = Cluster::start_secure(1, &files).await;
    let secure = || Client::builder(endpoints(&cluster)).ca_file(files.path("certs/ca.crt"));
    let token = fs::read_to_string(files.path("admin.token")).expect("readable");
    for builder in [
        secure().token(&token),
        secure().token_file(files.path("admin.token")),
    ] {
        builder
            .build()
            .expect("a client")
            .put("k", &1)
            .await
            .expect("written");
    }
    for (builder, code) in [
        (secure(), ErrorCode::NotAuthenticated),
        (secure().token("guessed"), ErrorCode::NotAuthenticated),
        (Client::builder(endpoints(&cluster)), ErrorCode::NotAllowed),
    ] {
        let error = builder
            .build()
            .expect("a client")
            .put("k", &2)
            .await
            .expect_err("refused");
        assert_eq!(
            (error.code(), error.outcome()),
            (Some(code), Outcome::NotStored),
            "{error}"
        );
    }
}
