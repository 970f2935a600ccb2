//! The relatives of a process, from `/proc`. The functions of rustix cannot report one outside this PID namespace, as
//! after `nsenter`.

use std::{fmt::Display, fs};

/// Each is 0 if it is outside the namespace.
#[derive(Debug, Clone, Copy)]
pub struct Ids {
    pub parent: i32,
    pub group: i32,
    pub session: i32,
    /// The group in the foreground of its terminal.
    pub foreground: i32,
}

/// Of a process ID, or of `self`.
pub fn of(process: impl Display) -> Option<Ids> {
    // the name before these fields may contain any byte
    let stat = fs::read(format!("/proc/{process}/stat")).ok()?;
    let fields = str::from_utf8(stat.rsplit(|&byte| byte == b')').next()?).ok()?;
    let field = |index| fields.split_whitespace().nth(index)?.parse().ok();
    Some(Ids {
        parent: field(1)?,
        group: field(2)?,
        session: field(3)?,
        foreground: field(5)?,
    })
}
