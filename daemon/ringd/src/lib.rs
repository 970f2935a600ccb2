//! `ringd`: one node of a leaderless, replicated key-value store.
//!
//! This library exists only for the binary, and has no stable interface.

// tests make routers of their own
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod api;
mod child_reaper;
mod cli;
mod exec;
#[cfg(test)]
mod fixtures;
mod listeners;
mod logging;
mod parent_watch;
mod run;
mod signals;
mod user;
mod version;

/// Requests and the table allocate much on several threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the command line of this process. `commit` is shown in `--version`.
pub fn main(commit: &'static str) -> std::process::ExitCode {
    version::set_commit(commit);
    signals::block();
    // Where the system uses huge pages for everything, small allocations would take several times their memory.
    // Old systems do not know the setting.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    cli::main()
}
