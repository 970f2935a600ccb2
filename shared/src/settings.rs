//! The table of a node's settings: the one place that names a flag, its variable, its key and its default, and says
//! when a change takes effect.

use TakesEffect::{Alone, AnyRestart, ColdStart, Founding, WithData};

/// The container image sets this variable to 1.
pub const IN_IMAGE: &str = "RINGD_IN_IMAGE";

/// The settings that name seeds. They are one list, which only a start uses.
pub const SEEDS: [&str; 2] = ["seed_node", "seed_nodes"];

/// When a change of a setting takes effect. A cold start applies every change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakesEffect {
    /// At every restart, and at the end of a standby.
    AnyRestart,
    /// It can move the node's listener, so only a restart or standby of that node alone may apply it.
    Alone,
    /// At a restart that loses no data by it.
    WithData,
    /// It makes the node another one, so a restart refuses a new value.
    ColdStart,
    /// Only when the node founds a cluster.
    Founding,
}

/// One setting, whatever source it comes from.
#[derive(Debug)]
pub struct Setting {
    /// Name in the file, `section.name` inside a section.
    pub key: &'static str,
    /// For the help. Values of settings with the same name have the same form, see `plain` in the
    /// node's `start_flags.rs`.
    pub value_name: &'static str,
    pub takes_effect: TakesEffect,
    pub default: Option<&'static str>,
    pub repeatable: bool,
    /// `--flag` alone means true.
    pub switch: bool,
    /// It identifies one node or says how that node enters the cluster, so no other node takes it over.
    pub is_own: bool,
    pub heading: &'static str,
    pub help: &'static str,
    /// Follows `help` in the long help and in `docs/reference/configuration.md`; no full stop.
    pub remark: Option<&'static str>,
}

impl Setting {
    /// `--` not included.
    pub fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    pub fn variable(&self) -> String {
        format!("RINGD_{}", self.key.replace('.', "_").to_uppercase())
    }

    pub fn long_help(&self) -> String {
        let remark = self.remark.map(|remark| format!(". {remark}"));
        format!("{}{}", self.help, remark.unwrap_or_default())
    }

    const fn own(mut self) -> Self {
        self.is_own = true;
        self
    }

    const fn remark(mut self, remark: &'static str) -> Self {
        self.remark = Some(remark);
        self
    }
}

pub fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|s| s.key == key)
}

/// The setting of a word such as `--port=8081`.
pub fn of_flag(word: &str) -> Option<&'static Setting> {
    let name = word.strip_prefix("--")?.split('=').next()?;
    SETTINGS.iter().find(|s| s.flag() == name)
}

const fn setting(
    heading: &'static str,
    key: &'static str,
    takes_effect: TakesEffect,
    value_name: &'static str,
    default: Option<&'static str>,
    help: &'static str,
) -> Setting {
    Setting {
        key,
        value_name,
        takes_effect,
        default,
        repeatable: false,
        switch: false,
        is_own: false,
        heading,
        help,
        remark: None,
    }
}

const fn repeatable(mut s: Setting) -> Setting {
    s.repeatable = true;
    s
}

const fn switch(mut s: Setting) -> Setting {
    s.switch = true;
    s
}

const NODE: &str = "This node";
const CLUSTER: &str = "Finding the cluster";
const ACCESS: &str = "Access";
const LOGS: &str = "Logs";
const GOSSIP: &str = "Gossip (use the same values on all nodes)";
const LIMITS: &str = "Limits";
const STORAGE: &str = "Storage";
const HISTORY: &str = "Key history (use the same prefixes on all nodes)";

