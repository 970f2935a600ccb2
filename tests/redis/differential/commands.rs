//! Draws commands and transactions, valid or not. No value expires by the passing of time.

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{SLACK_SECONDS, Tolerance, scripts};

/// Forms are separated by `|`. [`Generator::word`] replaces the words in lower case.
const ONE_KEY: &str = "GET key|GET key|STRLEN key|TYPE key|TTL key|PTTL key|PTTL key|\
    SET key value|SET key value|SET key value|SET key value|SETNX key value|\
    SETEX key seconds value|PSETEX key millis value|GETDEL key|\
    INCR key|DECR key|INCRBY key integer|DECRBY key integer|\
    EXPIRE key seconds|PEXPIRE key millis|PERSIST key|GETEX key|\
    MGET key|EXISTS key|DEL key|UNLINK key|PING|PING value|ECHO value";
const OTHER: &str = "MGET any any any|EXISTS any any any|DEL any any|UNLINK any any|EXEC|DISCARD|\
    SELECT 0|SELECT X|CLIENT SETNAME APP|HELLO 4|HELLO X|SCAN X|SCAN 0 COUNT 0|SCAN 0 COUNT X|SCAN 0 MATCH|\
    EVAL X -1|EVAL X 2 key|EVAL X X|EVALSHA 0123456789012345678901234567890123456789 1 key|SCRIPT LOAD";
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
            unused_ttls: (1..1000).map(|n| n * 4 * SLACK_SECONDS).collect(),
        }
    }

    /// Ends with reads that show the state of its last key.
    pub fn pipeline(&mut self) -> Vec<Command> {
        let mut commands = Vec::new();
        // the node runs consecutive updates of one key together
        let has_one_key = self.random.random_bool(0.5);
        self.key = self.any_key();
        for _ in 0..self.random.random_range(1..6) {
            if !has_one_key {
                self.key = self.any_key();
            }
            match self.random.random_range(0..12) {
                0 => commands.extend(self.transaction()),
                1 => commands.push(self.command(OTHER)),
                2 => commands.push(self.script_around_command()),
                3 | 4 => commands.push(self.script()),
                5 => commands.extend([load(LOADED), self.command(RUN_LOADED)]),
                _ => commands.push(self.key_command()),
            }
        }
        commands.extend(["GET key", "PTTL key"].map(|form| self.command(form)));
        commands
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
        let mut command = self.command(ONE_KEY);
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
            "SET" => ("NX|XX|GET|GET|EX seconds|PX millis|KEEPTTL", 3),
            "EXPIRE" | "PEXPIRE" => ("NX|XX|GT|LT", 2),
            "GETEX" => ("EX seconds|PX millis|PERSIST", 2),
            _ => ("", 0),
        };
        for _ in 0..self.random.random_range(0..=most) {
            form.extend(pick(&mut self.random, options).split(' '));
        }
        Command {
            words: form.iter().map(|word| self.word(word)).collect(),
            tolerance: match form[0] {
                "TTL" => Tolerance::Time(1),
                "PTTL" => Tolerance::Time(1000),
                _ => Tolerance::None,
            },
        }
    }

    fn word(&mut self, form: &str) -> Vec<u8> {
        let random = &mut self.random;
        match (form, random.random_range(0..10)) {
            ("key", _) => self.key.clone().into(),
            ("any", _) => self.any_key().into(),
            ("value" | "integer" | "seconds" | "millis", 0) => pick(random, NOT_INTEGERS).into(),
            ("value", 1) => pick(random, TEXTS).into(),
            ("value", 2) => random.random::<[u8; 12]>().into(),
            ("value" | "integer", _) => pick(random, INTEGERS).into(),
            ("seconds" | "millis", 1) => pick(random, NOT_TTLS).into(),
            ("seconds" | "millis", _) => {
                let at = random.random_range(0..self.unused_ttls.len());
                let units = if form == "millis" { 1000 } else { 1 };
                (self.unused_ttls.swap_remove(at) * units)
                    .to_string()
                    .into()
            }
            (_, 0..3) => form.to_lowercase().into(),
            _ => form.into(),
        }
    }

    fn any_key(&mut self) -> String {
        format!("{}:{}", self.seed, pick(&mut self.random, "a|a|ü /*%2F"))
    }
}
