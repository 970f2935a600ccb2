//! The messages that change the console's state, and the effects it requests.

pub mod folder;
pub mod top;

use std::time::Duration;

use crossterm::event::{KeyEvent, MouseEvent};
use ringmaster_client::{
    Client, Consistency, Error as ClientError, ErrorCode, Outcome,
    admin::{Condition, Content, ListQuery, Mutation, PAGE_MAX, PATIENT_TIMEOUT, Scope},
};
use ringmaster_data::{
    history::{self, Changes},
    lifetime::{Lifetime, set_ttl},
    watch::batches::Batch,
};
use ringmaster_ops::{
    cluster::{LinkView, Report, Target},
    collect::link::driver::Update,
    doctor::culprits::Inquiry,
    operations::{
        merge::{Plan, Sides},
        order::{NodeOrder, NodeResult},
        progress::{ProcedureCommand, Progress},
    },
};
use ringmaster_shared::{
    api::{
        change_sets::{ChangeSet, PlanEntry},
        contents::PrefixSize,
        data::{ListResponse, ReadResponse, ReplicasResponse, WriteResponse},
        limits::{LimitOrder, LimitsResponse},
        ring::{ApplyResponse, Change, PlanResponse},
    },
    folder::DELIMITERS,
};
use serde_json::Value;

/// An input of the console. The state's clocks are set before each message.
///
/// The number in an answer is the ID of its request.
#[derive(Debug, Clone, PartialEq)]
pub enum Msg {
    Key(KeyEvent),
    Mouse(MouseEvent),
    Paste(String),
    /// New columns and rows of the terminal.
    Size(u16, u16),
    /// The terminal has reported its background.
    Display(crate::config::Display),
    /// Sent once a second.
    Second,
    Link(Box<LinkView>),
    Report(Report),
    Answer(Box<DataAnswer>),
    /// The replicas after a later look.
    Replicas(u64, Box<ReplicasResponse>),
    /// The answer to [`Op::Keys`].
    Keys(u64, Result<ListResponse, KeysFailure>),
    /// The answer to [`Op::Sizes`]: empty after a failure, and `None` if the node's version reports no sizes.
    Sizes(u64, Vec<PrefixSize>),
    History(u64, Result<Changes, String>),
    /// The answer to [`Op::Plan`].
    Plan(u64, Result<Vec<PlanEntry>, String>),
    Folder(u64, folder::FolderRequest, Box<folder::FolderAnswer>),
    /// The answer to [`Op::Follow`].
    Followed(Box<DataAnswer>),
    /// The changes that a [`WatchRequest`] has found.
    Watched(u64, Batch),
    /// The answer to [`Op::Top`].
    Top(u64, Box<top::Answer>),
    /// The answer to [`Op::Limit`].
    Limited(Result<LimitsResponse, String>),
    /// The answer to [`Op::Siblings`].
    Siblings(Result<Vec<String>, String>),
    /// The answer to a [`ChangeRequest`].
    ChangeAnswered(u64, Box<Result<ChangeOutcome, DataFailure>>),
    Progress(Box<Progress>),
    /// The text that the operator saved in the editor, `None` without saving, or why it failed.
    Edited(Result<Option<String>, String>),
    /// What each node answered to an order.
    Ordered(Vec<NodeResult>),
    /// A line of the subcommand's output.
    Printed(String),
    /// Whether the subcommand has succeeded, or why it could not run.
    SubcommandEnded(Result<bool, String>),
    /// The plan to merge these clusters, or why there is none.
    MergePlanned(Sides, Result<Plan, String>),
}

/// An action for the runtime.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    Quit,
    Suspend,
    /// Retry the connection now.
    RetryNow,
    AddEndpoints(Vec<String>),
    /// Show the named cluster instead.
    Switch(String),
    /// Move to the cluster with this ID, which answers at the same endpoints.
    AcceptCluster(String),
    Request(Request),
    /// Stop the count or the delete of a folder.
    StopFolder,
    /// Read the log lines of a node, after the line with this number.
    Log {
        target: Target,
        after: Option<u64>,
    },
    Subcommand(Subcommand),
    /// Send SIGINT to the subcommand.
    Interrupt,
    Procedure(ProcedureCommand),
    Order(NodeOrder, Vec<Target>),
    PlanMerge(Sides),
    /// Open this text in the operator's editor.
    Editor(String),
    /// Copy text to the terminal's clipboard.
    Yank(String),
}

/// A request to the connected node.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    /// Identifies late answers.
    pub id: u64,
    pub endpoint: String,
    pub op: Op,
}

/// What a [`Request`] asks for.
#[derive(Debug, Clone, PartialEq)]
pub enum Op {
    Data(DataOp),
    /// Read the key under the cursor, unless another such request follows at once.
    Follow(DataOp),
    /// Read a page of keys, in place of the one on its way.
    Keys(KeysRequest),
    /// Read the sizes of this folder's subfolders, in place of those on their way.
    Sizes(String),
    History(history::Wanted),
    /// Read the first keys of a change set.
    Plan(Box<ChangeSet>),
    Folder(folder::FolderRequest),
    /// Read a report for the top screen, in place of the one of its kind that is on its way.
    Top(top::Request),
    Change(ChangeRequest),
    Limit(LimitOrder),
    /// Find the keys with siblings.
    Siblings,
    /// Read the reports that name the causes of findings.
    Inquire(Inquiry),
    /// Read what the cluster with this ID holds and serves.
    SideUsage(String),
}

