//! Keyring files: the operator's, and the copy in the data directory that key rotation saves.
//!
//! One base64 key a line, the primary first; `#` begins a comment. Both files must be private
//! ([`secret::is_private`]). The copy records the fingerprints of the operator's file. It is used
//! until the operator puts other keys into that file; then the file is used. A change is on disk
//! before it takes effect. A node without its data directory has only the operator's file, so no
//! key is removed until that file begins with the primary.

use std::{
    fmt::Write as _,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use ringd_base::{durable, permissions, secret};
use ringd_rpc::frames::Fingerprint;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{key::GossipKey, keyring::Keyring};

/// The copy in the data directory.
const SAVED_NAME: &str = "keyring";
const SAVED_TEMP_NAME: &str = "keyring.tmp";
/// The last copy that a changed operator's file replaced. Never read, but it may hold the only copy
/// of the keys that other members use.
const ASIDE_NAME: &str = "keyring.set-aside";
/// Far more than sixteen keys with many comments.
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// Prefix of the line in the copy that lists the fingerprints of the operator's file.
const DERIVED_FROM: &str = "# grew out of:";

#[derive(Debug, Error)]
pub enum KeyringFileError {
    #[error("the keyring {} cannot be read: {why}", file.display())]
    Read { file: PathBuf, why: io::Error },
    #[error(
        "the keyring {} may be read or changed by other users (mode {mode:04o}): run chmod 600 on it; only root may let a group read it",
        file.display()
    )]
    TooOpen { file: PathBuf, mode: u32 },
    #[error("the keyring {}, line {line}: {why}", file.display())]
    Line {
        file: PathBuf,
        line: usize,
        why: String,
    },
    #[error(
        "the keyring {} holds no key: write one base64 key of 32 bytes a line, the primary first (`ringmaster keyring generate` makes one)",
        file.display()
    )]
    Empty { file: PathBuf },
    #[error("the keyring {} cannot be written: {why}", file.display())]
    Write { file: PathBuf, why: io::Error },
    #[error(
        "{} does not begin with the primary key {primary}, so this node could not rejoin after losing its data directory: put that key into the file (`ringmaster deploy` installs ring/keyring)",
        file.display()
    )]
    Outdated { file: PathBuf, primary: Fingerprint },
}

/// Where keyring changes of this node are saved.
#[derive(Debug, Clone)]
pub struct KeyringStore {
    dir: PathBuf,
    /// The operator's file, if there is one.
    given_path: Option<PathBuf>,
    /// The fingerprints in that file when the node started.
    given: Vec<Fingerprint>,
}

/// Whether [`load`] would find keys; changes nothing.
pub fn check(given: Option<&Path>, data_dir: &Path) -> Result<bool, KeyringFileError> {
    let given = given.map(read).transpose()?;
    Ok(read_saved(data_dir)?.is_some() || given.is_some())
}

/// The copy in the data directory, if there is one.
fn read_saved(data_dir: &Path) -> Result<Option<Content>, KeyringFileError> {
    match read(&data_dir.join(SAVED_NAME)) {
        Err(KeyringFileError::Read { why, .. }) if why.kind() == io::ErrorKind::NotFound => {
            Ok(None)
        }
        saved => saved.map(Some),
    }
}

/// The keyring this node starts with, if any, and where changes are saved.
pub fn load(
    given: Option<&Path>,
    data_dir: &Path,
) -> Result<Option<(Keyring, KeyringStore)>, KeyringFileError> {
    let given_path = given.map(Path::to_owned);
    let given = given.map(read).transpose()?.map(|read| read.ring);
    let path = data_dir.join(SAVED_NAME);
    let saved = read_saved(data_dir)?;
    let mut keeping = KeyringStore {
        dir: data_dir.to_owned(),
        given_path,
        given: given
            .as_ref()
            .map(Keyring::fingerprints)
            .unwrap_or_default(),
    };
    let ring = match (given, saved) {
        (None, None) => return Ok(None),
        (None, Some(saved)) => {
            // keeps the reference to the operator's file for when it is configured again
            tracing::info!(
                "no keyring file is configured; using the gossip keys saved by a key rotation: {}. To start without keys, delete that file",
                path.display()
            );
            keeping.given = saved.derived_from;
            saved.ring
        }
        (Some(given), None) => given,
        (Some(_), Some(saved)) if saved.derived_from == keeping.given => saved.ring,
        (Some(given), Some(_)) => {
            let aside = data_dir.join(ASIDE_NAME);
            tracing::info!(
                "the keyring file has changed since the last key rotation; using it, and renaming {} to {}",
                path.display(),
                aside.display()
            );
            let failed = |why| KeyringFileError::Write {
                file: path.clone(),
                why,
            };
            fs::rename(&path, &aside).map_err(failed)?;
            given
        }
    };
    Ok(Some((ring, keeping)))
}

