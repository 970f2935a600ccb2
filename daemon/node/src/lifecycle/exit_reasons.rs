//! The messages of a node whose data directory does not count as a member, at its start or while it runs.

use ringd_base::{
    failure::Failure,
    identity::{Departure, Successor},
};
use ringmaster_shared::{id::NodeId, member::HAS_LEFT};

use crate::config::{Config, IntendedDirectory};

/// How a removed node joins again; neither way deletes anything.
pub(crate) const REJOIN: &str = "to join again with its data, start it with --adopt and a seed; to join as a \
                      new node, start it with a seed and an empty --data-dir, and keep the old \
                      directory: writes that reached only this node are nowhere else";
/// The same for one that left and handed over its data.
pub(crate) const REJOIN_AFTER_LEAVE: &str =
    "to join again, start it with a seed and an empty --data-dir";

/// The cluster that the node is out of, and since which epoch; without a full stop.
pub(crate) fn sentence(id: &NodeId, departure: &Departure) -> String {
    let Departure {
        cluster_id, epoch, ..
    } = departure;
    if departure.as_asked {
        format!(
            "{id} has left cluster {cluster_id} at epoch {epoch}; {}, so its data directory may be deleted",
            HAS_LEFT[1]
        )
    } else {
        format!("{id} was removed from cluster {cluster_id} at epoch {epoch}")
    }
}

/// For the data directory of a node that is out of its cluster.
pub fn departed(id: &NodeId, departure: &Departure) -> Failure {
    let reason = sentence(id, departure);
    let rejoin = if departure.as_asked {
        REJOIN_AFTER_LEAVE
    } else {
        REJOIN
    };
    Failure::Usage(format!("{reason}; {rejoin}"))
}

/// `original`: the address at which the node runs.
pub fn copied(config: &Config, original: &str) -> Failure {
    Failure::Usage(format!(
        "{} runs at {original}, so {} is a copy or outdated. To try a backup, start all copies with \
         --copy=NAME; to move the node, stop that process first",
        config.node_id,
        config.data_dir.display()
    ))
}

pub fn outdated(id: &NodeId, successor: &Successor) -> Failure {
    Failure::Usage(format!(
        "{id} was moved to or rebuilt at {}, so this data directory is outdated. To use this machine, start it with an \
         empty --data-dir, another --node-id and a seed. To save what only this directory has, merge it into \
         another cluster with --adopt",
        successor.address
    ))
}

pub fn misplaced(config: &Config, intended: &IntendedDirectory) -> Failure {
    let (id, dir) = (&config.node_id, config.data_dir.display());
    Failure::Usage(match intended {
        IntendedDirectory::Linked(earlier) => format!(
            "the data directory {dir} does not exist, but {id} has used {} with a config file in another place; \
             set data_dir to that, or delete {} to begin a new one",
            earlier.display(),
            config.location.link.display()
        ),
        IntendedDirectory::Volume(volume) => format!(
            "the image's RINGD_DATA_DIR overrides data_dir of the config file, and {dir} is no volume; set RINGD_DATA_DIR={}",
            volume.display()
        ),
    })
}
