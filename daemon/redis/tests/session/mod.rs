//! Sessions on a map of values. The workspace's `tests/process/redis/` compares the replies with those of a real Redis.

mod collections;
mod databases;
mod fuzz;
mod pipelines;
mod scripts;

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use ringmaster_shared::clock::Now;
use ringmaster_shared::{
    key::Key,
    version::{Revision, Value},
};

use crate::{
    Abilities, Access, Action, Decoder, Identity, Job, Login, Port, Reply, Scan, Session, Work,
};

const ALL: Abilities = Abilities {
    has_databases: true,
};
const NOW: Now = Now::exactly(1_000_000);
const VALUE_BYTES_MAX: usize = 1 << 20;

impl Login for bool {
    fn log_in(&mut self, token: &str) -> bool {
        *self |= token == "secret";
        token == "secret"
    }

    fn is_logged_in(&self) -> bool {
        *self
    }
}

fn port() -> Port {
    let identity = Identity {
        node_id: "a".into(),
        version: "1",
        memory_bytes: Box::new(|| 7),
    };
    Port::new(identity, VALUE_BYTES_MAX, std::sync::Arc::default(), 0)
}

fn scan_for(pattern: impl Into<Bytes>) -> Option<Scan> {
    let words = ["SCAN".into(), "0".into(), "match".into(), pattern.into()];
    match Session::new(&port()).handle(&words, &mut true, ALL).1 {
        Action::Work(Work::Scan(scan)) => Some(scan),
        _ => None,
    }
}

struct Client<'a> {
    session: Session<'a>,
    is_logged_in: bool,
    abilities: Abilities,
    values: BTreeMap<Key, Value>,
}

impl<'a> Client<'a> {
    fn new(port: &'a Port) -> Self {
        Self {
            session: Session::new(port),
            is_logged_in: true,
            abilities: ALL,
            values: BTreeMap::new(),
        }
    }

    fn send(&mut self, words: &[Bytes]) -> Reply {
        match self
            .session
            .handle(words, &mut self.is_logged_in, self.abilities)
            .1
        {
            Action::Reply(reply) => return reply,
            Action::WithTime(program) => return program.reply(None, NOW),
            Action::Work(Work::Job(job)) => return self.run(job),
            Action::Work(Work::SetEach(jobs)) => {
                for job in jobs {
                    self.run(job);
                }
            }
            Action::Work(Work::Watch(key)) => self.session.watch(key, Revision::default()),
            Action::Work(Work::Scan(_) | Work::Rename(_)) | Action::Quit => {}
        }
        Reply::OK
    }

    /// Also checks that the program does only what it declares, and the same each time.
    fn run(&mut self, job: Job) -> Reply {
        let (program, mut replies) = (job.program, Vec::new());
        for key in job.keys {
            let held = self.values.remove(&key);
            let outcome = program.outcome(held.as_ref(), NOW);
            let next = outcome.value;
            match program.access() {
                Access::Read => assert_eq!(next, held),
                Access::Overwrite if outcome.reply != Reply::OK => assert_eq!(next, held),
                Access::Overwrite => assert_eq!(next, program.outcome(None, NOW).value),
                Access::Delete => assert!(next.is_none() || next == held),
                Access::Update => {}
            }
            assert!(
                program.may_set_deadline()
                    || next == program.outcome(held.as_ref(), Now::exactly(0)).value
            );
            assert_eq!(outcome.reply, program.reply(held.as_ref(), NOW));
            replies.push(outcome.reply);
            self.values.extend(next.map(|value| (key, value)));
        }
        program.combine(replies)
    }

    /// The encoded reply, with spaces between its lines.
    fn words(&mut self, words: &[&str]) -> String {
        let words: Vec<_> = words
            .iter()
            .map(|word| Bytes::from(word.to_string()))
            .collect();
        self.encoded(&words)
    }

    fn encoded(&mut self, words: &[Bytes]) -> String {
        let mut out = Vec::new();
        let reply = self.send(words);
        self.session.encode(&reply, &mut out);
        String::from_utf8_lossy(&out)
            .trim_end()
            .replace("\r\n", " ")
    }

