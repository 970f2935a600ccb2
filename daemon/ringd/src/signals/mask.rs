//! The signals that the node handles, and their mask in the calling thread. New threads and programs inherit it.

use rustix::process::Signal;
use vmm_sys_util::signal::{SIGRTMAX, SIGRTMIN, block_signal, unblock_signal};

/// All that would end the process, except faults and those that ask for a core dump.
pub fn signals() -> impl Iterator<Item = i32> {
    let named = [
        Signal::HUP,
        Signal::TERM,
        Signal::INT,
        Signal::USR1,
        Signal::USR2,
        Signal::ALARM,
        Signal::VTALARM,
        Signal::PROF,
        Signal::IO,
        Signal::POWER,
        Signal::STKFLT,
    ];
    let named = named.into_iter().map(Signal::as_raw);
    named.chain(SIGRTMIN()..=SIGRTMAX())
}

pub fn block() {
    // fails only for a signal that is blocked already
    signals().for_each(|signal| drop(block_signal(signal)));
}

pub fn unblock() {
    // fails only for an invalid signal
    signals().for_each(|signal| drop(unblock_signal(signal)));
}
