//! Today's programs with the real programs of each release.

mod consoles;
mod features;
mod figures;
mod lock;
mod upgrade;
