//! Names the caller of each command for admission control, and counts the command against the operators' limits.

use ringd_node::{
    Node,
    admission::{Caller, set_caller},
    usage::{Client, limits::Kind},
};
use ringmaster_shared::key::Key;

use crate::api::{error::ApiResult, limits, login::Permit};

/// What sends the commands of a connection.
pub struct Sender<'a> {
    pub client: Client<'a>,
    pub permit: Option<&'a Permit>,
}

impl Sender<'_> {
    /// Libraries renew and release their locks with these commands.
    pub fn admit<'k>(
        &self,
        node: &Node,
        name: &str,
        keys: impl Iterator<Item = &'k Key>,
    ) -> ApiResult<()> {
        let may_keep_lock = matches!(name, "EVAL" | "EVALSHA" | "EXPIRE" | "PEXPIRE" | "DEL");
        let mut keys = keys.map(Key::as_str).peekable();
        let first = keys.peek().copied().unwrap_or_default();
        set_caller(Caller::of(self.client, may_keep_lock).with_key(first));
        if !node.recorder.limits.has_any() {
            return Ok(());
        }
        let keys: Vec<&str> = keys.collect();
        let token = self.permit.and_then(Permit::token).map(AsRef::as_ref);
        let kind = Kind {
            may_keep_lock,
            only_prefixes: false,
        };
        limits::admit(&node.recorder, token, self.client, &keys, kind)
    }
}
