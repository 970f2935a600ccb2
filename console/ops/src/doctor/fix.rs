//! The steps that fix a finding, as values. They become text only here, and that text is never edited or parsed.

use std::{fmt, path::Path};

use ringmaster_client::admin::Access;
use ringmaster_shared::id::NodeId;
use serde::{Serialize, Serializer};
use strum::EnumCount;

use crate::format;

/// In a command, it stands for an address that only the operator knows.
pub const ANY_ENDPOINT: &str = "HOST:PORT";

/// One step. In JSON it is a string, in which `$ ` marks a command to run as printed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fix {
    Advice(String),
    /// The shell commands right after it run on this machine. The text continues the sentence that names it.
    OnMachine(Machine, String),
    /// Advice that stays on the machine of the commands before it.
    StillThere(String),
    /// Advice that opens the last resort. The steps after it are shown, but never proposed.
    LastResort(String),
    /// A command of another program.
    Shell(String),
    /// A command of the console.
    Run(Operation, Connection),
    /// A command of the console that the steps before it make possible. It is never proposed, as it would be refused.
    Afterwards(Operation, Connection),
    /// The same, with the reason for which it would be refused. No steps for that are known.
    NotYet(String, Operation, Connection),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub node: NodeId,
    /// `None` where all nodes run on one machine, and for a container.
    pub host: Option<String>,
}

impl Fix {
    pub(super) fn advice(text: impl Into<String>) -> Self {
        Self::Advice(text.into())
    }

    pub(super) fn shell(command: impl Into<String>) -> Self {
        Self::Shell(command.into())
    }

    /// The command line; `None` for advice.
    pub fn command(&self) -> Option<String> {
        match self {
            Self::Afterwards(..) | Self::NotYet(..) => None,
            _ => self.mentioned_command(),
        }
    }

    /// Also one that cannot run yet.
    pub(super) fn mentioned_command(&self) -> Option<String> {
        match self {
            Self::Advice(_) | Self::OnMachine(..) | Self::StillThere(_) | Self::LastResort(_) => {
                None
            }
            Self::Shell(command) => Some(command.clone()),
            Self::Run(operation, via)
            | Self::Afterwards(operation, via)
            | Self::NotYet(_, operation, via) => Some(operation.command_line(via)),
        }
    }

    pub fn operation(&self) -> Option<&Operation> {
        match self {
            Self::Run(operation, _) => Some(operation),
            _ => None,
        }
    }
}

impl fmt::Display for Fix {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Advice(text) | Self::StillThere(text) | Self::LastResort(text) => {
                f.write_str(text)
            }
            Self::OnMachine(Machine { node, host }, rest) => match host {
                Some(host) => write!(f, "On the machine of {node} ({host}){rest}"),
                None => write!(f, "On the machine of {node}{rest}"),
            },
            Self::Shell(command) => write!(f, "$ {command}"),
            Self::Run(operation, via) => write!(f, "$ {}", operation.command_line(via)),
            Self::Afterwards(operation, via) => {
                write!(f, "Afterwards: {}", operation.command_line(via))
            }
            Self::NotYet(why, operation, via) => {
                write!(f, "Not yet, because {why}: {}", operation.command_line(via))
            }
        }
    }
}

impl Serialize for Fix {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Every command of the console that the doctor suggests. A test of the binary parses each of them.
#[derive(Debug, Clone, PartialEq, Eq, EnumCount)]
pub enum Operation {
    /// Open the dashboard on these endpoints.
    OpenDashboard(Vec<String>),
    /// Run the doctor on these endpoints.
    Diagnose(Vec<String>),
    /// Read a key through this endpoint.
    ReadCanary(String),
    ListSiblings,
    ReadSiblings,
    ShowLoad,
    ShowSizes,
    ListLocks,
    SaveRing,
    EnableDatabases,
    Repair,
    AcceptLoss(NodeId),
    /// Unblock all members that have lost their data.
    AcceptClusterLoss,
    CleanRestart,
    RollingRestart,
    RestartOutdated,
    Restart(NodeId),
    FinishRestart,
    AbortRestart,
    /// End the notice of an unfinished restart on these nodes.
    DismissRestart(Vec<NodeId>),
    Start(Vec<NodeId>),
    /// Give a seed to the node that waits at the address `at`.
    Seed {
        node: NodeId,
        at: String,
        seed: String,
    },
    Drain(NodeId),
    Resume(NodeId),
    Join(Vec<NodeId>),
    Remove(NodeId),
    Replace {
        dead: NodeId,
        with: NodeId,
    },
    Rebalance,
    CancelChange,
    /// Merge the clusters of the `losing` addresses into that of the others.
    Merge {
        losing: Vec<String>,
        into: Vec<String>,
    },
    /// A command for a node that only this endpoint leads to, as in another cluster.
    At(String, Box<Self>),
}

impl Operation {
    fn command_line(&self, Connection { endpoint, access }: &Connection) -> String {
        let scheme = scheme(access);
        let mut words = vec!["ringmaster".to_owned()];
        words.extend(self.arguments(scheme));
        words.extend(match self {
            Self::OpenDashboard(all) | Self::Diagnose(all) => {
                node_flags(Some(&all.join(",")), access)
            }
            Self::ReadCanary(one) | Self::At(one, _) | Self::Seed { at: one, .. } => {
                node_flags(Some(one), access)
            }
            Self::Merge { .. } => node_flags(None, access),
            _ => connection_flags(endpoint.as_deref(), access),
        });
        words.extend(self.output_file().map(|file| format!("> {file}")));
        words.join(" ")
    }

