//! The console with real nodes: interactive in a pseudo terminal, and as a command in scripts.

mod abandoned_lock;
mod backup;
mod bundle;
mod changes;
mod connection;
mod data;
mod demo;
mod events;
mod import;
mod incidents;
mod keys;
mod lock;
mod lock_signals;
mod refilled;
mod remedies;
mod restart;
mod rolling;
mod screens;
mod sees;
mod split;
mod suspend;
mod values;
mod vanish;
mod verbs;
mod wait;
mod way_out;
