//! Which recorded change set a revert undoes. Pure. All lists have the latest first.

use std::collections::BTreeSet;

use ringmaster_shared::api::{change_sets::ChangeSet, top::ClientId};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    Undo(ChangeSet),
    /// It is empty, uncommitted or reverted.
    Nothing(ChangeSet),
    Unknown,
    /// The cluster has not kept its plan.
    NoPlan(ChangeSet),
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

fn of(set: &ChangeSet, has_prefix: bool) -> Choice {
    let choice = match set {
        _ if !set.is_in_effect() => Choice::Nothing,
        _ if !has_prefix => Choice::OtherPrefix,
        _ if !set.has_plan => Choice::NoPlan,
        _ => Choice::Undo,
    };
    choice(set.clone())
}

/// The refusal of a name that change sets of several prefixes have.
pub fn several_prefixes(sets: &[ChangeSet]) -> Option<Choice> {
    let prefixes: BTreeSet<&String> = sets.iter().map(|set| &set.prefix).collect();
    (prefixes.len() > 1).then(|| Choice::Prefixes(prefixes.into_iter().cloned().collect()))
}

/// Among the change sets of one name and prefix. Each attempt of a retried job has that name, but usually only one has
/// changed keys.
pub fn named(sets: &[ChangeSet], prefix: &str) -> Choice {
    let in_effect: Vec<&ChangeSet> = sets.iter().filter(|set| set.is_in_effect()).collect();
    let reverted = sets.iter().find(|set| set.reverted_by.is_some());
    let choose = |set: &ChangeSet| of(set, set.prefix.starts_with(prefix));
    match in_effect[..] {
        [] => reverted.or(sets.first()).map_or(Choice::Unknown, choose),
        [only] => choose(only),
        _ => Choice::Several(in_effect.into_iter().cloned().collect()),
    }
}

/// The position of the latest change set, also an empty or uncommitted one of this prefix, so that a failed job never
/// undoes the deploy before its own. Reverts do not count, so that a retry changes nothing.
pub fn latest_position(sets: &[ChangeSet], prefix: &str, client: Option<&str>) -> Option<usize> {
    let is_wanted = |set: &ChangeSet| client.is_none_or(|name| is_named(&set.client, name));
    let counts = |set: &ChangeSet| !set.is_revert && (set.prefix == prefix || set.is_in_effect());
    sets.iter().position(|set| counts(set) && is_wanted(set))
}

pub fn latest(sets: &[ChangeSet], prefix: &str, client: Option<&str>) -> Choice {
    let latest = latest_position(sets, prefix, client).map(|at| &sets[at]);
    latest.map_or(Choice::Unknown, |set| of(set, set.prefix == prefix))
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::api::change_sets::later;
    use serde_json::json;

    use super::*;

    /// A word for each change set: `a` applied, `e` empty, `u` uncommitted, `r` reverted, `i` incomplete, and `v` a revert.
    /// Further letters: `p` without a plan, `w` of a wider prefix, `n` of a narrower one, `o` by another token.
    fn sets(words: &str) -> Vec<ChangeSet> {
        let set = |(at, word): (usize, &str)| {
            let state = match &word[..1] {
                "u" => "uncommitted",
                "r" => "reverted",
                "i" => "incomplete",
                _ => "applied",
            };
            let set = json!({
                "id": at.to_string(), "state": state, "began_at": "2027-01-31T14:07:31Z", "keys": 1, "parts": 1,
                "prefix": if word.contains('w') { "" } else if word.contains('n') { "c/web/" } else { "c/" },
                "client": {"token": if word.contains('o') { "other" } else { "ci" }, "agent": "", "address": ""},
                "has_plan": !word.contains('p'), "is_revert": word == "v", "reverted_by": (word == "r").then_some("x"),
                "added": u8::from(!["e", "en", "u", "i"].contains(&word)), "replaced": 0, "deleted": 0, "skipped": 0,
            });
            serde_json::from_value(set).expect("valid")
        };
        words.split_whitespace().enumerate().map(set).collect()
    }

    fn text(choice: Choice) -> String {
        match choice {
            Choice::Undo(set) => format!("undo {}", set.id),
            Choice::Nothing(set) => format!("nothing {}", set.id),
            Choice::Unknown => "unknown".to_owned(),
            Choice::NoPlan(set) => format!("no plan {}", set.id),
            Choice::OtherPrefix(set) => format!("other {}", set.id),
            Choice::Prefixes(prefixes) => prefixes.join(" "),
            Choice::Several(sets) => format!("several {}", sets.len()),
        }
    }

    #[test]
    fn a_name_selects_the_one_attempt_that_is_in_effect() {
        for (attempts, chosen) in [
            ("", "unknown"),
            ("a", "undo 0"),
            ("e a", "undo 1"),
            ("a u", "undo 0"),
            ("a r", "undo 0"),
            ("i", "undo 0"),
            ("e r", "nothing 1"),
            ("u", "nothing 0"),
            ("ap", "no plan 0"),
            ("aw", "other 0"),
            ("a e a", "several 2"),
        ] {
            assert_eq!(text(named(&sets(attempts), "c/")), chosen, "{attempts}");
        }
    }

    #[test]
    fn a_revert_follows_a_change_set_unless_it_cancels_a_later_one() {
        for (target, wanted) in [("1", &[][..]), ("3", &["0"])] {
            let mut all = sets("v r a r");
            all[0].reverts = Some(target.to_owned());
            let later = later(all, "2");
            assert!(later.iter().map(|set| &set.id).eq(wanted), "{target}");
        }
    }

    #[test]
    fn a_prefix_never_selects_a_revert_or_the_deploy_before_the_latest() {
        for (deploys, client, chosen) in [
            ("", None, "unknown"),
            ("v", None, "unknown"),
            ("a a", None, "undo 0"),
            ("e a", None, "nothing 0"),
            ("u a", None, "nothing 0"),
            ("v r a", None, "nothing 1"),
            ("ap a", None, "no plan 0"),
            ("aw a", None, "other 0"),
            ("an a", None, "other 0"),
            ("en a", None, "undo 1"),
            ("ao a", None, "undo 0"),
            ("ao a", Some("ci"), "undo 1"),
            ("ao", Some("ci"), "unknown"),
        ] {
            assert_eq!(
                text(latest(&sets(deploys), "c/", client)),
                chosen,
                "{deploys}"
            );
        }
    }
}
