//! The epochs that end an upgrade, and when they are due. Pure.
//!
//! Earlier versions cannot read these topologies, so each ends a rollback window:
//!
//! | the topology | ends rollbacks to |
//! |---|---|
//! | lists the data directories | 0.1.0 |
//! | accepts deadlines | 0.2.0 |
//! | accepts anchors | 0.3.0 |
//! | accepts data format 6 | 0.4.0 |
//!
//! Every later topology is derived from its predecessor, so none is ever undone.

use std::time::Duration;

use ringd_base::failpoints::broken;
use ringmaster_shared::{
    id::{DirectoryId, NodeId},
    topology::Topology,
    version::RecordFormat,
};
use tokio::time::Instant;

use super::directories;

/// All members have run a later version for so long before the way back is closed.
pub(super) const WAY_BACK: Duration = Duration::from_secs(3600);

/// What this node knows of the others, from their last handshakes and from gossip.
pub(super) trait Versions {
    /// `None` for a node of 0.1.0, and before the first handshake.
    fn directory_of(&self, node: &NodeId) -> Option<DirectoryId>;
    fn record_format(&self, node: &NodeId) -> RecordFormat;
    /// This node too, and those that wait to join the ring.
    fn reachable(&self) -> Vec<NodeId>;
}

/// Since when all members have run a version that allows each of the epochs.
#[derive(Clone, Copy, Default)]
pub(super) struct Upgrade {
    directories: Option<Instant>,
    formats: [Option<Instant>; RecordFormat::STEPS.len()],
}

impl Upgrade {
    /// The topology that `me` should propose now. The first reachable member does.
    pub(super) fn next(
        &mut self,
        ring: &Topology,
        me: &NodeId,
        versions: &impl Versions,
        now: Instant,
    ) -> Option<Topology> {
        if ring.record_format() == RecordFormat::LATEST {
            return None;
        }
        let members = || ring.members.iter().map(|m| &m.id);
        let have_directories = members().all(|id| versions.directory_of(id).is_some());
        let all_know = |format| members().all(|id| versions.record_format(id) >= format);
        let lists = has_lasted(&mut self.directories, have_directories, now);
        let lasted = RecordFormat::with(std::array::from_fn(|step| {
            has_lasted(
                &mut self.formats[step],
                all_know(RecordFormat::STEPS[step]),
                now,
            )
        }));

        let reachable = versions.reachable();
        if ring.transition.is_some() || members().find(|id| reachable.contains(id)) != Some(me) {
            return None;
        }
        // a member that is down may be on its way back, and an older candidate could never join
        let known = reachable.iter().map(|id| versions.record_format(id));
        let mut format = ring.record_format();
        if members().all(|id| reachable.contains(id)) {
            format = format.max(known.fold(lasted, Ord::min));
        }
        (format > ring.record_format() || lists && ring.directories.is_empty()).then(|| {
            let mut next = Topology {
                epoch: ring.epoch + 1,
                ..ring.clone().with_format(format)
            };
            // expiry needs elections, which come with the list
            directories::complete(&mut next, |id| versions.directory_of(id));
            next
        })
    }
}

/// Whether a condition has held for [`WAY_BACK`].
fn has_lasted(since: &mut Option<Instant>, holds: bool, now: Instant) -> bool {
    *since = holds.then(|| since.unwrap_or(now));
    since.is_some_and(|since| now - since >= WAY_BACK || broken("way-back"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::{id, member, topology},
        steps,
    };

    /// The reachable nodes, and those of 0.2.0.
    struct Seen(&'static [&'static str], &'static [&'static str]);

    impl Versions for Seen {
        fn directory_of(&self, _: &NodeId) -> Option<DirectoryId> {
            Some(DirectoryId::new(1))
        }

        fn record_format(&self, node: &NodeId) -> RecordFormat {
            match node.as_str() {
                name if self.1.contains(&name) => RecordFormat::Basic,
                OF_0_3_0 => RecordFormat::Deadlines,
                OF_0_4_0 => RecordFormat::Anchors,
                _ => RecordFormat::LATEST,
            }
        }

        fn reachable(&self) -> Vec<NodeId> {
            self.0.iter().map(|name| id(name)).collect()
        }
    }

    const ALL: &[&str] = &["a", "b", "c"];
    const OF_0_3_0: &str = "x";
    const OF_0_4_0: &str = "y";

    /// Whether `me` proposes deadlines, for each observation. They are half of the hour apart.
    fn proposes(ring: &Topology, me: &str, observations: &[Seen]) -> Vec<bool> {
        let (mut upgrade, mut now) = (Upgrade::default(), Instant::now());
        let observe = |seen| {
            now += WAY_BACK / 2;
            let next = upgrade.next(ring, &id(me), seen, now);
            next.is_some_and(|next| next.accepts_deadlines && next.holds_elections())
        };
        observations.iter().map(observe).collect()
    }

    #[test]
    fn the_hour_begins_again_when_a_member_goes_back() {
        let (new, back) = (|| Seen(ALL, &[]), Seen(ALL, &["c"]));
        let observations = [new(), new(), back, new(), new(), new()];
        assert_eq!(
            proposes(&topology(4, ALL), "a", &observations),
            [false, false, false, false, false, true]
        );
    }

    #[test]
    fn the_cluster_moves_to_the_latest_format_that_all_nodes_know() {
        let with_x: &[&str] = &["a", "b", "c", OF_0_3_0];
        let with_y: &[&str] = &["a", "b", "c", OF_0_4_0];
        let (deadlines, anchors) = (RecordFormat::Deadlines, RecordFormat::Anchors);
        for (members, has_deadlines, reachable, expected) in [
            (ALL, false, ALL, Some(RecordFormat::LATEST)),
            (ALL, true, ALL, Some(RecordFormat::LATEST)),
            (with_y, true, with_y, Some(anchors)),
            (with_x, false, with_x, Some(deadlines)),
            (with_x, true, with_x, None),
            (ALL, true, with_x, None),
        ] {
            let (mut ring, seen) = (topology(4, members), Seen(reachable, &[]));
            directories::complete(&mut ring, |id| seen.directory_of(id));
            ring.accepts_deadlines = has_deadlines;
            let (mut upgrade, now) = (Upgrade::default(), Instant::now());
            assert_eq!(upgrade.next(&ring, &id("a"), &seen, now), None);
            let next = upgrade.next(&ring, &id("a"), &seen, now + WAY_BACK);
            assert_eq!(next.map(|next| next.record_format()), expected);
        }
    }

    #[test]
    fn after_the_hour_all_nodes_must_be_up_and_upgraded() {
        let ring = topology(4, ALL);
        let joining = steps::joining(&ring, vec![member("d")], &[]);
        let with_d = &["a", "b", "c", "d"];
        let cases = [
            (&ring, "a", Seen(ALL, &[]), true),
            (&ring, "b", Seen(ALL, &[]), false),
            (&ring, "a", Seen(&["a", "b"], &[]), false),
            (&ring, "a", Seen(with_d, &[]), true),
            (&ring, "a", Seen(with_d, &["d"]), false),
            (&joining, "a", Seen(with_d, &[]), false),
        ];
        for (case, (ring, me, last, expected)) in cases.into_iter().enumerate() {
            let observations = [Seen(ALL, &[]), Seen(ALL, &[]), last];
            assert_eq!(proposes(ring, me, &observations)[2], expected, "{case}");
        }
    }
}
