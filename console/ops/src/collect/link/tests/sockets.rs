//! The driver with real sockets, against fake nodes whose feed and REST can be turned off.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures_util::{SinkExt, StreamExt};
use ringmaster_shared::{
    api::{
        admin::EventsResponse, figures::FiguresResponse, history::HistoryResponse,
        ring::ClusterResponse,
    },
    event::{Event, EventCode, Severity},
    feed::{Frame, FrameBody, Snapshot},
    id::NodeId,
    load_history::{HintHistory, STEP_S},
    member::Lifecycle,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::JoinSet,
    time::{interval, timeout},
};
use tokio_tungstenite::tungstenite::Message;

use crate::{
    cluster::{LinkState, LinkView, Report},
    collect::link::driver::{self, LinkHandle, Update},
    fixture,
};

/// Only ends a broken test.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mode {
    feed: bool,
    /// The feed is open but silent.
    mute: bool,
    rest: bool,
    /// It sees only itself.
    standby: bool,
    /// Each generation reports the same number of events.
    generation: u64,
    cluster: &'static str,
}

const EVENTS_PER_GENERATION: u64 = 3;

const ALL: Mode = Mode {
    feed: true,
    mute: false,
    rest: true,
    standby: false,
    generation: 1,
    cluster: fixture::CLUSTER,
};
const NOTHING: Mode = Mode {
    feed: false,
    rest: false,
    ..ALL
};
const STANDBY: Mode = Mode {
    standby: true,
    ..ALL
};

/// A node that answers according to its mode.
struct FakeNode {
    address: String,
    mode: Arc<Mutex<Mode>>,
    _server: JoinSet<()>,
}

impl FakeNode {
    async fn start(mode: Mode) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let mode = Arc::new(Mutex::new(mode));
        let mut server = JoinSet::new();
        server.spawn(serve(listener, address.clone(), mode.clone()));
        Self {
            address,
            mode,
            _server: server,
        }
    }

    fn set(&self, mode: Mode) {
        *self.mode.lock().unwrap_or_else(PoisonError::into_inner) = mode;
    }
}

fn read(mode: &Mutex<Mode>) -> Mode {
    *mode.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn serve(listener: TcpListener, address: String, mode: Arc<Mutex<Mode>>) {
    let mut clients = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        clients.spawn(client(stream, address.clone(), mode.clone()));
    }
}

async fn client(mut stream: TcpStream, address: String, mode: Arc<Mutex<Mode>>) {
    let mut head = vec![0; 4096];
    let head = loop {
        let Ok(n) = stream.peek(&mut head).await else {
            return;
        };
        let text = String::from_utf8_lossy(&head[..n]).into_owned();
        if n == 0 || text.contains("\r\n\r\n") {
            break text;
        }
        tokio::task::yield_now().await;
    };
    if head.to_lowercase().contains("upgrade: websocket") {
        if read(&mode).feed {
            feed(stream, address, mode).await;
        }
    } else if read(&mode).rest {
        let mut taken = vec![0; head.len()];
        if stream.read_exact(&mut taken).await.is_ok() {
            let path = head.split(' ').nth(1).unwrap_or_default();
            let body = body(path, &address, read(&mode));
            let answer = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
                 Connection: close\r\n\r\n{body}",
                body.len()
            );
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    }
}

/// One member only: this node, at its real address, so that nothing else is learned.
fn picture(address: &str, mode: Mode) -> ClusterResponse {
    let known = fixture::healthy().cluster;
    let mut members = known.members.expect("known").value;
    let mut status = known.status.expect("known").value;
    let current = members.current_node.clone();
    members.cluster_members.retain(|id, _| id == &current);
    for member in members.cluster_members.values_mut() {
        address.clone_into(&mut member.address);
    }
    address.clone_into(&mut status.node.address);
    status.node.generation = mode.generation;
    mode.cluster.clone_into(&mut status.cluster.cluster_id);
    if mode.standby {
        status.node.lifecycle = Lifecycle::Standby;
        status.gossip = None;
    }
    ClusterResponse {
        status,
        members,
        ring: known.ring.expect("known").value,
    }
}

