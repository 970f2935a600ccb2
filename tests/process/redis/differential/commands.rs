//! Draws commands and transactions, valid or not. No value expires by the passing of time.

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{SLACK_SECONDS, Tolerance, scripts};

/// Forms are separated by `|`. [`Generator::word`] replaces the words in lower case.
const ANY_TYPE: &str = "TYPE key|TTL key|PTTL key|EXPIRETIME key|PEXPIRETIME key|\
    EXPIRE key seconds|PEXPIRE key millis|EXPIREAT key second|PEXPIREAT key milli|PERSIST key|\
    MGET key|EXISTS key|DEL key|UNLINK key|PING|PING value|ECHO value";
const STRING: &str = "GET key|GET key|STRLEN key|GETRANGE key rank rank|GETDEL key|GETEX key|\
    SET key value|SET key value|SET key value|SET key value|SETNX key value|GETSET key value|\
    SETEX key seconds value|PSETEX key millis value|MSET key value|MSETNX key value|\
    INCR key|DECR key|INCRBY key integer|DECRBY key integer";
const HASH: &str = "HSET key name value|HSET key name value name value|HMSET key name value name value|\
    HSETNX key name value|HDEL key name|HDEL key name name name|HINCRBY key name integer|\
    HINCRBYFLOAT key SUM fraction|HGET key name|HMGET key name name|HGETALL key|HKEYS key|HVALS key|HLEN key|\
    HEXISTS key name";
const SORTED_SET: &str = "ZADD key|ZADD key|ZADD key|ZADD key|ZINCRBY key score name|ZREM key name name|\
    ZREMRANGEBYRANK key rank rank|ZREMRANGEBYSCORE key bound bound|ZCARD key|ZCOUNT key bound bound|\
    ZSCORE key name|ZRANK key name|ZREVRANK key name|ZRANGE key rank rank|ZRANGE key bound bound BYSCORE|\
    ZREVRANGE key rank rank|ZRANGEBYSCORE key bound bound|ZREVRANGEBYSCORE key bound bound";
/// The order of members is defined only among equal scores.
const EQUAL_SCORES: &str = "ZINCRBY key 0 name|ZINCRBY key 0 name|ZRANGE key member member BYLEX";
/// The commands of a type, the keys that get them, and a command that shows such a key.
const TYPES: [(&str, &str, &str); 5] = [
    (STRING, "a|a|ü /*%2F", "GET key"),
    (STRING, "a|a|h|z", "GET key"),
    (HASH, "h|h|h|a|z", "HGETALL key"),
    (
        SORTED_SET,
        "z|z|z|a|h",
        "ZRANGE key -INF +INF BYSCORE WITHSCORES",
    ),
    (EQUAL_SCORES, "equal", "ZCARD key"),
];
const OTHER: &str = "MGET any any any|EXISTS any any any|DEL any any|UNLINK any any|EXEC|DISCARD|UNWATCH|\
    MSET any value any value|MSET any value any|RENAME any any|RENAME any any|INCRBYFLOAT SUM fraction|\
    SELECT 0|SELECT 0|SELECT 1|CLIENT SETNAME APP|HELLO 4|HELLO X|SCAN X|SCAN 0 COUNT 0|SCAN 0 COUNT X|SCAN 0 MATCH|\
    CLIENT TRACKING OFF|CLIENT TRACKING X|CLIENT TRACKING|CLIENT CACHING YES|CLIENT CACHING|\
    EVAL X -1|EVAL X 2 key|EVAL X X|EVALSHA 0123456789012345678901234567890123456789 1 key|SCRIPT LOAD|\
    SCRIPT EXISTS 0123456789012345678901234567890123456789 X";
/// Of Redis 8.4. It accepts some combinations with `NX` and `XX` that its manual excludes, so none is drawn.
const COMPARISONS: &str = "SET key owner IFEQ owner|SET key owner IFNE owner|SET key owner IFEQ owner IFEQ owner|\
    SET key owner IFEQ owner IFNE owner|SET key owner IFEQ|SET key owner IFX owner|HSET key name value|\
    DELEX key IFEQ owner|DELEX key IFNE owner|DELEX key|DELEX key IFEQ|DELEX key X owner|DELEX key IFEQ owner X";
const NAMES: &str = "a|b|c|d|e|1||\0\u{ff}|ab";
const SCORES: &str = "0|1|1|2|-3|0.1|2.5|1e300|1767225600123456|inf|-inf|+inf|1e999|nan";
const BOUNDS: &str = "-inf|-inf|+inf|+inf|0|1|(1|2|(2.5|(-inf|(|x";
const MEMBERS: &str = "-|-|+|+|[a|(a|[c|(d|[|a";
const RANKS: &str = "0|0|1|2|5|-1|-1|-2|-7|9223372036854775807|-9223372036854775807";
const INTEGERS: &str = "0|1|-1|7|42|-300|4294967296|9007199254740993|\
    9223372036854775806|9223372036854775807|-9223372036854775807|-9223372036854775808";
