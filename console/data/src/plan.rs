//! The file between a preview and its writes: one line of JSON for each key, with the version that was compared.
//!
//! Its last line counts the others, so a file that was cut is refused.

use std::{
    fs::File,
    io::{BufRead, BufReader, BufWriter, Read, Seek, Write},
    path::Path,
    pin::pin,
};

use anyhow::{Context, bail, ensure};
use futures_util::{TryStreamExt, stream};
use jiff::Timestamp;
use ringmaster_client::{Client, history::Step};
use ringmaster_shared::{
    api::change_sets::{
        BeginRequest, ChangeSet, ChangeSetState, ChangeSetsResponse, PlannedValue, PlannedWrite,
    },
    text::strip_bom,
};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::{
    archive::Value,
    bulk::{Clock, Cluster, Observer, Refused, cluster_time},
    change_sets::{self, Draft},
    pipeline::{Compared, Expected, Verdict, Wanted},
};

pub const NO_ROOM: &str =
    "cannot write the plan; for a temporary one, set TMPDIR to another directory";
const TEMPORARY: &str = "ringmaster-revert-";
/// The largest value has 4 MiB, and JSON spells a byte with six at most.
const LINE_BYTES_MAX: usize = 32 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Line {
    Revert(Head),
    /// From key history.
    Step(Step),
    /// From a comparison.
    Key(Planned),
    /// In place of one of those, after the plan was applied.
    Done(Done),
    End(Summary),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Planned {
    write: PlannedWrite,
    was_absent: bool,
    /// It needs no write, but must still hold its value.
    is_equal: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Done {
    key: String,
    digest: Option<PlannedValue>,
}

impl Line {
    pub fn of(compared: &Compared) -> Self {
        let is_equal = compared.verdict == Verdict::Equal;
        let values = if is_equal {
            &compared.found
        } else {
            &compared.target
        };
        Self::Key(Planned {
            write: PlannedWrite {
                key: compared.key.clone(),
                context: compared.context.clone(),
                new: values.first().map(change_sets::planned),
            },
            was_absent: compared.found.is_empty(),
            is_equal,
        })
    }

    /// A step expects anything, because only key history can tell whether its key has changed.
    fn wanted(self) -> Option<Wanted> {
        let (key, target, expected) = match self {
            Self::Key(Planned {
                write, was_absent, ..
            }) => {
                let context = write.context;
                let target = write.new.map(change_sets::value);
                (
                    write.key,
                    target,
                    Expected::Version {
                        context,
                        was_absent,
                    },
                )
            }
            Self::Step(step) => {
                let target = step.content().map(Value::from);
                (step.key().to_owned(), target, Expected::Anything)
            }
            Self::Done(Done { key, digest }) => {
                (key, digest.map(change_sets::value), Expected::Anything)
            }
            Self::Revert(_) | Self::End(_) => return None,
        };
        let target = Vec::from_iter(target);
        Some(Wanted {
            key,
            target,
            expected,
        })
    }

    pub fn write(&self, mut out: impl Write) -> anyhow::Result<()> {
        let written = serde_json::to_writer(&mut out, self).map_err(Into::into);
        written.and_then(|()| out.write_all(b"\n")).context(NO_ROOM)
    }
}

/// The first line.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Head {
    pub cluster_id: String,
    pub to: Timestamp,
    /// Of its keys. Steps are in byte order. A plan for one key has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Of `prefix`, at the time of the preview.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployed: Option<Deployed>,
    /// The ID of the change set that it undoes. Without `prefix`, the plan has no keys, and is made again when it is applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change_set: Option<String>,
    /// Later change sets do not prevent that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub out_of_order: bool,
    /// The ID of the change set after which it undoes all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns_to: Option<String>,
    /// It was applied, and has only digests of the values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_done: bool,
}

impl Head {
    pub fn ensure_for(&self, cluster_id: &str) -> Result<(), Refused> {
        let own = &self.cluster_id;
        let why = || format!("it is for cluster {own}, and the endpoint belongs to {cluster_id}");
        (own == cluster_id)
            .then_some(())
            .ok_or_else(|| Refused(why()))
    }
}

/// Changes whenever a change set has written keys of a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployed {
    /// The ID of the latest one.
    pub latest: Option<String>,
    /// The end of the latest one that the token may not read.
    pub hidden_until: Option<Timestamp>,
}

impl Deployed {
    /// It leaves out a change set that is being applied, which outdates a preview when it ends, and prevents a commit.
    pub fn of(listed: &ChangeSetsResponse) -> Self {
        let sets = listed.change_sets.iter().rev().filter(|set| !set.is_hidden);
        let ended = sets.take_while(|set| set.state != ChangeSetState::Applying);
        Self {
            latest: ended
                .filter(|set| set.keys > 0)
                .last()
                .map(|set| set.id.clone()),
            hidden_until: listed.hidden_until,
        }
    }