    /// The last reply to inline commands between semicolons.
    fn call(&mut self, lines: &str) -> String {
        let mut input = BytesMut::from(format!("{}\n", lines.replace(';', "\n")).as_str());
        let mut last = String::new();
        while let Some(words) = Decoder::default()
            .decode(&mut input, usize::MAX)
            .expect("valid")
        {
            last = self.encoded(&words);
        }
        last
    }

    fn only_value(&self) -> &Value {
        assert_eq!(self.values.len(), 1);
        self.values.values().next().expect("valid")
    }
}

#[test]
fn commands_reply_as_redis_does() {
    for (lines, reply) in [
        ("GET k", "$-1"),
        ("HELLO 3; GET k", "_"),
        ("set k v; SET k w NX GET; GET k", "$1 v"),
        ("SET k 1 PX 1500; INCRBY k 4; SET k 9 KEEPTTL; TTL k", ":2"),
        ("SETEX k 9 v; SET k w; PTTL k", ":-1"),
        ("SETEX k 9 v; EXPIRE k 5 GT; EXPIRE k 7 LT; PTTL k", ":7000"),
        ("SET k v; EXPIRE k 0; EXISTS k", ":0"),
        ("SET k v PXAT 1001500; TTL k", ":2"),
        ("SET k v; EXPIREAT k 2000; PEXPIRETIME k", ":2000000"),
        ("SET k v; SET k w EXAT 1000; EXISTS k", ":0"),
        ("SET k v; SET k w EXAT 900000000; GET k", "$1 v"),
        ("SET k a; SET k b IFEQ a; SET k c IFEQ a; GET k", "$1 b"),
        ("SET k a IFNE a; SET k b IFNE a; GET k", "$1 a"),
        ("SET k a IFEQ a; EXISTS k", ":0"),
        ("SET k a NX IFNE b", "-ERR syntax error"),
        ("SET k a; DELEX k IFEQ b; DELEX k IFNE a; GET k", "$1 a"),
        ("SET k a; DELEX k IFEQ a; EXISTS k", ":0"),
        ("HSET k a 1; DELEX k IFNE a; DELEX k", ":1"),
        ("SET k abcd; GETRANGE k -3 2", "$2 bc"),
        ("SET k 0.1; INCRBYFLOAT k 0.2", "$3 0.3"),
        ("MSET k 1 j 2 k 3; MGET k j", "*2 $1 3 $1 2"),
        ("SET k v; DEL k k j", ":1"),
        ("SET k v; MGET k j", "*2 $1 v $-1"),
        (
            "SET k 01; INCR k",
            "-ERR value is not an integer or out of range",
        ),
        ("SET k v EX 1 PX 1", "-ERR syntax error"),
        (
            "MULTI; INCR k; SET k v XX NX; EXISTS k k; PING; EXEC",
            "*4 :1 -ERR syntax error :2 +PONG",
        ),
        ("MULTI; INCR k; DISCARD; GET k", "$-1"),
    ] {
        assert_eq!(Client::new(&port()).call(lines), reply, "{lines}");
    }
}

#[test]
fn a_cached_read_is_invalidated_at_once_by_its_key_or_is_refused() {
    const REFUSED: &str = "-ERR ringd does not support client-side caching of a read outside MULTI";
    let port = port();
    for (lines, reply, keys) in [
        ("", "+OK", None),
        ("; GET k", REFUSED, None),
        ("; HGETALL k", REFUSED, None),
        ("; CLIENT SETINFO LIB-NAME Lettuce; GET k", REFUSED, None),
        (
            "; CLIENT SETINFO LIB-NAME rueidis; GET k",
            "_",
            Some("*1 $1 k"),
        ),
        ("; GET k; GET k", "_", None),
        ("; PING", "+PONG", None),
        ("; SET k v", "+OK", Some("*1 $1 k")),
        ("; MULTI; GET k", "+QUEUED", None),
        ("; MULTI; PTTL k; GET k; EXEC", "*2 :-2 _", Some("*1 $1 k")),
        (
            "; MULTI; SELECT 1; GET a:b; EXEC",
            "*2 +OK _",
            Some("*1 $3 a:b"),
        ),
        ("; MULTI; EXEC", "*0", None),
        ("; MULTI; GET k; DISCARD", "+OK", None),
        ("; CLIENT TRACKING OFF; GET k", "_", None),
        (
            "; HELLO 2; CLIENT CACHING YES; MULTI; GET k; EXEC",
            "*1 $-1",
            None,
        ),
    ] {
        let mut client = Client::new(&port);
        assert_eq!(client.call("HELLO 3; CLIENT TRACKING on optin"), "+OK");
        let push = keys.map_or(String::new(), |keys| format!(" >2 $10 invalidate {keys}"));
        let lines = format!("CLIENT CACHING YES{lines}");
        assert_eq!(client.call(&lines), format!("{reply}{push}"), "{lines}");
    }
    for lines in [
        "CLIENT TRACKING ON OPTIN",
        "HELLO 3; CLIENT TRACKING ON",
        "HELLO 3; CLIENT TRACKING ON OPTOUT NOLOOP",
        "HELLO 3; CLIENT TRACKING ON OPTIN REDIRECT 1",
    ] {
        let reply = Client::new(&port).call(lines);
        assert!(reply.contains("not support CLIENT TRACKING"), "{lines}");
    }
}

