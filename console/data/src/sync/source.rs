//! Reads the whole source of a sync into a temporary file, under the keys of the destination.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    pin::pin,
};

use anyhow::{Context, bail, ensure};
use futures_util::TryStreamExt;
use ringmaster_client::{Client, admin::Content};
use ringmaster_ops::format::{key_line, plural};
use ringmaster_shared::key::Key;
use tokio::task::{block_in_place, spawn_blocking};

use super::{Folder, Refused, Wanted, files, placeholders::SUBMODULE_CURE};
use crate::{
    archive::{Copier, Entry, Input, Value},
    bulk::{Cluster, Connected, Extent, Observer, Page, value_limit},
    exclusions::Exclusions,
    pipeline::is_lock,
};

#[derive(Debug, Clone)]
pub enum Source {
    Files {
        dir: PathBuf,
        /// Names and bytes stay exactly as they are.
        raw: bool,
    },
    Keys {
        /// Of the destination's cluster, or of another one.
        client: Box<Client>,
        folder: Folder,
    },
}

/// Takes the values that the destination can store.
struct Intake {
    copier: Copier,
    prefix: String,
    value_bytes_max: usize,
}

impl Intake {
    /// `name` follows the prefix, and `origin` names the source of the values in an error.
    fn add(&mut self, name: &str, values: Vec<Value>, origin: &str) -> anyhow::Result<()> {
        let key = format!("{}{name}", self.prefix);
        let refused = |why: String| Refused(format!("{origin}: {why}"));
        Key::new(&key).map_err(|why| refused(why.to_string()))?;
        let sizes = values.iter().map(|value| value.content.stored_bytes());
        let (bytes, max) = (sizes.max().unwrap_or(0), self.value_bytes_max);
        ensure!(
            bytes <= max,
            refused(format!(
                "the value has {bytes} bytes, and limits.value_bytes allows {max}"
            ))
        );
        ensure!(
            !is_lock(&key, &values),
            refused(format!("{key:?} would be a lock that no process holds"))
        );
        self.copier.add(&Entry { key, values })
    }
}

impl Source {
    /// Also returns the locks of the source, which are left out. The keys of skipped files join the exclusions.
    pub(super) async fn read(
        self,
        destination: &Connected,
        wanted: &mut Wanted,
        observer: Observer,
    ) -> anyhow::Result<(Input, BTreeSet<String>)> {
        let (to, exclusions) = (wanted.folder.clone(), wanted.exclusions.clone());
        let mut intake = Intake {
            copier: Copier::new()?,
            prefix: to.0.clone(),
            value_bytes_max: value_limit(&destination.status).unwrap_or(usize::MAX),
        };
        let mut locks = BTreeSet::new();
        let if_empty = match self {
            Self::Files { dir, raw } => {
                let if_empty = format!("{dir:?} has no files, apart from hidden and excluded ones");
                let read = move || {
                    let each = &mut |name: &str, content: Content, origin: &str| {
                        intake.add(name, vec![content.into()], origin)
                    };
                    files::read(&dir, raw, &exclusions, observer.notice, each)
                        .map(|gaps| (intake, gaps))
                };
                let gaps;
                (intake, gaps) = spawn_blocking(read).await??;
                wanted.exclusions.spare(gaps.skipped);
                for (folder, dir) in gaps.empty.iter().filter(|(folder, _)| !folder.is_empty()) {
                    check_empty_directory(&destination.cluster, wanted, folder, dir).await?;
                }
                if_empty
            }
            Self::Keys { client, folder } => {
                let (from, to) = (folder.0, &to.0);
                let source = Cluster::connect(&client, observer.notice).await;
                let source = source.context("cannot read the source")?;
                let overlaps = from.starts_with(to) || to.starts_with(&from);
                ensure!(
                    !overlaps || source.id != destination.id,
                    Refused(format!(
                        "the source {from:?} and the destination {to:?} overlap in the same cluster"
                    ))
                );
                locks =
                    copy_keys(&source.cluster, &from, &exclusions, &mut intake, observer).await?;
                format!(
                    "the source has no keys that begin with {from:?}, apart from locks and excluded ones"
                )
            }
        };
        let input = intake.copier.finish()?;
        ensure!(
            input.keys() > 0,
            Refused(format!(
                "{if_empty}; to delete all keys of a prefix, use `ringmaster del --prefix`"
            ))
        );
        Ok((input, locks))
    }
}

/// A copy of a checkout may lack the `.gitmodules` that would tell a submodule from a directory whose files were removed.
async fn check_empty_directory(
    cluster: &Cluster,
    wanted: &Wanted,
    folder: &str,
    dir: &Path,
) -> anyhow::Result<()> {
    let prefix = &wanted.folder.0;
    let mut pages = pin!(cluster.keys(&format!("{prefix}{folder}")));
    while wanted.delete
        && let Some(keys) = pages.try_next().await?
    {
        if let Some(key) = keys
            .iter()
            .find(|key| !wanted.exclusions.has_key(&key[prefix.len()..]))
        {
            bail!(Refused(format!(
                "{dir:?} is empty, which would delete {}. If it is a Git submodule, {SUBMODULE_CURE}; \
                 if its files are gone, remove the directory too",
                key_line(key)
            )));
        }
    }
    Ok(())
}

/// Returns the locks.
async fn copy_keys(
    cluster: &Cluster,
    prefix: &str,
    exclusions: &Exclusions,
    intake: &mut Intake,
    observer: Observer,
) -> anyhow::Result<BTreeSet<String>> {
    let (mut meter, mut keys, mut locks) = ((observer.begin)("read"), 0, BTreeSet::new());
    // they may have come from other files than JSON
    let (mut doubtful, mut example) = (0, None);
    let each = async |page: Page| {
        keys += page.entries.len() as u64;
        meter(keys, None);
        block_in_place(|| {
            for Entry { key, values } in page.entries {
                let Some(name) = key.strip_prefix(prefix) else {
                    continue;
                };
                if exclusions.has_key(name) {
                    if !exclusions.has_name(name) {
                        doubtful += 1;
                        example.get_or_insert(key);
                    }
                } else if is_lock(&key, &values) {
                    locks.insert(key);
                } else {
                    intake.add(name, values, &format!("{key:?}"))?;
                }
            }
            Ok(true)
        })
    };
    let read = cluster.each_page(Extent::whole(prefix), each).await;
    read.context("cannot read the source, so nothing was changed")?;
    if let Some(key) = example {
        let (keys, key) = (plural(doubtful, "key"), key_line(&key));
        (observer.notice)(&format!(
            "warning: this sync leaves out {keys} whose name with .json matches a pattern, such as {key}"
        ));
    }
    Ok(locks)
}