impl KeyringStore {
    #[cfg(test)]
    pub fn in_dir(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            given_path: None,
            given: vec![],
        }
    }

    /// Fails unless a start with only the operator's file would encrypt with this key.
    pub fn ensure_configured(&self, primary: Fingerprint) -> Result<(), KeyringFileError> {
        match &self.given_path {
            Some(file) if read(file)?.ring.primary().fingerprint() != primary => {
                let file = file.clone();
                Err(KeyringFileError::Outdated { file, primary })
            }
            _ => Ok(()),
        }
    }

    /// Returns once the keyring is durable.
    pub fn keep(&self, ring: &Keyring) -> Result<(), KeyringFileError> {
        let failed = |why| KeyringFileError::Write {
            file: self.dir.join(SAVED_NAME),
            why: permissions::explained(&self.dir, why),
        };
        let text = self.text(ring);
        durable::replace_secret(&self.dir, SAVED_NAME, SAVED_TEMP_NAME, text.as_bytes())
            .map_err(failed)
    }

    fn text(&self, ring: &Keyring) -> Zeroizing<String> {
        // enough for all keys: growing would leave copies of them in memory
        let mut text = Zeroizing::new(String::with_capacity(4096));
        text.push_str("# Gossip keys of this node, the primary first; written by ringd.\n");
        text.push_str(DERIVED_FROM);
        for name in &self.given {
            let _ = write!(text, " {name}");
        }
        text.push('\n');
        for key in ring.keys() {
            text.push_str(&key.to_base64());
            text.push('\n');
        }
        text
    }
}

struct Content {
    ring: Keyring,
    derived_from: Vec<Fingerprint>,
}

fn read(path: &Path) -> Result<Content, KeyringFileError> {
    let failed = |why: io::Error| KeyringFileError::Read {
        file: path.to_owned(),
        why: permissions::explained(path, why),
    };
    let file = File::open(path).map_err(failed)?;
    let meta = file.metadata().map_err(failed)?;
    if !meta.is_file() {
        return Err(failed(io::Error::other("it is not a file")));
    }
    if !secret::is_private(&meta) {
        let (file, mode) = (path.to_owned(), meta.permissions().mode() & 0o7777);
        return Err(KeyringFileError::TooOpen { file, mode });
    }
    if meta.len() > FILE_BYTES_MAX {
        let why = format!("it is larger than {FILE_BYTES_MAX} bytes");
        return Err(failed(io::Error::other(why)));
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(meta.len() as usize + 1));
    file.take(FILE_BYTES_MAX)
        .read_to_end(&mut bytes)
        .map_err(failed)?;
    let text = secret::decode(&bytes).map_err(|why| failed(io::Error::other(why)))?;
    parse(path, text)
}

fn parse(path: &Path, text: &str) -> Result<Content, KeyringFileError> {
    let mut keys = Vec::new();
    let mut derived_from = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        if let Some(names) = text.strip_prefix(DERIVED_FROM) {
            derived_from = names.split_whitespace().flat_map(str::parse).collect();
        }
        let text = text.split('#').next().unwrap_or_default().trim();
        if text.is_empty() {
            continue;
        }
        let key = GossipKey::from_base64(text).map_err(|error| KeyringFileError::Line {
            file: path.to_owned(),
            line,
            why: error.to_string(),
        })?;
        keys.push((line, key));
    }
    let last = keys.last().map_or(0, |(line, _)| *line);
    let ring = Keyring::of(keys.into_iter().map(|(_, key)| key));
    let ring = ring.ok_or_else(|| KeyringFileError::Empty {
        file: path.to_owned(),
    })?;
    let ring = ring.map_err(|error| KeyringFileError::Line {
        file: path.to_owned(),
        line: last,
        why: error.to_string(),
    })?;
    Ok(Content { ring, derived_from })
}

