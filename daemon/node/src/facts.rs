//! What does not change while a generation runs.

use jiff::Timestamp;
use ringmaster_shared::{
    api::health::{Container, ProcessInfo},
    id::{Generation, NodeId},
};

/// Passed in by the binary, so that a new commit does not rebuild this crate.
#[derive(Debug, Clone, Copy)]
pub struct Build {
    pub version: &'static str,
    pub commit: &'static str,
}

/// Facts that do not change while the process runs.
#[derive(Debug, Clone)]
pub struct NodeFacts {
    pub id: NodeId,
    pub address: String,
    pub redis_port: Option<u16>,
    pub zone: String,
    pub generation: Generation,
    pub start_time: Timestamp,
    /// Shown before any topology is known.
    pub replication_factor: u8,
    /// Flags that start this node with the same settings.
    pub start_flags: Vec<String>,
    /// The systemd unit that runs this process.
    pub unit: Option<String>,
    pub container: Option<Container>,
    /// Path of the program.
    pub program: Option<String>,
    pub build: Build,
}

impl NodeFacts {
    /// What the other members remember for when this process is down.
    pub fn process(&self) -> ProcessInfo {
        ProcessInfo {
            pid: std::process::id(),
            commit: self.build.commit.to_owned(),
            start_flags: self.start_flags.clone(),
            unit: self.unit.clone(),
            container: self.container.clone(),
            program: self.program.clone(),
        }
    }
}
