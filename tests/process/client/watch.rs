//! Watches, live maps and blocking reads.

use std::{collections::BTreeMap, process::Stdio, time::Instant};

use ringmaster_client::{Client, Event, Watch};
use test_support::{
    cluster::Cluster,
    command::{LONG, endpoints},
    process,
    wait::{GENEROUS, eventually, same},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::oneshot,
    time::timeout,
};

use super::example;

type State = BTreeMap<String, u64>;

/// Applies events as the documentation says, and checks that no number decreases.
struct Watcher {
    watch: Watch,
    state: State,
    highest: State,
    id: Option<String>,
    /// Heartbeats would keep a wait for a missed change from timing out.
    deadline: Instant,
}

impl Watcher {
    fn new(watch: Watch) -> Self {
        Self {
            watch,
            state: State::new(),
            highest: State::new(),
            id: None,
            deadline: Instant::now() + LONG,
        }
    }

    async fn synced(&mut self) -> &State {
        loop {
            assert!(Instant::now() < self.deadline, "{:?}", self.state);
            let event = timeout(GENEROUS, self.watch.next())
                .await
                .expect("an event");
            match event.expect("no end").expect("no error") {
                Event::Reset => self.state.clear(),
                Event::Put(put) => {
                    let number = put.entry().expect("a number").value;
                    let before = self.highest.insert(put.key.clone(), number);
                    assert!(before <= Some(number), "{put:?} after {before:?}");
                    self.state.insert(put.key, number);
                }
                Event::Delete { key } => drop(self.state.remove(&key)),
                Event::Synced { id, .. } => {
                    self.id = id;
                    return &self.state;
                }
                _ => {}
            }
        }
    }
}

#[tokio::test]
async fn a_watch_and_a_map_miss_nothing_and_never_go_back_while_their_nodes_are_killed() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let writer = Client::new(&all[2..]).expect("a client");
    for key in ["w/0", "w/1", "w/count", "x"] {
        writer.put(key, &0).await.expect("written");
    }
    let client = || Client::new(&all).expect("a client");
    let mut watcher = Watcher::new(client().watch_prefix("w/").await.expect("connected"));
    let mut map = client().live_map::<u64>("w/").await.expect("loaded");
    assert!(watcher.synced().await.keys().eq(["w/0", "w/1", "w/count"]));
    let (stop, mut stopped) = oneshot::channel();
    let counting = tokio::spawn({
        let writer = writer.clone();
        async move {
            for count in (1_u64..).take_while(|_| stopped.try_recv().is_err()) {
                // an unknown outcome is superseded by the next number
                let _ = writer.put("w/count", &count).await;
            }
        }
    });
    let mut mapped = 0;
    for victim in 0..2 {
        let count = watcher.highest["w/count"];
        while watcher.synced().await["w/count"] < count + 5 {}
        cluster.nodes[victim].kill9();
        let (deleted, created) = (format!("w/{victim}"), format!("w/new/{victim}"));
        writer.delete(&deleted).await.expect("deleted");
        writer.put(&created, &1).await.expect("written");
        while !watcher.synced().await.contains_key(&created) {}
        while watcher.state.contains_key(&deleted) {
            watcher.synced().await;
        }
        loop {
            let changed = timeout(GENEROUS, map.changed()).await.expect("a change");
            let snapshot = changed.expect("no error");
            let count = *snapshot.get("w/count").expect("a whole state");
            assert!(std::mem::replace(&mut mapped, count) <= count);
            if snapshot.get(&created).is_some() && snapshot.get(&deleted).is_none() {
                break;
            }
        }
        cluster.nodes[victim].start(&[]);
        cluster.agree().await;
    }
    stop.send(()).expect("it counts");
    counting.await.expect("it ends");
    writer.delete("w/new/0").await.expect("deleted");
    eventually("both have what reads return", GENEROUS, async || {
        let count = writer.get::<u64>("w/count").await?.map_or(0, |e| e.value);
        let stored = State::from([("w/count".into(), count), ("w/new/1".into(), 1)]);
        let snapshot = map.snapshot();
        let mapped = snapshot.iter().map(|(key, n)| (key.to_owned(), *n));
        same("the map", &mapped.collect(), &stored)
    })
    .await;
    let last = map.snapshot();
    while !watcher
        .synced()
        .await
        .iter()
        .map(|(k, n)| (k.as_str(), n))
        .eq(last.iter())
    {}
}

#[tokio::test]
async fn the_options_of_a_watch_reach_the_node() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let key = "a b&c";
    client.put(key, &1).await.expect("written");
    let mut listing = Watcher::new(client.watch_key(key).once().await.expect("connected"));
    assert_eq!(listing.synced().await[key], 1);
    assert_eq!(listing.watch.next().await, None);

    let id = listing.id.expect("an ID");
    let mut resumed = Watcher::new(client.watch_key(key).resume(&id).await.expect("connected"));
    assert!(resumed.synced().await.is_empty());

    let names = client.watch_prefix("a ").initial(false).values(false);
    let mut names = Watcher::new(names.await.expect("connected"));
    assert!(names.synced().await.is_empty());
    let context = client.put_bytes(key, [0, 255]).await.expect("written");
    for (mut watch, bytes) in [(resumed.watch, Some(vec![0, 255])), (names.watch, None)] {
        let put = loop {
            if let Event::Put(put) = watch.next().await.expect("no end").expect("no error") {
                break put;
            }
        };
        assert_eq!((put.key.as_str(), &put.context), (key, &context));
        assert_eq!(put.bytes().ok().map(|entry| entry.value), bytes);
    }
    let refused = client.watch_key("").await.expect_err("no key");
    assert_eq!(refused.status(), Some(400));
}

#[tokio::test]
async fn a_blocking_read_waits_for_a_value_a_change_and_a_delete() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let mut known = None;
    for value in [Some(1), Some(2), None] {
        let write = async {
            cluster.api(0).counts_watchers(1).await;
            let write = value.map_or(client.delete("k"), |value| client.put("k", &value));
            write.await.expect("written");
        };
        let (read, ()) = tokio::join!(client.wait_for_change::<u8>("k", known.as_ref()), write);
        let (read, context) = read.expect("read").map(|e| (e.value, e.context)).unzip();
        assert_eq!(read, value);
        known = context;
    }
}

#[tokio::test]
async fn the_live_map_of_the_first_page_prints_each_state() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let mut command = process::async_command(example("config"));
    command.args(client.endpoints()).stdout(Stdio::piped());
    let mut process = command.kill_on_drop(true).spawn().expect("it starts");
    let mut lines = BufReader::new(process.stdout.take().expect("piped")).lines();
    let mut next = async || {
        let line = timeout(GENEROUS, lines.next_line()).await.expect("in time");
        line.expect("readable").expect("a line")
    };
    assert_eq!(next().await, "[]");
    client.put("config/workers", &4).await.expect("written");
    assert_eq!(next().await, r#"[("config/workers", 4)]"#);
}
