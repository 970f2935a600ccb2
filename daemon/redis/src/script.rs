//! Scripts in Lua 5.1, and the node's cache of them.
//!
//! A run is a pure function of its call, the key's value and the time. If it reaches a limit or a function that the
//! library lacks, it changes nothing.

mod interpreter;
mod lexer;
mod library;
mod parser;
mod table;
mod value;

use std::{
    collections::{HashMap, VecDeque},
    fmt::Write,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use ringmaster_shared::key::Key;

use self::parser::Block;
use crate::{
    error::{Error, Result, shown},
    keyspace::Keyspace,
    number::integer,
    program::Nonce,
    reply::Reply,
    table::{keyword, unknown},
};

const SOURCE_BYTES_MAX: usize = 16 << 10;
/// Of blocks, expressions and returned tables.
const NESTING_MAX: usize = 64;
const CACHED_MAX: usize = 1024;
const CACHED_BYTES_MAX: usize = 32 << 20;
/// The most that a token adds to the syntax tree.
const TOKEN_BYTES: usize = 192;
const DIGEST_CHARS: usize = 40;
/// The scripts that one command may ask the other members for.
const FETCHED_MAX: usize = 32;

#[derive(Debug)]
pub struct Script {
    /// SHA-1 of the source, in lower case.
    pub digest: String,
    /// Of memory.
    pub bytes: usize,
    source: Bytes,
    body: Block,
    is_shared: AtomicBool,
}

/// A script with its arguments.
#[derive(Debug)]
pub struct Call {
    pub script: Arc<Script>,
    /// The only one that it may touch.
    pub key: Option<Key>,
    /// `KEYS` and `ARGV`.
    globals: [Vec<Bytes>; 2],
    nonce: Nonce,
}

/// When it is full, the oldest script is dropped. Clients load it again after `NOSCRIPT`.
#[derive(Default)]
pub struct Scripts(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    by_digest: HashMap<String, Arc<Script>>,
    by_age: VecDeque<Arc<Script>>,
    bytes: usize,
}

impl Scripts {
    fn load(&self, source: &[u8]) -> Result<Arc<Script>> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(Error::lacking(format!(
                "scripts of more than {SOURCE_BYTES_MAX} bytes"
            )));
        }
        let digest = sha1_hex(source);
        if let Some(known) = self.find(digest.as_bytes()) {
            return Ok(known);
        }
        let tokens = lexer::tokens(source)?;
        let script = Arc::new(Script {
            digest,
            bytes: 2 * source.len() + tokens.len() * TOKEN_BYTES,
            source: Bytes::copy_from_slice(source),
            body: parser::parse(&tokens)?,
            is_shared: AtomicBool::new(false),
        });
        self.0.lock().insert(&script);
        Ok(script)
    }

    fn find(&self, digest: &[u8]) -> Option<Arc<Script>> {
        let digest = shown(digest).to_ascii_lowercase();
        self.0.lock().by_digest.get(&digest).cloned()
    }

    /// For another member.
    pub fn source(&self, digest: &str) -> Option<Bytes> {
        self.find(digest.as_bytes())
            .map(|script| script.source.clone())
    }

    /// The source of a script, only the first time that it is asked for.
    pub fn to_share(&self, digest: &[u8]) -> Option<Bytes> {
        let script = self.find(digest)?;
        (!script.is_shared.swap(true, Relaxed)).then(|| script.source.clone())
    }

    /// The oldest first.
    pub fn digests(&self) -> Vec<String> {
        let cache = self.0.lock();
        cache
            .by_age
            .iter()
            .map(|script| script.digest.clone())
            .collect()
    }

    /// From another member. If that has a later release, its script may not compile here, and stays unknown.
    pub fn add(&self, source: &[u8]) {
        drop(self.load(source));
    }

    /// The digests in a request that the cache lacks. Behind a balancer, another member may have loaded them.
    pub fn missing(&self, words: &[Bytes]) -> Vec<String> {
        let is = |word: &Bytes, name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let digests = match words {
            [name, digest, ..] if is(name, "EVALSHA") => std::slice::from_ref(digest),
            [name, subcommand, digests @ ..] if is(name, "SCRIPT") && is(subcommand, "EXISTS") => {
                digests
            }
            _ => &[],
        };
        let is_missing =
            |digest: &&Bytes| digest.len() == DIGEST_CHARS && self.find(digest).is_none();
        let missing = digests.iter().filter(is_missing).take(FETCHED_MAX);
        missing.map(|digest| shown(digest).into_owned()).collect()
    }

    pub(crate) fn command(&self, subcommand: &[u8], arguments: &[Bytes]) -> Result<Reply> {
        match (keyword(subcommand).as_str(), arguments) {
            ("LOAD", [source]) => Ok(Reply::text(self.load(source)?.digest.as_str())),
            ("EXISTS", [_, ..]) => {
                let exists = |digest: &Bytes| Reply::count(self.find(digest).is_some());
                Ok(Reply::array(arguments.iter().map(exists)))
            }
            (known @ ("LOAD" | "EXISTS"), _) => Err(Error::arity(&format!("script|{known}"))),
            _ => Err(unknown(Some("SCRIPT"), subcommand)),
        }
    }

    /// From the arguments of `EVAL`, which has the source, or of `EVALSHA`. `words` begin with the number of keys.
    pub(crate) fn call(
        &self,
        is_source: bool,
        script: &[u8],
        words: &[Bytes],
        keyspace: &Keyspace,
        nonce: Nonce,
    ) -> Result<Call> {
        let (key_count, words) = words.split_first().ok_or_else(Error::syntax)?;
        let key_count = usize::try_from(integer(key_count)?);
        let key_count =
            key_count.map_err(|_| Error::invalid("Number of keys can't be negative"))?;
        let Some((keys, arguments)) = words.split_at_checked(key_count) else {
            return Err(Error::invalid(
                "Number of keys can't be greater than number of args",
            ));
        };
        if keys.iter().any(|key| *key != keys[0]) {
            return Err(Error::second_key());
        }
        let script = if is_source {
            self.load(script)?
        } else {
            let unknown = || Error::Invalid("NOSCRIPT No matching script. Please use EVAL.".into());
            self.find(script).ok_or_else(unknown)?
        };
        Ok(Call {
            script,
            key: keys.first().map(|word| keyspace.key(word)).transpose()?,
            globals: [keys.to_vec(), arguments.to_vec()],
            nonce,
        })
    }
}

fn sha1_hex(bytes: &[u8]) -> String {
    let mut hex = String::new();
    for byte in digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref() {
        let _ = write!(hex, "{byte:02x}");
    }
    hex
}

impl Cache {
    fn insert(&mut self, script: &Arc<Script>) {
        if self
            .by_digest
            .insert(script.digest.clone(), Arc::clone(script))
            .is_none()
        {
            self.by_age.push_back(Arc::clone(script));
            self.bytes += script.bytes;
        }
        while (self.by_age.len() > CACHED_MAX || self.bytes > CACHED_BYTES_MAX)
            && let Some(oldest) = self.by_age.pop_front()
        {
            self.by_digest.remove(&oldest.digest);
            self.bytes -= oldest.bytes;
        }
    }
}

fn compile_error(line: usize, why: &str) -> Error {
    let why = format!("Error compiling script, line {line}: {why}");
    Error::unsupported(
        format!("a script that does not compile at line {line}"),
        why,
    )
}