    pub fn output_file(&self) -> Option<&'static str> {
        (*self == Self::SaveRing).then_some("ring.json")
    }

    /// The verb with its own arguments; the dashboard has none.
    pub fn arguments(&self, scheme: &str) -> Option<String> {
        let list = |ids: &[NodeId]| ids.iter().map(NodeId::as_str).collect::<Vec<_>>().join(" ");
        Some(match self {
            Self::OpenDashboard(_) => return None,
            Self::At(_, operation) => return operation.arguments(scheme),
            Self::Diagnose(_) => "doctor".to_owned(),
            Self::ReadCanary(_) => "get ringmaster:canary".to_owned(),
            Self::ShowLoad => "top".to_owned(),
            Self::ShowSizes => "du".to_owned(),
            Self::ListLocks => "list --locks".to_owned(),
            Self::ListSiblings => "list --siblings".to_owned(),
            Self::ReadSiblings => "get KEY --output json".to_owned(),
            Self::SaveRing => "ring --output json".to_owned(),
            Self::Repair => "repair".to_owned(),
            Self::EnableDatabases => "enable-databases".to_owned(),
            Self::AcceptLoss(node) => format!("refill {node} --accept-loss"),
            Self::AcceptClusterLoss => "refill --accept-loss".to_owned(),
            Self::CleanRestart => "restart --clean".to_owned(),
            Self::RollingRestart => "restart --rolling".to_owned(),
            Self::RestartOutdated => "restart --rolling --outdated".to_owned(),
            Self::Restart(node) => format!("restart {node}"),
            Self::FinishRestart => "restart --finish".to_owned(),
            Self::AbortRestart => "restart --abort".to_owned(),
            Self::DismissRestart(_) => "restart --dismiss".to_owned(),
            Self::Start(nodes) => format!("start {}", list(nodes)),
            Self::Seed { node, seed, .. } => format!("start {node} --seed {seed}"),
            Self::Drain(node) => format!("drain {node}"),
            Self::Resume(node) => format!("resume {node}"),
            Self::Join(nodes) => format!("join {}", list(nodes)),
            Self::Remove(node) => format!("remove {node}"),
            Self::Replace { dead, with } => format!("replace {dead} {with}"),
            Self::Rebalance => "ring plan rebalance".to_owned(),
            Self::CancelChange => "ring plan cancel".to_owned(),
            Self::Merge { losing, into } => {
                let (losing, into) = (losing.join(","), into.join(","));
                format!("adopt --endpoints {scheme}{losing} --into {scheme}{into}")
            }
        })
    }
}

/// How a suggested command reaches the cluster of this console.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connection {
    /// Also one of the built-in endpoints, because a config file or a variable may name another cluster.
    pub endpoint: Option<String>,
    pub access: Access,
}

/// The flags with which another command of the console reaches this cluster: its name, or else `endpoints`.
pub fn connection_flags(endpoints: Option<&str>, access: &Access) -> Vec<String> {
    match &access.named_by {
        Some(flags) => vec![flags.clone()],
        None => node_flags(endpoints, access),
    }
}

/// The same for exactly these `endpoints`, a list with commas.
pub fn node_flags(endpoints: Option<&str>, access: &Access) -> Vec<String> {
    let (ca_file, token_file) = access_files(access);
    let flags = [
        endpoints.map(|at| format!("--endpoint {}{at}", scheme(access))),
        ca_file.map(|file| format!("--ca-file {file}")),
        token_file.map(|file| format!("--token-file {file}")),
        access.is_read_only.then(|| "--read-only".to_owned()),
    ];
    flags.into_iter().flatten().collect()
}

fn scheme(access: &Access) -> &'static str {
    // a CA file implies TLS
    let needs_scheme = access.https && access.ca_file.is_none();
    if needs_scheme { "https://" } else { "" }
}

/// A request with `curl` and the `access` of this console. `target` is `host:port/path`, and may end in a pipe.
pub(super) fn curl(access: &Access, options: &[&str], target: &str) -> Fix {
    let (ca_file, token_file) = access_files(access);
    let mut words = vec!["curl".to_owned()];
    words.extend(ca_file.map(|file| format!("--cacert {file}")));
    // other users can see the arguments of curl, but not what it reads
    words.extend(token_file.map(|f| format!("-H @<(sed 's/^/Authorization: Bearer /' {f})")));
    words.extend(options.iter().map(ToString::to_string));
    let scheme = if access.uses_tls() { "https" } else { "http" };
    Fix::Shell(format!("{} {scheme}://{target}", words.join(" ")))
}

/// The CA file and the token file, quoted for a shell. A token is never sent without TLS.
fn access_files(access: &Access) -> (Option<String>, Option<String>) {
    let quote = |file: &Path| format::shell_word(&file.to_string_lossy());
    let token_file = access.token_file.as_deref().filter(|_| access.uses_tls());
    (access.ca_file.as_deref().map(quote), token_file.map(quote))
}
