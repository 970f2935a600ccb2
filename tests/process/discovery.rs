//! `--discovery-service`: real nodes with real registries.

mod forming;
mod refused;
