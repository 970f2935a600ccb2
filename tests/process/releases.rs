//! Today's programs with the real programs of each release.

mod backups;
mod batches;
mod compaction;
mod consoles;
mod features;
mod figures;
mod folders;
mod formats;
mod history;
mod lock;
mod redis;
mod replicas;
mod scripts;
mod shrinking;
mod upgrade;
mod usage;
mod watch;
