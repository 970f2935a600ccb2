//! The token that the client sends with every request. No message and no log shows any of it.

use std::{
    fmt,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use anyhow::ensure;
use hyper::header::HeaderValue;

use crate::{Error, Result};

/// Far longer than a token.
const FILE_BYTES_MAX: u64 = 4096;

pub struct Token {
    file: Option<PathBuf>,
    header: Mutex<HeaderValue>,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

impl Token {
    pub fn fixed(token: &str) -> Result<Self> {
        let header =
            header(token.as_bytes()).map_err(|why| Error::invalid(format!("token: {why}")))?;
        Ok(Self {
            file: None,
            header: header.into(),
        })
    }

    pub fn from_file(file: &Path) -> Result<Self> {
        let header = read(file)
            .map_err(|why| Error::invalid(format!("token file {}: {why:#}", file.display())))?;
        Ok(Self {
            file: Some(file.to_owned()),
            header: header.into(),
        })
    }

    /// The value of `Authorization`.
    pub fn header(&self) -> HeaderValue {
        self.header
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Reads the file again; false if it has no other token than the refused one.
    pub fn replace(&self, refused: &HeaderValue) -> bool {
        let new = self.file.as_deref().and_then(|file| read(file).ok());
        let Some(new) = new.filter(|new| new != refused) else {
            return false;
        };
        *self.header.lock().unwrap_or_else(PoisonError::into_inner) = new;
        true
    }
}

/// Errors must not quote the content.
fn read(path: &Path) -> anyhow::Result<HeaderValue> {
    let file = File::open(path)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        let found = file.metadata()?;
        ensure!(
            is_private(found.mode(), found.uid()),
            "other users can read or change it; run chmod 600 on it"
        );
    }
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    header(&bytes)
}

fn header(file: &[u8]) -> anyhow::Result<HeaderValue> {
    let token = ringmaster_shared::text::decode(file)?.trim();
    ensure!(
        !token.is_empty() && token.chars().all(|c| c.is_ascii_graphic()),
        "it must have one token, as `ringmaster token create` prints it, and nothing else"
    );
    let mut header = HeaderValue::from_str(&format!("Bearer {token}"))?;
    header.set_sensitive(true);
    Ok(header)
}

/// Whether only the owner may read the file, or also a group that root chose. The latter is how systemd and Kubernetes
/// hand credentials to a service.
#[cfg(unix)]
fn is_private(mode: u32, owner: u32) -> bool {
    let most = if owner == 0 { 0o740 } else { 0o700 };
    mode & 0o777 & !most == 0
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn a_token_file_is_private_and_has_one_token() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read = |content: &str| {
            fs::write(file.path(), content).expect("written");
            read(file.path()).map_err(|e| format!("{e:#}"))
        };
        for good in ["abc", "\u{feff}abc\r\n", " abc\n\n"] {
            assert_eq!(read(good).expect(good), "Bearer abc");
        }
        for bad in ["", "\n", "abc def", "abc\ndef", "\u{e4}bc"] {
            let error = read(bad).expect_err(bad);
            assert!(
                error.contains("one token") && !error.contains("bc"),
                "{error}"
            );
        }
        for (mode, of_root, of_another) in [
            (0o600, true, true),
            (0o440, true, false),
            (0o660, false, false),
            (0o604, false, false),
        ] {
            let accepted = [0, 1000].map(|owner| is_private(mode, owner));
            assert_eq!(accepted, [of_root, of_another], "{mode:o}");
        }
        fs::set_permissions(file.path(), fs::Permissions::from_mode(0o644)).expect("set");
        let error = read("abc").expect_err("readable by all");
        assert!(error.contains("chmod 600"), "{error}");
    }

    #[test]
    fn a_refused_token_is_replaced_by_that_of_the_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), "old").expect("written");
        let token = Token::from_file(file.path()).expect("a token");
        let old = token.header();
        assert!(!token.replace(&old));
        fs::write(file.path(), "new").expect("written");
        assert!(token.replace(&old));
        assert_eq!(token.header(), "Bearer new");
        // another request had the old one, too
        assert!(token.replace(&old));
        fs::write(file.path(), "").expect("written");
        assert!(!token.replace(&old));
        assert!(!format!("{token:?} {old:?}").contains("old\""));
    }
}
