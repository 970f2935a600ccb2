//! What `import`, `restore` and `sync` read: a backup, or a copy of entries from elsewhere.

use std::{
    collections::HashSet,
    fs::File,
    io::{self, BufRead, BufWriter, IntoInnerError, Read, Seek, Write},
    path::Path,
};

use anyhow::{Context, bail, ensure};
use flate2::{Compression, write::GzEncoder};
use ringmaster_shared::{
    api::expiry::DEADLINE_MIN_MS,
    key::Key,
    text::{self, NotUtf8},
};

use super::{
    catalog::Backup,
    entry::Entry,
    foreign::{self, Rules, Skipped, Source},
    reader::{self, Lines},
};

/// Bytes from which the format is recognized.
const HEAD_BYTES: u64 = 4096;
const FROM_ETCD: &str = "`etcdctl get \"\" --prefix -w json`";

/// A sequence of entries that can be read several times.
#[derive(Debug)]
pub enum Input {
    Backup(Box<Backup>),
    /// Entries from elsewhere, copied to a file without a name.
    Copy {
        file: File,
        keys: u64,
        has_deadlines: bool,
    },
}

impl Input {
    /// Reads a whole file, or standard input for `-`, and checks each entry.
    pub fn read(path: &str, rules: Rules) -> anyhow::Result<(Self, Skipped)> {
        ensure!(
            path == "-" || !Path::new(path).is_dir(),
            "{path} is a directory; `ringmaster restore` reads a backup"
        );
        let text = if path == "-" {
            reader::text_of(io::stdin())
        } else {
            File::open(path).and_then(reader::text_of)
        };
        let name = if path == "-" { "standard input" } else { path };
        let mut text = text.with_context(|| format!("cannot read {name}"))?;
        let copied = copy(&mut text, rules);
        copied.with_context(|| format!("cannot import {name}"))
    }

    /// The number of entries.
    pub fn keys(&self) -> u64 {
        match self {
            Self::Backup(backup) => backup.manifest.keys,
            Self::Copy { keys, .. } => *keys,
        }
    }

    pub fn has_deadlines(&self) -> bool {
        match self {
            Self::Backup(backup) => backup.manifest.has_deadlines(),
            Self::Copy { has_deadlines, .. } => *has_deadlines,
        }
    }

