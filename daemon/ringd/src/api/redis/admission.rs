//! Names the caller of each command for admission control, and counts the command against the operators' limits.

use std::time::Duration;

use ringd_node::{
    Node,
    admission::{Caller, set_caller},
    usage::{Client, limits::Kind},
};
use ringmaster_shared::key::Key;
use tokio::time::Instant;

use crate::api::{error::ApiResult, limits, login::Permit};

/// A longer pause says no more.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a connection waits between a reply and its next command.
#[derive(Default)]
pub struct Pauses {
    answered: Option<Instant>,
    mean: Option<Duration>,
}

impl Pauses {
    pub fn note_reply(&mut self) {
        self.answered = Some(Instant::now());
    }

    pub fn note_command(&mut self, now: Instant) {
        if let Some(answered) = self.answered.take() {
            let pause = (now - answered).min(PAUSE_MAX);
            self.mean = Some(self.mean.map_or(pause, |mean| (mean * 7 + pause) / 8));
        }
    }
}

/// What sends the commands of a connection.
pub struct Sender<'a> {
    pub client: Client<'a>,
    pub permit: Option<&'a Permit>,
    pub pauses: &'a Pauses,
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
        let mut caller = Caller::of(self.client, may_keep_lock);
        caller.pause = self.pauses.mean;
        set_caller(caller);
        if !node.recorder.limits.has_any() {
            return Ok(());
        }
        let keys: Vec<&str> = keys.map(Key::as_str).collect();
        let token = self.permit.and_then(Permit::token).map(AsRef::as_ref);
        let kind = Kind {
            may_keep_lock,
            only_prefixes: false,
        };
        limits::admit(&node.recorder, token, self.client, &keys, kind)
    }
}
