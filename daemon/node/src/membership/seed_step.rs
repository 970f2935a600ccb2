//! What a returning node does about a seed that belongs to another cluster. Pure.
//!
//! Guarantees: a node leaves its cluster only with `--adopt`, or if it is alone and holds no data. A node with
//! other members keeps running. Otherwise one seed that lost its data directory and founded a new cluster would
//! stop all nodes.

use super::auto_merge::MergeDecision;

/// How often a silent seed is asked again: it may be restarting to join this cluster.
const SILENT_ATTEMPTS_MAX: u32 = 5;

/// What is known when a step is decided.
#[derive(Debug, Clone, Copy)]
pub struct ForeignSeed {
    /// It belongs to the cluster that this node has left: the flags can be older than the merge.
    pub left_behind: bool,
    /// This node was started with `--adopt`.
    pub adopt: bool,
    pub comparison: Comparison,
    /// Earlier attempts in which a seed did not report its state.
    pub silent_attempts: u32,
    /// This node is the only member of its cluster, without data.
    pub vacant: bool,
    pub has_other_members: bool,
    /// Other seeds did not answer, and may belong to this node's cluster.
    pub others_are_silent: bool,
}

/// Of the two clusters, in the current attempt.
#[derive(Debug, Clone, Copy)]
pub enum Comparison {
    Pending,
    /// The seed does not report its state.
    Silent,
    Decided(MergeDecision),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeedStep {
    /// Drop this seed: it has yet to follow this node into its new cluster.
    SkipLeftBehind,
    /// Restart to merge into the seed's cluster, with all data.
    MergeByFlag,
    /// Ask the seed for its state, then decide again.
    Compare,
    /// Restart to join the seed's cluster.
    MergeOurs,
    /// Ask the seed to join this cluster.
    MergeTheirs,
    Retry,
    /// Report the seed and drop it.
    Stay,
    /// Stop with an error.
    Refuse,
}

pub fn seed_step(seed: ForeignSeed) -> SeedStep {
    match seed.comparison {
        _ if seed.left_behind => SeedStep::SkipLeftBehind,
        _ if seed.adopt => SeedStep::MergeByFlag,
        Comparison::Pending => SeedStep::Compare,
        Comparison::Decided(MergeDecision::MergeOurs) => SeedStep::MergeOurs,
        Comparison::Decided(MergeDecision::MergeTheirs) => SeedStep::MergeTheirs,
        Comparison::Silent if seed.silent_attempts < SILENT_ATTEMPTS_MAX => SeedStep::Retry,
        Comparison::Silent if seed.vacant => SeedStep::MergeOurs,
        _ if seed.has_other_members || seed.others_are_silent => SeedStep::Stay,
        _ => SeedStep::Refuse,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_data_leaves_its_cluster_only_by_flag() {
        use Comparison::{Decided, Pending, Silent};
        use SeedStep::{
            Compare, MergeByFlag, MergeOurs, MergeTheirs, Refuse, Retry, SkipLeftBehind, Stay,
        };
        let apart = Decided(MergeDecision::Apart);
        let cases = [
            (Pending, 0, "", Compare),
            (Pending, 0, "adopt", MergeByFlag),
            (Pending, 0, "adopt left_behind", SkipLeftBehind),
            (Decided(MergeDecision::MergeOurs), 0, "vacant", MergeOurs),
            (Decided(MergeDecision::MergeTheirs), 0, "", MergeTheirs),
            (Silent, 4, "vacant", Retry),
            (Silent, 5, "vacant", MergeOurs),
            (Silent, 5, "members", Stay),
            (Silent, 5, "", Refuse),
            (apart, 0, "members", Stay),
            (apart, 0, "others_silent", Stay),
            (apart, 5, "vacant", Refuse),
        ];
        for (comparison, silent_attempts, facts, wants) in cases {
            let seed = ForeignSeed {
                left_behind: facts.contains("left_behind"),
                adopt: facts.contains("adopt"),
                comparison,
                silent_attempts,
                vacant: facts.contains("vacant"),
                has_other_members: facts.contains("members"),
                others_are_silent: facts.contains("others_silent"),
            };
            assert_eq!(seed_step(seed), wants, "{seed:?}");
        }
    }
}
