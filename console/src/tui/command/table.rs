//! Every command of the dashboard. The prompt, its menu, the completion and the help all read this table.

use crate::tui::action::Needs;

pub struct Spec {
    pub names: &'static [&'static str],
    pub usage: &'static str,
    pub what: &'static str,
    /// Words that may follow, for completion.
    pub follow: Follow,
    pub needs: Needs,
    /// The subcommand that does the same with the same arguments; empty without one.
    pub subcommand: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Follow {
    Nothing,
    Text,
    Nodes,
    Restarts,
    Clusters,
}

const fn spec(
    names: &'static [&'static str],
    [usage, what, subcommand]: [&'static str; 3],
    follow: Follow,
    needs: Needs,
) -> Spec {
    Spec {
        names,
        usage,
        what,
        follow,
        needs,
        subcommand,
    }
}

#[rustfmt::skip]
pub static SPECS: &[Spec] = &[
    spec(&["get"], [":get KEY", "read a key", "get"], Follow::Text, Needs::Nothing),
    spec(&["put"], [":put KEY [VALUE]", "write JSON or text; without a value: edit it", "put"], Follow::Text, Needs::Write),
    spec(&["del", "delete"], [":del KEY", "delete a key; asks first", "del"], Follow::Text, Needs::Write),
    spec(&["search", "find"], [":search", "search the names of keys", ""], Follow::Nothing, Needs::Nothing),
    spec(&["undo"], [":undo", "undo your last change of a key; asks first", ""], Follow::Nothing, Needs::Write),
    spec(&["siblings"], [":siblings", "resolve siblings (conflicting values)", "list --siblings"], Follow::Nothing, Needs::Nothing),
    spec(&["locate"], [":locate KEY", "find a key on the ring", ""], Follow::Text, Needs::Nothing),
    spec(&["node", "status"], [":node ID", "details of a node", ""], Follow::Nodes, Needs::Nothing),
    spec(&["filter"], [":filter [WORDS]", "filter the table, or show all rows", ""], Follow::Text, Needs::Nothing),
    spec(&["peak", "spike"], [":peak", "show the clients and keys of the last hour's peak", ""], Follow::Nothing, Needs::Nothing),
    spec(&["limit"], [":limit", "slow or block a client that floods the cluster", "limit add"], Follow::Nothing, Needs::Operate),
    spec(&["unlimit"], [":unlimit NUMBER", "remove a limit, counted as Top lists them", ""], Follow::Text, Needs::Operate),
    spec(&["tokens"], [":tokens", "list the tokens, with their permissions and last use", "token list"], Follow::Nothing, Needs::Nothing),
    spec(&["locks", "unlock"], [":locks", "show or release locks", "list --locks"], Follow::Nothing, Needs::Nothing),
    spec(&["history"], [":history [KEY|FOLDER]", "show who changed keys, and undo it", "history"], Follow::Text, Needs::Nothing),
    spec(&["revert"], [":revert KEY|--after NAME", "undo a change, a --change-set, or all later deploys", "revert"], Follow::Text, Needs::Write),
    spec(&["sync"], [":sync --prefix P --from-dir D", "make a prefix equal to files, or with --from-prefix to keys", "sync"], Follow::Text, Needs::Write),
    spec(&["backup"], [":backup DIR", "back up all keys into a directory", "backup"], Follow::Text, Needs::Nothing),
    spec(&["restore"], [":restore DIR", "restore the keys of a backup; shows the plan first", "restore"], Follow::Text, Needs::Operate),
    spec(&["bundle"], [":bundle [FILE]", "save a bundle of the incident for a colleague", "bundle"], Follow::Text, Needs::Nothing),
    spec(&["restart"], [":restart rolling|clean|NODE", "restart nodes; finish or abort another console's restart", "restart"], Follow::Restarts, Needs::Operate),
    spec(&["upgrade"], [":upgrade", "upgrade or roll back: restart the nodes whose binary was replaced", "restart --rolling --outdated"], Follow::Nothing, Needs::Operate),
    spec(&["merge", "adopt"], [":merge", "merge the clusters of a split brain", ""], Follow::Nothing, Needs::Operate),
    spec(&["seed"], [":seed", "give a working seed to a node that cannot join", ""], Follow::Nothing, Needs::Operate),
    spec(&["drain"], [":drain NODE...", "have nodes forward client requests, for maintenance", "drain"], Follow::Nodes, Needs::Operate),
    spec(&["resume"], [":resume NODE...", "have drained nodes serve clients again", "resume"], Follow::Nodes, Needs::Operate),
    spec(&["standby"], [":standby NODE...", "stop nodes in standby, where they serve nothing", "standby"], Follow::Nodes, Needs::Operate),
    spec(&["start"], [":start [NODE...]", "end the standby of nodes (default: all)", "start"], Follow::Nodes, Needs::Operate),
    spec(&["repair"], [":repair [NODE...]", "start anti-entropy on nodes (default: all)", "repair"], Follow::Nodes, Needs::Operate),
    spec(&["join"], [":join [NODE...]", "plan to add nodes that wait as candidates", "join"], Follow::Nodes, Needs::Operate),
    spec(&["leave"], [":leave [NODE]", "plan to decommission a live node", "leave"], Follow::Nodes, Needs::Operate),
    spec(&["remove"], [":remove [NODE]", "plan to remove a dead node", "remove"], Follow::Nodes, Needs::Operate),
    spec(&["replace"], [":replace [DEAD WITH]", "plan to replace a dead node", "replace"], Follow::Nodes, Needs::Operate),
    spec(&["rebalance"], [":rebalance", "plan to rebalance the members", "rebalance"], Follow::Nothing, Needs::Operate),
    spec(&["replicas"], [":replicas [NUMBER]", "plan to change the replication factor", "replicas"], Follow::Text, Needs::Operate),
    spec(&["cancel"], [":cancel", "plan to cancel the current ring change", "ring plan cancel"], Follow::Nothing, Needs::Operate),
    spec(&["endpoint", "connect"], [":endpoint HOST:PORT", "add an endpoint, such as a new node that has not joined", ""], Follow::Text, Needs::Nothing),
    spec(&["cluster"], [":cluster NAME", "show another cluster of the config file", ""], Follow::Clusters, Needs::Nothing),
    spec(&["retry"], [":retry", "retry the connection now", ""], Follow::Nothing, Needs::Nothing),
    spec(&["freeze"], [":freeze", "freeze or unfreeze the display", ""], Follow::Nothing, Needs::Nothing),
    spec(&["q", "quit"], [":q", "quit", ""], Follow::Nothing, Needs::Nothing),
];

pub fn find(name: &str) -> Option<&'static Spec> {
    SPECS.iter().find(|spec| spec.names.contains(&name))
}
