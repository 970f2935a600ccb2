//! Whether a change set may be undone, by the head of its prefix. Pure. All lists have the latest first, unless they
//! say otherwise.
//!
//! A later deploy may rely on any key of its prefix, also on one that it has not changed. So deploys are undone in
//! reverse order, or all together.

use ringmaster_shared::api::change_sets::{ChangeSet, ChangeSetState, timeline::Timeline};

/// What the revert of a named change set undoes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// That one, which must be the head.
    Latest,
    /// That one, whatever has followed it.
    OutOfOrder,
    /// All later ones.
    After,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the change set cannot be undone")]
pub enum Obstacle {
    /// Its record has gone.
    Unknown,
    Applying(Box<ChangeSet>),
    NoPlan(Box<ChangeSet>),
    /// A part of this later one would stay.
    ShorterPrefix(Box<ChangeSet>),
    /// These have followed it. The revert of `next` can be applied.
    Overtaken {
        later: Vec<ChangeSet>,
        next: Option<(Scope, String)>,
    },
}

/// The change sets whose plans the revert folds, the earliest first.
pub fn undone<'a>(
    sets: &'a [ChangeSet],
    target: &'a ChangeSet,
    scope: Scope,
) -> Result<Vec<&'a ChangeSet>, Obstacle> {
    let undone: Vec<&ChangeSet> = match scope {
        Scope::After => Timeline::of(sets.iter(), &target.prefix, |_| true)
            .later(&target.id)
            .collect(),
        Scope::Latest | Scope::OutOfOrder => vec![target],
    };
    let obstacle = |set: &&ChangeSet| {
        let obstacle = match set {
            _ if !set.prefix.starts_with(&target.prefix) || set.is_hidden => {
                Obstacle::ShorterPrefix
            }
            _ if set.state == ChangeSetState::Applying => Obstacle::Applying,
            _ if !set.has_plan => Obstacle::NoPlan,
            _ => return None,
        };
        Some(obstacle(Box::new((*set).clone())))
    };
    undone.iter().find_map(obstacle).map_or(Ok(undone), Err)
}

/// Whether the revert has been applied already, so that its keys must have their old values.
/// `has_key_below` tells whether its plans have a key with some longer prefix.
pub fn is_done(
    sets: &[ChangeSet],
    target: &ChangeSet,
    scope: Scope,
    has_key_below: impl Fn(&str) -> bool,
) -> Result<bool, Obstacle> {
    let relevant = |prefix: &str| scope == Scope::After || has_key_below(prefix);
    let (timeline, id) = (
        Timeline::of(sets.iter(), &target.prefix, relevant),
        &*target.id,
    );
    let is_own_revert = |live: &ChangeSet| live.reverts.as_deref() == Some(id) && live.is_whole();
    match scope {
        Scope::After => Ok(timeline.is_after(id)),
        _ if timeline.is_before(id) || timeline.live().is_some_and(is_own_revert) => Ok(true),
        _ if timeline.is_after(id) => Ok(false),
        Scope::OutOfOrder => Ok(timeline.undone().contains_key(id)),
        Scope::Latest => {
            let mut later: Vec<ChangeSet> = timeline.later(id).cloned().collect();
            later.reverse();
            let is_in_effect = !timeline.undone().contains_key(id);
            let next = is_in_effect.then(|| next_step(sets, target, timeline.live()));
            let next = next.flatten();
            Err(Obstacle::Overtaken { later, next })
        }
    }
}

/// A return to the change set before `target`, or else the revert of the `live` deploy.
fn next_step(
    sets: &[ChangeSet],
    target: &ChangeSet,
    live: Option<&ChangeSet>,
) -> Option<(Scope, String)> {
    let mut earlier = sets.iter().skip_while(|set| set.id != target.id).skip(1);
    let before = earlier.find(|set| set.keys > 0);
    let before = before.filter(|set| {
        set.prefix == target.prefix && !set.is_hidden && set.state != ChangeSetState::Reverted
    });
    if let Some(before) = before.filter(|set| undone(sets, set, Scope::After).is_ok()) {
        return Some((Scope::After, before.id.clone()));
    }
    // the undo of a revert would restore a deploy that was not wanted
    let live = live.filter(|set| set.has_plan && !set.is_revert)?;
    Some((Scope::Latest, live.id.clone()))
}

#[cfg(test)]
mod tests;