/// In the order of the manual.
pub static SETTINGS: &[Setting] = &[
    setting(
        NODE,
        "node_id",
        ColdStart,
        "NAME",
        None,
        "Name of this node, unique in the cluster and the same at every start; letters, digits, '-', '_' and '.' [required]",
    ).own(),
    setting(
        NODE,
        "port",
        Alone,
        "PORT",
        Some("8081"),
        "Port for HTTP, WebSocket, gossip (UDP) and the other nodes",
    ).own(),
    setting(
        NODE,
        "redis_port",
        AnyRestart,
        "PORT",
        None,
        "Port for clients of the Redis protocol: sessions, locks and rate limits [default: none]",
    ),
    switch(setting(
        NODE,
        "redis_overlap",
        AnyRestart,
        "BOOL",
        Some("false"),
        "Run the commands of one Redis connection concurrently if they use different keys; such commands may then take effect in a different order than the client sent them",
    )),
    setting(
        NODE,
        "data_dir",
        WithData,
        "DIR",
        None,
        "Data directory; belongs to one node and one process [default: data/NAME]",
    ).own(),
    setting(
        NODE,
        "bind",
        Alone,
        "IP",
        Some("127.0.0.1"),
        "Address to listen on",
    ).own()
    .remark("0.0.0.0 needs --advertise"),
    setting(
        NODE,
        "advertise",
        AnyRestart,
        "HOST:PORT",
        None,
        "Address at which others reach this node [default: localhost:PORT when bound to 127.0.0.1, else BIND:PORT]",
    ).own(),
    setting(
        NODE,
        "zone",
        AnyRestart,
        "NAME",
        Some("default"),
        "Failure zone; replicas of a partition are spread over zones",
    ),
    repeatable(setting(
        NODE,
        "allowed_hosts",
        AnyRestart,
        "HOST,...",
        None,
        "More host names under which clients reach this node, such as that of a reverse proxy; requests for unknown names get 403",
    )),
    repeatable(setting(
        CLUSTER,
        "seed_node",
        AnyRestart,
        "HOST:PORT",
        None,
        "A node to join the cluster through; may be repeated. Without seeds an empty node founds a new cluster",
    )).own(),
    repeatable(setting(
        CLUSTER,
        "seed_nodes",
        AnyRestart,
        "HOST:PORT,...",
        None,
        "The same, separated by commas",
    )).own()
    .remark("The same list may be set on every node: a node skips its own address"),
    setting(
        CLUSTER,
        "discovery_service",
        AnyRestart,
        "URL",
        None,
        "Registry that lists the other nodes: consul://HOST:PORT/NAME, etcd://HOST:PORT/NAME or dns://NAME[:PORT]; this node registers there too. What it finds counts as seeds",
    ),
    switch(setting(
        CLUSTER,
        "adopt",
        AnyRestart,
        "BOOL",
        Some("false"),
        "If a seed belongs to another cluster: leave this node's cluster, copy all its data into the other one, and join it",
    )).own(),
    setting(
        CLUSTER,
        "copy",
        ColdStart,
        "NAME",
        None,
        "Start a copy of a data directory in a separate cluster that never contacts the original. Give all copies the same NAME, and list the other copies as seeds",
    ).own(),
    setting(
        CLUSTER,
        "join",
        AnyRestart,
        "WAY",
        Some("auto"),
        "auto: the members admit this node automatically; manual: the node waits until an operator runs `ringmaster join` or `ringmaster replace`",
    ).own(),
    switch(setting(
        CLUSTER,
        "existing_cluster",
        AnyRestart,
        "BOOL",
        Some("false"),
        "Never create a new cluster: a node with an empty data directory waits until one of its seeds belongs to a cluster",
    )),
    switch(setting(
        CLUSTER,
        "new_cluster",
        AnyRestart,
        "BOOL",
        Some("false"),
        "For tests and demos: a node without seeds creates a new cluster immediately. It keeps serving even if members of its former cluster contact it",
    )),
    switch(setting(
        CLUSTER,
        "wait_after_leave",
        AnyRestart,
        "BOOL",
        Some("false"),
        "If this node has left the ring or was removed: wait without serving, instead of exiting with 2. For Kubernetes, which restarts after every exit",
    )),
    setting(
        CLUSTER,
        "replication_factor",
        Founding,
        "N",
        Some("3"),
        "Replicas of each key; used only when this node founds a cluster",
    )
    .remark("From 1 to 9. To change the replication factor of a running cluster, run `ringmaster replicas`"),
    setting(
        ACCESS,
        "tls_dir",
        AnyRestart,
        "DIR",
        None,
        "Directory with tls.crt, tls.key (mode 600) and ca.crt: encrypts all TCP connections, and only nodes with a certificate of this CA can act as nodes",
    )
    .remark("New files are loaded within 20 seconds, without a restart"),
    setting(
        ACCESS,
        "tokens_file",
        AnyRestart,
        "FILE",
        None,
        "With --tls-dir: the tokens of clients and their permissions, as `ringmaster token create` writes them",
    ),
    switch(setting(
        ACCESS,
        "enforce_access",
        AnyRestart,
        "BOOL",
        None,
        "With --tls-dir: refuse connections without TLS, and requests without a sufficient token. Set it to false only while you introduce TLS and tokens in a running cluster [default: true]",
    ))
    .remark("If it is true, the node also needs --gossip-keyring-file, and both --gossip-verify-incoming and --gossip-verify-outgoing must be true"),
    setting(
        LOGS,
        "log_format",
        AnyRestart,
        "FORMAT",
        Some("text"),
        "text for people, json for machines",
    ),
    setting(
        LOGS,
        "log_level",
        AnyRestart,
        "LEVEL",
        Some("info"),
        "error, warn, info, debug or trace",
    ),
    setting(
        LIMITS,
        "limits.connections",
        AnyRestart,
        "N",
        Some("16384"),
        "Open connections; more are refused with 503",
    )
    .remark("Only connections of clients count; the limit is lower when ulimit -n is low"),
    setting(
        LIMITS,
        "limits.requests",
        AnyRestart,
        "N",
        Some("512"),
        "Data requests in flight at once; more get 429",
    )
    .remark("The node admits fewer when requests take long"),
    setting(
        LIMITS,
        "limits.feeds",
        AnyRestart,
        "N",
        Some("256"),
        "Open live feeds (/ws); more get 429",
    ),
    setting(
        LIMITS,
        "limits.watchers",
        AnyRestart,
        "N",
        Some("12288"),
        "Open watches and blocking reads; more get 429",
    )
    .remark("Each is a connection too, so keep it below limits.connections"),
    setting(
        LIMITS,
        "limits.watch_bytes",
        AnyRestart,
        "BYTES",
        Some("268435456"),
        "Memory for watched keys; beyond it the largest watch ends with TOO_LARGE",
    ),
    setting(
        LIMITS,
        "limits.threads",
        AnyRestart,
        "N",
        None,
        "Threads that serve requests [default: one fewer than the processors, at least 2]",
    )
    .remark("Storage and gossip have threads of their own"),
    setting(
        LIMITS,
        "limits.background_share",
        AnyRestart,
        "N",
        Some("10"),
        "Percentage of wall-clock time during which background jobs may run while clients keep the node busy",
    )
    .remark("`ringmaster jobs --share` changes it at run time"),
    setting(
        LIMITS,
        "limits.value_bytes",
        AnyRestart,
        "BYTES",
        Some("1048576"),
        "Largest value, 4194304 at most",
    )
    .remark("The siblings of one key must fit into one message between nodes"),
    setting(
        LIMITS,
        "limits.body_bytes_total",
        AnyRestart,
        "BYTES",
        Some("268435456"),
        "Memory for request bodies. Values that are being sent to clients have a second budget of the same size. A request that would exceed either budget gets 429",
    ),
    setting(
        LIMITS,
        "limits.header_timeout",
        AnyRestart,
        "TIME",
        Some("15s"),
        "Time limit for receiving the request line and headers",
    ),
    setting(
        LIMITS,
        "limits.body_timeout",
        AnyRestart,
        "TIME",
        Some("30s"),
        "Time limit for receiving the whole body of a request",
    ),
    setting(
        LIMITS,
        "limits.request_timeout",
        AnyRestart,
        "TIME",
        Some("5s"),
        "How long the coordinator waits for enough replicas to respond",
    ),
    setting(
        LIMITS,
        "limits.drain_timeout",
        AnyRestart,
        "TIME",
        Some("10s"),
        "How long a stopping node waits for requests in flight to finish",
    ),
    setting(
        STORAGE,
        "storage.cache_bytes",
        AnyRestart,
        "BYTES",
        None,
        "Page cache of the table [default: an eighth of the memory, at least 64 MiB]",
    )
    .remark("The memory is that of the machine, or the limit of the process or its cgroup"),
    setting(
        STORAGE,
        "storage.segment_bytes",
        AnyRestart,
        "BYTES",
        Some("67108864"),
        "Size at which a commit log segment is closed",
    )
    .remark("A checkpoint is written when the log reaches four segments"),
    setting(
        STORAGE,
        "storage.hint_bytes",
        AnyRestart,
        "BYTES",
        Some("268435456"),
        "Hints stored for one unreachable node",
    ),
    setting(
        STORAGE,
        "storage.reserve_bytes",
        AnyRestart,
        "BYTES",
        Some("67108864"),
        "Disk space kept in reserve, so that the node can start and clean up on a full disk",
    ),
    setting(
        STORAGE,
        "storage.min_free_bytes",
        AnyRestart,
        "BYTES",
        Some("268435456"),
        "The node refuses writes when less disk space than this is free, and accepts them again when 1.25 times this amount is free",
    )
    .remark("Keep it at four times --storage-segment-bytes or more"),
    setting(
        STORAGE,
        "storage.hint_max_age",
        AnyRestart,
        "TIME",
        Some("180m"),
        "Maximum age of a hint. The node drops older hints, and anti-entropy repairs their partitions instead",
    ),
    setting(
        STORAGE,
        "storage.tombstone_grace",
        AnyRestart,
        "TIME",
        Some("10m"),
        "How long tombstones are kept at least; the same on all nodes",
    )
    .remark("If it differs, the longest value applies (SETTINGS_DIFFER)"),
    repeatable(setting(
        HISTORY,
        "history.prefixes",
        AnyRestart,
        "PREFIX",
        None,
        "Keep the earlier and deleted values of the keys with this prefix; may be repeated; * for all keys",
    ))
    .remark("At most 16 prefixes. They must not overlap, as config/ and config/web/ do"),
    setting(
        HISTORY,
        "history.bytes",
        AnyRestart,
        "BYTES",
        Some("67108864"),
        "Disk space for the history of each prefix. The plans of all change sets share a further budget of this size. When a budget is used up, the oldest entries are deleted",
    )
    .remark("1 MiB to 1 GiB"),
    setting(
        HISTORY,
        "history.max_age",
        AnyRestart,
        "AGE",
        Some("30d"),
        "Older changes and change sets are deleted from the history",
    )
    .remark("1h to 3650d"),
    setting(
        GOSSIP,
        "gossip.interval",
        AnyRestart,
        "TIME",
        Some("200ms"),
        "Time between rounds of gossip",
    ),
    setting(
        GOSSIP,
        "gossip.fanout",
        AnyRestart,
        "N",
        Some("3"),
        "Members contacted in each round",
    ),
    setting(
        GOSSIP,
        "gossip.probe_interval",
        AnyRestart,
        "TIME",
        Some("1s"),
        "Time between probes of the failure detector",
    ),
    setting(
        GOSSIP,
        "gossip.probe_timeout",
        AnyRestart,
        "TIME",
        Some("500ms"),
        "How long the node waits for the response to a direct probe",
    ),
    setting(
        GOSSIP,
        "gossip.indirect_probes",
        AnyRestart,
        "N",
        Some("3"),
        "Members asked for an indirect probe",
    ),
    setting(
        GOSSIP,
        "gossip.suspicion_mult",
        AnyRestart,
        "N",
        Some("4"),
        "Sets how long a member stays suspected before it is marked dead, once others have confirmed the suspicion: N * log10(members) * probe interval",
    )
    .remark("The logarithm counts as at least 1"),
    setting(
        GOSSIP,
        "gossip.suspicion_max_mult",
        AnyRestart,
        "N",
        Some("6"),
        "If no other member confirms a suspicion, its timeout is N times as long",
    )
    .remark("A suspicion needs (--gossip-suspicion-mult - 2) confirmations, by default 2. If too few members are alive to give them, the shorter timeout applies from the start"),
    setting(
        GOSSIP,
        "gossip.awareness_max",
        AnyRestart,
        "N",
        Some("8"),
        "A node that notices that it is slow extends its probe timeouts by up to this factor; 1 turns that off",
    ),
    setting(
        GOSSIP,
        "gossip.retransmit_mult",
        AnyRestart,
        "N",
        Some("4"),
        "Sets how often a node retransmits each rumor: N * log10(members + 1)",
    )
    .remark("The logarithm is rounded up"),
    setting(
        GOSSIP,
        "gossip.push_pull_interval",
        AnyRestart,
        "TIME",
        Some("30s"),
        "Time between push/pull exchanges with one member",
    )
    .remark("Beyond 32 members, each doubling of the cluster adds one interval"),
    setting(
        GOSSIP,
        "gossip.reconnect_interval",
        AnyRestart,
        "TIME",
        Some("5s"),
        "Time between attempts to reach dead members, seeds and remembered members",
    ),
    setting(
        GOSSIP,
        "gossip.packet_bytes",
        AnyRestart,
        "BYTES",
        Some("1400"),
        "Largest UDP packet",
    ),
    setting(
        GOSSIP,
        "gossip.keyring_file",
        AnyRestart,
        "FILE",
        None,
        "Pre-shared keys that encrypt gossip: one base64 key a line, the primary first; mode 600",
    ),
    switch(setting(
        GOSSIP,
        "gossip.verify_incoming",
        AnyRestart,
        "BOOL",
        Some("true"),
        "With keys: refuse gossip that is not encrypted; false only while keys are introduced",
    )),
    switch(setting(
        GOSSIP,
        "gossip.verify_outgoing",
        AnyRestart,
        "BOOL",
        Some("true"),
        "With keys: encrypt outgoing gossip; false only while keys are introduced",
    ))
    .remark("false needs --gossip-verify-incoming=false as well"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_do_not_clash() {
        let flags: BTreeSet<String> = SETTINGS.iter().map(Setting::flag).collect();
        let variables: BTreeSet<String> = SETTINGS.iter().map(Setting::variable).collect();
        assert_eq!(flags.len(), SETTINGS.len());
        assert_eq!(variables.len(), SETTINGS.len());
        let s = find("gossip.probe_interval").expect("known");
        assert_eq!(s.flag(), "gossip-probe-interval");
        assert_eq!(s.variable(), "RINGD_GOSSIP_PROBE_INTERVAL");
    }
}
