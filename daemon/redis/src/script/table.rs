//! A table of Lua. `pairs` visits its list first, and then the other keys in the order of their creation.

use indexmap::IndexMap;

use super::value::Lua;
use crate::error::{Error, Result};

/// The list takes the positions that follow it without a gap. A removed entry stays as `nil`, so that a loop may remove the entries that it visits.
#[derive(Debug, Default)]
pub struct Table {
    list: Vec<Lua>,
    map: IndexMap<Lua, Lua>,
}

impl From<Vec<Lua>> for Table {
    fn from(list: Vec<Lua>) -> Self {
        let map = IndexMap::new();
        Self { list, map }
    }
}

/// The position in the list that a key would have.
pub fn slot(key: &Lua) -> Option<usize> {
    match key {
        Lua::Number(number) if number.fract() == 0.0 => {
            usize::try_from(*number as i64).ok()?.checked_sub(1)
        }
        _ => None,
    }
}

impl Table {
    pub fn get(&self, key: &Lua) -> Lua {
        let listed = slot(key).and_then(|at| self.list.get(at));
        listed
            .or_else(|| self.map.get(key))
            .cloned()
            .unwrap_or_default()
    }

    pub fn set(&mut self, key: Lua, value: Lua) -> Result<()> {
        match slot(&key) {
            Some(at) if at < self.list.len() => self.list[at] = value,
            Some(at) if at == self.list.len() => {
                let mut next = value;
                while next != Lua::Nil {
                    self.list.push(next);
                    let following = self.map.get_mut(&Lua::count(self.list.len() + 1));
                    next = following.map(std::mem::take).unwrap_or_default();
                }
            }
            _ if key == Lua::Nil || matches!(key, Lua::Number(number) if number.is_nan()) => {
                return Err(Error::invalid("script: table index is nil or NaN"));
            }
            _ => drop(self.map.insert(key, value)),
        }
        Ok(())
    }

    /// As in Lua, any position before a `nil`, found by a binary search.
    pub fn length(&self) -> usize {
        if self.list.last() != Some(&Lua::Nil) {
            return self.list.len();
        }
        let is_set = |at: usize| self.list[at - 1] != Lua::Nil;
        let (mut set, mut unset) = (0, self.list.len());
        while unset - set > 1 {
            let middle = set.midpoint(unset);
            *(if is_set(middle) { &mut set } else { &mut unset }) = middle;
        }
        set
    }

    /// The entries after a key, the removed ones included; `None` if the table lacks the key.
    pub fn after(&self, key: &Lua) -> Option<impl Iterator<Item = (Lua, &Lua)>> {
        let (in_list, in_map) = match slot(key) {
            _ if *key == Lua::Nil => (0, 0),
            Some(at) if at < self.list.len() => (at + 1, 0),
            _ => (self.list.len(), self.map.get_index_of(key)? + 1),
        };
        let listed = (in_list + 1..).map(Lua::count).zip(&self.list[in_list..]);
        let others = self.map[in_map..]
            .iter()
            .map(|(key, value)| (key.clone(), value));
        Some(listed.chain(others))
    }
}
