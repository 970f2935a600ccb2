//! Values that expire, locks and registrations.

use std::{process::Stdio, time::Duration};

use ringmaster_client::{Claim, Client, Entry, ErrorCode, Event, Expiry, Lost, Watch};
use serde_json::Value;
use test_support::{
    cluster::Cluster,
    command::{endpoints, succeeds},
    process,
    proxy::CuttableProxy,
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
    runtime::Handle,
    task::block_in_place,
    time::timeout,
};

use super::example;

const HOUR: Duration = Duration::from_secs(3600);
/// Short enough to wait for, and long enough for the renewals on a busy machine.
const TTL: Duration = Duration::from_secs(4);

async fn entry(client: &Client, key: &str) -> Option<Entry<Value>> {
    client.get(key).await.expect("read")
}

async fn is_gone(client: &Client, key: &str) {
    eventually("the key is gone", GENEROUS, async || {
        same(key, &entry(client, key).await, &None)
    })
    .await;
}

/// Returns when a renewal has moved the deadline by `time`.
async fn is_renewed_by(client: &Client, key: &str, time: Duration) {
    let first = entry(client, key).await.expect("a value");
    eventually("renewals", GENEROUS, async || {
        let now = entry(client, key).await.expect("a value");
        assert_eq!(now.context, first.context);
        holds(
            now.expires_at > first.expires_at.map(|at| at + time),
            "too early",
        )
    })
    .await;
}

/// The next put or delete.
async fn change(watch: &mut Watch) -> String {
    let next = async {
        loop {
            match watch.next().await.expect("no end").expect("no error") {
                Event::Put(put) => return format!("put {}", put.key),
                Event::Delete { key } => return format!("delete {key}"),
                _ => {}
            }
        }
    };
    timeout(GENEROUS, next).await.expect("a change")
}

