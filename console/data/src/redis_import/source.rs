//! The Redis to import from: its URL, its state, and its databases. No error repeats the URL.

use std::{path::Path, time::Duration};

use anyhow::{Context, anyhow, ensure};
use redis::{
    Client, Connection, ConnectionInfo, ErrorKind, InfoDict, IntoConnectionInfo, RedisError, cmd,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const INVALID: &str = "the URL is not redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE] or the same with rediss://; \
                       percent-encode the password, or put it into REDISCLI_AUTH";

/// Also one that is mistyped, so that no message about a missing file repeats its password.
pub fn is_url(source: &str) -> bool {
    let is_path = source.starts_with(['/', '.']) || Path::new(source).exists();
    !is_path && (source.contains(":/") || credentials_in(source).is_some())
}

/// The part of a URL, also of a mistyped one, that may contain a password.
pub fn credentials_in(text: &str) -> Option<&str> {
    let (_, credentials) = text.rsplit_once('@')?.0.split_once(':')?;
    Some(credentials.trim_start_matches('/'))
}

/// Whether the source has this command. Its error for an unknown one repeats the arguments, and cannot be parsed
/// unless those are ASCII.
pub fn knows(connection: &mut Connection, command: &[&str]) -> bool {
    let reply = cmd(command[0]).arg(&command[1..]).exec(connection);
    !reply.is_err_and(|error| error.code() == Some("ERR"))
}

/// Also returns the database, if the URL names one. Reports each part that has no effect.
pub fn parse(
    text: &str,
    password: Option<String>,
    notice: fn(&str),
) -> anyhow::Result<(ConnectionInfo, Option<u16>)> {
    let url = redis::parse_redis_url(text).context(INVALID)?;
    let mut target = text.into_connection_info().ok().context(INVALID)?;
    let is_socket = url.scheme().ends_with("unix");
    let is_used = |name: &str, value: &str| {
        let repeats_path = name == "db" && url.path().strip_prefix('/') == Some(value);
        name == "protocol" || repeats_path || (is_socket && ["db", "user", "pass"].contains(&name))
    };
    let unused: Vec<_> = url
        .query_pairs()
        .filter(|(name, value)| !is_used(name, value))
        .map(|(name, _)| name)
        .collect();
    ensure!(
        !unused.contains(&"db".into()) && url.fragment().is_none(),
        "?db= and # have no effect; {INVALID}"
    );
    if !unused.is_empty() {
        notice("the options after ? have no effect; SSL_CERT_FILE names a CA");
    }
    if let Some(password) = password.filter(|_| target.redis_settings().password().is_none()) {
        let settings = target.redis_settings().clone().set_password(password);
        target = target.set_redis_settings(settings);
    }
    let settings = target.redis_settings();
    ensure!(
        settings.password().is_some() || settings.username().is_none_or(|user| user == "default"),
        "the URL has a user but no password; a password alone follows a colon: redis://:PASSWORD@HOST"
    );
    let is_named =
        url.query_pairs().any(|(name, _)| name == "db") || (!is_socket && url.path().len() > 1);
    let named = u16::try_from(settings.db()).context(INVALID)?;
    Ok((target, is_named.then_some(named)))
}

pub fn connect(target: ConnectionInfo) -> anyhow::Result<Connection> {
    let connection = Client::open(target)?.get_connection_with_timeout(CONNECT_TIMEOUT)?;
    connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
    connection.set_write_timeout(Some(REPLY_TIMEOUT))?;
    Ok(connection)
}

/// An error of the library has its cause in its text already.
pub fn explained(error: anyhow::Error) -> anyhow::Error {
    let Some(cause) = error.downcast_ref::<RedisError>() else {
        return error;
    };
    match cause.code() {
        Some("NOAUTH") => {
            anyhow!("it needs a password; put that into the URL or into REDISCLI_AUTH")
        }
        Some("NOPERM") => anyhow!("{cause}; the user needs `~* +@read +select +info`"),
        Some("MOVED" | "ASK") => anyhow!(
            "it is a replica in a Redis Cluster, or its slots move; import from each primary"
        ),
        _ if cause.kind() == ErrorKind::Parse => {
            anyhow!("it does not speak the Redis protocol; check the port")
        }
        _ if cause.to_string().contains("UnknownIssuer") => {
            anyhow!("{cause}; set SSL_CERT_FILE to the file of its CA")
        }
        _ => anyhow!("{cause}"),
    }
}

/// The `named` database, or those that have keys. Refuses a source that is stale, and warns of one that is partial.
pub fn databases(
    connection: &mut Connection,
    named: Option<u16>,
    warn: fn(&str),
) -> anyhow::Result<Vec<u16>> {
    let text: String = match cmd("INFO").query(connection) {
        Err(error) if named.is_some() && matches!(error.code(), Some("NOPERM" | "ERR")) => {
            warn(
                "warning: the source refuses INFO, so it may be a stale replica or one shard of several",
            );
            String::new()
        }
        text => text?,
    };
    let info = InfoDict::new(&text);
    let number = |name| info.get::<u64>(name).unwrap_or(0);
    ensure!(
        !info.contains_key(&"sentinel_masters"),
        "it is a sentinel; import from its primary"
    );
    ensure!(
        info.get::<String>("master_link_status")
            .is_none_or(|link| link == "up"),
        "it is a replica that has lost its primary, so its keys may be stale; import from the primary, or accept them \
         with REPLICAOF NO ONE"
    );
    if number("cluster_enabled") > 0 {
        warn("warning: this is one node of a Redis Cluster; import from each of its primaries");
    }
    if number("number_of_functions") > 0 {
        warn("warning: the source has functions, which are not copied; ringd has no FCALL");
    }
    if let Some(named) = named {
        return Ok(vec![named]);
    }
    ensure!(
        text.contains("# Keyspace"),
        "it does not list its databases; end the URL with the number of one, such as /0"
    );
    let listed = text
        .lines()
        .filter_map(|line| line.strip_prefix("db")?.split_once(":keys="));
    let numbers: Result<_, _> = listed.map(|(number, _)| number.parse()).collect();
    numbers.context("it has a database above 65535; import the others one by one")
}
