//! A client for RESP2 and RESP3 that shares no code with the node, and keeps the type of each reply.

use std::{fmt, time::Duration};

use anyhow::{Context, bail, ensure};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::timeout,
};

/// Longer than the timeouts of the nodes.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A reply.
#[derive(Clone, PartialEq, Eq)]
pub enum Resp {
    Status(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Array(Vec<Resp>),
    /// The missing string of RESP2.
    Nil,
    /// The missing array of RESP2.
    NilArray,
    /// The digits of a number in RESP3.
    Double(String),
    /// Any missing value in RESP3.
    Null,
    /// Keys and values in turn.
    Map(Vec<Resp>),
    /// Text after its format, such as `txt:`.
    Verbatim(String),
}

impl Resp {
    pub fn ok() -> Self {
        Self::Status("OK".to_owned())
    }

    pub fn bulk(bytes: impl AsRef<[u8]>) -> Self {
        Self::Bulk(bytes.as_ref().to_vec())
    }

    /// Whether it is an error that starts with this text.
    pub fn is_error(&self, start: &str) -> bool {
        matches!(self, Self::Error(text) if text.starts_with(start))
    }

    /// The contents of a string, if they are UTF-8.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Status(text) | Self::Verbatim(text) => Some(text),
            Self::Bulk(bytes) => str::from_utf8(bytes).ok(),
            _ => None,
        }
    }
}

impl fmt::Debug for Resp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(text) => write!(f, "+{text}"),
            Self::Error(text) => write!(f, "-{text}"),
            Self::Integer(number) => write!(f, ":{number}"),
            Self::Bulk(bytes) => write!(f, "\"{}\"", bytes.escape_ascii()),
            Self::Array(items) => write!(f, "{items:?}"),
            Self::Nil => write!(f, "nil"),
            Self::NilArray => write!(f, "nil array"),
            Self::Double(digits) => write!(f, ",{digits}"),
            Self::Null => write!(f, "null"),
            Self::Map(items) => write!(f, "%{items:?}"),
            Self::Verbatim(text) => write!(f, "={text:?}"),
        }
    }
}

/// A command as an array of bulk strings.
pub fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter().map(AsRef::as_ref) {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    bytes
}

/// One connection. It never reconnects or resends.
pub struct Redis<S = TcpStream>(BufReader<S>);

impl Redis {
    pub async fn connect(address: &str) -> anyhow::Result<Self> {
        let stream = timeout(TIMEOUT, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        Ok(Self::over(stream))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Redis<S> {
    /// For example, over TLS.
    pub fn over(stream: S) -> Self {
        Self(BufReader::new(stream))
    }

    /// Sends words that are separated by spaces. Panics if there is no reply.
    pub async fn call(&mut self, command: &str) -> Resp {
        let words: Vec<_> = command.split(' ').collect();
        self.send(&words).await.expect(command)
    }

    pub async fn send(&mut self, words: &[impl AsRef<[u8]>]) -> anyhow::Result<Resp> {
        self.write(&encode(words)).await?;
        self.read().await
    }

    /// For pipelines and invalid requests.
    pub async fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.0.write_all(bytes).await?;
        Ok(self.0.flush().await?)
    }

    /// The next reply.
    pub async fn read(&mut self) -> anyhow::Result<Resp> {
        timeout(TIMEOUT, self.parse()).await.context("no reply")?
    }

    /// Whether the server closes the connection without sending more.
    pub async fn closes(&mut self) -> bool {
        matches!(timeout(TIMEOUT, self.0.read_u8()).await, Ok(Err(_)))
    }

    async fn parse(&mut self) -> anyhow::Result<Resp> {
        let mut line = Vec::new();
        self.0.read_until(b'\n', &mut line).await?;
        let [kind, rest @ .., b'\r', b'\n'] = &line[..] else {
            bail!("incomplete reply: \"{}\"", line.escape_ascii());
        };
        let rest = String::from_utf8_lossy(rest).into_owned();
        Ok(match kind {
            b'+' => Resp::Status(rest),
            b'-' => Resp::Error(rest),
            b':' => Resp::Integer(rest.parse()?),
            b'_' => Resp::Null,
            b'$' if rest == "-1" => Resp::Nil,
            b'$' => Resp::Bulk(self.bytes(rest.parse()?).await?),
            b'=' => Resp::Verbatim(String::from_utf8(self.bytes(rest.parse()?).await?)?),
            b',' => Resp::Double(rest.clone()),
            b'*' if rest == "-1" => Resp::NilArray,
            b'*' => Resp::Array(self.items(rest.parse()?).await?),
            b'%' => Resp::Map(self.items(2 * rest.parse::<usize>()?).await?),
            _ => bail!("unknown type of reply: \"{}\"", line.escape_ascii()),
        })
    }

    async fn bytes(&mut self, length: usize) -> anyhow::Result<Vec<u8>> {
        let mut bytes = vec![0; length + 2];
        self.0.read_exact(&mut bytes).await?;
        ensure!(bytes.split_off(length) == b"\r\n", "wrong string length");
        Ok(bytes)
    }

    async fn items(&mut self, count: usize) -> anyhow::Result<Vec<Resp>> {
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(Box::pin(self.parse()).await?);
        }
        Ok(items)
    }
}
