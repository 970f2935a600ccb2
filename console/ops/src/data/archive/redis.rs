//! Reads the keys of a live Redis with their types, databases and deadlines. It sends only commands that read.
//!
//! It is no snapshot: a key that exists throughout is read once, with the value that it has at that moment.

use std::{collections::HashSet, path::Path, time::Duration};

use anyhow::{Context, anyhow, ensure};
use jiff::{SignedDuration, Timestamp};
use redis::{
    Client, Cmd, Connection, ConnectionInfo, ConnectionLike, ErrorKind, FromRedisValue,
    IntoConnectionInfo, RedisError, cmd,
};
use ringmaster_client::admin::Content;
use ringmaster_shared::{
    collection::{self, CollectionKind, ELEMENTS_MAX, Pair},
    database::{self, RESERVED_PREFIX},
    json_text::JsonText,
};

use super::{Entry, Input, Skipped, Value, input};
use crate::data::backup::Observer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The keys of one pipeline.
const PAGE_KEYS: usize = 256;

/// What the cluster can store.
#[derive(Debug, Clone, Copy)]
pub struct Abilities {
    pub has_databases: bool,
    pub value_bytes_max: usize,
}

/// Also one that is mistyped, so that no message about a missing file repeats its password.
pub fn is_url(source: &str) -> bool {
    source.contains("://") && !Path::new(source).exists()
}

/// Reads the database that the URL names, or else all.
pub fn read(
    url: &str,
    password: Option<String>,
    cluster: Abilities,
    observer: Observer,
) -> anyhow::Result<(Input, Skipped)> {
    let invalid = "the URL is not redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE] or the same with rediss://; \
                   percent-encode the password, or put it into REDISCLI_AUTH";
    let mut target = url.into_connection_info().ok().context(invalid)?;
    if let Some(password) = password.filter(|_| target.redis_settings().password().is_none()) {
        let settings = target.redis_settings().clone().set_password(password);
        target = target.set_redis_settings(settings);
    }
    let is_named = redis::parse_redis_url(url).is_some_and(|url| url.path().len() > 1);
    let named = u16::try_from(target.redis_settings().db()).context(invalid)?;
    let address = target.addr().to_string();
    let of_source = |error| explained(error).context(format!("cannot read the Redis at {address}"));
    let mut connection = connect(target).map_err(of_source)?;
    let databases = if is_named {
        vec![named]
    } else {
        databases(&mut connection, observer).map_err(of_source)?
    };
    ensure!(
        cluster.has_databases || databases.iter().all(|number| *number == 0),
        "this cluster has only database 0, and the import has others; run `ringmaster enable-databases` first"
    );
    input::collect(|add| {
        let mut reader = Reader {
            connection,
            skipped: Skipped::default(),
            cluster,
        };
        let (mut progress, mut keys) = ((observer.begin)("read"), 0);
        let mut add = |entry| {
            keys += 1;
            progress(keys, None);
            add(entry)
        };
        for number in databases {
            reader.database(number, &mut add).map_err(of_source)?;
        }
        Ok(reader.skipped)
    })
}

fn connect(target: ConnectionInfo) -> anyhow::Result<Connection> {
    let connection = Client::open(target)?.get_connection_with_timeout(CONNECT_TIMEOUT)?;
    connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
    connection.set_write_timeout(Some(REPLY_TIMEOUT))?;
    Ok(connection)
}

/// An error of the library has its cause in its text already.
fn explained(error: anyhow::Error) -> anyhow::Error {
    let Some(cause) = error.downcast_ref::<RedisError>() else {
        return error;
    };
    match cause.code() {
        Some("NOAUTH") => {
            anyhow!("it needs a password; put that into the URL or into REDISCLI_AUTH")
        }
        Some("NOPERM") => anyhow!("{cause}; the user needs `~* +@read +select +info`"),
        _ if cause.kind() == ErrorKind::Parse => {
            anyhow!("it does not speak the Redis protocol; check the port")
        }
        _ if cause.to_string().contains("UnknownIssuer") => {
            anyhow!("{cause}; set SSL_CERT_FILE to the file of its CA")
        }
        _ => anyhow!("{cause}"),
    }
}

