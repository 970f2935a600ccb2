//! Records that this node cannot read, and so cannot push.
//!
//! Guarantee: none of them is dropped silently. A damaged record is resolved when a write quorum of the
//! other cluster has a record with a clock that dominates its own, for example because another former
//! member pushed its copy: then each version of it is there, or superseded there. The others are reported
//! to the operator after everything else was pushed, and the node exits without wiping its store.

use std::{collections::BTreeSet, time::Duration};

use ringd_base::{
    failure::Failure,
    plural::{plural_of, thousands},
};
use ringd_rpc::{
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::{
    key::Key,
    topology::Access,
    version::{RecordVersion, VersionVector},
};
use tokio::time::sleep;

use super::record_pusher::{CALL_TIMEOUT, RecordPusher};
use crate::membership::LocalMember;

/// Damaged records that are remembered; the rest is only counted.
const MAX: usize = 10_000;
/// Damaged records that the error message names.
const NAMED: usize = 10;
/// How often the other cluster is asked for each of the first [`NAMED`] missing records.
const TRIES: usize = 3;
const PAUSE: Duration = Duration::from_millis(500);

/// Keys, each with the clock of its record if the header is readable.
#[derive(Default)]
pub(super) struct Damaged {
    found: Vec<(Key, Option<VersionVector>)>,
    more: usize,
}

impl Damaged {
    pub fn note(&mut self, version: Option<RecordVersion>, key: Key) {
        if self.found.len() < MAX {
            self.found.push((key, version.map(|v| v.clock)));
        } else {
            self.more += 1;
        }
    }

    /// Fails unless the other cluster has all of them.
    pub async fn settle(self, node: &LocalMember, pusher: &RecordPusher) -> Result<(), Failure> {
        let mut missing = Vec::new();
        let total = self.found.len();
        for (at, (key, seen)) in self.found.into_iter().enumerate() {
            pusher.show_text(node, |_| progress_text(at, total, missing.len()));
            let tries = if missing.len() < NAMED { TRIES } else { 1 };
            if !pusher.is_superseded(&key, seen.as_ref(), tries).await {
                missing.push(key);
            }
        }
        if missing.is_empty() && self.more == 0 {
            return Ok(());
        }
        let into = &pusher.route.into;
        let count = pusher.route.partition_count;
        let text = sentence(
            &missing,
            self.more,
            count,
            into.as_str(),
            pusher.is_former_member(),
        );
        Err(Failure::Failed(text))
    }
}

impl RecordPusher {
    async fn is_superseded(&self, key: &Key, seen: Option<&VersionVector>, tries: usize) -> bool {
        let Some(seen) = seen else {
            return false;
        };
        for attempt in 0..tries {
            if attempt > 0 {
                self.refresh().await;
                sleep(PAUSE).await;
            }
            if self.holds(key, seen).await {
                return true;
            }
        }
        false
    }

    /// Whether each replica of a write quorum there has seen all of `seen`.
    async fn holds(&self, key: &Key, seen: &VersionVector) -> bool {
        let topology = self.topology();
        let need = topology.requirement(topology.partition_of(key), Access::Write);
        let mut holding = BTreeSet::new();
        for id in need.replicas().into_iter().filter(|id| *id != self.me) {
            let request = Request::ReadVersion { key: key.clone() };
            let call = self
                .peers
                .call(&id, Class::Bulk, topology.epoch, request, CALL_TIMEOUT);
            match call.await.map(Response::bare) {
                Ok(Response::Version { version }) if has_seen(version.as_ref(), seen) => {
                    holding.insert(id);
                }
                Ok(Response::EpochBehind { topology }) => {
                    self.take_over(topology);
                    return false;
                }
                Ok(Response::EpochAhead { .. }) => self.send_topology(&topology, &id).await,
                _ => {}
            }
        }
        need.is_met(&holding)
    }
}

fn has_seen(version: Option<&RecordVersion>, seen: &VersionVector) -> bool {
    version.is_some_and(|v| v.clock.dominates(seen))
}

fn progress_text(done: usize, total: usize, missing: usize) -> String {
    let [done, total, missing] = [done, total, missing].map(|n| thousands(n as u64));
    format!(
        "pushing: checking whether the other cluster has the records that are damaged here: {done} of \
         {total} done, {missing} not found there"
    )
}

/// The error message: which records are damaged, and what the operator can do.
fn sentence(missing: &[Key], more: usize, partitions: u16, into: &str, comes_back: bool) -> String {
    let named = missing.iter().take(NAMED);
    let named = named.map(|k| format!("{:?} (partition {})", k.as_str(), k.partition(partitions)));
    let mut named = named.collect::<Vec<_>>().join(", ");
    let count = missing.len() + more;
    if count > NAMED {
        named.push_str(", and others");
    }
    let records = plural_of(count, "record here is", "records here are");
    if comes_back {
        return format!(
            "{records} damaged and cannot be pushed, and cluster {into} was not found to \
             have all their versions: {named}. Everything else has been copied there. Writes that a quorum \
             acknowledged are not lost: they were handed over when this node was removed from {into}, and \
             what is missing there was deleted since. Only writes that this node alone had accepted (with \
             consistency one, or with an unknown outcome) can be lost. Start this node with an empty \
             --data-dir and a seed of cluster {into}"
        );
    }
    format!(
        "{records} damaged and cannot be pushed, and cluster {into} does not have all \
         their versions: {named}. Everything else has been copied there. If other members of the old \
         cluster have copies, start those with --adopt, then start this node again. To accept the loss of \
         these records, start this node with an empty --data-dir and a seed of cluster {into}"
    )
}

#[cfg(test)]
mod tests {
    use crate::fixtures::replication::lab::{cluster, settled};
    use ringd_base::identity::{IdentityStore, MergeRoute};
    use ringmaster_shared::{id::NodeId, version::Actor};

    use super::*;
    use crate::{
        config::{Config, layers::Layers},
        membership::merge::plan::Seen,
    };

    /// A node that was removed from its cluster, of which no member answers.
    fn removed(dir: &std::path::Path) -> (LocalMember, RecordPusher) {
        let id = NodeId::new("z").expect("valid");
        let flags = [
            ("node_id", id.to_string()),
            ("data_dir", dir.display().to_string()),
        ];
        let flags = flags.map(|(flag, value)| (flag.to_owned(), vec![value]));
        let config = Config::resolve(&Layers::of_flags(flags.into())).expect("valid");
        let identity = IdentityStore::open(dir, &id).expect("opens");
        let node = crate::fixtures::local_member(config, identity);
        let mut topology = settled(3, &["a", "b", "c"]);
        for member in &mut topology.members {
            // nothing listens there
            member.address = "127.0.0.1:1".to_owned();
        }
        let route = MergeRoute {
            from: cluster(),
            into: cluster(),
            through: Vec::new(),
            resolved: [].into(),
            partition_count: topology.partition_count(),
        };
        let seen = Seen {
            seed: String::new(),
            topology,
            members: Vec::new(),
        };
        let pusher = RecordPusher::new(&node, &route, seen, 0);
        (node, pusher)
    }

    #[tokio::test]
    async fn a_removed_node_reports_progress_and_that_acknowledged_writes_are_safe() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (node, pusher) = removed(dir.path());
        let key = Key::new("k").expect("valid");
        let damaged = Damaged {
            found: vec![(key, Some(VersionVector::default()))],
            more: 0,
        };
        let Err(Failure::Failed(why)) = damaged.settle(&node, &pusher).await else {
            panic!("no replica has it");
        };
        assert!(
            why.contains("handed over when this node was removed"),
            "{why}"
        );
        let (_, shown) = node.control.facts().waiting_for.expect("it waits");
        assert!(shown.contains("0 of 1 done, 0 not found there"), "{shown}");
    }

    #[test]
    fn only_a_dominating_record_replaces_a_damaged_one() {
        let clock = |list: &[(&str, u64)]| {
            let entry = |(name, n): &(&str, u64)| {
                let node = NodeId::new(name).expect("valid");
                (Actor { node, epoch: 1 }, *n)
            };
            VersionVector(list.iter().map(entry).collect())
        };
        let seen = clock(&[("a", 2), ("b", 1)]);
        let cases = [
            (None, false),
            (Some(clock(&[("a", 2)])), false),
            (Some(clock(&[("a", 1), ("b", 1)])), false),
            (Some(seen.clone()), true),
            (Some(clock(&[("a", 2), ("b", 3), ("c", 1)])), true),
        ];
        for (there, wanted) in cases {
            let version = there.map(|clock| RecordVersion {
                clock,
                ..RecordVersion::default()
            });
            assert_eq!(has_seen(version.as_ref(), &seen), wanted, "{version:?}");
        }
    }

    #[test]
    fn the_error_names_the_records_and_the_remedy() {
        let key = |n| Key::new(&format!("user/{n}")).expect("valid");
        let one = sentence(&[key(1)], 0, 16, "kept", false);
        let partition = key(1).partition(16);
        assert!(one.starts_with("1 record here is damaged"), "{one}");
        assert!(
            one.contains(&format!("\"user/1\" (partition {partition}). ")),
            "{one}"
        );
        assert!(one.contains("--adopt") && one.contains("empty --data-dir"));
        let keys: Vec<Key> = (0..12).map(key).collect();
        let many = sentence(&keys, 5, 16, "kept", false);
        assert!(many.starts_with("17 records") && many.contains(", and others. "));
        assert!(!many.contains("user/11"));
        let own = sentence(&[key(1)], 0, 16, "kept", true);
        assert!(
            own.contains("handed over when this node was removed"),
            "{own}"
        );
        assert!(own.contains("empty --data-dir") && own.contains("are not lost"));
        assert!(!own.contains("does not have all") && !own.contains("--adopt"));
    }
}
