//! Tests with real processes: the operations guide, the API, and the guarantees under faults.

mod advice;
mod authorization;
mod checklist;
mod client;
mod console;
mod contract;
mod deferred;
mod deploy;
mod discovery;
mod faults;
mod guide;
mod lifecycle;
mod long_run;
mod recipes;
mod redis;
mod releases;
