//! The plan of a revert, as a file: a line for each key, with its earlier value and what the preview saw.
//!
//! Applying it needs no earlier version from the journals, which the revert itself may evict.

use std::{
    fs::File,
    io::{BufRead, BufReader, Read, Seek, Write},
    path::Path,
};

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use ringmaster_client::history::Step;
use ringmaster_shared::{api::change_sets::ChangeSet, id::ClusterId, text::strip_bom};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

const TEMPORARY: &str = "ringmaster-revert-";
/// The largest value has 4 MiB, and JSON spells a byte with six at most.
const LINE_BYTES_MAX: usize = 32 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Line {
    Revert(Head),
    Step(Step),
    End(Summary),
}

impl Line {
    pub fn write(&self, mut out: impl Write) -> anyhow::Result<()> {
        let written = serde_json::to_writer(&mut out, self).map_err(Into::into);
        written
            .and_then(|()| out.write_all(b"\n"))
            .context("cannot write the plan")
    }
}

/// The first line.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Head {
    pub cluster_id: String,
    pub to: Timestamp,
    /// Of the steps' keys, which are in byte order. A plan for one key has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Of `prefix`, at the time of the preview.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployed: Option<Deployed>,
    /// The ID of the change set that it undoes. The cluster has that one's plan, so this one has no steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change_set: Option<String>,
    /// Later change sets do not prevent that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub out_of_order: bool,
}

/// Changes whenever a change set has written keys of a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployed {
    /// The ID of the latest one.
    pub latest: Option<String>,
    /// The end of the latest one that the token may not read.
    pub hidden_until: Option<Timestamp>,
}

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

pub fn write_for_change_set(
    plan: &File,
    cluster: &ClusterId,
    set: &ChangeSet,
    out_of_order: bool,
) -> anyhow::Result<()> {
    let head = Head {
        cluster_id: cluster.to_string(),
        to: set.began_at,
        prefix: None,
        deployed: None,
        change_set: Some(set.id.clone()),
        out_of_order,
    };
    Line::Revert(head).write(plan)?;
    Line::End(Summary::default()).write(plan)
}

/// Deletes a plan whose path [`create`] has chosen, and not the operator, because it holds values.
pub fn discard_if_temporary(plan: &Path) {
    let name = plan.file_name().unwrap_or_default().to_string_lossy();
    let dir = std::path::absolute(std::env::temp_dir()).ok();
    if name.starts_with(TEMPORARY) && plan.parent() == dir.as_deref() {
        drop(std::fs::remove_file(plan));
    }
}

pub(super) struct Lines<'a> {
    reader: BufReader<&'a File>,
    number: u64,
    /// Of the lines so far.
    pub bytes: usize,
}

impl<'a> Lines<'a> {
    /// The first line, and the further ones.
    pub fn of(mut plan: &'a File) -> anyhow::Result<(Head, Self)> {
        plan.rewind()?;
        let mut lines = Self {
            reader: BufReader::new(plan),
            number: 0,
            bytes: 0,
        };
        let Some(Line::Revert(head)) = lines.read()? else {
            bail!("it is not a revert plan");
        };
        Ok((head, lines))
    }

    pub fn read(&mut self) -> anyhow::Result<Option<Line>> {
        let mut line = Vec::new();
        while line.trim_ascii().is_empty() {
            line.clear();
            let mut limited = self.reader.by_ref().take(LINE_BYTES_MAX as u64 + 1);
            if limited.read_until(b'\n', &mut line)? == 0 {
                return Ok(None);
            }
            (self.number, self.bytes) = (self.number + 1, self.bytes + line.len());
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

/// Reads the whole plan.
pub fn check(plan: &File) -> anyhow::Result<(Head, Summary)> {
    let ((head, mut lines), mut count) = (Lines::of(plan)?, 0);
    while let Some(line) = lines.read()? {
        match line {
            Line::Step(_) => count += 1,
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
