//! The files of a directory as the names of keys and their values.
//!
//! Only hidden names, undo backups and exclusions are skipped, and their keys are spared. Any other file that gives no value is
//! an error.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use ringmaster_client::admin::Content;
use unicode_normalization::UnicodeNormalization;

use super::{Refused, file_value, placeholders};
use crate::{archive::is_undo_name, exclusions::Exclusions};

/// Indented JSON may be several times as large as its value.
const FILE_MIB_MAX: u64 = 16;

/// Gets the part of a key after the prefix, its value, and the path of its file for messages.
type Each<'a> = dyn FnMut(&str, Content, &str) -> anyhow::Result<()> + 'a;

/// Where the absence of a value does not show that its file is absent.
#[derive(Default)]
pub(super) struct Gaps {
    /// The keys of skipped files, and the folders of skipped directories.
    pub skipped: BTreeSet<String>,
    /// The folders of the empty directories, with their paths. Git creates one only for a submodule.
    pub empty: Vec<(String, PathBuf)>,
}

/// Passes the files below `dir` to `each`, in the byte order of their keys.
pub(super) fn read(
    dir: &Path,
    raw: bool,
    exclusions: &Exclusions,
    notice: fn(&str),
    each: &mut Each,
) -> anyhow::Result<Gaps> {
    let root = at(dir, dir.canonicalize())?;
    let mut walk = Walk {
        root,
        raw,
        exclusions,
        notice,
        each,
        ancestors: Vec::new(),
        gaps: Gaps::default(),
    };
    for (path, why) in placeholders::in_index(&walk.root) {
        walk.skip_or_refuse(dir, &path, why)?;
    }
    walk.directory(dir, "")?;
    Ok(walk.gaps)
}

/// Turns an error into a refusal that names the file.
fn at<T>(path: &Path, result: Result<T, impl Into<anyhow::Error>>) -> Result<T, Refused> {
    result.map_err(|why| Refused(format!("{path:?}: {:#}", why.into())))
}

struct Walk<'a, 'b> {
    /// Without symlinks, like `ancestors`.
    root: PathBuf,
    raw: bool,
    exclusions: &'a Exclusions,
    notice: fn(&str),
    each: &'a mut Each<'b>,
    /// The directories that are being read.
    ancestors: Vec<PathBuf>,
    gaps: Gaps,
}

/// An entry of a directory.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Child {
    /// What it adds to the key. That of a directory ends with `/`.
    part: Box<str>,
    name: Box<str>,
}

impl Walk<'_, '_> {
    /// `path` is below `dir`, and gives no value.
    fn skip_or_refuse(&mut self, dir: &Path, path: &str, why: &str) -> Result<(), Refused> {
        let (folder, name) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
        let key = self.part(folder, false) + &self.part(name, false);
        if !self.exclusions.has_file(path, &key) && !path.split('/').any(is_skipped) {
            return Err(Refused(format!("{:?}: {why}", dir.join(path))));
        }
        self.gaps.skipped.insert(key);
        Ok(())
    }

