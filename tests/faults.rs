//! The guarantees of `docs/guarantees.md` under process kills, pauses and network partitions.

mod accidents;
mod adopt;
#[cfg(debug_assertions)]
mod bites;
mod campaign;
mod changes;
mod compare_and_set;
mod counter;
mod disk;
mod durability;
mod emptied;
mod failed_writes;
mod fairness;
mod frozen_disk;
mod idle_clients;
mod killed;
mod linearizable;
mod machine;
mod majority;
mod merged_order;
mod mixed_writes;
mod partition;
mod progress;
mod recipes;
mod resurrection;
mod returning;
mod salvage;
mod space;
mod stale_listing;
mod stale_tags;
mod synced;
mod unread_log;
mod unseen;
mod verdict;
mod watch_limits;
mod wrong_clock;