    pub async fn read(client: &Client, prefix: &str) -> ringmaster_client::Result<Self> {
        Ok(Self::of(&change_sets::list(client, prefix, None).await?))
    }
}

/// A plan would mix its keys with those of a later deploy.
#[derive(Debug, thiserror::Error)]
#[error("a change set has written keys of this prefix since the preview; make a new plan")]
pub struct Outdated;

/// The last line.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Summary {
    pub steps: u64,
    /// Keys that have no step because their earlier value is lost or in doubt.
    pub lost: u64,
    /// Changes that have no step because their client is unknown.
    #[serde(default)]
    pub unattributed: u64,
    /// The history may lack changes, so further keys may differ.
    #[serde(default)]
    pub is_incomplete: bool,
}

/// An empty file for a plan, in `dir` or else among the temporary files. Only its owner can read it.
pub fn create(dir: Option<&Path>) -> anyhow::Result<NamedTempFile> {
    let dir = dir.map_or_else(std::env::temp_dir, Path::to_owned);
    let mut builder = tempfile::Builder::new();
    let created = builder.prefix(TEMPORARY).suffix(".jsonl").tempfile_in(&dir);
    created.with_context(|| format!("cannot write the plan in {}", dir.display()))
}

/// A plan is read several times, so this copies one that comes from a pipe.
pub fn open(path: &Path) -> anyhow::Result<File> {
    let mut plan = File::open(path)?;
    if plan.rewind().is_ok() {
        return Ok(plan);
    }
    let mut copy = BufWriter::new(tempfile::tempfile().context(NO_ROOM)?);
    let (reader, number) = (BufReader::new(&plan), 0);
    for line in (Lines { reader, number }) {
        line?.write(&mut copy)?;
    }
    copy.into_inner().context(NO_ROOM)
}

/// Writes a plan from the start of its file.
pub(crate) struct Writer<'a> {
    out: BufWriter<&'a File>,
    steps: u64,
}

impl<'a> Writer<'a> {
    pub fn new(mut plan: &'a File, head: Head) -> anyhow::Result<Self> {
        plan.set_len(0)
            .and_then(|()| plan.rewind())
            .context(NO_ROOM)?;
        let mut out = BufWriter::new(plan);
        Line::Revert(head).write(&mut out)?;
        Ok(Self { out, steps: 0 })
    }

    pub fn add(&mut self, line: &Line) -> anyhow::Result<()> {
        self.steps += 1;
        line.write(&mut self.out)
    }

    pub fn finish(mut self, summary: Summary) -> anyhow::Result<()> {
        let steps = self.steps;
        Line::End(Summary { steps, ..summary }).write(&mut self.out)?;
        self.out.flush().context(NO_ROOM)
    }
}

/// The plan for a change set that has changed no key, but may still be running. All plans of 0.10.0 for a change set are such.
pub fn only_name(plan: &File, cluster_id: &str, set: &ChangeSet) -> anyhow::Result<()> {
    let head = Head {
        cluster_id: cluster_id.to_owned(),
        to: set.began_at,
        change_set: Some(set.id.clone()),
        ..Head::default()
    };
    Writer::new(plan, head)?.finish(Summary::default())
}

/// Whether [`create`] has chosen this path, and not the operator.
pub fn is_temporary(plan: &Path) -> bool {
    let name = plan.file_name().unwrap_or_default().to_string_lossy();
    let dir = std::path::absolute(std::env::temp_dir()).ok();
    name.starts_with(TEMPORARY) && plan.parent() == dir.as_deref()
}

/// Replaces the values of an applied plan by their digests, with which a retry can still check the keys.
pub fn forget_values(path: &Path) -> anyhow::Result<()> {
    let (plan, done) = (File::open(path)?, create(path.parent())?);
    let ((head, summary), (_, lines)) = (check(&plan)?, Lines::of(&plan)?);
    let is_done = true;
    let mut writer = Writer::new(done.as_file(), Head { is_done, ..head })?;
    for line in lines {
        if let Some(Wanted { key, target, .. }) = line?.wanted() {
            let digest = target
                .first()
                .map(|value| change_sets::planned(&value.digest()));
            writer.add(&Line::Done(Done { key, digest }))?;
        }
    }
    writer.finish(summary)?;
    done.persist(path)?;
    Ok(())
}

