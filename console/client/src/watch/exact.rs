//! Turns resets and repeated states into exactly the puts and deletes that change something. Pure.

use std::collections::BTreeMap;

use ringmaster_shared::api::watch::WatchEvent;

/// Remembers the context of each key. It needs a watch with the initial state, from its first event on.
#[derive(Debug, Default)]
pub struct ExactChanges {
    contexts: BTreeMap<String, String>,
    /// The keys from before a reset that have not come again yet.
    unconfirmed: BTreeMap<String, String>,
}

impl ExactChanges {
    /// The events to pass on in place of this one. None of them is a reset.
    pub fn take(&mut self, event: WatchEvent) -> Vec<WatchEvent> {
        let is_news = match &event {
            WatchEvent::Reset => {
                self.unconfirmed.append(&mut self.contexts);
                false
            }
            WatchEvent::Put { key, context, .. } => {
                let known = self.contexts.insert(key.clone(), context.clone());
                known.or_else(|| self.unconfirmed.remove(key)).as_ref() != Some(context)
            }
            WatchEvent::Delete { key } => {
                let known = self.contexts.remove(key);
                known.or_else(|| self.unconfirmed.remove(key)).is_some()
            }
            WatchEvent::Synced { .. } => {
                let gone = std::mem::take(&mut self.unconfirmed).into_keys();
                let deletes = gone.map(|key| WatchEvent::Delete { key });
                return deletes.chain([event]).collect();
            }
            _ => true,
        };
        is_news.then_some(event).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a1` puts the key `a` with the context 1, `-a` deletes it, `!` is a reset and `.` is `synced`.
    fn events(words: &str) -> Vec<WatchEvent> {
        let event = |word: &str| match word.split_at(1) {
            ("!", _) => WatchEvent::Reset,
            (".", _) => WatchEvent::Synced {
                id: None,
                age_ms: 0,
            },
            ("-", key) => WatchEvent::Delete { key: key.into() },
            (key, context) => WatchEvent::Put {
                key: key.into(),
                value: None,
                raw: None,
                siblings: None,
                context: context.into(),
            },
        };
        words.split(' ').map(event).collect()
    }

    #[test]
    fn only_what_differs_is_passed_on() {
        for (sent, exact) in [
            ("! -a . a1 a1 . -a -a .", ". a1 . -a ."),
            ("! a1 b1 c1 . ! b2 a1 d1 .", "a1 b1 c1 . b2 d1 -c ."),
            ("! a1 . ! -a .", "a1 . -a ."),
            // a reset that is cut off by the next one
            ("! a1 b1 . ! a1 c1 ! b1 .", "a1 b1 . c1 -a -c ."),
        ] {
            let mut changes = ExactChanges::default();
            let passed = events(sent).into_iter().flat_map(|e| changes.take(e));
            assert_eq!(passed.collect::<Vec<_>>(), events(exact), "{sent}");
        }
    }
}