/// A subcommand of the console that runs as a process of its own. The dashboard shows its output.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subcommand {
    pub arguments: Vec<String>,
    /// Instead of the connected node.
    pub endpoints: Option<Vec<String>>,
    /// A new file for its output.
    pub output: Option<&'static str>,
    /// It shows a plan, and runs again with `--yes` if the operator then types this.
    pub applies_after: Option<String>,
    /// It changes a node and has no plan, so the operator confirms it before it runs.
    pub asks_first: bool,
    /// Its token does not need the permission `operate`.
    pub only_writes_keys: bool,
    /// It gets a file of the dashboard with this flag, to save its plan there or to apply it.
    pub plan_flag: Option<&'static str>,
}

impl Subcommand {
    /// The preview of a revert.
    pub fn revert(arguments: Vec<String>) -> Self {
        Self {
            arguments,
            applies_after: Some("revert".to_owned()),
            plan_flag: Some("--plan"),
            ..Self::default()
        }
    }

    pub fn is_revert(&self) -> bool {
        self.plan_flag.is_some() && self.arguments.first().is_some_and(|verb| verb == "revert")
    }

    pub fn of<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Self {
        Self {
            arguments: arguments.into_iter().map(str::to_owned).collect(),
            ..Self::default()
        }
    }
}

/// A watch. It is no [`Effect`]: the runtime runs it for as long as the state has it, so none is left behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchRequest {
    pub id: u64,
    pub endpoint: String,
    pub scope: Scope,
}

/// Rows in a page of [`Listed::Names`]. The nodes read their values, for the sizes.
pub const NAMES_PAGE: usize = 200;

/// Asks for a page of what lies below a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeysRequest {
    pub kind: Listed,
    pub prefix: String,
    pub cursor: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listed {
    /// Subfolders, and keys with their sizes.
    Names,
    /// Subfolders with their counts.
    Counts,
    /// All keys, to search their names.
    Search,
    /// The size of the key that the prefix names.
    Size,
    /// A page of [`Self::Names`] without sizes, for the times to live.
    Deadlines,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeysFailure {
    pub why: String,
    pub is_denied: bool,
}

impl KeysRequest {
    pub fn new(kind: Listed, prefix: &str, cursor: Option<String>) -> Self {
        Self {
            kind,
            prefix: prefix.to_owned(),
            cursor,
        }
    }

    pub async fn send(&self, client: &Client, endpoint: &str) -> Result<ListResponse, KeysFailure> {
        let delimiters = DELIMITERS.map(str::to_owned);
        let (is_names, counts) = (self.kind == Listed::Names, self.kind == Listed::Counts);
        let groups = is_names || counts || self.kind == Listed::Deadlines;
        let query = ListQuery {
            prefix: &self.prefix,
            delimiters: if groups { &delimiters } else { &[] },
            counts,
            sizes: is_names || self.kind == Listed::Size,
            limit: match self.kind {
                Listed::Names | Listed::Deadlines => NAMES_PAGE as u64,
                Listed::Size => 1,
                _ => PAGE_MAX,
            },
            cursor: self.cursor.as_deref(),
            partial: false,
        };
        let mut page = client.node(endpoint).list(query).await;
        if (groups || self.kind == Listed::Search)
            && let Err(error) = &page
            && error.is(ErrorCode::QuorumNotMet)
        {
            let partial = ListQuery {
                partial: true,
                ..query
            };
            let stale = client.with_consistency(Consistency::One);
            page = stale.node(endpoint).list(partial).await.or(page);
        }
        page.map_err(|error| KeysFailure {
            why: error.why().to_owned(),
            is_denied: error.status() == Some(403),
        })
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum DataOp {
    Get {
        key: String,
    },
    /// With `expects`, the node refuses the write if the key has changed.
    Put {
        key: String,
        value: Content,
        lifetime: Lifetime,
        expects: Option<Condition>,
    },
    /// Of the version with this context; `None` removes its deadline.
    SetTtl {
        key: String,
        ttl: Option<Duration>,
        context: String,
    },
    Delete {
        key: String,
        expects: Option<Condition>,
    },
}

impl DataOp {
    pub async fn send(&self, client: &Client, endpoint: &str) -> Result<DataOutcome, ClientError> {
        let client = client.with_timeout(PATIENT_TIMEOUT);
        let (node, key) = (client.node(endpoint), self.key());
        let expects = self.expects().cloned();
        match self {
            Self::Get { .. } => node.get(key).await.map(DataOutcome::Read),
            Self::SetTtl { ttl, context, .. } => {
                let read = set_ttl(node, key, context, *ttl).await;
                read.map(DataOutcome::Read)
            }
            Self::Put {
                value, lifetime, ..
            } => {
                let put = Mutation::put(value.clone()).with_condition(expects);
                let written = lifetime.write(node, key, put).await;
                written.map(DataOutcome::Written)
            }
            Self::Delete { .. } => {
                let delete = Mutation::delete().with_condition(expects);
                node.write(key, &delete).await.map(DataOutcome::Written)
            }
        }
    }

    pub fn key(&self) -> &str {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::SetTtl { key, .. }
            | Self::Delete { key, .. } => key,
        }
    }

    pub fn verb(&self) -> &'static str {
        match self {
            Self::Get { .. } => "get",
            Self::Put { .. } => "put",
            Self::SetTtl { .. } => "ttl",
            Self::Delete { .. } => "del",
        }
    }

    /// What a successful write has done to the key.
    pub fn done(&self) -> &'static str {
        match self {
            Self::Delete { .. } => "deleted",
            _ => "written",
        }
    }

    /// The condition of a put or a delete.
    pub fn expects(&self) -> Option<&Condition> {
        match self {
            Self::Get { .. } | Self::SetTtl { .. } => None,
            Self::Put { expects, .. } | Self::Delete { expects, .. } => expects.as_ref(),
        }
    }

    /// What the write does about the deadline.
    pub fn lifetime(&self) -> Lifetime {
        match self {
            Self::Put { lifetime, .. } => *lifetime,
            Self::SetTtl { ttl, .. } => Lifetime::Chosen(*ttl),
            Self::Get { .. } | Self::Delete { .. } => Lifetime::Unset,
        }
    }

    pub fn set_expects(&mut self, condition: Option<Condition>) {
        if let Self::Put { expects, .. } | Self::Delete { expects, .. } = self {
            *expects = condition;
        }
    }

    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. })
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct DataAnswer {
    pub id: u64,
    pub op: DataOp,
    pub endpoint: String,
    pub took_ms: u64,
    pub result: Result<DataOutcome, DataFailure>,
    /// The state of each replica afterwards, if it could be read.
    pub replicas: Option<ReplicasResponse>,
}