    /// All entries, from the first one on.
    pub fn entries(&self) -> anyhow::Result<Entries> {
        Ok(match self {
            Self::Backup(backup) => {
                let dir = backup.path.clone();
                let files = backup.manifest.files.clone().into_iter();
                Box::new(files.flat_map(move |file| entries_of(&dir.join(file.name))))
            }
            Self::Copy { file, .. } => {
                let mut file = file.try_clone()?;
                file.rewind()?;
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

fn copy(text: &mut dyn BufRead, rules: Rules) -> anyhow::Result<(Input, Skipped)> {
    // a pipe may deliver any part of the beginning
    let mut head = Vec::new();
    (&mut *text).take(HEAD_BYTES).read_to_end(&mut head)?;
    // what a failed export leaves in a pipe
    ensure!(!head.is_empty(), "it is empty");
    let head = text::strip_bom(&head);
    check_format(head)?;
    let text = head.chain(text);
    collect(|add| {
        if let Some(source) = Source::of(head) {
            return foreign::convert(source, text, rules, add);
        }
        Lines::new(text, "the input".to_owned()).try_for_each(|entry| add(entry?))?;
        Ok(Skipped::default())
    })
}

/// Checks and copies the entries that `read` passes to its argument.
pub(crate) fn collect(
    read: impl FnOnce(&mut dyn FnMut(Entry) -> anyhow::Result<()>) -> anyhow::Result<Skipped>,
) -> anyhow::Result<(Input, Skipped)> {
    let mut copier = Copier::new()?;
    let skipped = read(&mut |entry| copier.add(&entry))?;
    Ok((copier.finish()?, skipped))
}

/// Checks entries, and writes them to an [`Input::Copy`].
pub struct Copier {
    out: BufWriter<GzEncoder<File>>,
    known: HashSet<u64>,
    keys: u64,
    has_deadlines: bool,
}

impl Copier {
    pub fn new() -> anyhow::Result<Self> {
        let file = tempfile::tempfile()
            .context("cannot create a file in the directory for temporary files (TMPDIR)")?;
        Ok(Self {
            out: BufWriter::new(GzEncoder::new(file, Compression::fast())),
            known: HashSet::new(),
            keys: 0,
            has_deadlines: false,
        })
    }

    pub fn add(&mut self, entry: &Entry) -> anyhow::Result<()> {
        let is_new = Key::new(&entry.key).map_or(true, |key| self.known.insert(key.hash()));
        ensure!(is_new, "{:?} occurs twice", entry.key);
        let mut deadlines = entry.values.iter().filter_map(|value| value.expires_at);
        if let Some(unset) =
            deadlines.find(|deadline| deadline.as_millisecond() < DEADLINE_MIN_MS.cast_signed())
        {
            bail!(
                "{:?} has the expires_at {unset}, which looks like an unset time; omit the field for a value that \
                 never expires",
                entry.key
            );
        }
        self.keys += 1;
        self.has_deadlines |= entry.has_deadline();
        let written = self.out.write_all((entry.to_line()? + "\n").as_bytes());
        written.context("cannot write to the directory for temporary files (TMPDIR)")
    }

    pub fn finish(self) -> anyhow::Result<Input> {
        let out = self.out.into_inner().map_err(IntoInnerError::into_error)?;
        Ok(Input::Copy {
            file: out.finish()?,
            keys: self.keys,
            has_deadlines: self.has_deadlines,
        })
    }
}

/// Refuses what is not JSON in UTF-8, with the way to a file that is.
fn check_format(head: &[u8]) -> anyhow::Result<()> {
    match head {
        [b'R', b'E', b'D', b'I', b'S', b'0', ..] => {
            bail!("it is a dump of Redis; load it into a Redis, and import redis://HOST:PORT")
        }
        [b'{', b'\n' | b'\r', ..] if Source::of(head).is_none() => {
            bail!("it is indented, but each entry needs one line; import the output of `jq -c .`")
        }
        _ if text::decode(head) == Err(NotUtf8::Utf16) => {
            bail!("it is UTF-16 text; convert it with `iconv -f UTF-16 -t UTF-8`")
        }
        // zip, zstd, xz and bzip2
        [b'P', b'K', 3, 4, ..]
        | [0x28, 0xb5, 0x2f, 0xfd, ..]
        | [0xfd, b'7', b'z', b'X', b'Z', ..]
        | [b'B', b'Z', b'h', ..] => bail!("it is compressed, but not with gzip; unpack it"),
        // the magic number of bbolt
        _ if head.get(16..20) == Some(&[0xed, 0xda, 0x0c, 0xed]) => bail!(
            "it is a snapshot of etcd; restore it into an etcd, and export the keys with {FROM_ETCD}"
        ),
        // the first name in a tar file
        _ if head.starts_with(b"meta.json\0") => bail!(
            "it is a snapshot of Consul; restore it into a Consul, and export the keys with `consul kv export`"
        ),
        _ => match head.trim_ascii_start() {
            [] | [b'{' | b'[', ..] => Ok(()),
            _ => bail!(
                "it is not JSON; export the keys with `ringmaster export`, {FROM_ETCD} or `consul kv export`"
            ),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_that_is_empty_or_has_a_repeated_key_or_an_unset_time_is_refused() {
        let due =
            |year| format!(r#"{{"key":"a","value":1,"expires_at":"{year}-01-01T00:00:00Z"}}"#);
        let line = |key: &str| format!(r#"{{"key":"{key}","value":1}}"#);
        for (lines, cause) in [
            (vec![], "it is empty"),
            (vec![line("a"), line("b"), line("a")], "\"a\" occurs twice"),
            (vec![due("0001")], "unset time"),
            (vec![due("1970")], "unset time"),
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
