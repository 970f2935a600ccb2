//! Durable Valkey for comparison: one primary and two replicas on the same disk, and its client.

use std::{
    io::Write,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use test_support::port::free_port;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
};

use crate::client::{Operation, Outcome, Protocol, Target};

const NODES: usize = 3;
const DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// Killed when dropped.
pub struct Valkey {
    nodes: Vec<Child>,
    primary: String,
}

impl Valkey {
    /// Starts the servers with data below `dir`, and waits until both replicas sync writes.
    pub async fn start(program: &Path, dir: &Path) -> anyhow::Result<Self> {
        let ports = [(); NODES].map(|()| free_port().to_string());
        let mut nodes = Vec::new();
        for (n, port) in ports.iter().enumerate() {
            let dir = dir.join(format!("valkey-{}", n + 1));
            std::fs::create_dir(&dir)?;
            let mut command = Command::new(program);
            command
                .args(["--bind", "127.0.0.1", "--port", port, "--save", ""])
                .args(["--appendonly", "yes", "--appendfsync", "always"])
                .args(["--repl-diskless-sync-delay", "0", "--dir"])
                .arg(dir)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .kill_on_drop(true);
            if n > 0 {
                command.args(["--replicaof", "127.0.0.1", &ports[0]]);
            }
            let child = command.spawn();
            nodes.push(child.with_context(|| format!("cannot start {}", program.display()))?);
        }
        let (primary, began) = (format!("127.0.0.1:{}", ports[0]), Instant::now());
        while let Err(why) = both_replicas_sync(&primary).await {
            ensure!(began.elapsed() < DEADLINE, "not ready: {why:#}");
            tokio::time::sleep(POLL).await;
        }
        Ok(Self { nodes, primary })
    }

    pub fn target(&self) -> Target {
        Target {
            name: "Valkey, durable".into(),
            addresses: vec![self.primary.clone()],
            protocol: Protocol::Valkey,
            pids: self.nodes.iter().filter_map(Child::id).collect(),
            access: None,
        }
    }
}

async fn both_replicas_sync(primary: &str) -> anyhow::Result<()> {
    let mut client = Client::connect(primary).await?;
    let commands: [&[&str]; 2] = [&["SET", "ready", "1"], &["WAITAOF", "1", "2", "2000"]];
    let replicas = client.write_durably(&commands).await?;
    ensure!(replicas == 2, "{replicas} replicas have synced a write");
    Ok(())
}

/// One connection, in RESP2.
pub struct Client {
    stream: BufReader<TcpStream>,
    buffer: Vec<u8>,
}

impl Client {
    pub async fn connect(address: &str) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("cannot reach {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream: BufReader::new(stream),
            buffer: Vec::new(),
        })
    }

    pub async fn send(&mut self, operation: &Operation, value: &str) -> anyhow::Result<Outcome> {
        let write = match operation {
            Operation::Get(key) => return self.get(key).await,
            Operation::Put(key) => vec!["SET", key, value],
            Operation::PutAll(keys) => {
                let pairs = keys.iter().flat_map(|key| [key.as_str(), value]);
                ["MSET"].into_iter().chain(pairs).collect()
            }
            _ => bail!("this operation is not measured for Valkey"),
        };
        let commands: [&[&str]; 2] = [&write, &["WAITAOF", "1", "1", "0"]];
        Ok(Outcome::done_if(self.write_durably(&commands).await? > 0))
    }

    async fn get(&mut self, key: &str) -> anyhow::Result<Outcome> {
        self.pipeline(&[&["GET", key]]).await?;
        let Ok(length) = self.line('$').await?.parse::<usize>() else {
            return Ok(Outcome::Failed);
        };
        self.buffer.resize(length + "\r\n".len(), 0);
        self.stream.read_exact(&mut self.buffer).await?;
        Ok(Outcome::Done)
    }

    /// Sends a write and its `WAITAOF`. Returns the number of replicas that have synced it.
    async fn write_durably(&mut self, commands: &[&[&str]; 2]) -> anyhow::Result<u32> {
        self.pipeline(commands).await?;
        self.line('+').await?;
        self.line('*').await?;
        ensure!(self.line(':').await? == "1", "the primary has not synced");
        Ok(self.line(':').await?.parse()?)
    }

    async fn pipeline(&mut self, commands: &[&[&str]]) -> anyhow::Result<()> {
        self.buffer.clear();
        for words in commands {
            write!(self.buffer, "*{}\r\n", words.len())?;
            for word in *words {
                write!(self.buffer, "${}\r\n{word}\r\n", word.len())?;
            }
        }
        Ok(self.stream.write_all(&self.buffer).await?)
    }

    /// The next line of a reply, which must be of this type.
    async fn line(&mut self, kind: char) -> anyhow::Result<&str> {
        self.buffer.clear();
        self.stream.read_until(b'\n', &mut self.buffer).await?;
        let line = str::from_utf8(&self.buffer)?.trim_end();
        let rest = line.strip_prefix(kind);
        rest.with_context(|| format!("unexpected reply from Valkey: {line:?}"))
    }
}
