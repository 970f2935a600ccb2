//! A story: the size of a ring, and the accidents and subcommands that follow. Its text can be played again.
//!
//! `3 kill:2 restart-clean+pause:1` kills node-2 of three, and pauses node-1 during a clean restart.
//! The steps after `|` are tried in turn until one changes something, so that refusals can share a cluster.

use std::{fmt, str::FromStr};

use strum::{Display, EnumIter, EnumString};

/// What happens to a node, or to its surroundings. Each leaves a standing state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, EnumIter, EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum Accident {
    Kill,
    Stop,
    Pause,
    /// It starts with an empty data directory and a seed.
    Wipe,
    /// It and the next node start with empty data directories at the same time.
    WipeTwo,
    /// It starts with an older copy of its data directory.
    OldCopy,
    /// It starts with another ID and an empty data directory, at the same address.
    Rename,
    /// It starts at another address; its old name resolves no more.
    Move,
    /// Packets between it and the next node are dropped.
    Cut,
    /// Packets between it and all other nodes are dropped.
    Isolate,
    /// The nodes cannot resolve its name.
    Dns,
    /// It starts with an empty data directory and no seed, and clients write to it.
    Split,
    /// A new node starts without a seed, and stays unused.
    Stray,
    /// A new node waits for a seed that does not exist.
    WrongSeed,
    /// A new node waits to be added to the ring.
    Candidate,
    /// A new node has begun to join the ring.
    Joining,
    /// A new node is paused while it joins the ring.
    StalledJoin,
    /// A limit in its config file is changed.
    Edit,
    EditPort,
    /// Its config file gets an unknown key.
    Typo,
    /// All machines get a new binary, and only this node runs it.
    NewBinary,
    /// It runs the latest release.
    OlderBinary,
    /// The binary on its disk cannot start.
    BrokenBinary,
    /// The console reaches only this node, and not at its advertised address.
    Tunnel,
    /// The console does not reach this node.
    Firewall,
    /// Another console pauses between two nodes of its rolling restart.
    OtherRestart,
    /// Another console is killed during its clean restart.
    LostConsole,
}

/// The subcommands that change something, with the flags that make a difference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, EnumIter, EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum Subcommand {
    Put,
    Del,
    Import,
    Backup,
    Restore,
    Revert,
    Sync,
    Bundle,
    Limit,
    Jobs,
    Repair,
    EnableDatabases,
    RestartDismiss,
    RestartFinish,
    RestartAbort,
    Refill,
    Rebalance,
    /// `replicas 5`
    ReplicasUp,
    /// `replicas 1`
    ReplicasDown,
    Resume,
    Start,
    StartSeed,
    Cancel,
    Join,
    Remove,
    Replace,
    Adopt,
    Drain,
    Standby,
    Restart,
    RestartOutdated,
    RestartRolling,
    RestartCleanWithout,
    RestartClean,
    RestartCleanMerge,
    Leave,
    /// The first half of a leave: `ring plan leave`.
    PlanLeave,
    /// Its second half: `ring apply`.
    Apply,
}

impl Subcommand {
    /// Whether it names a node, so that it matters which.
    pub fn names_node(self) -> bool {
        use Subcommand::{Drain, Leave, Remove, Restart, RestartCleanWithout, Standby};
        matches!(
            self,
            Drain | Standby | Restart | Leave | Remove | RestartCleanWithout
        )
    }
}

/// A step and its node, counted from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct At<T>(pub T, pub usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Accident(At<Accident>),
    /// With an accident while it runs.
    Run(At<Subcommand>, Option<At<Accident>>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Story {
    pub members: usize,
    pub steps: Vec<Step>,
    /// Tried after the steps, until one changes something.
    pub choices: Vec<At<Subcommand>>,
}

impl Story {
    /// The stories with one step or one member fewer, or without the accident during a subcommand.
    pub fn smaller(&self) -> Vec<Self> {
        let mut smaller = Vec::new();
        for (n, step) in self.steps.iter().enumerate() {
            let mut story = self.clone();
            story.steps.remove(n);
            smaller.push(story);
            if let Step::Run(subcommand, Some(_)) = step {
                let mut story = self.clone();
                story.steps[n] = Step::Run(*subcommand, None);
                smaller.push(story);
            }
        }
        if self.members > 3 {
            let members = self.members - 1;
            smaller.push(Self {
                members,
                ..self.clone()
            });
        }
        smaller
    }
}

impl<T: fmt::Display> fmt::Display for At<T> {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}:{}", self.0, self.1 + 1)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Accident(accident) => write!(f, "{accident}"),
            Self::Run(subcommand, None) => write!(f, "{subcommand}"),
            Self::Run(subcommand, Some(accident)) => write!(f, "{subcommand}+{accident}"),
        }
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}", self.members)?;
        self.steps
            .iter()
            .try_for_each(|step| write!(f, " {step}"))?;
        if !self.choices.is_empty() {
            f.write_str(" |")?;
        }
        self.choices
            .iter()
            .try_for_each(|choice| write!(f, " {choice}"))
    }
}

impl<T: FromStr> FromStr for At<T> {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let (name, node) = word.split_once(':').unwrap_or((word, "1"));
        let node = node.parse().ok().and_then(|n: usize| n.checked_sub(1));
        let step = name
            .parse()
            .ok()
            .zip(node)
            .map(|(step, node)| Self(step, node));
        step.ok_or_else(|| format!("unknown step `{word}`"))
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        if let Some((subcommand, accident)) = word.split_once('+') {
            return Ok(Self::Run(subcommand.parse()?, Some(accident.parse()?)));
        }
        let accident = word.parse().map(Self::Accident);
        accident.or_else(|_| Ok(Self::Run(word.parse()?, None)))
    }
}

impl FromStr for Story {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (steps, choices) = text.split_once('|').unwrap_or((text, ""));
        let mut steps = steps.split_whitespace();
        let members = steps
            .next()
            .and_then(|n| n.parse().ok())
            .filter(|n| (1..=5).contains(n));
        Ok(Self {
            members: members.ok_or("a story begins with the number of members, 1 to 5")?,
            steps: steps.map(str::parse).collect::<Result<_, _>>()?,
            choices: choices
                .split_whitespace()
                .map(str::parse)
                .collect::<Result<_, _>>()?,
        })
    }
}
