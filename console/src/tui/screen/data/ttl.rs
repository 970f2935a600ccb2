//! The time to live that the operator types: after `t`, or in the field of the editor.

use std::time::Duration;

use ringmaster_client::admin::Condition;
use ringmaster_data::lifetime::Lifetime;
use ringmaster_shared::api::expiry::TTL_MIN;
use tui_input::Input;

use super::{Data, guard};
use crate::{
    cli::args,
    tui::{
        context::{Context, PromptKind},
        message::DataOp,
    },
};

pub const SYNTAX: &str = "90s, 30m, 7d or never";

/// The field below the value in the editor. While it is empty, the [lifetime of the edit](super::Edit) applies.
#[derive(Debug, Clone, Default)]
pub struct Field {
    pub input: Input,
    pub has_focus: bool,
}

/// `None` for a value that never expires.
pub fn parse(text: &str) -> Result<Option<Duration>, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("never") {
        return Ok(None);
    }
    args::ttl(text).map(Some)
}

impl Data {
    /// Of a write in place of the displayed version. A repeated write keeps the choice of the failed one.
    pub fn lifetime(&self, ctx: &Context) -> Lifetime {
        let earlier = match self.failed().map(|failed| &failed.op) {
            Some(DataOp::Put { lifetime, .. }) => *lifetime,
            _ => Lifetime::Unset,
        };
        let Some(shown) = self.displayed() else {
            return earlier;
        };
        let deadline = shown.deadline(self.sibling);
        match (earlier, shown.answer.condition(), deadline) {
            (Lifetime::Chosen(_), ..)
            | (Lifetime::Until(_), Some(Condition::Absent), _)
            | (_, None, _) => earlier,
            (_, _, Some((_, countdown))) => Lifetime::Keep {
                sibling: shown.valued(self.sibling),
                left: countdown.left(ctx).max(TTL_MIN),
            },
            // the value has expired during its edit, and must not return as one that never does
            (Lifetime::Keep { left, .. }, Some(Condition::Absent), _) => {
                Lifetime::Chosen(Some(left))
            }
            _ => Lifetime::Unset,
        }
    }

    /// The context of the displayed version, if its time to live can be changed without losing a value.
    fn only_version(&self) -> Result<String, String> {
        let siblings = self.read().and_then(|read| read.siblings.as_ref());
        let values = siblings.into_iter().flatten().filter(|s| s.value.is_some());
        match self.displayed().and_then(|shown| shown.answer.condition()) {
            Some(Condition::Match(_)) if values.count() > 1 => {
                Err("the key has siblings; e resolves them, and takes a time to live".to_owned())
            }
            Some(Condition::Match(context)) => Ok(context),
            Some(Condition::Absent) => Err("the key has no value; e writes one".to_owned()),
            None => Err("the key is not read; Enter reads it".to_owned()),
        }
    }
}

/// Opens the prompt. The displayed version stays while it is open.
pub fn ask(data: &Data, ctx: &mut Context) -> Result<(), String> {
    data.only_version()?;
    ctx.ask(PromptKind::Ttl, "");
    Ok(())
}

pub fn set(data: &mut Data, ctx: &mut Context, text: &str) -> Result<(), String> {
    let (ttl, context) = (parse(text)?, data.only_version()?);
    ctx.may_write()?;
    let key = data.key.clone();
    guard::submit(data, ctx, DataOp::SetTtl { key, ttl, context })
}
