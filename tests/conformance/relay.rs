//! An HTTP relay in front of each node. It records every request, and a rule decides what happens to it.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually, holds};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream, tcp::OwnedWriteHalf},
    sync::watch,
    task::JoinSet,
    time::sleep,
};

/// The `request_id` of every error that a relay makes up.
pub const REQUEST_ID: &str = "from-the-relay";

/// In the text of a stream, half a second passes at this character.
const PAUSE: char = '\u{c}';

#[derive(Debug, Clone)]
pub struct Request {
    pub node: usize,
    pub connection: usize,
    pub head: String,
    pub body: Vec<u8>,
}

impl Request {
    pub fn is_write(&self) -> bool {
        self.head.starts_with("PUT ") || self.head.starts_with("DELETE ") || self.is_post_form()
    }

    /// A conditional write in the form that no proxy repeats.
    pub fn is_post_form(&self) -> bool {
        matches!(self.action(), Some("put" | "delete"))
    }

    /// What follows the key in the path of a POST.
    fn action(&self) -> Option<&str> {
        let rest = self.head.strip_prefix("POST /api/v1/data/")?;
        Some(rest.split([' ', '?']).next()?.split_once('/')?.1)
    }

    pub fn is_read(&self) -> bool {
        self.head.starts_with("GET /api/v1/data/")
    }

    pub fn is_renewal(&self) -> bool {
        self.action() == Some("renew")
    }

    pub fn is_batch(&self) -> bool {
        self.head.starts_with("POST /api/v1/batch/")
    }

    pub fn is_delete(&self) -> bool {
        self.head.starts_with("DELETE ") || self.action() == Some("delete")
    }

    pub fn is_watch(&self) -> bool {
        self.head.starts_with("GET /api/v1/watch")
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.head, name)
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = head.lines().filter_map(|line| line.split_once(": "));
    let field = fields.find(|(field, _)| field.eq_ignore_ascii_case(name));
    field.map(|(_, value)| value)
}

#[derive(Debug, Clone)]
pub enum Action {
    Pass,
    /// Responds without the node.
    Respond(String),
    /// The node gets the request, and the client this response.
    Replace(String),
    /// The node gets the request, and the client's connection is closed.
    DropResponse,
    /// The body of the node's response takes so long, without any silence.
    Trickle(Duration),
    /// The node gets the request twice, as from a library that retries.
    Repeat,
    /// As nginx whose node dies before it responds: a POST gets 502, and any other request the response to a retry.
    FailOver,
    /// No response, and the node gets nothing.
    Silence,
    /// The node gets the request, and the client no response.
    Swallow,
    /// Passes after this time.
    Delay(Duration),
    /// Passes once the gate is open, as at a paused node.
    Hold(watch::Receiver<bool>),
    /// Passes a watch without its `reset` events.
    DropResets,
    /// Responds to a watch with this text, in chunks of one byte.
    Stream(String, Then),
}

/// What follows the text of a stream.
#[derive(Debug, Clone, Copy)]
pub enum Then {
    Close,
    Silence,
    StayStale,
}

/// `headers` end with a line break.
pub fn response(status: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} Relay\r\n{headers}Content-Length: {length}\r\n\r\n{body}")
}

/// The error of a node, with a `details.outcome` unless that is empty.
pub fn error(status: u16, code: &str, outcome: &str) -> String {
    let details = match outcome {
        "" => json!({}),
        _ => json!({"outcome": outcome}),
    };
    let body =
        json!({"error": "made up", "code": code, "details": details, "request_id": REQUEST_ID});
    response(status, "", &body.to_string())
}

/// The text of a watch with these events. Each `null` is a pause of half a second.
pub fn lines(events: &Value) -> String {
    let events = events.as_array().expect("a list").iter();
    let line = |event: &Value| match event {
        Value::Null => PAUSE.to_string(),
        _ => event.to_string() + "\n",
    };
    events.map(line).collect()
}

type Rule = Box<dyn FnMut(&mut Request) -> Action + Send>;

struct State {
    rule: Rule,
    /// Decides about the requests that `rule` passes.
    background: Rule,
    requests: Vec<Request>,
    connections: usize,
    /// The node of each connection.
    open: HashMap<usize, usize>,
    most_open: usize,
}

impl State {
    fn decide(&mut self, request: &mut Request) -> Action {
        self.requests.push(request.clone());
        match (self.rule)(request) {
            Action::Pass => (self.background)(request),
            action => action,
        }
    }
}

#[derive(Clone)]
struct Shared {
    state: Arc<Mutex<State>>,
    disconnect: watch::Sender<()>,
}