fn body(path: &str, address: &str, mode: Mode) -> String {
    let picture = picture(address, mode);
    let body = match path.split('?').next().unwrap_or_default() {
        "/api/v1/cluster" => serde_json::to_string(&picture),
        "/api/v1/status" => serde_json::to_string(&picture.status),
        "/api/v1/ring" => serde_json::to_string(&picture.ring),
        "/api/v1/observations" => {
            let known = fixture::healthy().cluster.observations;
            serde_json::to_string(&known.expect("known").value)
        }
        "/api/v1/history" => serde_json::to_string(&HistoryResponse {
            node_id: picture.status.node.id.clone(),
            timestamp: 0,
            since: jiff::Timestamp::UNIX_EPOCH,
            step_seconds: STEP_S,
            samples: vec![],
            seconds: None,
            hints_by_target: HintHistory::default(),
        }),
        "/api/v1/figures" => serde_json::to_string(&FiguresResponse {
            current_node: picture.status.node.id.clone(),
            keys: Some(7),
            members: [].into(),
        }),
        "/api/v1/events" => serde_json::to_string(&events(path, &picture, mode)),
        other => panic!("the console asked for {other}"),
    };
    body.expect("serializes")
}

/// The events after `since`; numbers start at one in each generation.
fn events(path: &str, picture: &ClusterResponse, mode: Mode) -> EventsResponse {
    let since = path.split("since=").nth(1).unwrap_or_default();
    let since = since.split('&').next().unwrap_or_default();
    let since: u64 = since.parse().expect("a number");
    let event = |seq| Event {
        seq,
        message: format!("{seq} of generation {}", mode.generation),
        ..fixture::event(1, EventCode::NodeStarted, Severity::Info, "node-1", "")
    };
    EventsResponse {
        current_node: picture.members.current_node.clone(),
        events: (since + 1..=EVENTS_PER_GENERATION).map(event).collect(),
        next: EVENTS_PER_GENERATION,
        truncated: false,
    }
}

async fn feed(stream: TcpStream, address: String, mode: Arc<Mutex<Mode>>) {
    let Ok(mut socket) = tokio_tungstenite::accept_async(stream).await else {
        return;
    };
    let ClusterResponse {
        status,
        members,
        ring,
    } = picture(&address, read(&mode));
    let snapshot = Snapshot {
        status,
        members,
        ring,
        events: vec![],
    };
    let mut body = FrameBody::Snapshot(Box::new(snapshot));
    let mut beats = interval(Duration::from_millis(200));
    let mut seq = 0;
    while read(&mode).feed {
        tokio::select! {
            _ = beats.tick() => {}
            // Reading answers pings and detects a closed connection.
            message = socket.next() => match message {
                Some(Ok(_)) => continue,
                Some(Err(_)) | None => return,
            },
        }
        if read(&mode).mute {
            continue;
        }
        seq += 1;
        let node_id = NodeId::new("node-1").expect("valid");
        let next = FrameBody::Heartbeat { node_id };
        let frame = Frame {
            seq,
            time: jiff::Timestamp::now(),
            body: std::mem::replace(&mut body, next),
        };
        let text = serde_json::to_string(&frame).expect("serializes");
        if socket.send(Message::text(text)).await.is_err() {
            return;
        }
    }
}

/// The console's side of the link.
struct Console {
    messages: mpsc::Receiver<Update>,
    view: LinkView,
    states: Vec<LinkState>,
    snapshots: usize,
    pictures: usize,
    /// Lifecycles of the nodes whose snapshots or polls it received.
    shown: Vec<Lifecycle>,
    events: Vec<String>,
    /// Answers of nodes, and their number when each history arrived.
    reports: usize,
    reports_before_history: Vec<usize>,
    /// The key count of each report of figures.
    keys: Vec<Option<u64>>,
    link: LinkHandle,
}

impl Console {
    fn start(endpoints: &[String]) -> Self {
        let (sender, messages) = mpsc::channel(64);
        let client = crate::fixture::client(endpoints);
        let link = driver::spawn(&client, Instant::now(), sender);
        Self {
            messages,
            view: LinkView::default(),
            states: vec![],
            snapshots: 0,
            pictures: 0,
            shown: vec![],
            events: vec![],
            reports: 0,
            reports_before_history: vec![],
            keys: vec![],
            link,
        }
    }