    fn directory(&mut self, dir: &Path, folder: &str) -> anyhow::Result<()> {
        let real = at(dir, dir.canonicalize())?;
        ensure!(
            !self.ancestors.contains(&real),
            Refused(format!("{dir:?}: the symlink forms a loop"))
        );
        let mut entries = at(dir, fs::read_dir(dir))?;
        if entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == ".git")) {
            let cure = placeholders::SUBMODULE_CURE;
            ensure!(
                !placeholders::is_submodule(&real),
                Refused(format!(
                    "{dir:?}: it is a Git submodule that is not checked out; {cure}"
                ))
            );
            self.gaps.empty.push((folder.to_owned(), dir.to_owned()));
        }
        self.ancestors.push(real);
        for Child { part, name } in self.children(dir, folder)? {
            let (path, key) = (dir.join(&*name), format!("{folder}{part}"));
            if part.ends_with('/') {
                self.directory(&path, &key)?;
            } else {
                let value = at(&path, self.value(&path, &name))?;
                if let Some(doubt) = file_value::doubt(&name, &value) {
                    (self.notice)(&format!("warning: {path:?}: {doubt}"));
                }
                (self.each)(&key, value, &format!("{path:?}"))?;
            }
        }
        self.ancestors.pop();
        Ok(())
    }

    fn children(&mut self, dir: &Path, folder: &str) -> Result<Vec<Child>, Refused> {
        let mut children = Vec::new();
        for entry in at(dir, fs::read_dir(dir))? {
            let path = at(dir, entry)?.path();
            // a skipped file may be unreadable or invalid
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let part = self.part(&name, path.is_dir());
            let key = format!("{folder}{part}");
            let is_excluded = if part.ends_with('/') {
                self.exclusions.has_folder_of(&key)
            } else {
                self.exclusions.has_file(&format!("{folder}{name}"), &key)
            };
            if is_excluded || is_skipped(&name) {
                self.gaps.skipped.insert(key);
            } else {
                children.push(at(&path, self.child(&path, part))?);
            }
        }
        children.sort_unstable();
        if let Some([one, other]) = children.windows(2).find(|two| two[0].part == two[1].part) {
            let (one, other) = (dir.join(&*one.name), dir.join(&*other.name));
            return Err(Refused(format!(
                "{one:?} and {other:?} give the same key; remove or rename one"
            )));
        }
        Ok(children)
    }

    /// What an entry of a directory adds to the key.
    fn part(&self, name: &str, is_dir: bool) -> String {
        let part = match (is_dir, self.raw) {
            (true, _) => format!("{name}/"),
            (false, true) => name.to_owned(),
            (false, false) => file_value::stem(name).to_owned(),
        };
        // macOS may store an accent as a character of its own, but a keyboard gives the composed form
        if self.raw { part } else { part.nfc().collect() }
    }

    fn child(&self, path: &Path, part: String) -> anyhow::Result<Child> {
        let name = path.file_name().unwrap_or_default();
        let name = name.to_str().context("its name is not UTF-8; rename it")?;
        let mut found = path.symlink_metadata()?;
        if found.is_symlink() {
            self.check_symlink(path)?;
            found = path.metadata()?;
        }
        ensure!(
            found.is_dir() || found.is_file(),
            "it is neither a regular file nor a directory"
        );
        let (part, name) = (part.into(), name.into());
        Ok(Child { part, name })
    }

    /// A symlink in a repository must not publish other files of the machine, such as the credentials in `.git/config`.
    fn check_symlink(&self, path: &Path) -> anyhow::Result<()> {
        let target = path.canonicalize().context("cannot follow the symlink")?;
        let Ok(inside) = target.strip_prefix(&self.root) else {
            bail!("the symlink leaves the directory, to {target:?}");
        };
        // Kubernetes keeps the files of a ConfigMap in a directory named `..TIME`
        let mut names = inside.iter().map(|name| name.to_string_lossy());
        ensure!(
            names.all(|name| !is_skipped(&name) || name.starts_with("..")),
            "the symlink leads to {target:?}, which is hidden or an undo backup"
        );
        Ok(())
    }

    fn value(&self, path: &Path, name: &str) -> anyhow::Result<Content> {
        let (mut bytes, max) = (Vec::new(), FILE_MIB_MAX << 20);
        File::open(path)?.take(max + 1).read_to_end(&mut bytes)?;
        ensure!(
            bytes.len() as u64 <= max,
            "it is larger than {FILE_MIB_MAX} MiB, and no node stores such a value"
        );
        if let Some(why) = placeholders::of_file(&bytes) {
            bail!(why);
        }
        if self.raw {
            return Ok(Content::Raw(bytes));
        }
        file_value::of(name, bytes)
    }
}

/// `import` writes its undo backup into the working directory.
fn is_skipped(name: &str) -> bool {
    name.starts_with('.') || is_undo_name(name)
}
