//! A lock with a time to live: when its command has to stop, and its release.
//!
//! The client's [`Lock`] renews it, and decides when it is lost.

use std::time::Duration;

use ringmaster_client::{Lock, Lost};
use ringmaster_ops::format::{age, shell_word};
use tokio::time::{sleep, timeout};

use super::report_taken;

/// How long a process that has to exit tries to remove a claim that expires anyway.
pub(super) const CLEANUP_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
pub struct Expiring {
    pub ttl: Duration,
    /// The time since the boot, which also passes while the machine is suspended.
    pub clock: fn() -> Duration,
}

/// When the command gets its signals, on the clock of [`Expiring`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StopTimes {
    pub terminate: Duration,
    pub kill: Duration,
}

impl Expiring {
    /// The last tenth is for SIGKILL to take effect, and for clocks that differ.
    pub fn unless_renewed(self, last_sent: Duration) -> StopTimes {
        StopTimes {
            terminate: last_sent + Lock::lost_after(self.ttl),
            kill: last_sent + self.ttl * 9 / 10,
        }
    }

    /// Another command may be running already.
    pub fn after_taken(self, last_sent: Duration) -> StopTimes {
        let now = (self.clock)();
        StopTimes {
            terminate: now,
            kill: (now + self.ttl / 10).min(self.unless_renewed(last_sent).kill),
        }
    }
}

/// `false`: another client has taken the lock. One that cannot be released is no failure, because it expires.
///
/// `signal` returns once the process has been asked to exit.
pub async fn release(
    lock: Lock,
    name: &str,
    signal: impl Future<Output = ()>,
    notice: fn(&str),
) -> bool {
    let (name, left) = (shell_word(name), lock.time_left());
    let released = match lock.check() {
        Err(Lost::Taken) => Ok(Ok(false)),
        _ if left.is_zero() => return true,
        _ => tokio::select! {
            released = timeout(left, lock.release()) => {
                released.map_err(|_| format!("no success within {}", age(left)))
            }
            () = async { signal.await; sleep(CLEANUP_TIME).await } => Err("stopped trying after a signal".to_owned()),
        },
    };
    let why = match released {
        Ok(Ok(true)) => return true,
        Ok(Ok(false)) => {
            report_taken(&name, notice);
            return false;
        }
        Ok(Err(error)) => error.to_string(),
        Err(why) => why,
    };
    notice(&format!(
        "cannot release {name}: {why}; it expires with its TTL"
    ));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_is_killed_before_the_lock_can_expire() {
        let seconds = Duration::from_secs;
        let times = |terminate, kill| StopTimes {
            terminate: seconds(terminate),
            kill: seconds(kill),
        };
        let lock = Expiring {
            ttl: seconds(30),
            clock: || Duration::from_secs(106),
        };
        assert_eq!(lock.unless_renewed(seconds(100)), times(120, 127));
        assert_eq!(lock.after_taken(seconds(100)), times(106, 109));
        // a holder that was stopped learns of the loss late
        assert_eq!(lock.after_taken(seconds(80)), times(106, 107));
    }
}