pub struct Relays {
    pub endpoints: Vec<String>,
    nodes: Vec<String>,
    shared: Shared,
    _listeners: JoinSet<()>,
}

impl Relays {
    pub async fn start(nodes: &[String]) -> Self {
        let shared = Shared {
            state: Arc::new(Mutex::new(State {
                rule: Box::new(|_| Action::Pass),
                background: Box::new(|_| Action::Pass),
                requests: Vec::new(),
                connections: 0,
                open: HashMap::new(),
                most_open: 0,
            })),
            disconnect: watch::Sender::new(()),
        };
        let (mut endpoints, mut listeners) = (Vec::new(), JoinSet::new());
        for (node, address) in nodes.iter().enumerate() {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            endpoints.push(listener.local_addr().expect("bound").to_string());
            listeners.spawn(shared.clone().accept(listener, node, address.clone()));
        }
        Self {
            endpoints,
            nodes: nodes.to_vec(),
            shared,
            _listeners: listeners,
        }
    }

    /// Replaces the rule, and forgets the requests so far.
    pub fn rule(&self, rule: impl FnMut(&mut Request) -> Action + Send + 'static) {
        let mut state = self.shared.state();
        (state.rule, state.requests) = (Box::new(rule), Vec::new());
    }

    /// A second rule, for the requests that the first one passes. It stays when the first one is replaced.
    pub fn background(&self, rule: impl FnMut(&mut Request) -> Action + Send + 'static) {
        self.shared.state().background = Box::new(rule);
    }

    /// Treats the next requests of one kind so, in this order, and passes all others.
    pub fn script(&self, kind: fn(&Request) -> bool, actions: impl Into<Vec<Action>>) {
        let mut actions = actions.into().into_iter();
        self.rule(move |request| {
            let action = kind(request).then(|| actions.next());
            action.flatten().unwrap_or(Action::Pass)
        });
    }

    /// Treats all requests of one kind so, and passes all others.
    pub fn always(&self, kind: fn(&Request) -> bool, action: Action) {
        self.rule(move |request| {
            if kind(request) {
                action.clone()
            } else {
                Action::Pass
            }
        });
    }

    pub fn seen(&self, kind: fn(&Request) -> bool) -> Vec<Request> {
        let state = self.shared.state();
        state.requests.iter().filter(|r| kind(r)).cloned().collect()
    }

    /// Waits for at least so many requests of one kind.
    pub async fn sees(&self, count: usize, kind: fn(&Request) -> bool) -> Vec<Request> {
        eventually("the relay sees requests", GENEROUS, async || {
            let seen = self.seen(kind);
            holds(seen.len() >= count, format!("{} of {count}", seen.len())).map(|()| seen)
        })
        .await
    }

    /// Waits until the connection of a request is closed.
    pub async fn sees_closed(&self, request: &Request) {
        eventually("the connection is closed", GENEROUS, async || {
            let is_open = self.shared.state().open.contains_key(&request.connection);
            holds(!is_open, "it is open")
        })
        .await;
    }

    /// The most connections that one relay has had at once.
    pub fn most_connections(&self) -> usize {
        self.shared.state().most_open
    }

    /// Gives a request to its node late, and returns the head of the response.
    pub async fn deliver(&self, request: &Request) -> io::Result<String> {
        let mut node = BufReader::new(TcpStream::connect(&self.nodes[request.node]).await?);
        node.write_all(&[request.head.as_bytes(), &request.body].concat())
            .await?;
        Ok(read_message(&mut node).await?.0)
    }