const NOT_INTEGERS: &str =
    "|-|-0|+5|007| 1|1 |1.0|1e3|0x10|ten|9223372036854775808|-9223372036854775809";
const TEXTS: &str = "null|true|\"quoted\"|{\"a\": 1}|a\r\nb|\0|\\u0041|Zürich 🦀";
const NOT_TTLS: &str = "0|-1|-100000|9223372036854775807|-9223372036854775808";
const LOADED: &str = "return redis.call('SET', KEYS[1], ARGV[1], 'GET')";
const RUN_LOADED: &str = "EVALSHA 1E19168C4CFA2C7403CA9FBC71FABB92D763721D 1 key value";

pub struct Command {
    pub words: Vec<Vec<u8>>,
    pub tolerance: Tolerance,
}

pub struct Generator {
    random: StdRng,
    seed: u64,
    /// Of the current command or transaction.
    key: String,
    /// Its place in [`TYPES`].
    key_type: usize,
    /// Unix seconds.
    began: u64,
    /// Far apart, and each is used once, so that `GT` and `LT` do not depend on timing.
    unused_ttls: Vec<u64>,
}

pub fn pick<'a>(random: &mut StdRng, choices: &'a str) -> &'a str {
    let choices: Vec<_> = choices.split('|').collect();
    choices.choose(random).expect("a choice")
}

fn load(source: &str) -> Command {
    Command {
        words: ["SCRIPT", "LOAD", source].map(Vec::from).to_vec(),
        tolerance: Tolerance::None,
    }
}

