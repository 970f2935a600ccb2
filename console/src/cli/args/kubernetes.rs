//! `kubernetes`.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use ringmaster_ops::setup::kubernetes::SIZE_MIN;

#[derive(Debug, Clone, Subcommand)]
pub enum KubernetesVerb {
    /// Set the size of a stateful set and replace its outdated pods, without losing a quorum
    Update(UpdateArgs),
    /// Write a config file of ringd with the zone of a machine
    Zone {
        /// The name of the Kubernetes node
        machine: String,
        #[arg(value_parser = super::paths::destination())]
        file: PathBuf,
    },
}

#[derive(Debug, Clone, Args)]
pub struct UpdateArgs {
    /// The stateful set, in the namespace of this pod
    pub name: String,
    /// The number of nodes; without it, the cluster never shrinks
    #[arg(long, value_parser = value_parser!(u16).range(i64::from(SIZE_MIN)..))]
    pub size: Option<u16>,
    /// Act only while the annotation ringmaster/job of the stateful set has this name
    #[arg(long, value_name = "NAME")]
    pub job: Option<String>,
    /// An existing secret [default: NAME, which is created if it is missing]
    #[arg(long)]
    pub secret: Option<String>,
    /// The DNS domain of the Kubernetes cluster
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    pub cluster_domain: String,
}
