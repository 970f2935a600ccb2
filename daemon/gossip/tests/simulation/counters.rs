//! Counts the faults of a run, so that a test can check that they occurred, and the reactions of
//! the members.

use crate::swim::MembershipEvent;

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// All counters start at 0.
        #[derive(Default, Debug, PartialEq, Eq, Clone)]
        pub struct Counters {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counters {
            pub fn add(&mut self, other: &Self) {
                $(self.$name += other.$name;)*
            }

            /// All of them by name.
            pub fn all(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name)),*]
            }

            /// As [`Self::all`], mutable.
            pub fn all_mut(&mut self) -> Vec<&mut u64> {
                vec![$(&mut self.$name),*]
            }

            /// 1 for each counter that is above 0.
            pub fn seen(&self) -> Self {
                Self { $($name: u64::from(self.$name > 0),)* }
            }
        }
    };
}

counters! {
    // packets
    sent, delivered, lost,
    /// Could not be delivered, and why: partition, one-way cut, blocked UDP.
    cut, cut_apart, cut_one_way, cut_udp,
    /// Over a link that is worse than the weather.
    over_bad_links,
    duplicated, held_up,
    /// No node ran at the address.
    unheard,
    /// Waited for a stalled node, and arrived in a burst.
    waited,
    /// Did not fit into the socket buffer of a stalled node.
    overflowed,
    sent_bytes,
    /// In the higher of two protocol versions.
    newer_version,
    // damage in transit
    flipped, cut_short,
    // why messages were refused
    refused_damaged, refused_sealed, refused_replays, refused_version,
    // connections
    exchanges, exchange_bytes,
    /// Messages of push/pulls, in both directions.
    exchange_messages,
    /// Messages that contain member states.
    exchange_lists,
    /// Ended with equal lists, from the start or after the differences were exchanged.
    exchanges_equal, exchanges_differing,
    /// One of its messages could not be delivered.
    exchanges_cut,
    /// Timed out, refused, or aborted because the responding process was gone.
    exchanges_late, exchanges_refused, exchanges_broken_off,
    /// Not started: too many in progress.
    exchanges_full,
    // keys
    keys_installed, keys_used, keys_removed,
    tcp_probes, tcp_answers, tcp_too_late, tcp_refused, slow_tcp,
    foreign_contacts,
    // faults of nodes
    /// Of a process together with its host.
    crashes,
    /// Of a process whose host ran on.
    kills, stops, leaves, pauses, blocks,
    /// At its old address, after it was down.
    restarts,
    /// Of a node that was up.
    fast_restarts,
    moves,
    /// Came back at a new address because its old one was taken.
    displaced,
    joins, burials, recycled, recycled_by_foreigners,
    // faults of the network, and their end
    partitions, one_way_cuts, udp_blocks, bad_links, weather, reliefs,
    /// Seeds that stayed down in the quiet period.
    seeds_down,
    // reactions of the members
    suspected, dead, refuted, returned, restarted, joined, stopped, left, moved, udp_noticed,
    foreign_met, superseded,
}

impl Counters {
    /// Counts an event of a core.
    pub fn count(&mut self, event: &MembershipEvent) {
        let counter = match event {
            MembershipEvent::Suspected { .. } => &mut self.suspected,
            MembershipEvent::Dead { .. } => &mut self.dead,
            MembershipEvent::SelfRefuted { .. } => &mut self.refuted,
            MembershipEvent::Returned { .. } => &mut self.returned,
            MembershipEvent::Restarted { .. } => &mut self.restarted,
            MembershipEvent::Joined { .. } => &mut self.joined,
            MembershipEvent::Stopped { .. } => &mut self.stopped,
            MembershipEvent::Left { .. } => &mut self.left,
            MembershipEvent::AddressChanged { .. } => &mut self.moved,
            MembershipEvent::UdpBlocked { .. } => &mut self.udp_noticed,
            MembershipEvent::Foreign { .. } => &mut self.foreign_met,
            MembershipEvent::Superseded { .. } => &mut self.superseded,
            MembershipEvent::OwnUdpBlocked { .. }
            | MembershipEvent::UdpOpen { .. }
            | MembershipEvent::SeedUnreachable { .. }
            | MembershipEvent::SeedAnswers { .. } => return,
        };
        *counter += 1;
    }
}