/// Those that have keys.
fn databases(connection: &mut Connection, observer: Observer) -> anyhow::Result<Vec<u16>> {
    let info: String = cmd("INFO").query(connection)?;
    ensure!(
        info.contains("# Keyspace"),
        "it does not list its databases; end the URL with the number of one, such as /0"
    );
    if info.lines().any(|line| line == "cluster_enabled:1") {
        (observer.notice)(
            "warning: this is one node of a Redis Cluster; import from each of its primaries",
        );
    }
    let number = |line: &str| {
        line.strip_prefix("db")?
            .split_once(":keys=")?
            .0
            .parse()
            .ok()
    };
    Ok(info.lines().filter_map(number).collect())
}

/// A key that the cluster can store.
struct Wanted {
    key: Vec<u8>,
    /// With the prefix of its database.
    stored: String,
    /// `None` is a string.
    kind: Option<CollectionKind>,
}

struct Reader {
    connection: Connection,
    skipped: Skipped,
    cluster: Abilities,
}

impl Reader {
    fn database(
        &mut self,
        number: u16,
        add: &mut dyn FnMut(Entry) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if i64::from(number) != self.connection.get_db() {
            cmd("SELECT").arg(number).exec(&mut self.connection)?;
        }
        // a scan may return a key twice
        let (mut cursor, mut seen) = (0_u64, HashSet::new());
        loop {
            let mut keys: Vec<Vec<u8>>;
            (cursor, keys) = cmd("SCAN")
                .arg(cursor)
                .arg("COUNT")
                .arg(PAGE_KEYS)
                .query(&mut self.connection)?;
            keys.retain(|key| seen.insert(key.clone()));
            let wanted = self.of_known_type(keys, number)?;
            let wanted = self.within_limits(wanted)?;
            self.entries(wanted)?.into_iter().try_for_each(&mut *add)?;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// One pipeline. `None` for a key that has changed its type since `TYPE`.
    fn ask<T: FromRedisValue>(
        &mut self,
        commands: impl Iterator<Item = Cmd>,
    ) -> anyhow::Result<Vec<Option<T>>> {
        let packed: Vec<_> = commands
            .map(|command| command.get_packed_command())
            .collect();
        let replies = self
            .connection
            .req_packed_commands(&packed.concat(), 0, packed.len())?;
        let convert = |reply: redis::Value| match reply.extract_error() {
            Err(error) if error.code() == Some("WRONGTYPE") => Ok(None),
            reply => Ok(Some(T::from_redis_value(reply?)?)),
        };
        replies.into_iter().map(convert).collect()
    }

    fn skip(&mut self, stored: &str, why: String) {
        self.skipped
            .unsupported
            .entry(why)
            .or_default()
            .push(stored.to_owned());
    }

    fn of_known_type(&mut self, keys: Vec<Vec<u8>>, database: u16) -> anyhow::Result<Vec<Wanted>> {
        let types = self.ask::<String>(keys.iter().map(|key| cmd("TYPE").arg(key).take()))?;
        let mut wanted = Vec::new();
        for (key, name) in keys.into_iter().zip(types) {
            let stored = database::prefix(database) + &String::from_utf8_lossy(&key);
            let kind = match name.as_deref().unwrap_or("none") {
                "none" => continue,
                _ if str::from_utf8(&key).is_err() => Err("the key is not UTF-8".to_owned()),
                _ if key.is_empty() => Err("the key is empty".to_owned()),
                _ if self.cluster.has_databases
                    && database == 0
                    && stored.starts_with(RESERVED_PREFIX) =>
                {
                    Err(format!(
                        "{RESERVED_PREFIX} begins the keys of other databases"
                    ))
                }
                "string" => Ok(None),
                "hash" => Ok(Some(CollectionKind::Hash)),
                "zset" => Ok(Some(CollectionKind::SortedSet)),
                other => Err(format!("the type {other} is not supported")),
            };
            match kind {
                Ok(kind) => wanted.push(Wanted { key, stored, kind }),
                Err(why) => self.skip(&stored, why),
            }
        }
        Ok(wanted)
    }

    fn within_limits(&mut self, all: Vec<Wanted>) -> anyhow::Result<Vec<Wanted>> {
        let bytes_max = self.cluster.value_bytes_max;
        let limit = |wanted: &Wanted| match wanted.kind {
            None => ("STRLEN", bytes_max, "bytes"),
            Some(CollectionKind::Hash) => ("HLEN", ELEMENTS_MAX, "fields"),
            Some(CollectionKind::SortedSet) => ("ZCARD", ELEMENTS_MAX, "members"),
        };
        let sizes = self.ask::<usize>(
            all.iter()
                .map(|wanted| cmd(limit(wanted).0).arg(&wanted.key).take()),
        )?;
        let mut kept = Vec::new();
        for (wanted, size) in all.into_iter().zip(sizes) {
            match limit(&wanted) {
                (_, most, unit) if size > Some(most) => {
                    self.skip(
                        &wanted.stored,
                        format!("the value has more than {most} {unit}"),
                    );
                }
                _ => kept.push(wanted),
            }
        }
        Ok(kept)
    }

    fn entries(&mut self, all: Vec<Wanted>) -> anyhow::Result<Vec<Entry>> {
        let read = |Wanted { key, kind, .. }: &Wanted| match kind {
            None => cmd("GET").arg(key).take(),
            Some(CollectionKind::Hash) => cmd("HGETALL").arg(key).take(),
            Some(CollectionKind::SortedSet) => cmd("ZRANGE")
                .arg(key)
                .arg(&["0", "-1", "WITHSCORES"])
                .take(),
        };
        let values = self.ask::<redis::Value>(all.iter().map(read))?;
        // in a pipeline of their own, which is short, so that they count from a known moment
        let asked = Timestamp::now();
        let ttls = self.ask::<i64>(all.iter().map(|wanted| cmd("PTTL").arg(&wanted.key).take()))?;
        let mut entries = Vec::new();
        for ((wanted, value), ttl) in all.into_iter().zip(values).zip(ttls) {
            let Some(value) = value else {
                self.skip(
                    &wanted.stored,
                    "the type changed during the import".to_owned(),
                );
                continue;
            };
            // -2 is the TTL of a key that has been deleted
            if let (Some(content), Some(ttl @ -1..)) = (
                content(wanted.kind, value, self.cluster.value_bytes_max)?,
                ttl,
            ) {
                // the nodes refuse a deadline beyond their limit, and the restore lists it
                let deadline = asked
                    .checked_add(SignedDuration::from_millis(ttl))
                    .unwrap_or(Timestamp::MAX);
                let expires_at = (ttl >= 0).then_some(deadline);
                let values = vec![Value {
                    content,
                    expires_at,
                }];
                entries.push(Entry {
                    key: wanted.stored,
                    values,
                });
            }
        }
        Ok(entries)
    }
}

/// As the Redis port would store it. `None` if the key has been deleted.
fn content(
    kind: Option<CollectionKind>,
    reply: redis::Value,
    bytes_max: usize,
) -> anyhow::Result<Option<Content>> {
    let Some(kind) = kind else {
        let string = |bytes: Vec<u8>| match str::from_utf8(&bytes).map(JsonText::string) {
            Ok(json) if json.as_str().len() <= bytes_max => Content::Json(json),
            _ => Content::Raw(bytes),
        };
        return Ok(Option::<Vec<u8>>::from_redis_value(reply)?.map(string));
    };
    let mut pairs = Vec::<(Vec<u8>, Vec<u8>)>::from_redis_value(reply)?;
    if kind == CollectionKind::SortedSet {
        for (_, score) in &mut pairs {
            *score = str::from_utf8(score)?.parse::<f64>()?.to_le_bytes().into();
        }
    }
    let pairs: Vec<Pair<'_>> = pairs
        .iter()
        .map(|(name, value)| (&name[..], &value[..]))
        .collect();
    let json = serde_json::from_str(&collection::to_json(kind, &pairs))?;
    Ok((!pairs.is_empty()).then_some(Content::Collection(kind, json)))
}