impl DataAnswer {
    /// The response, if it is that of a successful read.
    pub fn read(&self) -> Option<&ReadResponse> {
        match &self.result {
            Ok(DataOutcome::Read(read)) => Some(read),
            _ => None,
        }
    }

    /// The effect of a failed write; `None` for reads and successful writes.
    pub fn leaves(&self) -> Option<Outcome> {
        match &self.result {
            Err(failure) if self.op.is_write() => Some(failure.left),
            _ => None,
        }
    }

    /// The node refused the write because the key has changed since the operator read it.
    pub fn is_conflict(&self) -> bool {
        let refusal = self.result.as_ref().err().and_then(|failure| failure.code);
        refusal == Some(ErrorCode::PreconditionFailed)
    }

    /// The condition of a write that must not replace anything newer than this answer.
    pub fn condition(&self) -> Option<Condition> {
        match &self.result {
            Ok(DataOutcome::Read(read)) => Some(Condition::Match(read.context.clone())),
            Ok(DataOutcome::Written(_)) if matches!(self.op, DataOp::Delete { .. }) => {
                Some(Condition::Absent)
            }
            Ok(DataOutcome::Written(written)) => Some(Condition::Match(written.context.clone())),
            Err(failure) => {
                (failure.code == Some(ErrorCode::KeyNotFound)).then_some(Condition::Absent)
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum DataOutcome {
    /// Also the key after a change of its time to live.
    Read(ReadResponse),
    /// A put or a delete.
    Written(WriteResponse),
}

#[derive(Debug, Clone, PartialEq)]
pub struct DataFailure {
    /// HTTP status; absent when no answer came.
    pub status: Option<u16>,
    pub code: Option<ErrorCode>,
    pub message: String,
    pub details: Value,
    /// Relevant only for changes.
    pub left: Outcome,
    /// After a read without a quorum: the value of one replica.
    pub one_copy: Option<Content>,
}

/// A request to plan or apply a ring change.
#[derive(Debug, Clone, PartialEq)]
pub enum ChangeRequest {
    Plan(Change),
    Apply { change: Change, plan_id: String },
}

impl ChangeRequest {
    pub fn into_change(self) -> Change {
        match self {
            Self::Plan(change) | Self::Apply { change, .. } => change,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum ChangeOutcome {
    Planned(Box<PlanResponse>),
    Applied(ApplyResponse),
}

impl From<ClientError> for DataFailure {
    fn from(error: ClientError) -> Self {
        Self {
            status: error.status(),
            code: error.code(),
            message: error.why().to_owned(),
            details: error.details().clone(),
            left: error.outcome(),
            one_copy: None,
        }
    }
}

impl From<Update> for Msg {
    fn from(update: Update) -> Self {
        match update {
            Update::Link(view) => Self::Link(view),
            Update::Report(report) => Self::Report(report),
        }
    }
}
