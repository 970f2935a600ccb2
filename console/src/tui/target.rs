//! What the mouse can point at. Drawing records the places, so a click means what the operator saw.

use std::cell::RefCell;

use ratatui::layout::{Position, Rect};
use ringmaster_ops::doctor::timeline::Anchor;
use ringmaster_shared::id::NodeId;

use crate::tui::action::Action;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// A tab or the hint of a key; a click presses the key.
    Key(Action),
    /// A row, tile, arc or name.
    Node(NodeId),
    /// A line of the events, on any screen; a click opens it on theirs.
    Event(Anchor),
    /// The head of a column that sorts.
    Column(usize),
    /// A row or cell of the named list, by its index.
    Item(&'static str, usize),
    /// The named panel; a click gives it the focus.
    Focus(&'static str),
    /// The named panel, which the wheel scrolls.
    Panel(&'static str),
}

/// Those of the last frame; later ones lie on top.
#[derive(Debug, Clone, Default)]
pub struct Targets(RefCell<Vec<(Rect, Target)>>);

impl Targets {
    pub fn clear(&self) {
        self.0.borrow_mut().clear();
    }

    pub fn add(&self, area: Rect, target: Target) {
        self.0.borrow_mut().push((area, target));
    }

    /// What a click here means.
    pub fn at(&self, position: Position) -> Option<Target> {
        self.find(position, |target| match target {
            Target::Panel(_) => None,
            other => Some(other.clone()),
        })
    }

    /// The panel that the wheel scrolls here.
    pub fn panel_at(&self, position: Position) -> Option<&'static str> {
        self.find(position, |target| match target {
            Target::Panel(name) => Some(*name),
            _ => None,
        })
    }

    fn find<T>(&self, position: Position, pick: impl Fn(&Target) -> Option<T>) -> Option<T> {
        let all = self.0.borrow();
        let mut here = all.iter().rev().filter(|(area, _)| area.contains(position));
        here.find_map(|(_, target)| pick(target))
    }

    #[cfg(test)]
    pub fn all(&self) -> Vec<(Rect, Target)> {
        self.0.borrow().clone()
    }
}
