//! Random stories of deploys, reverts, restores, imports, deletes and clients' writes on real nodes, beside a model.
//!
//! Exit code 0 means that the keys are as asked, and a refusal means that nothing has changed. `RINGD_CAMPAIGN_SEED`
//! chooses the first story, and `RINGD_CAMPAIGN_RINGD` another `ringd`, with the `ringmaster` beside it.

mod model;
mod stage;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use self::{
    model::{Asked, Held, Keys, Model},
    stage::{Stage, Token},
};

const NAMES: [&str; 5] = ["c/a", "c/b", "c/d", "c/w/x", "c/w/y"];
const STEPS: usize = 60;

struct Story {
    /// What a killed console has done depends on timing, so the seed alone does not repeat such a story.
    kills_consoles: bool,
    stage: Stage,
    model: Model,
    rng: StdRng,
    /// Commands that the console has printed, with the keys at that time.
    printed: Vec<(String, Keys)>,
    /// Times, and backups, with the keys that they have.
    times: Vec<(String, Keys)>,
    backups: Vec<(String, Keys)>,
    /// The last command that may be retried.
    last: Option<(Token, String)>,
    /// How often each kind of command has changed keys, and how often it has not.
    counts: BTreeMap<&'static str, [usize; 2]>,
}

impl Story {
    fn one_of<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        // the latest are the most interesting
        let from = if self.rng.random() {
            all.len().saturating_sub(2)
        } else {
            0
        };
        all[from..].choose(&mut self.rng).cloned()
    }

    fn prefix(&mut self) -> &'static str {
        ["c/", "c/", "c/w/"][self.rng.random_range(0..3)]
    }

    fn values(&mut self, prefix: &str) -> Keys {
        let mut values = Keys::new();
        for name in NAMES.into_iter().filter(|name| name.starts_with(prefix)) {
            let value = match self.model.keys.get(name) {
                Some(Held::Plain(value)) if self.rng.random() => *value,
                _ => self.rng.random_range(0..3),
            };
            if values.is_empty() || self.rng.random_ratio(4, 5) {
                values.insert(name.to_owned(), Held::Plain(value));
            }
        }
        values
    }

    fn sync(&mut self, step: usize) -> (String, Asked) {
        let prefix = self.prefix();
        let (mut values, deletes) = (self.values(prefix), self.rng.random());
        if self.rng.random_ratio(1, 6) {
            values.retain(|key, value| self.model.keys.get(key) == Some(value));
        }
        let dir = self.stage.files(step, prefix, &values);
        let mut line = format!("sync --prefix {prefix} --from-dir {dir} --yes");
        line += if deletes { " --delete" } else { "" };
        if self.rng.random_ratio(3, 4) {
            line = format!("{line} --change-set job-{step}");
        }
        (
            line,
            Asked::Sync {
                prefix,
                values,
                deletes,
            },
        )
    }

    fn revert(&mut self) -> Option<(String, Asked)> {
        let deploy = self.one_of(&self.model.deploys.clone())?;
        let flags = [
            "--change-set",
            "--change-set",
            "--after",
            "--out-of-order --change-set",
        ];
        let scope = *flags.choose(&mut self.rng)?;
        let edits = *["", "", "--overwrite", "--keep-edits"].choose(&mut self.rng)?;
        let applies = *["--yes", "--yes", "--yes", "--diff"].choose(&mut self.rng)?;
        let line = format!("revert {scope} {} {edits} {applies}", deploy.id);
        Some((line.clone(), Asked::of_revert(&line, &self.model.keys)))
    }

    fn revert_to_a_time(&mut self) -> Option<(String, Asked)> {
        let mut times = self.times.clone();
        if self.rng.random() {
            // as `history` prints them
            let deploys = self
                .model
                .deploys
                .iter()
                .filter(|deploy| deploy.prefix == "c/");
            times = deploys
                .map(|deploy| (deploy.began.clone(), deploy.after.clone()))
                .collect();
        }
        let ((time, then), deletes) = (self.one_of(&times)?, self.rng.random());
        let flag = if deletes { "--delete" } else { "" };
        let applies = if self.rng.random_ratio(3, 4) {
            "--yes"
        } else {
            ""
        };
        let line = format!("revert --prefix c/ --to {time} {flag} {applies}");
        let asked = Asked::Time {
            time,
            then,
            deletes,
        };
        Some((
            line,
            if applies.is_empty() {
                Asked::Nothing
            } else {
                asked
            },
        ))
    }

    fn command(&mut self, step: usize) -> Option<(&'static str, (String, Asked))> {
        let (prefix, name) = (self.prefix(), *NAMES.choose(&mut self.rng)?);
        let held = |held| Keys::from([(name.to_owned(), held)]);
        Some(match self.rng.random_range(0..100) {
            0..28 => ("sync", self.sync(step)),
            28..54 => ("revert", self.revert()?),
            54..60 => ("revert to a time", self.revert_to_a_time()?),
            60..70 => {
                let (line, then) = self.one_of(&self.printed.clone())?;
                ("paste", (line.clone(), Asked::of_revert(&line, &then)))
            }
            70..74 => {
                let lines = [
                    format!("revert --prefix {prefix} --yes"),
                    format!("revert {name} --yes"),
                    format!("history --prefix {prefix}"),
                ];
                (
                    "no name",
                    (lines.choose(&mut self.rng)?.clone(), Asked::Nothing),
                )
            }
            74..76 => (
                "backup",
                (
                    format!("backup {}", self.stage.path(&format!("backup-{step}"))),
                    Asked::Nothing,
                ),
            ),
            76..79 => {
                let ((dir, values), deletes) =
                    (self.one_of(&self.backups.clone())?, self.rng.random());
                let flag = if deletes { "--delete" } else { "" };
                let line = format!("restore {dir} --prefix c/ --overwrite {flag} --yes");
                (
                    "restore",
                    (
                        line,
                        Asked::Batches {
                            values,
                            deletes: deletes.then_some("c/"),
                        },
                    ),
                )
            }
            79..82 => {
                let values = self.values(prefix);
                let line = format!(
                    "import {} --overwrite --yes",
                    self.stage.export(step, &values)
                );
                (
                    "import",
                    (
                        line,
                        Asked::Batches {
                            values,
                            deletes: None,
                        },
                    ),
                )
            }
            82..84 => {
                let (values, deletes) = (Keys::new(), Some(prefix));
                (
                    "del --prefix",
                    (
                        format!("del --prefix {prefix} --yes"),
                        Asked::Batches { values, deletes },
                    ),
                )
            }
            84..93 => {
                let value = self.rng.random_range(0..4);
                (
                    "put",
                    (
                        format!("put {name} {value}"),
                        Asked::Client(held(Held::Plain(value))),
                    ),
                )
            }
            93..96 => (
                "put --ttl",
                (
                    format!("put {name} 7 --ttl 1h"),
                    Asked::Client(held(Held::Expiring(7))),
                ),
            ),
            _ => return None,
        })
    }

    async fn step(&mut self, step: usize) {
        let Some((kind, (line, asked))) = self.command(step) else {
            return self.interlude().await;
        };
        let token = if self.rng.random_ratio(1, 6) {
            Token::Web
        } else {
            Token::All
        };
        let is_whole = line.starts_with("sync") || line.starts_with("revert");
        let kills = is_whole && self.rng.random_ratio(1, 10) && self.kills_consoles;
        let kill_after = kills.then(|| {
            self.stage
                .usual_time
                .mul_f64(self.rng.random_range(0.3..1.2))
        });
        let before = self.model.keys.clone();
        let ended = self.stage.run(token, &line, kill_after).await;
        let (after, sets) = self.stage.look().await;
        if let Err(why) = self.model.judge(&asked, token, ended.code, &after) {
            panic!(
                "{why}\nbefore: {before:?}\nafter: {after:?}\n{}",
                self.stage.transcript
            );
        }
        self.model.record(&asked, after.clone(), &sets);
        self.counts.entry(kind).or_default()[usize::from(before == after)] += 1;
        self.last = (is_whole && ended.code == Some(0)).then_some((token, line.clone()));

        let printed = ended.out.lines().chain(ended.err.lines());
        let commands = printed.filter_map(|line| line.split_once("ringmaster revert "));
        let commands = commands.filter_map(|(_, rest)| rest.split(" --endpoint").next());
        self.printed
            .extend(commands.map(|rest| (format!("revert {rest}"), after.clone())));
        if let Some(dir) = line
            .strip_prefix("backup ")
            .filter(|_| ended.code == Some(0))
        {
            self.backups.push((dir.to_owned(), after.clone()));
        }
        self.times
            .push((format!("{:.9}", jiff::Timestamp::now()), after));
        if self.rng.random_ratio(1, 4) {
            self.retry().await;
        }
    }

    async fn retry(&mut self) {
        let Some((token, line)) = self.last.take() else {
            return;
        };
        let ended = self.stage.run(token, &line, None).await;
        let (after, sets) = self.stage.look().await;
        let is_harmless = ended.code == Some(0) && after == self.model.keys;
        assert!(
            is_harmless,
            "a retry has failed, or changed keys: {after:?}\n{}",
            self.stage.transcript
        );
        self.model.record(&Asked::Nothing, after, &sets);
        self.counts.entry("retry").or_default()[1] += 1;
    }

    /// A lock is taken or released, or a node dies and returns.
    async fn interlude(&mut self) {
        let locks = self
            .model
            .keys
            .iter()
            .filter(|(_, held)| **held == Held::Lock);
        match locks.map(|(key, _)| key.clone()).next() {
            Some(lock) => self.stage.set_lock(&lock, false).await,
            None if self.rng.random_ratio(1, 4) => {
                self.stage.kill_a_node(self.rng.random_range(0..3)).await;
            }
            None => {
                self.stage
                    .set_lock(NAMES[self.rng.random_range(0..NAMES.len())], true)
                    .await;
            }
        }
        let (after, sets) = self.stage.look().await;
        self.model.record(&Asked::Client(Keys::new()), after, &sets);
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Plays stories until the time has passed, and at least one.
async fn play(time: Duration) -> BTreeMap<&'static str, [usize; 2]> {
    let (began, mut counts) = (Instant::now(), BTreeMap::new());
    for seed in setting("RINGD_CAMPAIGN_SEED", 1).. {
        println!("story {seed}");
        let mut story = Story {
            kills_consoles: !time.is_zero(),
            stage: Stage::start().await,
            model: Model::default(),
            rng: StdRng::seed_from_u64(seed),
            printed: Vec::new(),
            times: Vec::new(),
            backups: Vec::new(),
            last: None,
            counts,
        };
        for step in 0..STEPS {
            Box::pin(story.step(step)).await;
        }
        counts = story.counts;
        if began.elapsed() >= time {
            break;
        }
    }
    println!("commands that have changed keys, and those that have not: {counts:?}");
    counts
}

#[tokio::test]
async fn a_story_of_deploys_and_reverts_keeps_the_rules() {
    let counts = play(Duration::ZERO).await;
    assert!(
        counts["sync"][0] > 0 && counts["revert"][0] > 0,
        "{counts:?}"
    );
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn long_run_stories_of_deploys_and_reverts_keep_the_rules() {
    let counts = play(Duration::from_secs(setting("RINGD_CAMPAIGN_SECONDS", 120))).await;
    for kind in [
        "sync",
        "revert",
        "revert to a time",
        "paste",
        "restore",
        "import",
        "del --prefix",
    ] {
        assert!(counts[kind][0] > 0, "{kind}: {counts:?}");
    }
}