#[test]
fn what_is_outside_the_table_is_named_and_discards_its_transaction() {
    let port = port();
    for (line, named) in [
        ("LPUSH k v", "'LPUSH'"),
        ("SET k v IFDEQ 1", "IFDEQ"),
        ("DELEX k IFDNE 1", "IFDNE"),
        ("RENAME k j", "one key"),
        ("MSET k 1 j 2", "one key"),
        ("SET k v EX 400000000", "ten years"),
        ("GET other", "one key"),
        ("GET ''", "1 to 1024 bytes"),
        (r#"GET "\xff""#, "UTF-8"),
        ("SELECT 1; GET k", "one key"),
        ("SCAN 0", "SCAN"),
        ("EVAL 'while true' 1 k", "ends too early"),
        (&"INCR k;".repeat(256), "256 commands"),
    ] {
        let mut client = Client::new(&port);
        let reply = client.call(&format!("MULTI; SET k 1; {line}"));
        assert!(
            reply.starts_with("-ERR") && reply.contains(named),
            "{reply}"
        );
        assert!(client.call("EXEC").starts_with("-EXECABORT"));
        assert!(client.values.is_empty());
    }
}

#[test]
fn a_reply_beyond_the_limit_discards_its_transaction() {
    let port = port();
    let mut client = Client::new(&port);
    client.words(&["SET", "k", &"x".repeat(VALUE_BYTES_MAX)]);
    let reply = client.call(&format!("MULTI; {} DEL k; EXEC", "GET k;".repeat(16)));
    assert!(reply.contains("a reply of more than"));
    assert_eq!(client.only_value().len(), VALUE_BYTES_MAX);
}

#[test]
fn text_is_a_json_string_and_other_json_keeps_its_form() {
    let port = port();
    let mut client = Client::new(&port);
    client.call(r#"SET k "a\"\n""#);
    assert_eq!(client.only_value(), &Value::Json(r#""a\"\n""#.into()));
    client.call(r#"SET k "\xff""#);
    assert_eq!(client.only_value(), &Value::Raw(vec![255].into()));
    let object = Value::Json(r#"{"n":1.10}"#.into());
    client
        .values
        .insert(Key::new("k").expect("valid"), object.clone());
    assert_eq!(client.call("GETEX k PX 5"), r#"$10 {"n":1.10}"#);
    assert_eq!(client.only_value(), &object.until(NOW.ms + 5));
}

#[test]
fn only_a_login_is_answered_without_a_token() {
    let port = port();
    let mut client = Client::new(&port);
    client.call("MULTI; SET k v");
    client.is_logged_in = false;
    for line in [
        "EXEC",
        "GET k",
        "PING",
        "INFO",
        "HELLO 3",
        "SCRIPT LOAD return",
        "AUTH wrong; MULTI",
    ] {
        assert!(client.call(line).starts_with("-NOAUTH"), "{line}");
    }
    assert_eq!(
        client.call("HELLO 3 AUTH anyone secret SETNAME shop; GET k"),
        "_"
    );
    assert_eq!(client.session.client_name(), "shop");
}

#[test]
fn a_pattern_has_a_literal_prefix_and_matches_bytes() {
    for (pattern, prefix, matching, other) in [
        ("sess:*", "sess:", "sess:", "sess"),
        ("a\\*?", "a*", "a*b", "a*bc"),
        ("*a*b", "", "xaabb", "xaba"),
        ("k[^c-a]", "k", "kd", "kb"),
        ("k[\\]x]", "k", "k]", "k\\"),
        ("??", "", "é", "e"),
    ] {
        let scan = scan_for(pattern).expect("valid");
        assert_eq!(scan.prefix, prefix);
        assert!(scan.matches(matching) && !scan.matches(other), "{pattern}");
    }
    let with_elements = |count| scan_for("?".repeat(count));
    assert!(with_elements(127).expect("valid").matches(&"x".repeat(127)));
    assert!(with_elements(128).is_none());
}

#[test]
fn a_bad_request_is_refused_before_the_rest_arrives() {
    for input in [
        "*1\r\n$5000\r\n",
        "*5000\r\n",
        "*1\r\n*",
        "*1\r\n$-1\r\n",
        "*1\r\n$1\r\nabc",
        "GET / HTTP/1.1\r\n",
        "\x16",
        "GET 'k\n",
        &"x".repeat(4096),
    ] {
        let decoded = Decoder::default().decode(&mut input.into(), 4096);
        assert!(decoded.is_err(), "{input}");
    }
}

#[test]
fn a_large_request_without_a_token_names_the_token() {
    for input in ["*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000\r\n", &"x".repeat(4096)] {
        let decode = |is_logged_in: bool| {
            Session::decode(&mut Decoder::default(), &mut input.into(), &is_logged_in)
        };
        assert!(matches!(decode(false), Err(Reply::Error(why)) if why.starts_with("NOAUTH")));
        assert_eq!(decode(true), Ok(None));
    }
}

#[test]
fn only_the_size_of_a_request_limits_its_keys() {
    let port = port();
    let keys: Vec<_> = (0..20_000).map(|n| format!("k{n}")).collect();
    let mut words = vec!["DEL"];
    words.extend(keys.iter().map(String::as_str));
    assert_eq!(Client::new(&port).words(&words), ":0");
}

#[test]
fn a_refusal_names_what_the_client_lacks_unless_libraries_only_try_it() {
    let port = port();
    for (line, lacks) in [
        ("lpush k v", Some("LPUSH")),
        ("script flush", Some("SCRIPT FLUSH")),
        ("EVAL return(cjson) 0", Some("'cjson' in scripts")),
        (
            "EVAL return 2 a b",
            Some("more than one key in a transaction or script"),
        ),
        (
            "CONFIG GET notify-keyspace-events",
            Some("keyspace notifications"),
        ),
        ("CONFIG GET timeout", None),
        ("CLIENT MAINT_NOTIFICATIONS ON", None),
    ] {
        let words: Vec<_> = line.split(' ').map(Bytes::from).collect();
        let Reply::Unsupported(refusal) = Client::new(&port).send(&words) else {
            panic!("{line}")
        };
        assert_eq!(refusal.lacks.as_deref(), lacks);
    }
}

#[test]
fn a_transaction_uses_its_watched_key_and_never_runs_after_a_failed_watch() {
    let port = port();
    for (lines, runs) in [
        ("WATCH k k; WATCH k", true),
        ("WATCH j", false),
        ("WATCH k j", false),
        ("WATCH j; WATCH k", false),
        ("WATCH k j; UNWATCH", true),
        ("WATCH j; MULTI; DISCARD", true),
    ] {
        let mut client = Client::new(&port);
        let reply = client.call(&format!("{lines}; MULTI; SET k 1; EXEC"));
        assert_eq!(
            (reply == "*1 +OK", !client.values.is_empty()),
            (runs, runs),
            "{lines}"
        );
    }
    let mut client = Client::new(&port);
    client.call("WATCH k; MULTI; DEL k");
    let exec = client.session.handle(&["EXEC".into()], &mut true, ALL);
    assert!(matches!(exec.1, Action::Work(Work::Job(job)) if !job.program.is_bare_delete()));
    // the node could not read the key, so it has passed no revision
    let mut client = Client::new(&port);
    client
        .session
        .handle(&["WATCH".into(), "k".into()], &mut true, ALL);
    assert!(
        client
            .call("MULTI; SET k 1; EXEC")
            .starts_with("-EXECABORT")
    );
}
