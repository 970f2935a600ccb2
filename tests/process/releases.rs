//! Today's binaries with the real binaries of the latest release.

mod change_sets;
mod consoles;
mod features;
mod history;
mod protocol;
mod refusal;
mod reports;
mod scripts;
mod upgrade;
