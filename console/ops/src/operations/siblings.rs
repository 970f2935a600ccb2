//! How many keys have siblings after a merge.

use futures_util::future::BoxFuture;
use ringmaster_client::Client;
use serde::Serialize;

use crate::format;

/// Reads all keys, which is the job of a crate above this one.
pub type Counter = fn(&Client) -> BoxFuture<'_, Count>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Count {
    pub keys: usize,
    /// Otherwise the time ran out or a read failed, and there may be more.
    pub complete: bool,
}

impl Count {
    /// `flags` lead a command to the cluster.
    pub fn sentence(self, flags: &[String]) -> String {
        let keys = format::plural_of(self.keys, "key has", "keys have");
        let result = match (self.keys, self.complete) {
            (0, true) => return "no existing key has siblings".to_owned(),
            (0, false) => "some keys may have".to_owned(),
            (_, true) => keys,
            (_, false) => format!("at least {keys}"),
        };
        let command = [&["ringmaster list --siblings".to_owned()], flags].concat();
        format!("{result} siblings; see `{}`", command.join(" "))
    }
}

#[cfg(test)]
pub(crate) fn uncounted(_: &Client) -> BoxFuture<'_, Count> {
    Box::pin(std::future::ready(Count::default()))
}
