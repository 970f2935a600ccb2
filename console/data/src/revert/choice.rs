//! Which recorded change set a name means. Pure. All lists have the latest first.

use std::collections::BTreeSet;

use ringmaster_shared::api::{
    change_sets::{ChangeSet, ChangeSetState},
    top::ClientId,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// It has changed keys.
    Changed(ChangeSet),
    /// It is empty or uncommitted.
    Nothing(ChangeSet),
    Unknown,
    /// Its prefix is not the one that the operator has named.
    OtherPrefix(ChangeSet),
    /// The name belongs to change sets of these prefixes, which may be those of different projects.
    Prefixes(Vec<String>),
    /// All of them are in effect.
    Several(Vec<ChangeSet>),
}

/// Whether the client has this token, agent or address.
pub fn is_named(client: &ClientId, name: &str) -> bool {
    client.token == name || client.agent == name || client.address == name
}

/// The refusal of a name that may belong to another project: its change sets have several prefixes, or not the named one.
pub fn other_prefix(sets: &[ChangeSet], prefix: &str) -> Option<Choice> {
    let prefixes: BTreeSet<&String> = sets.iter().map(|set| &set.prefix).collect();
    if prefixes.len() > 1 {
        return Some(Choice::Prefixes(prefixes.into_iter().cloned().collect()));
    }
    let is_other = |set: &&ChangeSet| !prefix.is_empty() && set.prefix != prefix;
    sets.iter().find(is_other).cloned().map(Choice::OtherPrefix)
}

/// Among the change sets of one name and prefix. Each attempt of a retried job has that name, but usually only one has
/// changed keys.
pub fn named(sets: &[ChangeSet]) -> Choice {
    let changed: Vec<&ChangeSet> = sets.iter().filter(|set| set.keys > 0).collect();
    let mut in_effect = changed.clone();
    in_effect.retain(|set| set.state != ChangeSetState::Reverted);
    if in_effect.len() > 1 {
        return Choice::Several(in_effect.into_iter().cloned().collect());
    }
    let ended = sets.iter().find(|set| set.ended_at.is_some());
    match in_effect.first().or(changed.first()) {
        Some(&set) => Choice::Changed(set.clone()),
        None => ended
            .or(sets.first())
            .cloned()
            .map_or(Choice::Unknown, Choice::Nothing),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A word for each change set: `a` applied, `e` empty, `u` uncommitted, `r` reverted, and `i` incomplete. A further
    /// `w` gives it a wider prefix, and `l` a longer one.
    fn sets(words: &str) -> Vec<ChangeSet> {
        let set = |(at, word): (usize, &str)| {
            let state = match &word[..1] {
                "u" => "uncommitted",
                "r" => "reverted",
                "i" => "incomplete",
                _ => "applied",
            };
            let (time, keys) = (
                "2027-01-31T14:07:31Z",
                u8::from(!word.starts_with(['e', 'u'])),
            );
            let set = json!({
                "id": at.to_string(), "state": state, "began_at": time, "ended_at": (word != "u").then_some(time),
                "keys": keys, "parts": keys, "prefix": match &word[1..] { "w" => "", "l" => "c/web/", _ => "c/" },
                "client": {"token": "ci", "agent": "", "address": ""}, "has_plan": true, "is_revert": false,
                "added": keys, "replaced": 0, "deleted": 0, "skipped": 0,
            });
            serde_json::from_value(set).expect("valid")
        };
        words.split_whitespace().enumerate().map(set).collect()
    }

    #[test]
    fn a_name_selects_the_one_attempt_that_is_in_effect() {
        for (attempts, chosen) in [
            ("", "unknown"),
            ("a", "changed 0"),
            ("e a", "changed 1"),
            ("a u", "changed 0"),
            ("r a", "changed 1"),
            ("i", "changed 0"),
            ("e r r", "changed 1"),
            ("u", "nothing 0"),
            ("u e", "nothing 1"),
            ("aw", "other 0"),
            ("ew", "other 0"),
            ("al", "other 0"),
            ("a e a", "several 2"),
        ] {
            let sets = sets(attempts);
            let text = match other_prefix(&sets, "c/").unwrap_or_else(|| named(&sets)) {
                Choice::Changed(set) => format!("changed {}", set.id),
                Choice::Nothing(set) => format!("nothing {}", set.id),
                Choice::Unknown => "unknown".to_owned(),
                Choice::OtherPrefix(set) => format!("other {}", set.id),
                Choice::Prefixes(prefixes) => prefixes.join(" "),
                Choice::Several(sets) => format!("several {}", sets.len()),
            };
            assert_eq!(text, chosen, "{attempts}");
        }
    }
}
