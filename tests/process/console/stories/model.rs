//! What each command must leave, by the states that the story has seen. It knows nothing of plans or heads.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use ringmaster_shared::api::change_sets::{ChangeSet, overlap};

use super::{NAMES, stage::Token};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Held {
    Plain(u64),
    Expiring(u64),
    Lock,
}

impl Held {
    fn number(&self) -> Option<u64> {
        match self {
            Self::Plain(number) | Self::Expiring(number) => Some(*number),
            Self::Lock => None,
        }
    }
}

pub type Keys = BTreeMap<String, Held>;

/// A change set that has changed keys.
#[derive(Clone)]
pub struct Deploy {
    pub id: String,
    pub prefix: String,
    pub began: String,
    is_revert: bool,
    before: Keys,
    pub after: Keys,
}

pub enum Asked {
    Nothing,
    /// A client's write, which may be refused.
    Client(Keys),
    Sync {
        prefix: &'static str,
        values: Keys,
        deletes: bool,
    },
    /// With the prefix whose other keys go.
    Batches {
        values: Keys,
        deletes: Option<&'static str>,
    },
    Undo(Undo),
    Time {
        time: String,
        then: Keys,
        deletes: bool,
    },
    /// Of a plan whose preview found these keys.
    Apply(Keys),
}

pub struct Undo {
    id: String,
    flags: BTreeSet<String>,
}

impl Asked {
    /// `then` has the keys at the time at which the line was made.
    pub fn of_revert(line: &str, then: &Keys) -> Self {
        let words: Vec<&str> = line.split_whitespace().collect();
        let named = words
            .iter()
            .position(|word| ["--change-set", "--after"].contains(word));
        match named {
            _ if words.contains(&"--apply") => Self::Apply(then.clone()),
            _ if !words.contains(&"--yes") => Self::Nothing,
            Some(at) => Self::Undo(Undo {
                id: words[at + 1].to_owned(),
                flags: words.iter().map(|word| (*word).to_owned()).collect(),
            }),
            None => Self::Apply(then.clone()),
        }
    }
}

#[derive(Default)]
pub struct Model {
    pub keys: Keys,
    /// The earliest first.
    pub deploys: Vec<Deploy>,
    /// Something else has changed a key since the last of them.
    is_edited: bool,
    /// The beginning of the latest revert that found nothing to write. It has undone its deploy all the same.
    empty_revert: Option<String>,
}

fn changed<'a>(one: &'a Keys, other: &'a Keys) -> impl Iterator<Item = &'static str> + 'a {
    NAMES
        .into_iter()
        .filter(|name| one.get(*name) != other.get(*name))
}

fn set(keys: &mut Keys, name: &str, held: Option<&Held>) {
    match held {
        Some(held) => keys.insert(name.to_owned(), *held),
        None => keys.remove(name),
    };
}

impl Model {
    pub fn record(&mut self, asked: &Asked, after: Keys, sets: &[ChangeSet]) {
        let is_new = |set: &&ChangeSet| self.deploys.iter().all(|known| known.id != set.id);
        let new: Vec<&ChangeSet> = sets
            .iter()
            .filter(|set| set.keys > 0)
            .filter(is_new)
            .collect();
        let is_edit = matches!(asked, Asked::Client(_) | Asked::Batches { .. });
        self.is_edited = new.is_empty() && (self.is_edited || is_edit);
        let deploys = new.into_iter().map(|set| Deploy {
            id: set.id.clone(),
            prefix: set.prefix.clone(),
            began: format!("{:.3}", set.began_at),
            is_revert: set.is_revert,
            before: self.keys.clone(),
            after: after.clone(),
        });
        let deploys: Vec<Deploy> = deploys.collect();
        self.deploys.extend(deploys);
        let is_empty_revert =
            |set: &&ChangeSet| set.is_revert && set.keys == 0 && set.ended_at.is_some();
        let latest = sets.iter().find(is_empty_revert);
        self.empty_revert = latest.map(|set| format!("{:.3}", set.began_at));
        self.keys = after;
    }

    /// `code` is `None` after a kill, which leaves all or nothing.
    pub fn judge(
        &self,
        asked: &Asked,
        token: Token,
        code: Option<i32>,
        after: &Keys,
    ) -> anyhow::Result<()> {
        for name in changed(&self.keys, after) {
            ensure!(
                token == Token::All || name.starts_with("c/w/"),
                "the token has changed {name}"
            );
            let is_lock = self.keys.get(name) == Some(&Held::Lock);
            ensure!(
                !is_lock || matches!(asked, Asked::Client(_)),
                "the lock {name} has changed"
            );
        }
        let is_unchanged = *after == self.keys;
        match (code, asked) {
            (None, _) if is_unchanged => Ok(()),
            (Some(0) | None, _) => self.is_as_asked(asked, after),
            (Some(4), Asked::Undo(undo)) if token == Token::All && self.must_succeed(undo) => {
                bail!("the revert of the latest deploy was refused")
            }
            (Some(2 | 4), _) if is_unchanged => Ok(()),
            (Some(2 | 4), _) => bail!("a refused command has changed keys"),
            // it has written all keys but a lock
            (Some(1), Asked::Sync { values, .. })
                if values.keys().any(|name| self.is_lock(name)) =>
            {
                self.is_as_asked(asked, after)
            }
            // a plan from key history skips the keys that clients have written since its preview
            (Some(1), Asked::Apply(then)) if *then != self.keys => self.is_as_asked(asked, after),
            // batches meet a missing permission, or an input without keys, on their way
            (Some(1), Asked::Batches { values, .. })
                if token == Token::Web || values.is_empty() =>
            {
                Ok(())
            }
            (Some(1), Asked::Nothing) if token == Token::Web && is_unchanged => Ok(()),
            (Some(code), _) => bail!("it has exited with {code}"),
        }
    }

