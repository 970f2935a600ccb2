//! Whether a key holds what is wanted, and whether it may be changed. Locks, deadlines and siblings have their rule here.

use jiff::Timestamp;
use ringmaster_client::admin::{Content, is_lock_value};
use ringmaster_ops::operations::procedure::CANARY_KEY;

use crate::archive::{Entry, Value, holds};

/// What a source wants for one key.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub key: String,
    /// Its siblings, the winner first. None delete the key.
    pub target: Vec<Value>,
    pub expected: Expected,
}

/// What a key may hold instead of its target, and still be changed.
#[derive(Debug, Clone, PartialEq)]
pub enum Expected {
    Anything,
    /// One of these values. `None` stands for an absent key.
    OneOf(Vec<Option<Value>>),
    /// The version that a preview has compared. Tombstone GC changes the context of an absent key.
    Version {
        context: String,
        was_absent: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Equal,
    Add,
    Replace,
    Delete,
    /// It holds neither its target nor what was expected.
    Unexpected,
    /// It is a lock, or would become one.
    Locked,
}

#[derive(Debug, Clone)]
pub struct Compared {
    pub key: String,
    /// Without the values that are due: they would supersede the key's value, and then expire.
    pub target: Vec<Value>,
    pub found: Vec<Value>,
    /// Of the read.
    pub context: String,
    pub verdict: Verdict,
}

impl Wanted {
    pub fn of(entry: Entry, expected: Expected) -> Self {
        Self {
            key: entry.key,
            target: entry.values,
            expected,
        }
    }

    pub fn absent(key: String) -> Self {
        Self {
            key,
            target: Vec::new(),
            expected: Expected::Anything,
        }
    }

    pub fn compared(mut self, found: Vec<Value>, context: String, now: Timestamp) -> Compared {
        let verdict = judge(
            &self.key,
            &self.target,
            &self.expected,
            (&found, &context),
            now,
        );
        self.target.retain(|value| !value.is_due(now));
        Compared {
            key: self.key,
            target: self.target,
            found,
            context,
            verdict,
        }
    }
}

impl Compared {
    /// Whether it holds the values with these [digests](Value::digest).
    pub fn has_digests(&self, digests: &[Value], now: Timestamp) -> bool {
        let found: Vec<Value> = self.found.iter().map(Value::digest).collect();
        holds(&found, digests, now)
    }
}

impl Verdict {
    /// The write that leads from the siblings of a key to its target.
    pub fn between(found: &[Value], target: &[Value]) -> Self {
        match (found, target) {
            (_, []) => Self::Delete,
            ([], _) => Self::Add,
            _ => Self::Replace,
        }
    }

    pub fn writes(self) -> bool {
        matches!(self, Self::Add | Self::Replace | Self::Delete)
    }
}

/// Whether a key is state of a running process, and no data: a lock, or the canary of a restart.
///
/// A restored lock would never be released, and a deleted one would let a second command run. Backups keep these keys
/// all the same, so that a value that only looks like a lock is not lost.
pub fn is_lock(key: &str, values: &[Value]) -> bool {
    let is_of_lock =
        |value: &Value| matches!(&value.content, Content::Json(text) if is_lock_value(text));
    key == CANARY_KEY || values.iter().any(is_of_lock)
}

pub fn judge(
    key: &str,
    target: &[Value],
    expected: &Expected,
    (found, context): (&[Value], &str),
    now: Timestamp,
) -> Verdict {
    let is_expected = match expected {
        Expected::Anything => true,
        Expected::OneOf(all) => all.iter().any(|one| holds(found, one.as_slice(), now)),
        Expected::Version {
            context: compared,
            was_absent,
        } => compared == context || (*was_absent && found.is_empty()),
    };
    let is_due = target.iter().all(|value| value.is_due(now));
    // a later deadline counts as a renewal, unless it is the very change that is being undone
    let undoes_renewal =
        is_expected && *expected != Expected::Anything && !is_due && found != target;
    if holds(found, target, now) && !undoes_renewal {
        Verdict::Equal
    } else if is_lock(key, found) || is_lock(key, target) {
        Verdict::Locked
    } else if is_expected {
        Verdict::between(found, if is_due { &[] } else { target })
    } else {
        Verdict::Unexpected
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::json_text::JsonText;

    use super::{Verdict::*, *};

    /// `a`, or `a5` for one that expires at second 5. `L` is a lock. The time is second 4.
    fn values(words: &str) -> Vec<Value> {
        let lock = r#"{"holder":"a@b","pid":7,"command":"true","since":"2026-12-22T03:00:00Z","id":"00112233aabbccdd"}"#;
        let value = |word: &str| Value {
            content: match word {
                "L" => Content::Json(serde_json::from_str::<JsonText>(lock).expect("JSON")),
                _ => Content::Raw(word[..1].into()),
            },
            expires_at: (word[1..].parse().ok()).and_then(|at| Timestamp::from_second(at).ok()),
        };
        words.split_whitespace().map(value).collect()
    }

    fn verdict(target: &str, expected: &Expected, found: &str) -> Verdict {
        let now = Timestamp::from_second(4).expect("a time");
        judge("k", &values(target), expected, (&values(found), "now"), now)
    }

    #[test]
    fn only_a_key_with_the_expected_value_changes() {
        for (target, expected, found, wanted) in [
            ("a", "b", "b", Replace),
            ("a", "", "", Add),
            ("", "b", "b", Delete),
            ("a", "b", "a", Equal),
            ("a", "a", "a", Equal),
            ("", "b", "", Equal),
            ("a", "b", "c", Unexpected),
            ("a", "b", "", Unexpected),
            ("a", "", "c", Unexpected),
            ("a", "b", "b c", Unexpected),
            ("a", "b", "b9", Unexpected),
            ("a", "b", "L", Locked),
            ("a5", "", "", Add),
            ("a3", "", "", Equal),
            ("a3", "b", "b", Delete),
            ("a", "b3", "", Add),
            ("a", "b5", "b9", Replace),
            ("a5", "a9", "a9", Replace),
            ("a5", "b", "a9", Equal),
        ] {
            let one = Expected::OneOf(vec![values(expected).pop()]);
            let got = verdict(target, &one, found);
            assert_eq!(got, wanted, "{expected} -> {target}, but {found}");
        }
    }

    #[test]
    fn a_source_replaces_anything_but_a_lock_or_a_renewal() {
        for (target, found, wanted) in [
            ("a b", "b a", Equal),
            ("a b", "a", Replace),
            ("a5", "a9", Equal),
            ("a9", "a5", Replace),
            ("a", "L", Locked),
            ("", "L", Locked),
        ] {
            let got = verdict(target, &Expected::Anything, found);
            assert_eq!(got, wanted, "{target}, but {found}");
        }
    }

    #[test]
    fn a_preview_holds_for_the_version_that_it_has_compared() {
        for (context, was_absent, found, wanted) in [
            ("now", false, "b", Replace),
            ("then", false, "b", Unexpected),
            ("then", false, "", Unexpected),
            ("then", true, "", Add),
            ("then", true, "b", Unexpected),
            ("then", false, "a", Equal),
        ] {
            let context = context.to_owned();
            let version = Expected::Version {
                context,
                was_absent,
            };
            assert_eq!(verdict("a", &version, found), wanted, "{version:?} {found}");
        }
    }
}
