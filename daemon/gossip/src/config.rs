//! Timing parameters of the protocol.

use std::time::Duration;

use ringd_base::duration::in_words;
use ringmaster_shared::api::membership::GossipConfigInfo;

use crate::swim;

/// The defaults are memberlist's LAN profile.
#[derive(Debug, Clone)]
pub struct GossipConfig {
    /// One member is probed in each interval.
    pub probe_interval: Duration,
    /// Indirect probes start when there is no direct ack by then.
    pub probe_timeout: Duration,
    /// Nodes asked for an indirect probe.
    pub indirect_probes: usize,
    pub gossip_interval: Duration,
    /// Members that receive rumors in each gossip interval.
    pub gossip_fanout: usize,
    /// A fully confirmed suspicion lasts this many probe intervals, times log10 of the cluster
    /// size.
    pub suspicion_mult: u32,
    /// An unconfirmed suspicion lasts this many times longer.
    pub suspicion_max_mult: u32,
    /// Levels of local health; at the worst a probe takes this many intervals.
    pub awareness_max: u32,
    /// A claim is sent this many times for each decimal digit of the cluster size.
    pub retransmit_mult: u32,
    /// Between push/pull exchanges; grows with the cluster.
    pub push_pull_interval: Duration,
    /// How often dead members, seeds and remembered addresses are retried.
    pub reconnect_interval: Duration,
    pub packet_bytes_max: usize,
    pub lifeguard: Lifeguard,
}

/// The parts of Lifeguard. All are on in a daemon; the simulator compares runs without them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifeguard {
    /// Local health: a slow node gives others more time to answer.
    pub health: bool,
    /// An unconfirmed suspicion lasts long; each confirmation shortens it.
    pub confirmations: bool,
    /// Buddy system: a packet to a suspected member carries the suspicion first, so that it can
    /// refute at once.
    pub buddy: bool,
}

impl Default for Lifeguard {
    fn default() -> Self {
        Self {
            health: true,
            confirmations: true,
            buddy: true,
        }
    }
}

#[cfg(any(test, feature = "test-hooks"))]
impl Default for GossipConfig {
    fn default() -> Self {
        Self {
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_probes: 3,
            gossip_interval: Duration::from_millis(200),
            gossip_fanout: 3,
            suspicion_mult: 4,
            suspicion_max_mult: 6,
            awareness_max: 8,
            retransmit_mult: 4,
            push_pull_interval: Duration::from_secs(30),
            reconnect_interval: Duration::from_secs(5),
            packet_bytes_max: 1400,
            lifeguard: Lifeguard::default(),
        }
    }
}

impl GossipConfig {
    /// For display. The suspicion timeout depends on the number of `reachable` members.
    pub fn in_words(&self, reachable: usize) -> GossipConfigInfo {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        GossipConfigInfo {
            gossip_interval: in_words(self.gossip_interval),
            probe_interval: in_words(self.probe_interval),
            probe_timeout: in_words(self.probe_timeout),
            suspicion_timeout: in_words(swim::suspicion_timeout(self, reachable)),
            push_pull_interval: in_words(self.push_pull_interval),
            indirect_probes: count(self.indirect_probes),
            gossip_fanout: count(self.gossip_fanout),
        }
    }
}