    fn is_lock(&self, name: &str) -> bool {
        self.keys.get(name) == Some(&Held::Lock)
    }

    fn must_succeed(&self, undo: &Undo) -> bool {
        let latest = self.deploys.last().filter(|deploy| deploy.id == undo.id);
        !self.is_edited && latest.is_some_and(|deploy| !deploy.is_revert)
    }

    fn is_as_asked(&self, asked: &Asked, after: &Keys) -> anyhow::Result<()> {
        let mut wanted = self.keys.clone();
        let mut mirror = |values: &Keys, goes: &dyn Fn(&str, Held) -> bool| {
            // a lock in the source leaves its key alone too
            let stays = |name: &str| self.is_lock(name) || values.get(name) == Some(&Held::Lock);
            wanted.retain(|name, held| stays(name) || !goes(name, *held));
            let free = values.iter().filter(|(name, _)| !stays(name));
            wanted.extend(free.map(|(name, held)| (name.clone(), *held)));
        };
        match asked {
            Asked::Nothing => {}
            Asked::Client(values) => wanted.extend(values.clone()),
            Asked::Sync {
                prefix,
                values,
                deletes,
            } => mirror(values, &|name, held| {
                *deletes && name.starts_with(prefix) && matches!(held, Held::Plain(_))
            }),
            Asked::Batches { values, deletes } => {
                mirror(values, &|name, _| {
                    deletes.is_some_and(|prefix| name.starts_with(prefix))
                });
            }
            Asked::Undo(undo) => wanted = self.undone(undo, after)?,
            Asked::Time {
                time,
                then,
                deletes,
            } => {
                let later = self.deploys.iter().filter(|deploy| deploy.began > *time);
                let is_deployed = |name: &str| {
                    let mut writers = later
                        .clone()
                        .filter(|one| one.before.get(name) != one.after.get(name));
                    writers.next().is_some_and(|first| {
                        let left = writers.next_back().unwrap_or(first).after.get(name);
                        left.is_some()
                            && left.map(Held::number) != first.before.get(name).map(Held::number)
                    })
                };
                for name in NAMES.into_iter().filter(|name| !self.is_lock(name)) {
                    match then.get(name) {
                        held @ Some(Held::Plain(_)) => set(&mut wanted, name, held),
                        None if *deletes || is_deployed(name) => {
                            set(&mut wanted, name, None);
                        }
                        // key history has no values with a TTL, and the key may have had one before it was absent
                        _ => set(&mut wanted, name, after.get(name)),
                    }
                }
            }
            Asked::Apply(then) => {
                for name in changed(&self.keys, after) {
                    ensure!(
                        self.keys.get(name) == then.get(name),
                        "it has undone a later change of {name}"
                    );
                    set(&mut wanted, name, after.get(name));
                }
            }
        }
        ensure!(
            *after == wanted,
            "it has succeeded, but the keys are not {wanted:?}"
        );
        Ok(())
    }

    fn undone(&self, undo: &Undo, after: &Keys) -> anyhow::Result<Keys> {
        let has = |flag| undo.flags.contains(flag);
        let Some(at) = self.deploys.iter().position(|deploy| deploy.id == undo.id) else {
            // its sync was killed before it had committed
            return Ok(self.keys.clone());
        };
        let (target, later) = (&self.deploys[at], self.deploys[at + 1..].iter());
        let later: Vec<&Deploy> = later
            .filter(|deploy| overlap(&deploy.prefix, &target.prefix))
            .collect();
        let undone = if has("--after") {
            later.clone()
        } else {
            vec![target]
        };
        let has_written = *after != self.keys;
        if has_written && !has("--after") && !has("--out-of-order") {
            let is_passed = later.iter().all(|deploy| !deploy.is_revert)
                && self.empty_revert.as_ref() < Some(&target.began)
                && later
                    .iter()
                    .any(|deploy| target.prefix.starts_with(&deploy.prefix));
            ensure!(!is_passed, "it has undone a deploy below a later one");
        }
        let is_part = |deploy: &&Deploy| deploy.prefix.len() < target.prefix.len();
        ensure!(!undone.iter().any(is_part), "a part of a deploy stays");
        let mut wanted = self.keys.clone();
        for name in NAMES {
            let mut writers = undone
                .iter()
                .filter(|one| one.before.get(name) != one.after.get(name));
            let Some(first) = writers.next() else {
                continue;
            };
            let (old, new) = (
                first.before.get(name),
                writers.next_back().unwrap_or(first).after.get(name),
            );
            let (found, stays) = (self.keys.get(name), after.get(name) == self.keys.get(name));
            ensure!(
                stays || found == new || has("--overwrite"),
                "it has replaced an edit of {name}"
            );
            // after an earlier revert, even the deployed value is an edit
            let may_be_edit =
                found != new || later.iter().any(|deploy| deploy.is_revert) || self.is_edited;
            if !(has("--keep-edits") && stays && may_be_edit) {
                set(&mut wanted, name, old);
            }
        }
        Ok(wanted)
    }
}
