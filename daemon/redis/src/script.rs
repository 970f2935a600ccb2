//! Scripts in a subset of Lua 5.1, and the node's cache of them.
//!
//! The parser refuses everything outside the subset, so no script stops halfway for its syntax.

mod interpreter;
mod lexer;
mod parser;
mod value;

use std::{
    collections::{HashMap, VecDeque},
    fmt::Write,
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use ringmaster_shared::key::Key;

pub use self::interpreter::Environment;
use self::{parser::Block, value::Lua};
use crate::{
    error::{Error, Result, shown},
    table::{self, integer},
};

const SOURCE_BYTES_MAX: usize = 16 << 10;
/// Of blocks, expressions and returned tables.
const NESTING_MAX: usize = 32;
const CACHED_MAX: usize = 1024;
const CACHED_BYTES_MAX: usize = 32 << 20;
/// The most that a token adds to the syntax tree.
const TOKEN_BYTES: usize = 128;

#[derive(Debug)]
pub struct Script {
    /// SHA-1 of the source, in lower case.
    pub digest: String,
    /// Of memory.
    pub bytes: usize,
    body: Block,
}

/// A script with its arguments.
#[derive(Debug)]
pub struct Call {
    pub script: Arc<Script>,
    /// The only one that it may touch.
    pub key: Option<Key>,
    /// `KEYS` and `ARGV`.
    globals: [Lua; 2],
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
    pub fn load(&self, source: &[u8]) -> Result<Arc<Script>> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(Error::unsupported(format!(
                "ringd does not support scripts of more than {SOURCE_BYTES_MAX} bytes"
            )));
        }
        let mut hex = String::new();
        for byte in digest(&SHA1_FOR_LEGACY_USE_ONLY, source).as_ref() {
            let _ = write!(hex, "{byte:02x}");
        }
        if let Some(known) = self.find(&hex) {
            return Ok(known);
        }
        let tokens = lexer::tokens(source)?;
        let script = Arc::new(Script {
            digest: hex,
            bytes: source.len() + tokens.len() * TOKEN_BYTES,
            body: parser::parse(&tokens)?,
        });
        self.0.lock().insert(&script);
        Ok(script)
    }

    fn find(&self, digest: &str) -> Option<Arc<Script>> {
        self.0.lock().by_digest.get(digest).cloned()
    }

    /// From the arguments of `EVAL`, which has the source, or of `EVALSHA`.
    pub fn call(
        &self,
        is_source: bool,
        script: &[u8],
        key_count: &[u8],
        words: &[Bytes],
    ) -> Result<Call> {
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
            self.find(&shown(script).to_ascii_lowercase())
                .ok_or_else(unknown)?
        };
        Ok(Call {
            script,
            key: keys.first().map(|word| table::key(word)).transpose()?,
            globals: [keys, arguments]
                .map(|words| Lua::List(words.iter().cloned().map(Lua::String).collect())),
        })
    }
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
    Error::unsupported(format!(
        "Error compiling script, line {line}: {why}; ringd supports a subset of Lua (docs/using/redis.md)"
    ))
}
