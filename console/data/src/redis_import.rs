//! Reads the keys of a live Redis with their types, databases and deadlines. It sends only commands that read.
//!
//! It is no snapshot: a key that exists throughout is read once, with the value that it has at that moment.

mod source;

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
};

use anyhow::ensure;
use jiff::{SignedDuration, Timestamp};
use redis::{Cmd, Connection, ConnectionLike, FromRedisValue, RedisResult, cmd};
use ringmaster_client::admin::Content;
use ringmaster_shared::{
    collection::{self, CollectionKind, ELEMENTS_MAX, Pair},
    database::{self, RESERVED_PREFIX},
    json_text::JsonText,
};

use crate::{
    archive::{Entry, Input, Skipped, Value, input},
    bulk::{Clock, Observer},
};

pub use self::source::{credentials_in, is_url};

/// The keys of one pipeline.
const PAGE_KEYS: usize = 256;
/// A pipeline of values ends with the one that exceeds this.
const PAGE_BYTES: usize = 4 << 20;
/// More than Redis needs for an element of a hash or sorted set, beside twice its bytes.
const ELEMENT_OVERHEAD: usize = 256;
/// Of the keys that are left out for one reason.
const NAMED_MAX: usize = 20;

/// The error of a key that has changed its type since `TYPE`.
const CHANGED: &[&str] = &["WRONGTYPE"];
/// Also those of a command that the source lacks or forbids.
const LACKING: &[&str] = &["WRONGTYPE", "ERR", "NOPERM"];

/// What the cluster can store, and its time.
#[derive(Debug, Clone, Copy)]
pub struct Abilities {
    pub has_databases: bool,
    pub value_bytes_max: usize,
    pub clock: Clock,
}