impl Generator {
    /// Each seed has keys of its own.
    pub fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            seed,
            key: String::new(),
            key_type: 0,
            began: jiff::Timestamp::now().as_second().unsigned_abs(),
            unused_ttls: (1..1000).map(|n| n * 4 * SLACK_SECONDS).collect(),
        }
    }

    /// Ends with reads that show the state of its last key.
    pub fn pipeline(&mut self) -> Vec<Command> {
        let mut commands = Vec::new();
        // the node runs consecutive updates of one key together
        let has_one_key = self.random.random_bool(0.5);
        self.change_key();
        for _ in 0..self.random.random_range(1..9) {
            if !has_one_key {
                self.change_key();
            }
            match self.random.random_range(0..18) {
                0 => commands.extend(self.transaction()),
                1 => commands.push(self.command(OTHER)),
                2 => commands.push(self.script_around_command()),
                3 | 4 => commands.push(self.script()),
                5 => commands.extend([load(LOADED), self.command(RUN_LOADED)]),
                6 => {
                    commands.extend([self.command("WATCH key"), self.key_command()]);
                    commands.extend(self.transaction());
                }
                _ => commands.push(self.key_command()),
            }
        }
        commands.extend([TYPES[self.key_type].2, "PTTL key"].map(|form| self.command(form)));
        commands
    }

    /// Commands that compare the value of one key, and then reads that show their effect.
    pub fn comparisons(&mut self) -> Vec<Command> {
        self.key = self.seed.to_string();
        let mut commands = Vec::new();
        for _ in 0..self.random.random_range(1..4) {
            commands.push(self.command(COMPARISONS));
        }
        commands.extend(["MGET key", "PTTL key"].map(|form| self.command(form)));
        commands
    }

    fn change_key(&mut self) {
        self.key_type = self.random.random_range(0..TYPES.len());
        self.key = format!(
            "{}:{}",
            self.seed,
            pick(&mut self.random, TYPES[self.key_type].1)
        );
    }

    fn transaction(&mut self) -> Vec<Command> {
        let (mut commands, mut queued) = (vec![self.command("MULTI")], Vec::new());
        if self.random.random_bool(0.05) {
            commands.push(self.command("MULTI"));
        }
        for _ in 0..self.random.random_range(0..5) {
            let command = match self.random.random_range(0..8) {
                0 => self.script_around_command(),
                _ => self.key_command(),
            };
            queued.push(command.tolerance.clone());
            commands.push(command);
        }
        commands.push(Command {
            tolerance: Tolerance::Each(queued),
            ..self.command("EXEC|EXEC|EXEC|DISCARD")
        });
        commands
    }

    fn script(&mut self) -> Command {
        let Command { mut words, .. } = self.command("EVAL 1 key value integer");
        words.insert(1, scripts::any(&mut self.random).into());
        Command {
            words,
            tolerance: Tolerance::Script,
        }
    }

    fn script_around_command(&mut self) -> Command {
        let inner = self.key_command();
        let arguments: Vec<_> = (1..=inner.words.len())
            .map(|n| format!("ARGV[{n}]"))
            .collect();
        let function = pick(&mut self.random, "call|pcall");
        let source = format!("return redis.{function}({})", arguments.join(", "));
        let tolerance = match inner.tolerance {
            time @ Tolerance::Time(_) if inner.words.len() == 2 => time,
            _ => Tolerance::Script,
        };
        let mut words = ["EVAL", &source, "1", &self.key].map(Vec::from).to_vec();
        words.extend(inner.words);
        Command { words, tolerance }
    }

    /// Sometimes with a word too few or too many.
    fn key_command(&mut self) -> Command {
        let is_of_type = self.random.random_bool(0.75);
        let mut command = self.command(if is_of_type {
            TYPES[self.key_type].0
        } else {
            ANY_TYPE
        });
        let words = &mut command.words;
        match self.random.random_range(0..30) {
            0 if words.len() > 1 => drop(words.pop()),
            1 => words.push(self.word("key")),
            _ => {}
        }
        command
    }

    /// One of these forms, with any options.
    fn command(&mut self, forms: &str) -> Command {
        let mut form: Vec<_> = pick(&mut self.random, forms).split(' ').collect();
        let (options, most) = match form[0] {
            "SET" if forms == COMPARISONS => ("GET|PX millis|KEEPTTL", 2),
            "SET" => (
                "NX|XX|GET|GET|EX seconds|PX millis|EXAT second|PXAT milli|KEEPTTL",
                3,
            ),
            "EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT" => ("NX|XX|GT|LT", 2),
            "GETEX" => ("EX seconds|PX millis|EXAT second|PXAT milli|PERSIST", 2),
            "ZADD" => ("NX|XX|GT|LT|CH|CH|INCR", 2),
            name if name.starts_with("ZRANGE") || name.starts_with("ZREVRANGE") => {
                ("WITHSCORES|WITHSCORES|REV|LIMIT rank rank", 2)
            }
            _ => ("", 0),
        };
        for _ in 0..self.random.random_range(0..=most) {
            form.extend(pick(&mut self.random, options).split(' '));
        }
        if form[0] == "ZADD" {
            form.extend(["score", "name"].repeat(self.random.random_range(1..4)));
        }
        Command {
            words: form.iter().map(|word| self.word(word)).collect(),
            tolerance: match form[0] {
                "TTL" | "EXPIRETIME" => Tolerance::Time(1),
                "PTTL" | "PEXPIRETIME" => Tolerance::Time(1000),
                "EVALSHA" => Tolerance::Script,
                _ => Tolerance::None,
            },
        }
    }

    fn word(&mut self, form: &str) -> Vec<u8> {
        let random = &mut self.random;
        match (form, random.random_range(0..10)) {
            ("key", _) => self.key.clone().into(),
            ("any", _) => self.any_key().into(),
            ("owner", _) => pick(random, "a|A|").into(),
            ("name", _) => pick(random, NAMES).into(),
            ("score", 1..) => pick(random, SCORES).into(),
            ("bound", _) => pick(random, BOUNDS).into(),
            ("member", _) => pick(random, MEMBERS).into(),
            ("rank", 1..) => pick(random, RANKS).into(),
            ("fraction", _) => pick(random, "1|-2|0.5|10.25|1e2|x").into(),
            ("second" | "milli", 1) => pick(random, "0|-1|1|1000000").into(),
            (
                "value" | "integer" | "seconds" | "millis" | "second" | "milli" | "score" | "rank",
                0,
            ) => pick(random, NOT_INTEGERS).into(),
            ("value", 1) => pick(random, TEXTS).into(),
            ("value", 2) => random.random::<[u8; 12]>().into(),
            ("value" | "integer", _) => pick(random, INTEGERS).into(),
            ("seconds" | "millis", 1) => pick(random, NOT_TTLS).into(),
            ("seconds" | "millis" | "second" | "milli", _) => {
                let at = random.random_range(0..self.unused_ttls.len());
                let units = if form.starts_with("milli") { 1000 } else { 1 };
                let since = if form.ends_with('s') { 0 } else { self.began };
                ((since + self.unused_ttls.swap_remove(at)) * units)
                    .to_string()
                    .into()
            }
            (_, 0..3) => form.to_lowercase().into(),
            _ => form.into(),
        }
    }

    fn any_key(&mut self) -> String {
        format!(
            "{}:{}",
            self.seed,
            pick(&mut self.random, "a|a|h|z|ü /*%2F")
        )
    }
}
