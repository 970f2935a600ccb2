//! The background jobs that write through the coordinator.

mod finishing;
#[cfg(test)]
mod steps;
mod sweep;

use std::sync::Arc;

use super::Inner;

pub fn start(inner: &Arc<Inner>) {
    finishing::start(inner);
    sweep::start(inner);
    let own = inner.clone();
    inner.ctx.spawn_worker(
        "clock check",
        async move { own.keep_checking_clock().await },
    );
}