#[tokio::test]
async fn deadlines_are_set_kept_and_renewed() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let brief = client.put("brief", &1).ttl(Duration::from_secs(1));
    brief.await.expect("written");
    let written = client.put("k", &1).if_absent().ttl(HOUR).send().await;
    let written = written.expect("written");
    assert!(written.ttl.is_some_and(|ttl| ttl > HOUR / 2) && written.fence.is_some());

    let renewal = client.renew("k", 2 * HOUR).if_match(&written.context);
    let renewed = renewal.await.expect("renewed");
    assert_eq!(renewed.context, written.context);
    assert!(Some(renewed.expires_at) > written.expires_at && Some(renewed.fence) > written.fence);
    let deadline = Some(renewed.expires_at);

    client.update("k", |_| 2).await.expect("updated");
    let bytes = client.put_bytes("bytes", [0]).expires_at(deadline);
    bytes.await.expect("written");
    let batch = [
        ("at", 1, deadline.into()),
        ("after", 1, HOUR.into()),
        ("never", 1, Expiry::Never),
    ];
    for written in client.put_many_expiring(batch).await {
        written.expect("written");
    }
    for key in ["k", "bytes", "at"] {
        let read = client.get_bytes(key).await.expect("read").expect("a value");
        assert_eq!(read.expires_at, deadline, "{key}");
    }
    let outdated = client.renew("k", HOUR).if_match(&written.context).await;
    assert!(outdated.is_err_and(|error| error.is(ErrorCode::PreconditionFailed)));

    is_gone(&client, "brief").await;
    let keys = ["after", "never", "brief"].map(|key| (key, HOUR));
    let codes = client.renew_many(keys).await.into_iter();
    let codes: Vec<_> = codes.map(|result| result.err()?.code()).collect();
    assert_eq!(
        codes,
        [
            None,
            Some(ErrorCode::Conflict),
            Some(ErrorCode::KeyNotFound)
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_keeps_a_renewal_that_came_after_its_read() {
    let cluster = Cluster::start(3).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    client.put("k", &1).ttl(HOUR).await.expect("written");
    let mut deadline = None;
    let update = client.update("k", |old: Option<u64>| {
        let renewal = client.renew("k", 2 * HOUR).into_future();
        let renewed = block_in_place(|| Handle::current().block_on(renewal));
        deadline = Some(renewed.expect("renewed").expires_at);
        old.expect("a value") + 1
    });
    assert_eq!(update.await, Ok(2));
    let read = entry(&client, "k").await.expect("a value");
    assert_eq!(read.expires_at, deadline);

    let written = client.put_bytes("k", [0]).keep_ttl().send().await;
    assert_eq!(written.expect("written").expires_at, deadline);
    let absent = client.put_bytes("absent", [0]).keep_ttl().await;
    assert_eq!(absent.expect_err("refused").status(), Some(412));
}

#[tokio::test]
async fn a_lock_renews_itself_and_passes_to_the_next_holder() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let client = Client::new(&all).expect("a client");
    let first = client.lock("k", "first", TTL).await.expect("free");
    let claim = client.get::<Claim>("k").await.expect("read");
    assert_eq!(claim.expect("locked").value.holder, "first");
    assert!(
        succeeds(&all, &["list", "--locks"])
            .await
            .out
            .contains("first")
    );
    cluster.nodes[0].pause();
    is_renewed_by(&client, "k", TTL).await;
    assert_eq!(first.check(), Ok(()));
    cluster.nodes[0].resume();
    assert!(
        client
            .try_lock("k", "second", HOUR)
            .await
            .expect("read")
            .is_none()
    );

    let fence = first.fence();
    let (second, released) = tokio::join!(client.lock("k", "second", HOUR), first.release());
    let second = second.expect("released");
    assert!(released == Ok(true) && second.fence() > fence);
    drop(second);
    is_gone(&client, "k").await;

    let third = client.try_lock("k", "third", TTL).await.expect("read");
    let third = third.expect("free");
    client.put("k", &7).await.expect("written");
    assert_eq!(timeout(GENEROUS, third.lost()).await, Ok(Lost::Taken));
    assert_eq!(third.time_left(), Duration::ZERO);
    assert_eq!(third.release().await, Ok(false));
    assert_eq!(entry(&client, "k").await.expect("kept").value, 7);
}

#[tokio::test]
async fn a_holder_that_is_cut_off_knows_it_before_the_next_one_begins() {
    let cluster = Cluster::start(1).await;
    let proxy = CuttableProxy::to(cluster.nodes[0].port).await;
    let cut_off = Client::new([format!("127.0.0.1:{}", proxy.port)]).expect("a client");
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let first = cut_off.lock("k", "first", TTL).await.expect("free");
    proxy.cut();
    let second = timeout(GENEROUS, client.lock("k", "second", HOUR)).await;
    let second = second.expect("in time").expect("expired");
    assert!(matches!(first.check(), Err(Lost::NotRenewed(_))));
    assert!(first.time_left().is_zero() && second.fence() > first.fence());
    proxy.restore();
    assert!(matches!(first.lost().await, Lost::NotRenewed(_)));
    assert_eq!(first.release().await, Ok(false));
    assert_eq!(second.release().await, Ok(true));
}

#[tokio::test]
async fn a_registration_wakes_no_watcher_and_heals_after_an_outage() {
    let cluster = Cluster::start(1).await;
    let proxy = CuttableProxy::to(cluster.nodes[0].port).await;
    let service = Client::new([format!("127.0.0.1:{}", proxy.port)]).expect("a client");
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let mut watch = client.watch_prefix("").await.expect("a watch");
    let registration = service.register("k", "here", TTL).await.expect("written");
    assert_eq!(change(&mut watch).await, "put k");
    is_renewed_by(&client, "k", Duration::ZERO).await;
    proxy.cut();
    assert_eq!(change(&mut watch).await, "delete k");
    assert!(registration.error().is_some_and(|e| e.is_temporary()));
    proxy.restore();
    assert_eq!(change(&mut watch).await, "put k");

    // a successor is left alone
    client.put("k", "there").await.expect("written");
    eventually("the next heartbeat", GENEROUS, async || {
        let code = registration.error().and_then(|error| error.code());
        same("the error", &code, &Some(ErrorCode::PreconditionFailed))
    })
    .await;
    registration.deregister().await.expect("nothing to delete");
    assert_eq!(entry(&client, "k").await.expect("kept").value, "there");
    drop(client.register("k", "again", HOUR).await.expect("written"));
    is_gone(&client, "k").await;
}

/// The fencing token that the example prints.
async fn leads(worker: &mut Child) -> u64 {
    let mut lines = BufReader::new(worker.stdout.as_mut().expect("piped")).lines();
    let line = timeout(GENEROUS, lines.next_line()).await.expect("in time");
    let line = line.expect("readable").expect("a line");
    line.trim_start_matches("leading with ")
        .parse()
        .expect("a number")
}

#[tokio::test]
async fn the_leader_of_the_first_page_vanishes_with_its_process() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let start = |name: &str| {
        let mut command = process::async_command(example("leader"));
        let command = command.arg(name).args(endpoints(&cluster));
        command
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts")
    };
    let mut first = start("a");
    let fence = leads(&mut first).await;
    let mut second = start("b");
    assert!(entry(&client, "workers/a").await.is_some());
    first.kill().await.expect("killed");
    assert!(leads(&mut second).await > fence);
    is_gone(&client, "workers/a").await;
    assert!(entry(&client, "workers/b").await.is_some());
}
