//! `manifest.json`: what a backup has, so that a missing, damaged or exchanged file is noticed.

use crate::format;
use anyhow::{Context, ensure};
use jiff::Timestamp;
use ringmaster_shared::id::ClusterId;
use serde::{Deserialize, Serialize};

/// Its name in the directory of a backup.
pub const FILE: &str = "manifest.json";
const FORMAT: u32 = 1;

/// Where the keys come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub cluster_id: ClusterId,
    pub started: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    format: u32,
    #[serde(flatten)]
    pub origin: Origin,
    pub ended: Timestamp,
    pub keys: u64,
    /// Why keys are missing, if any are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    pub files: Vec<FileEntry>,
}

/// One file of lines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    pub name: String,
    pub keys: u64,
    pub bytes: u64,
    /// Of the compressed file.
    pub sha256: String,
}

impl Manifest {
    pub fn new(origin: Origin, files: Vec<FileEntry>, missing: Vec<String>) -> Self {
        Self {
            format: FORMAT,
            origin,
            ended: Timestamp::now(),
            keys: files.iter().map(|file| file.keys).sum(),
            missing,
            files,
        }
    }

    pub fn parse(text: &[u8]) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let head: Head = serde_json::from_slice(text).context("it is damaged")?;
        let format = head.format;
        ensure!(
            format == FORMAT,
            "format {format} is unknown to this version; use a newer ringmaster"
        );
        let manifest: Self = serde_json::from_slice(text).context("it is damaged")?;
        let keys: u64 = manifest.files.iter().map(|file| file.keys).sum();
        ensure!(
            keys == manifest.keys,
            "it is damaged: its files have {} instead of {}",
            format::plural(keys as usize, "key"),
            manifest.keys
        );
        for file in &manifest.files {
            let is_plain = !file.name.contains('/') && file.name != "..";
            ensure!(
                is_plain,
                "it names a file outside of the backup: {}",
                file.name
            );
        }
        Ok(manifest)
    }

    /// Why keys are missing, in a few words; `None` if it is complete.
    pub fn gaps(&self) -> Option<String> {
        let first = self.missing.first()?;
        Some(match self.missing.len() {
            1 => first.clone(),
            all => format!("{first}; and {} more", all - 1),
        })
    }

    /// Bytes of all files.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }
}