/// Compares the keys of a plan with the cluster.
pub async fn compare(
    cluster: &Cluster,
    plan: &File,
    clock: Clock,
    mut each: impl FnMut(Compared) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (head, lines) = Lines::of(plan)?;
    let source = lines.filter_map(|line| line.map(Line::wanted).transpose());
    let mut batches = pin!(cluster.compare(stream::iter(source), clock));
    while let Some(batch) = batches.try_next().await? {
        for compared in batch {
            let mut compared = compared?;
            if head.is_done {
                let holds = compared.has_digests(&compared.target, clock.now());
                compared.verdict = if holds {
                    Verdict::Equal
                } else {
                    Verdict::Unexpected
                };
            }
            each(compared)?;
        }
    }
    Ok(())
}

/// Makes a change set of a plan that was compared after the beginning of `draft`.
pub async fn commit(plan: &File, draft: Draft) -> anyhow::Result<ChangeSet> {
    let write = |line| match line {
        Line::Key(planned) if !planned.is_equal => Some(planned.write),
        _ => None,
    };
    let writes = Lines::of(plan)?
        .1
        .filter_map(|line| line.map(write).transpose());
    draft.upload(stream::iter(writes)).await?;
    draft.commit().await
}

/// Applies the plan of an earlier preview as a whole, or refuses it. Also returns how many keys needed no write.
/// If none needs one, as in a retry, it may make no change set.
pub async fn apply(
    cluster: &Cluster,
    plan: &File,
    request: &BeginRequest,
    observer: Observer,
) -> anyhow::Result<(Option<ChangeSet>, u64)> {
    let (head, client) = (Lines::of(plan)?.0, cluster.patient());
    let is_current = async || {
        let deployed = Deployed::read(client, &request.prefix).await?;
        anyhow::Ok(!head.is_done && head.deployed == Some(deployed))
    };
    let mut draft = None;
    if is_current().await? {
        draft = Some(Draft::begin(cluster, request, observer).await?);
        if !is_current().await? {
            draft = None;
        }
    }
    let (fresh, mut equal) = (tempfile::tempfile().context(NO_ROOM)?, 0);
    let mut writer = Writer::new(&fresh, head.clone())?;
    let clock = Clock::at(cluster_time(client).await?);
    let each = |compared: Compared| match compared.verdict {
        Verdict::Equal => {
            equal += 1;
            Ok(())
        }
        _ if draft.is_none() && !head.is_done => bail!(Outdated),
        verdict if verdict.writes() => writer.add(&Line::of(&compared)),
        _ => bail!(Refused(format!(
            "{:?} has changed since the preview; make a new plan",
            compared.key
        ))),
    };
    compare(cluster, plan, clock, each).await?;
    writer.finish(Summary::default())?;
    match draft {
        Some(draft) => Ok((Some(commit(&fresh, draft).await?), equal)),
        None => Ok((None, equal)),
    }
}

pub(crate) struct Lines<'a> {
    reader: BufReader<&'a File>,
    number: u64,
}

impl<'a> Lines<'a> {
    /// The first line, and the further ones.
    pub fn of(mut plan: &'a File) -> anyhow::Result<(Head, Self)> {
        plan.rewind()?;
        let mut lines = Self {
            reader: BufReader::new(plan),
            number: 0,
        };
        let Some(Line::Revert(head)) = lines.read()? else {
            bail!("it is not a revert plan");
        };
        Ok((head, lines))
    }

    fn read(&mut self) -> anyhow::Result<Option<Line>> {
        let mut line = Vec::new();
        while line.trim_ascii().is_empty() {
            line.clear();
            let mut limited = self.reader.by_ref().take(LINE_BYTES_MAX as u64 + 1);
            if limited.read_until(b'\n', &mut line)? == 0 {
                return Ok(None);
            }
            self.number += 1;
            ensure!(
                line.len() <= LINE_BYTES_MAX,
                "line {} has more than {} MiB, so this is not a revert plan",
                self.number,
                LINE_BYTES_MAX >> 20
            );
        }
        let parsed = serde_json::from_slice(strip_bom(&line)).ok();
        parsed
            .map(Some)
            .with_context(|| format!("line {} is not valid in a revert plan", self.number))
    }
}

impl Iterator for Lines<'_> {
    type Item = anyhow::Result<Line>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}

/// Reads the whole plan.
pub fn check(plan: &File) -> anyhow::Result<(Head, Summary)> {
    let ((head, mut lines), mut count) = (Lines::of(plan)?, 0);
    while let Some(line) = lines.read()? {
        match line {
            Line::Step(_) | Line::Key(_) | Line::Done(_) => count += 1,
            Line::End(summary) if summary.steps == count && matches!(lines.read(), Ok(None)) => {
                ensure!(
                    count <= 1 || head.prefix.is_some(),
                    "it names no prefix, so it could mix two deploys; make the plan again"
                );
                return Ok((head, summary));
            }
            _ => break,
        }
    }
    bail!("lines are missing; make the plan again")
}
