//! The deadline that a command gives its key, and the conditions of `EXPIRE`.

use bytes::Bytes;
use ringmaster_shared::{api::expiry::TTL_MAX, clock::Now};

use crate::{
    error::{Error, Result, shown},
    number::integer,
    table::keyword,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    Unlimited,
    Unchanged,
    /// Milliseconds.
    After(i64),
    /// Unix milliseconds.
    Until(i64),
}

/// The options `NX`, `XX`, `GT` and `LT`.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExpireIf {
    has_no_deadline: bool,
    has_deadline: bool,
    is_later: bool,
    is_earlier: bool,
}

/// Of the time of a command or option: those that begin with `P` have milliseconds.
pub fn unit_ms(name: &str) -> u64 {
    if name.starts_with('P') { 1 } else { 1000 }
}

impl Lifetime {
    /// `form` is the command or option that takes the time, such as `PEXPIRE` or `EXAT`.
    pub fn parse(command: &str, form: &str, time: &[u8]) -> Result<Self> {
        let millis = integer(time)?.checked_mul(unit_ms(form).cast_signed());
        // only `EXPIRE` and its kind take a time that is not positive
        let millis = millis.filter(|ms| *ms > 0 || command.contains("EXPIRE"));
        match millis {
            Some(ms) if form.ends_with("AT") => Ok(Self::Until(ms)),
            // in Redis, the deadline would overflow
            Some(ms) if ms < i64::MAX / 2 => {
                check_ttl(ms.max(0).unsigned_abs()).map(|()| Self::After(ms))
            }
            _ => Err(Error::invalid(format!(
                "invalid expire time in '{}' command",
                command.to_ascii_lowercase()
            ))),
        }
    }

    pub fn needs_time(self) -> bool {
        matches!(self, Self::After(_) | Self::Until(_))
    }

    pub fn may_have_passed(self) -> bool {
        matches!(self, Self::After(..=0) | Self::Until(_))
    }

    pub fn deadline(self, before: Option<u64>, now: Now) -> Result<Option<u64>> {
        Ok(match self {
            Self::Unlimited => None,
            Self::Unchanged => before,
            Self::After(ms @ ..=0) => Some(now.earliest().saturating_add_signed(ms)),
            Self::After(ms) => Some(now.ms.saturating_add_signed(ms)),
            Self::Until(ms) => {
                let deadline = ms.max(0).unsigned_abs();
                check_ttl(deadline.saturating_sub(now.ms))?;
                Some(deadline)
            }
        })
    }
}

fn check_ttl(ms: u64) -> Result<()> {
    if u128::from(ms) > TTL_MAX.as_millis() {
        return Err(Error::lacking("a TTL of more than ten years"));
    }
    Ok(())
}

impl ExpireIf {
    pub fn parse(words: &[Bytes]) -> Result<Self> {
        let mut only_if = Self::default();
        for word in words {
            match keyword(word).as_str() {
                "NX" => only_if.has_no_deadline = true,
                "XX" => only_if.has_deadline = true,
                "GT" => only_if.is_later = true,
                "LT" => only_if.is_earlier = true,
                _ => {
                    return Err(Error::invalid(format!(
                        "Unsupported option {}",
                        shown(word)
                    )));
                }
            }
        }
        let needs_deadline = only_if.has_deadline || only_if.is_later || only_if.is_earlier;
        let conflict = if only_if.has_no_deadline && needs_deadline {
            "NX and XX, GT or LT"
        } else if only_if.is_later && only_if.is_earlier {
            "GT and LT"
        } else {
            return Ok(only_if);
        };
        Err(Error::invalid(format!(
            "{conflict} options at the same time are not compatible"
        )))
    }

    pub fn allows(self, before: Option<u64>, deadline: Option<u64>) -> bool {
        (!self.has_no_deadline || before.is_none())
            && (!self.has_deadline || before.is_some())
            && (!self.is_later || (before.is_some() && deadline > before))
            && (!self.is_earlier || before.is_none() || deadline < before)
    }
}
