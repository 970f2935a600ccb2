//! Names the caller of each command for admission control, and counts the command against the operators' limits.

use ringd_node::{
    Node,
    admission::{Caller, set_caller},
    usage::{Client, limits::Kind},
};

use ringd_replication::coordinator::authors::set_author;

use crate::api::{error::ApiResult, middleware::login::Permit, routes::limits};

/// What sends the commands of a connection.
pub struct Sender<'a> {
    pub client: Client<'a>,
    pub permit: Option<&'a Permit>,
}

impl Sender<'_> {
    pub fn admit<'k>(
        &self,
        node: &Node,
        may_keep_lock: bool,
        is_write: bool,
        mut keys: impl Iterator<Item = &'k str>,
    ) -> ApiResult<()> {
        let first = keys.next();
        set_caller(Caller::of(self.client, may_keep_lock).with_key(first.unwrap_or_default()));
        if is_write && !node.config.history.prefixes.is_empty() {
            set_author(self.client.token, self.client.address, self.client.agent);
        }
        let keys = first.into_iter().chain(keys);
        let kind = Kind {
            may_keep_lock,
            only_prefixes: false,
        };
        limits::admit(
            &node.recorder,
            self.permit,
            self.client,
            (is_write, keys),
            kind,
        )
    }
}