    async fn until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        let wait = async {
            while !done(self) {
                match self.messages.recv().await.expect("the link runs") {
                    Update::Link(view) => {
                        if self.states.last() != Some(&view.state) {
                            self.states.push(view.state);
                        }
                        self.view = *view;
                    }
                    Update::Report(Report::ClusterState { picture, .. }) => {
                        self.pictures += 1;
                        self.shown.push(picture.status.node.lifecycle);
                    }
                    Update::Report(Report::Frame(frame)) => {
                        if let FrameBody::Snapshot(snapshot) = frame.body {
                            self.snapshots += 1;
                            self.shown.push(snapshot.status.node.lifecycle);
                        }
                    }
                    Update::Report(Report::Events(events)) => {
                        self.events.extend(events.into_iter().map(|e| e.message));
                    }
                    Update::Report(Report::Node(_)) => self.reports += 1,
                    Update::Report(Report::History(_)) => {
                        self.reports_before_history.push(self.reports);
                    }
                    Update::Report(Report::Figures { figures, .. }) => self.keys.push(figures.keys),
                    Update::Report(_) => {}
                }
            }
        };
        let ended = timeout(PATIENCE, wait).await;
        assert!(ended.is_ok(), "never {what}; states {:?}", self.states);
    }

    async fn until_state(&mut self, state: LinkState) {
        self.until(state.label(), |t| t.view.state == state).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn walks_through_all_three_states_and_back() {
    let node = FakeNode::start(ALL).await;
    let mut console = Console::start(std::slice::from_ref(&node.address));
    console.until_state(LinkState::Connected).await;
    console.until("a snapshot", |t| t.snapshots == 1).await;
    assert!(
        !console.states.contains(&LinkState::Fallback),
        "a healthy start is no fallback: {:?}",
        console.states
    );

    node.set(Mode { feed: false, ..ALL });
    console.until_state(LinkState::Fallback).await;
    let polled = console.pictures;
    console
        .until("polled twice more", |t| t.pictures >= polled + 2)
        .await;
    assert_eq!(
        console.view.state,
        LinkState::Fallback,
        "stays while REST answers"
    );
    assert!(console.view.attempt > 0, "the feed is being tried");

    node.set(NOTHING);
    console.until_state(LinkState::Disconnected).await;
    let error = console.view.endpoints[0].last_error.clone();
    assert!(error.is_some(), "it says why");

    node.set(ALL);
    console.until_state(LinkState::Connected).await;
    console.until("a new snapshot", |t| t.snapshots == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moves_to_another_endpoint_when_one_is_lost() {
    let (a, b) = (FakeNode::start(ALL).await, FakeNode::start(ALL).await);
    let mut console = Console::start(&[a.address.clone(), b.address.clone()]);
    console.until_state(LinkState::Connected).await;
    assert_eq!(console.view.endpoint.as_ref(), Some(&a.address));
    a.set(NOTHING);
    let second = b.address.clone();
    console
        .until("on the other", |t| {
            t.view.state == LinkState::Connected && t.view.endpoint.as_ref() == Some(&second)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feed_that_is_open_but_silent_is_not_called_connected() {
    let node = FakeNode::start(ALL).await;
    let mut console = Console::start(std::slice::from_ref(&node.address));
    console.until_state(LinkState::Connected).await;
    node.set(Mode { mute: true, ..ALL });
    console.until_state(LinkState::Fallback).await;
    node.set(ALL);
    console.until_state(LinkState::Connected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_in_standby_is_used_only_while_no_other_delivers() {
    let (standby, serves) = (FakeNode::start(STANDBY).await, FakeNode::start(ALL).await);
    let all = [standby.address.clone(), serves.address.clone()];
    let mut console = Console::start(&all);
    console.until_state(LinkState::Connected).await;
    assert_eq!(console.view.endpoint.as_ref(), Some(&serves.address));
    console.until("its snapshot", |t| !t.shown.is_empty()).await;
    assert_eq!(console.shown, [Lifecycle::Serving]);

    serves.set(NOTHING);
    let first = standby.address.clone();
    console
        .until("on the one in standby", |t| {
            t.view.state == LinkState::Connected
                && t.view.endpoint.as_ref() == Some(&first)
                && t.shown.contains(&Lifecycle::Standby)
        })
        .await;
    serves.set(ALL);
    let second = serves.address.clone();
    console
        .until("back on the other", |t| {
            t.view.endpoint.as_ref() == Some(&second) && t.shown.last() == Some(&Lifecycle::Serving)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn polls_skip_a_node_in_standby_too() {
    let without_feed = |mode| Mode {
        feed: false,
        ..mode
    };
    let standby = FakeNode::start(without_feed(STANDBY)).await;
    let serves = FakeNode::start(without_feed(ALL)).await;
    let mut console = Console::start(&[standby.address.clone(), serves.address.clone()]);
    console.until("three polls", |t| t.pictures >= 3).await;
    assert_eq!(console.view.state, LinkState::Fallback);
    assert!(
        !console.shown.contains(&Lifecycle::Standby),
        "{:?}",
        console.shown
    );
    serves.set(NOTHING);
    console
        .until("the one in standby", |t| {
            t.shown.last() == Some(&Lifecycle::Standby)
        })
        .await;
}

/// The last event number is the same in each generation, so it does not identify the generation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_events_of_every_generation_arrive() {
    let node = FakeNode::start(ALL).await;
    let mut console = Console::start(std::slice::from_ref(&node.address));
    for generation in 1..=3 {
        node.set(Mode { generation, ..ALL });
        let last = format!("{EVENTS_PER_GENERATION} of generation {generation}");
        console.until(&last, |t| t.events.contains(&last)).await;
    }
    assert_eq!(
        console.events.len() as u64,
        3 * EVENTS_PER_GENERATION,
        "{:?}",
        console.events
    );
}

/// The console drops the history of a node that it does not know yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_history_of_a_node_follows_its_first_answer() {
    let node = FakeNode::start(ALL).await;
    let mut console = Console::start(std::slice::from_ref(&node.address));
    console
        .until("three answers and a history", |t| {
            t.reports >= 3 && !t.reports_before_history.is_empty()
        })
        .await;
    let before = console.reports_before_history.as_slice();
    let is_once = matches!(before, [reports] if *reports > 0);
    assert!(is_once, "once, after an answer: {before:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keeps_asking_the_connected_node_for_the_figures() {
    let node = FakeNode::start(ALL).await;
    let mut console = Console::start(std::slice::from_ref(&node.address));
    console.until("two reports", |t| t.keys.len() == 2).await;
    assert_eq!(console.keys, [Some(7); 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_delivers_nothing_until_it_is_accepted() {
    const OTHER: &str = "7d1f0a52-5b1e-4c0f-8a3d-91e2b6c4f222";
    let (own, other) = (FakeNode::start(ALL).await, FakeNode::start(NOTHING).await);
    let mut console = Console::start(&[own.address.clone(), other.address.clone()]);
    console.until_state(LinkState::Connected).await;
    other.set(Mode {
        cluster: OTHER,
        generation: 2,
        ..ALL
    });
    own.set(NOTHING);
    let is_refused = |t: &Console| {
        let mut endpoints = t.view.endpoints.iter();
        t.view.state == LinkState::Disconnected
            && t.view.cluster_ids.others.contains_key(&other.address)
            && endpoints.all(|endpoint| endpoint.ws == crate::cluster::link::Way::Down)
    };
    console.until("without its cluster", is_refused).await;
    let has_its_events = |t: &Console| t.events.iter().any(|e| e.ends_with("generation 2"));
    assert!(!has_its_events(&console), "{:?}", console.events);
    assert_eq!(console.view.endpoint.as_ref(), Some(&own.address));

    console.link.accept_cluster(OTHER.to_owned());
    console.until_state(LinkState::Connected).await;
    assert_eq!(console.view.endpoint.as_ref(), Some(&other.address));
    assert_eq!(console.view.cluster_ids.own.as_deref(), Some(OTHER));
    console.until("its events", has_its_events).await;
}
