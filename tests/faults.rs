//! The guarantees of `docs/guarantees.md` under process kills, pauses and network partitions.

mod adopt;
#[cfg(debug_assertions)]
mod bites;
mod campaign;
mod changes;
mod compare_and_set;
mod counter;
mod departed;
mod disk;
mod durability;
mod emptied;
mod failed_writes;
mod fairness;
mod idle_clients;
mod killed;
mod linearizable;
mod majority;
mod merged_order;
mod mixed_writes;
mod next_start;
mod no_request_lost;
mod old_disk;
mod orders;
mod partition;
mod progress;
mod recipes;
mod resurrection;
mod returning;
mod signals;
mod space;
mod synced;
mod unread_log;
mod unseen;
mod verdict;
mod watch_limits;
mod wrong_clock;
