//! Sends commands to the driver of a language, and matches the replies to them by their IDs.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    pin::pin,
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{binaries::workspace, port::free_port, process, wait::GENEROUS};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::timeout,
};

use crate::rust_driver;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Rust,
    Python,
    Asyncio,
    Node,
}

pub const ALL: [Language; 4] = [
    Language::Rust,
    Language::Python,
    Language::Asyncio,
    Language::Node,
];

/// A file of this suite.
pub fn file(name: &str) -> PathBuf {
    workspace().join("tests/conformance").join(name)
}

/// A file that `.ci/clients --install` has installed.
pub fn tool(name: &str) -> PathBuf {
    let path = workspace().join("target/clients").join(name);
    assert!(
        path.exists(),
        "{name} is missing; run .ci/clients --install"
    );
    path
}

/// Python with the client of this checkout.
pub fn python() -> Command {
    let mut python = process::async_command(tool("bin/python"));
    let source = workspace().join("console/sdk/python");
    python.arg("-B").env("PYTHONPATH", source);
    python
}

/// An error of a client.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    pub outcome: String,
    pub code: Option<String>,
    pub request_id: Option<String>,
    pub message: String,
}

impl Failure {
    pub fn is(&self, code: &str) -> bool {
        self.code.as_deref() == Some(code)
    }
}

pub type Reply = Result<Value, Failure>;

/// The commands without a reply; `None` once the driver has ended.
type Waiting = Arc<Mutex<Option<HashMap<u64, oneshot::Sender<Value>>>>>;

struct Driver {
    commands: mpsc::UnboundedSender<Value>,
    waiting: Waiting,
    next_id: AtomicU64,
    _tasks: JoinSet<()>,
    /// The sources of a released client.
    released: Option<TempDir>,
}

/// An object in a driver: the driver itself, a client, a watch, a map, a lock or a registration.
#[derive(Clone)]
pub struct Handle {
    pub language: Language,
    driver: Arc<Driver>,
    id: u64,
}

/// A command that was sent.
pub struct Pending {
    /// The object that it creates.
    pub handle: Handle,
    command: String,
    reply: oneshot::Receiver<Value>,
}

/// Starts a driver. It ends with the last of its handles.
pub fn start(language: Language) -> Handle {
    start_from(language, None)
}

/// Like [`start`], with the Python or Node.js client of the latest release.
pub fn start_released(language: Language) -> Handle {
    start_from(language, Some(released_clients()))
}

/// A directory like `console/sdk`.
pub fn released_clients() -> TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let archive = workspace().join("tests/process/contract/released_data/clients-0.10.0.tar.xz");
    let mut tar = process::command("tar");
    let status = tar.arg("-xJf").arg(archive).current_dir(&dir).status();
    assert!(status.expect("tar runs").success());
    dir
}

fn start_from(language: Language, released: Option<TempDir>) -> Handle {
    let (commands, queue) = mpsc::unbounded_channel();
    let waiting = Waiting::new(Mutex::new(Some(HashMap::new())));
    let replies = waiting.clone();
    let deliver = move |reply: Value| {
        let id = reply["id"].as_u64().expect("an ID");
        let mut waiting = replies.lock().expect("not poisoned");
        if let Some(caller) = waiting.as_mut().and_then(|all| all.remove(&id)) {
            let _ = caller.send(reply);
        }
    };
    let (mut tasks, ended) = (JoinSet::new(), waiting.clone());
    let current = workspace().join("console/sdk");
    let program = program(language, released.as_ref().map_or(&current, TempDir::path));
    tasks.spawn(async move {
        match program {
            Some(program) => converse(program, queue, deliver).await,
            None => rust_driver::serve(queue, deliver).await,
        }
        ended.lock().expect("not poisoned").take();
    });
    let driver = Arc::new(Driver {
        commands,
        waiting,
        next_id: AtomicU64::new(1),
        _tasks: tasks,
        released,
    });
    Handle {
        language,
        driver,
        id: 0,
    }
}

fn program(language: Language, sdk: &Path) -> Option<Command> {
    let (mut program, script) = match language {
        Language::Rust => return None,
        Language::Python | Language::Asyncio => (python(), "drivers/driver.py"),
        Language::Node => (process::async_command("node"), "drivers/driver.mjs"),
    };
    program.arg(file(script));
    program.args((language == Language::Asyncio).then_some("--asyncio"));
    program.args((language == Language::Node).then(|| sdk.join("node/src/index.js")));
    program.env("PYTHONPATH", sdk.join("python"));
    // a client that obeyed them would reach no node
    let closed = format!("http://127.0.0.1:{}", free_port());
    for name in ["http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY"] {
        program.env(name, &closed);
    }
    Some(program)
}