/// Reads the database that the URL names, or else all.
pub fn read(
    url: &str,
    password: Option<String>,
    cluster: Abilities,
    observer: Observer,
) -> anyhow::Result<(Input, Skipped)> {
    let (target, named) = source::parse(url, password, observer.notice)?;
    let address = target.addr().to_string();
    let of_source =
        |error| source::explained(error).context(format!("cannot read the Redis at {address}"));
    let mut connection = source::connect(target).map_err(of_source)?;
    let databases =
        source::databases(&mut connection, named, observer.notice).map_err(of_source)?;
    ensure!(
        cluster.has_databases || databases.iter().all(|number| *number == 0),
        "this cluster has only database 0, and the import has others; run `ringmaster enable-databases` first"
    );
    input::collect(|add| {
        let mut reader = Reader {
            reports_memory: source::knows(&mut connection, &["MEMORY", "USAGE", "k"]),
            has_field_ttls: source::knows(&mut connection, &["HPTTL", "k", "FIELDS", "1", "f"]),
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

/// A key that the cluster can store.
struct Wanted {
    key: Vec<u8>,
    /// With the prefix of its database.
    stored: String,
    /// `None` is a string.
    kind: Option<CollectionKind>,
    /// About those of its value.
    bytes: usize,
}

struct Reader {
    connection: Connection,
    reports_memory: bool,
    has_field_ttls: bool,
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
        let (mut cursor, mut seen, hasher) = (0_u64, HashSet::new(), RandomState::new());
        loop {
            let mut keys: Vec<Vec<u8>>;
            (cursor, keys) = cmd("SCAN")
                .arg(cursor)
                .arg("COUNT")
                .arg(PAGE_KEYS)
                .query(&mut self.connection)?;
            keys.retain(|key| seen.insert([0, 1].map(|half| hasher.hash_one((half, key)))));
            let wanted = self.of_known_type(keys, number)?;
            let wanted = self.within_limits(wanted)?;
            let mut bytes = 0;
            let ends_page = |wanted: &Wanted| {
                bytes = bytes % PAGE_BYTES + wanted.bytes;
                bytes >= PAGE_BYTES
            };
            for page in self.within_memory(wanted)?.split_inclusive(ends_page) {
                self.entries(page)?.into_iter().try_for_each(&mut *add)?;
            }
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// One pipeline. A reply is `None` if it is an error with one of these codes.
    fn ask<T: FromRedisValue>(
        &mut self,
        expected: &[&str],
        commands: impl Iterator<Item = Cmd>,
    ) -> RedisResult<Vec<Option<T>>> {
        let packed: Vec<_> = commands
            .map(|command| command.get_packed_command())
            .collect();
        if packed.is_empty() {
            return Ok(Vec::new());
        }
        let replies = self
            .connection
            .req_packed_commands(&packed.concat(), 0, packed.len())?;
        let convert = |reply: redis::Value| match reply.extract_error() {
            Err(error) if error.code().is_some_and(|code| expected.contains(&code)) => Ok(None),
            reply => Ok(Some(T::from_redis_value(reply?)?)),
        };
        replies.into_iter().map(convert).collect()
    }

    fn skip(&mut self, stored: &str, why: impl Into<String>) {
        let (count, named) = self.skipped.unsupported.entry(why.into()).or_default();
        *count += 1;
        named.extend((*count <= NAMED_MAX).then(|| stored.to_owned()));
    }

    fn of_known_type(&mut self, keys: Vec<Vec<u8>>, database: u16) -> anyhow::Result<Vec<Wanted>> {
        let types = self.ask::<String>(&[], keys.iter().map(|key| cmd("TYPE").arg(key).take()))?;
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
                Ok(kind) => wanted.push(Wanted {
                    key,
                    stored,
                    kind,
                    bytes: 0,
                }),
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
            CHANGED,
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
                _ => kept.push(Wanted {
                    bytes: size.unwrap_or(0),
                    ..wanted
                }),
            }
        }
        Ok(kept)
    }

    /// Leaves out the hashes and sorted sets that are certainly too large, without reading them.
    fn within_memory(&mut self, all: Vec<Wanted>) -> anyhow::Result<Vec<Wanted>> {
        let (mut kept, collections): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|wanted| wanted.kind.is_none());
        let usage = |wanted: &Wanted| {
            cmd("MEMORY")
                .arg("USAGE")
                .arg(&wanted.key)
                .arg(&["SAMPLES", "0"])
                .take()
        };
        let sizes = if self.reports_memory {
            self.ask::<Option<usize>>(LACKING, collections.iter().map(usage))?
        } else {
            vec![None; collections.len()]
        };
        let most = self.cluster.value_bytes_max;
        for (wanted, size) in collections.into_iter().zip(sizes) {
            match size.flatten() {
                Some(bytes) if bytes.saturating_sub(ELEMENTS_MAX * ELEMENT_OVERHEAD) / 2 > most => {
                    self.skip(
                        &wanted.stored,
                        format!("the value has more than {most} bytes"),
                    );
                }
                size => kept.push(Wanted {
                    bytes: size.unwrap_or(PAGE_BYTES),
                    ..wanted
                }),
            }
        }
        Ok(kept)
    }

    /// The keys of the hashes in which single fields expire. Here those fields would stay for ever.
    fn with_expiring_fields<'a>(
        &mut self,
        all: &'a [Wanted],
        values: &[Option<redis::Value>],
    ) -> RedisResult<Vec<&'a [u8]>> {
        let hashes = all
            .iter()
            .zip(values)
            .filter(|(wanted, _)| self.has_field_ttls && wanted.kind == Some(CollectionKind::Hash));
        let questions = hashes.filter_map(|(wanted, value)| {
            let fields = value.as_ref()?.as_map_iter()?;
            let fields: Vec<Vec<u8>> = fields
                .flat_map(|(name, _)| Vec::from_redis_value_ref(name))
                .collect();
            Some((
                &wanted.key[..],
                cmd("HPTTL")
                    .arg(&wanted.key)
                    .arg("FIELDS")
                    .arg(fields.len())
                    .arg(fields)
                    .take(),
            ))
        });
        let (keys, commands): (Vec<_>, Vec<_>) = questions.unzip();
        let ttls = self.ask::<Vec<i64>>(LACKING, commands.into_iter())?;
        let expiring = keys
            .into_iter()
            .zip(ttls)
            .filter(|(_, ttls)| ttls.iter().flatten().any(|ttl| *ttl >= 0));
        Ok(expiring.map(|(key, _)| key).collect())
    }

    fn entries(&mut self, all: &[Wanted]) -> anyhow::Result<Vec<Entry>> {
        let read = |Wanted { key, kind, .. }: &Wanted| match kind {
            None => cmd("GET").arg(key).take(),
            Some(CollectionKind::Hash) => cmd("HGETALL").arg(key).take(),
            Some(CollectionKind::SortedSet) => cmd("ZRANGE")
                .arg(key)
                .arg(&["0", "-1", "WITHSCORES"])
                .take(),
        };
        let values = self.ask::<redis::Value>(CHANGED, all.iter().map(read))?;
        let expiring = self.with_expiring_fields(all, &values)?;
        // in a pipeline of their own, which is short, so that they count from a known moment
        let asked = self.cluster.clock.now();
        let ttls = self.ask::<i64>(
            &[],
            all.iter().map(|wanted| cmd("PTTL").arg(&wanted.key).take()),
        )?;
        let mut entries = Vec::new();
        for ((wanted, value), ttl) in all.iter().zip(values).zip(ttls) {
            if expiring.contains(&&wanted.key[..]) {
                self.skip(&wanted.stored, "single fields of the hash expire");
                continue;
            }
            let Some(value) = value else {
                self.skip(&wanted.stored, "the type changed during the import");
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
                    .unwrap_or(Timestamp::MAX - SignedDuration::from_secs(1));
                let expires_at = (ttl >= 0).then_some(deadline);
                let values = vec![Value {
                    content,
                    expires_at,
                }];
                entries.push(Entry {
                    key: wanted.stored.clone(),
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