    /// Begins to close all connections.
    pub fn disconnect(&self) {
        self.shared.disconnect.send_replace(());
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    async fn accept(self, listener: TcpListener, node: usize, address: String) {
        let mut connections = JoinSet::new();
        loop {
            let (client, _) = listener.accept().await.expect("a connection");
            while connections.try_join_next().is_some() {}
            let (shared, address) = (self.clone(), address.clone());
            let mut disconnect = self.disconnect.subscribe();
            let mut state = self.state();
            state.connections += 1;
            let connection = state.connections;
            state.open.insert(connection, node);
            let open = state.open.values().filter(|of| **of == node).count();
            state.most_open = state.most_open.max(open);
            connections.spawn(async move {
                tokio::select! {
                    _ = shared.serve(client, node, connection, &address) => {}
                    _ = disconnect.changed() => {}
                }
                shared.state().open.remove(&connection);
            });
        }
    }

    async fn serve(
        &self,
        client: TcpStream,
        node: usize,
        connection: usize,
        address: &str,
    ) -> io::Result<()> {
        client.set_nodelay(true)?;
        let (input, mut output) = client.into_split();
        let mut input = BufReader::new(input);
        loop {
            let (head, body) = read_message(&mut input).await?;
            let mut request = Request {
                node,
                connection,
                head,
                body,
            };
            let action = self.state().decide(&mut request);
            // Only the end of the connection can arrive before the response, because no client pipelines.
            tokio::select! {
                biased;
                done = carry_out(action, &request, address, &mut output) => done?,
                _ = input.fill_buf() => return Ok(()),
            }
        }
    }
}

/// The head, and a body of a declared length.
async fn read_message(from: &mut (impl AsyncBufReadExt + Unpin)) -> io::Result<(String, Vec<u8>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if from.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = header(&head, "content-length").and_then(|length| length.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    from.read_exact(&mut body).await?;
    Ok((head, body))
}

/// An error closes the client's connection.
async fn carry_out(
    mut action: Action,
    request: &Request,
    address: &str,
    client: &mut OwnedWriteHalf,
) -> io::Result<()> {
    match action {
        Action::Respond(response) => return client.write_all(response.as_bytes()).await,
        Action::Silence => return std::future::pending().await,
        Action::Stream(text, then) => return stream(&text, then, client).await,
        Action::Delay(time) => sleep(time).await,
        Action::Hold(ref mut gate) => drop(gate.wait_for(|is_open| *is_open).await),
        _ => {}
    }
    let Ok(node) = TcpStream::connect(address).await else {
        // the client is connected already, so a closed connection would make the outcome unknown
        let refusal = error(503, "NOT_SERVING", "");
        return client.write_all(refusal.as_bytes()).await;
    };
    let mut node = BufReader::new(node);
    let message = [request.head.as_bytes(), &request.body].concat();
    let (head, body) = loop {
        node.write_all(&message).await?;
        let (head, body) = read_message(&mut node).await?;
        // only a rule refuses a request, and not the load of other cases
        if !head.starts_with("HTTP/1.1 429") {
            break (head, body);
        }
        sleep(Duration::from_millis(50)).await;
        node = BufReader::new(TcpStream::connect(address).await?);
    };
    match &action {
        Action::Replace(response) => return client.write_all(response.as_bytes()).await,
        Action::DropResponse => return Err(io::ErrorKind::ConnectionAborted.into()),
        Action::Swallow => return std::future::pending().await,
        Action::Trickle(time) => {
            client.write_all(head.as_bytes()).await?;
            for byte in &body {
                sleep(*time / body.len() as u32).await;
                client.write_u8(*byte).await?;
            }
            return Ok(());
        }
        Action::FailOver if request.head.starts_with("POST ") => {
            let page = response(502, "", "<h1>Bad Gateway</h1>");
            return client.write_all(page.as_bytes()).await;
        }
        Action::FailOver => {
            node.write_all(&message).await?;
            let (head, body) = read_message(&mut node).await?;
            return client.write_all(&[head.as_bytes(), &body].concat()).await;
        }
        Action::Repeat => {
            // the backoff of that library
            sleep(Duration::from_millis(100)).await;
            node.write_all(&message).await?;
            read_message(&mut node).await?;
        }
        _ => {}
    }
    client.write_all(&[head.as_bytes(), &body].concat()).await?;
    while header(&head, "transfer-encoding").is_some() {
        let mut line = String::new();
        if node.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if matches!(action, Action::DropResets) {
            // clients skip an unknown type, and the chunk keeps its length
            line = line.replace(r#""reset""#, r#""other""#);
        }
        client.write_all(line.as_bytes()).await?;
        if line == "0\r\n" {
            return client.write_all(b"\r\n").await;
        }
    }
    Ok(())
}

async fn stream(text: &str, then: Then, client: &mut OwnedWriteHalf) -> io::Result<()> {
    let chunks = |text: &str| -> Vec<u8> {
        let chunk = |byte| [b'1', b'\r', b'\n', byte, b'\r', b'\n'];
        text.bytes().flat_map(chunk).collect()
    };
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\nTransfer-Encoding: chunked\r\n\r\n";
    client.write_all(head.as_bytes()).await?;
    for (number, part) in text.split(PAUSE).enumerate() {
        if number > 0 {
            sleep(Duration::from_millis(500)).await;
        }
        client.write_all(&chunks(part)).await?;
    }
    let stale = chunks(&lines(&json!([{"type": "stale", "error": "behind"}])));
    loop {
        match then {
            Then::Close => return Err(io::ErrorKind::ConnectionAborted.into()),
            Then::Silence => return std::future::pending().await,
            Then::StayStale => client.write_all(&stale).await?,
        }
        sleep(Duration::from_millis(500)).await;
    }
}