async fn converse(
    mut program: Command,
    mut queue: mpsc::UnboundedReceiver<Value>,
    deliver: impl Fn(Value),
) {
    program.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = program.kill_on_drop(true).spawn().expect("a driver");
    let mut input = child.stdin.take().expect("piped");
    let mut output = BufReader::new(child.stdout.take().expect("piped")).lines();
    let send = async {
        while let Some(command) = queue.recv().await {
            let _ = input.write_all(format!("{command}\n").as_bytes()).await;
        }
    };
    let receive = async {
        while let Ok(Some(line)) = output.next_line().await {
            deliver(serde_json::from_str(&line).expect("a line of JSON"));
        }
    };
    tokio::select! {
        () = send => {}
        () = receive => {}
    }
}

impl Handle {
    /// Of its driver.
    pub fn name(&self) -> String {
        let version = if self.driver.released.is_some() {
            " released"
        } else {
            ""
        };
        format!("{:?}{version}", self.language)
    }

    pub fn send(&self, op: &str, mut command: Value) -> Pending {
        let id = self.driver.next_id.fetch_add(1, Ordering::Relaxed);
        (command["id"], command["on"], command["op"]) = (json!(id), json!(self.id), json!(op));
        let (sender, reply) = oneshot::channel();
        if let Some(waiting) = &mut *self.driver.waiting.lock().expect("not poisoned") {
            waiting.insert(id, sender);
        }
        let pending = Pending {
            handle: Self { id, ..self.clone() },
            command: format!("{:?}: {op} {}", self.language, command["key"]),
            reply,
        };
        let _ = self.driver.commands.send(command);
        pending
    }

    pub async fn call(&self, op: &str, arguments: Value) -> Reply {
        self.send(op, arguments).reply().await
    }

    /// The result of a command that must succeed.
    pub async fn ok(&self, op: &str, arguments: Value) -> Value {
        let reply = self.call(op, arguments).await;
        reply.unwrap_or_else(|why| panic!("{:?}: {op}: {why:?}", self.language))
    }

    /// The error of a command that must fail.
    pub async fn fails(&self, op: &str, arguments: Value) -> Failure {
        self.call(op, arguments).await.expect_err(op)
    }

    /// The result of a command without arguments.
    pub async fn ask(&self, op: &str) -> Value {
        self.ok(op, json!({})).await
    }

    /// The object of a command that must succeed.
    pub async fn create(&self, op: &str, arguments: Value) -> Self {
        let created = self.send(op, arguments).created().await;
        created.unwrap_or_else(|why| panic!("{:?}: {op}: {why:?}", self.language))
    }
}

impl Pending {
    pub async fn reply(self) -> Reply {
        let command = self.command;
        let mut reply = match timeout(GENEROUS, self.reply).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => panic!("{command}: the driver has ended"),
            Err(elapsed) => panic!("{command}: no reply: {elapsed}"),
        };
        assert!(reply["crash"].is_null(), "{command}: {}", reply["crash"]);
        let Some(error) = reply.get("error") else {
            return Ok(reply["ok"].take());
        };
        let text = |field: &str| error[field].as_str().map(str::to_owned);
        Err(Failure {
            outcome: text("outcome").expect("an outcome"),
            code: text("code"),
            request_id: text("request_id"),
            message: text("message").expect("a message"),
        })
    }

    pub async fn created(self) -> Result<Handle, Failure> {
        let handle = self.handle.clone();
        self.reply().await.map(|_| handle)
    }

    /// The reply of a call that the application cancels at a deadline.
    pub async fn within(self, deadline: Duration) -> Reply {
        let (handle, mut reply) = (self.handle.clone(), pin!(self.reply()));
        if let Ok(reply) = timeout(deadline, &mut reply).await {
            return reply;
        }
        handle.ask("cancel").await;
        reply.await
    }

    /// Cancels the call in the way of its language, and waits until it has ended.
    pub async fn cancel(self) {
        self.handle.ask("cancel").await;
        assert_eq!(self.reply().await, Ok(json!("cancelled")));
    }
}