#[cfg(test)]
mod tests {
    use std::{
        io::Write,
        os::unix::fs::symlink,
        sync::{Arc, Mutex},
    };

    use super::*;

    fn key(n: u8) -> GossipKey {
        GossipKey::new([n; 32])
    }

    fn write(path: &Path, text: &str, mode: u32) {
        // only root could overwrite a read-only file
        let _ = fs::remove_file(path);
        fs::write(path, text).expect("written");
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("set");
    }

    fn lines(keys: &[u8]) -> String {
        let lines = keys.iter().map(|n| format!("{}\n", *key(*n).to_base64()));
        lines.collect()
    }

    #[test]
    fn files_are_read_and_errors_name_the_cause() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("keys");
        let good = format!("# ours\n\n{}  # next\n{}", lines(&[1]).trim(), lines(&[2]));
        write(&path, &good, 0o600);
        let (ring, _) = load(Some(&path), dir.path())
            .expect("readable")
            .expect("there");
        assert_eq!(ring.keys(), [key(1), key(2)]);

        let error = |text: &str, mode| {
            write(&path, text, mode);
            load(Some(&path), dir.path())
                .expect_err("refused")
                .to_string()
        };
        let open = error(&good, 0o604);
        assert!(
            open.contains("0604") && open.contains("chmod 600"),
            "{open}"
        );
        let empty = error("# nothing\n", 0o600);
        assert!(empty.contains("keyring generate"), "{empty}");
        let short = error(&format!("{}c2hvcnQ=\n", lines(&[1])), 0o400);
        assert!(
            short.contains("line 2") && !short.contains("c2hv"),
            "{short}"
        );
        let many: Vec<u8> = (0..=super::super::keyring::KEYS_MAX as u8).collect();
        assert!(error(&lines(&many), 0o600).contains("line 17"));
        let missing = load(Some(&dir.path().join("none")), dir.path()).expect_err("missing");
        assert!(missing.to_string().contains("none"));
    }

    /// Kubernetes gives a pod's group access to the files of a secret, which are behind two links.
    #[test]
    fn a_mounted_secret_is_read_when_root_owns_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let version = dir.path().join("..2026_01_31");
        fs::create_dir(&version).expect("made");
        symlink("..2026_01_31", dir.path().join("..data")).expect("made");
        let path = dir.path().join("mounted");
        symlink("..data/mounted", &path).expect("made");
        write(&version.join("mounted"), &lines(&[1]), 0o440);
        let loaded = load(Some(&path), dir.path());
        let is_root = rustix::process::getuid().is_root();
        assert_eq!(loaded.is_ok(), is_root, "{:?}", loaded.err());
        write(&version.join("mounted"), &lines(&[1]), 0o444);
        load(Some(&path), dir.path()).expect_err("every user could read it");
    }

    #[test]
    fn keyrings_are_read_as_editors_save_them() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("mine");
        let text = lines(&[1, 2]).replace('\n', "  \r\n\r\n");
        let load = |bytes: &[u8]| {
            fs::write(&path, bytes).expect("written");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("set");
            load(Some(&path), dir.path()).map_err(|e| e.to_string())
        };
        let (ring, _) = load(format!("\u{feff}{text}").as_bytes())
            .expect("readable")
            .expect("there");
        assert_eq!(ring.keys(), [key(1), key(2)]);
        let utf16: Vec<u8> = format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let latin1 = [b"# cl\xe9\n", text.as_bytes()].concat();
        for (bytes, cause) in [
            (&utf16[..], "UTF-16"),
            (&latin1, "Latin-1"),
            // the key itself instead of its base64
            (&[0xa7; 32], "not UTF-8"),
        ] {
            let error = load(bytes).expect_err(cause);
            // the name of a temporary directory may have any letters
            let said = error.replace(&path.display().to_string(), "");
            assert!(said.contains(cause) && !said.contains("a7"), "{error}");
        }
    }

    #[test]
    fn saved_keys_are_used_until_the_operators_file_changes() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("mine");
        write(&path, &lines(&[1]), 0o600);
        let started = || {
            load(Some(&path), dir.path())
                .expect("readable")
                .expect("there")
        };
        let (mut ring, keeping) = started();
        ring.install(key(2)).expect("room");
        ring.make_primary(key(2).fingerprint()).expect("held");
        keeping.keep(&ring).expect("written");
        let saved = fs::metadata(dir.path().join(SAVED_NAME)).expect("there");
        assert_eq!(saved.permissions().mode() & 0o777, 0o600);
        assert_eq!(started().0, ring);
        let (without_file, _) = load(None, dir.path()).expect("readable").expect("there");
        assert_eq!(without_file, ring);

        write(&path, &lines(&[3]), 0o600);
        assert_eq!(started().0.keys(), [key(3)]);
        let aside = read(&dir.path().join(ASIDE_NAME)).expect("not lost");
        assert_eq!(aside.ring, ring);
        write(&path, &lines(&[1]), 0o600);
        assert_eq!(
            started().0.keys(),
            [key(1)],
            "the replaced copy is not used again"
        );
        assert!(load(None, dir.path()).expect("readable").is_none());
    }

    #[test]
    fn a_start_without_the_operators_file_keeps_the_reference_to_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("mine");
        write(&path, &lines(&[1]), 0o600);
        let rotate = |given: Option<&Path>, to: u8| {
            let (mut ring, keeping) = load(given, dir.path()).expect("readable").expect("there");
            let before = ring.primary().fingerprint();
            ring.install(key(to)).expect("room");
            ring.make_primary(key(to).fingerprint()).expect("held");
            ring.remove(before).expect("held");
            keeping.keep(&ring).expect("written");
        };
        rotate(Some(&path), 2);
        rotate(None, 3);
        let (ring, _) = load(Some(&path), dir.path())
            .expect("readable")
            .expect("there");
        assert_eq!(ring.keys(), [key(3)], "the operator's file has not changed");
    }

    /// Captures the log of a test.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("not poisoned").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_start_with_saved_keys_alone_logs_their_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("mine");
        write(&path, &lines(&[1]), 0o600);
        let logged = |given: Option<&Path>| {
            let log = Log::default();
            let to = log.clone();
            let subscriber = tracing_subscriber::fmt().with_writer(move || to.clone());
            let loaded = tracing::subscriber::with_default(subscriber.finish(), || {
                load(given, dir.path()).expect("readable")
            });
            let text = log.0.lock().expect("not poisoned").clone();
            (loaded.is_some(), String::from_utf8(text).expect("text"))
        };
        assert_eq!(logged(None), (false, String::new()));
        let (ring, keeping) = load(Some(&path), dir.path())
            .expect("readable")
            .expect("there");
        keeping.keep(&ring).expect("written");
        assert_eq!(logged(Some(&path)), (true, String::new()));
        let (keys, text) = logged(None);
        let saved = dir.path().join(SAVED_NAME).display().to_string();
        assert!(
            keys && text.contains(&saved) && text.contains("delete"),
            "{text}"
        );
        fs::remove_file(dir.path().join(SAVED_NAME)).expect("there");
        assert_eq!(
            logged(None),
            (false, String::new()),
            "no keys without the saved file"
        );
    }

    /// Last step of a rotation: the operator's file gets the new key. A node that then loses its
    /// data directory can still join; the others keep their keys.
    #[test]
    fn adding_the_new_key_to_the_operators_file_changes_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("mine");
        write(&path, &lines(&[1]), 0o600);
        let (mut ring, keeping) = load(Some(&path), dir.path())
            .expect("readable")
            .expect("there");
        ring.install(key(2)).expect("room");
        ring.make_primary(key(2).fingerprint()).expect("held");
        ring.remove(key(1).fingerprint()).expect("held");
        keeping.keep(&ring).expect("written");
        write(&path, &lines(&[2]), 0o600);
        let elsewhere = tempfile::tempdir().expect("a directory");
        for data_dir in [dir.path(), elsewhere.path()] {
            let (loaded, _) = load(Some(&path), data_dir)
                .expect("readable")
                .expect("there");
            assert_eq!(loaded, ring);
        }
    }

    #[test]
    fn a_temporary_file_left_by_a_crash_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        write(&dir.path().join(SAVED_TEMP_NAME), "half", 0o666);
        let keeping = KeyringStore::in_dir(dir.path());
        keeping.keep(&Keyring::new(key(1))).expect("written");
        let (ring, _) = load(None, dir.path()).expect("readable").expect("there");
        assert_eq!(ring.keys(), [key(1)]);
    }
}
