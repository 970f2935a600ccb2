//! Today's programs with the real programs of each release.

mod backups;
mod batches;
mod consoles;
mod deadlines;
mod features;
mod figures;
mod folders;
mod lock;
mod upgrade;
mod watch;
