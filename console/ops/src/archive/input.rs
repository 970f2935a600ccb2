//! What `import` and `restore` read: a backup, or a file of one of the known formats.

use std::{
    collections::HashSet,
    fs::File,
    io::{self, BufRead, BufReader, Seek, SeekFrom, Write},
    path::Path,
};

use anyhow::{Context, ensure};
use flate2::{Compression, write::GzEncoder};
use ringmaster_shared::key::Key;

use super::{
    catalog::Backup,
    entry::Entry,
    foreign::{self, Rules, Skipped, Source},
    reader::{self, Lines},
};

/// A sequence of entries that can be read several times.
#[derive(Debug)]
pub enum Input {
    Backup(Backup),
    /// Entries from elsewhere, copied to a file without a name.
    Copy {
        file: File,
        keys: u64,
    },
}

impl Input {
    /// Reads a whole file, or standard input for `-`, and checks each entry.
    pub fn read(path: &str, rules: Rules) -> anyhow::Result<(Self, Skipped)> {
        let text = if path == "-" {
            reader::text_of(io::stdin())
        } else {
            File::open(path).and_then(reader::text_of)
        };
        let name = if path == "-" { "standard input" } else { path };
        let mut text = text.with_context(|| format!("cannot read {name}"))?;
        let copied = copy(&mut text, name, rules);
        copied.with_context(|| format!("cannot import {name}"))
    }

    /// The number of entries.
    pub fn keys(&self) -> u64 {
        match self {
            Self::Backup(backup) => backup.manifest.keys,
            Self::Copy { keys, .. } => *keys,
        }
    }

    /// All entries, from the first one on.
    pub fn entries(
        &self,
    ) -> anyhow::Result<Box<dyn Iterator<Item = anyhow::Result<Entry>> + Send>> {
        Ok(match self {
            Self::Backup(backup) => {
                let dir = backup.path.clone();
                let files = backup.manifest.files.clone().into_iter();
                Box::new(files.flat_map(move |file| entries_of(&dir.join(file.name))))
            }
            Self::Copy { file, .. } => {
                let mut file = file.try_clone()?;
                file.seek(SeekFrom::Start(0))?;
                Box::new(Lines::new(reader::text_of(file)?, "the copy".to_owned()))
            }
        })
    }
}

type Entries = Box<dyn Iterator<Item = anyhow::Result<Entry>> + Send>;

fn entries_of(path: &Path) -> Entries {
    match reader::open(path) {
        Ok(lines) => Box::new(lines),
        Err(error) => Box::new(std::iter::once(Err(error))),
    }
}

fn copy(text: &mut dyn BufRead, name: &str, rules: Rules) -> anyhow::Result<(Input, Skipped)> {
    // what a failed export leaves in a pipe
    ensure!(!text.fill_buf()?.is_empty(), "it is empty");
    let file = tempfile::tempfile().context("cannot create a temporary file")?;
    let mut out = GzEncoder::new(file, Compression::fast());
    let mut keys = 0;
    let mut known = HashSet::new();
    let mut add = |entry: Entry| {
        let is_new = Key::new(&entry.key).map_or(true, |key| known.insert(key.hash()));
        ensure!(is_new, "{:?} occurs twice", entry.key);
        keys += 1;
        let written = writeln!(out, "{}", entry.to_line()?);
        written.context("cannot write to the directory for temporary files (TMPDIR)")
    };
    let skipped = if let Some(source) = Source::of(text.fill_buf()?) {
        foreign::convert(source, BufReader::new(text), rules, &mut add)?
    } else {
        for entry in Lines::new(text, name.to_owned()) {
            add(entry?)?;
        }
        Skipped::default()
    };
    let file = out.finish()?;
    Ok((Input::Copy { file, keys }, skipped))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_without_keys_or_with_a_repeated_one_is_refused() {
        let line = |key: &str| format!(r#"{{"key":"{key}","value":1}}"#);
        for (lines, cause) in [
            (vec![], "it is empty"),
            (vec![line("a"), line("b"), line("a")], "\"a\" occurs twice"),
        ] {
            let mut file = tempfile::NamedTempFile::new().expect("a file");
            let text = lines.join("\n");
            file.write_all(text.as_bytes()).expect("written");
            let path = file.path().to_str().expect("UTF-8");
            let error = Input::read(path, Rules::default()).expect_err(cause);
            let why = format!("{error:#}");
            assert!(why.contains(cause), "{why}");
        }
    }
}
