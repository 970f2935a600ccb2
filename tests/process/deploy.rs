//! `deploy` and the subcommands of `token`, on machines with a real sshd: as root, and with sudo.

mod chores;
mod machines;
mod previews;
mod settings;
mod site;
mod targets;
mod tokens;
