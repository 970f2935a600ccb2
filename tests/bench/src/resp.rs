//! One connection in RESP2, to Valkey or to the Redis port of a node.

use std::io::Write;

use anyhow::{Context, bail, ensure};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::client::{Operation, Outcome, Protocol, TTL_SECONDS};

pub struct Client {
    stream: BufReader<TcpStream>,
    buffer: Vec<u8>,
    protocol: Protocol,
}

impl Client {
    pub async fn connect(address: &str, protocol: Protocol) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("cannot reach {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream: BufReader::new(stream),
            buffer: Vec::new(),
            protocol,
        })
    }

    pub async fn send(&mut self, operation: &Operation, value: &str) -> anyhow::Result<Outcome> {
        let ttl;
        let write = match operation {
            Operation::Get(key) => return self.get(key).await,
            Operation::Put(key) => vec!["SET", key, value],
            Operation::PutExpiring(key, _) => {
                ttl = TTL_SECONDS.to_string();
                vec!["SET", key, value, "EX", &ttl]
            }
            Operation::Increment(key) => vec!["INCR", key],
            Operation::PutAll(keys) => {
                let pairs = keys.iter().flat_map(|key| [key.as_str(), value]);
                ["MSET"].into_iter().chain(pairs).collect()
            }
            _ => bail!("this operation is not measured over RESP"),
        };
        if self.protocol == Protocol::Resp {
            self.pipeline(&[&write]).await?;
            let is_done = self.line("+:").await?.is_some();
            return Ok(Outcome::done_if(is_done, || self.code()));
        }
        let commands: [&[&str]; 2] = [&write, &["WAITAOF", "1", "1", "0"]];
        let replicas = self.write_durably(&commands).await?;
        Ok(Outcome::done_if(replicas > 0, || {
            "no replica synced".into()
        }))
    }

    /// `None` if the key is absent, or the read failed.
    pub async fn counter(&mut self, key: &str) -> anyhow::Result<Option<u64>> {
        self.get(key).await?;
        Ok(str::from_utf8(&self.buffer)?.trim_end().parse().ok())
    }

    async fn get(&mut self, key: &str) -> anyhow::Result<Outcome> {
        self.pipeline(&[&["GET", key]]).await?;
        let Some(Ok(length)) = self.line("$").await?.map(str::parse::<usize>) else {
            return Ok(Outcome::Failed(self.code()));
        };
        self.buffer.resize(length + "\r\n".len(), 0);
        self.stream.read_exact(&mut self.buffer).await?;
        Ok(Outcome::Done)
    }

    /// Sends a write and its `WAITAOF`. Returns the number of replicas that have synced it.
    pub async fn write_durably(&mut self, commands: &[&[&str]; 2]) -> anyhow::Result<u32> {
        self.pipeline(commands).await?;
        self.line("+:").await?.context("the write failed")?;
        self.line("*").await?.context("WAITAOF failed")?;
        ensure!(
            self.line(":").await? == Some("1"),
            "the primary has not synced"
        );
        Ok(self.line(":").await?.context("WAITAOF failed")?.parse()?)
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

    /// The first word of the last line, such as `TRYAGAIN`.
    fn code(&self) -> String {
        let line = String::from_utf8_lossy(&self.buffer);
        let word = line.split_whitespace().next().unwrap_or_default();
        word.trim_start_matches('-').to_owned()
    }

    /// The next line of a reply, which must be of one of these types. `None` for an error.
    async fn line(&mut self, kinds: &str) -> anyhow::Result<Option<&str>> {
        self.buffer.clear();
        self.stream.read_until(b'\n', &mut self.buffer).await?;
        let line = str::from_utf8(&self.buffer)?.trim_end();
        let rest = line.strip_prefix(|kind| kinds.contains(kind));
        ensure!(
            rest.is_some() || line.starts_with('-'),
            "unexpected reply: {line:?}"
        );
        Ok(rest)
    }
}
