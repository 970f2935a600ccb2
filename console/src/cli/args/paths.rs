//! Paths in arguments. A mistake in a destination would succeed, and leave the files elsewhere.

use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use ringmaster_data::redis_import::is_url;

pub fn destination() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match mistake(&path) {
        Some(why) => Err(why),
        None => Ok(path),
    })
}

/// Refuses a URL here, because a later error would repeat its password.
pub fn source() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| {
        if is_url(&path.to_string_lossy()) {
            return Err("a local path is needed; `ringmaster import` reads a Redis");
        }
        Ok(path)
    })
}

/// Also accepts `-`.
pub fn destination_or_output() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match mistake(&path) {
        Some(why) if path != Path::new("-") => Err(why),
        _ => Ok(path),
    })
}

/// Only the parts that do not exist are judged, so an existing directory may have any name.
fn mistake(path: &Path) -> Option<&'static str> {
    let parts = path.ancestors();
    let mut new = parts.take_while(|part| part.symlink_metadata().is_err());
    new.find_map(|part| {
        let name = part.file_name()?.to_string_lossy();
        let is_first = part.parent() == Some(Path::new(""));
        if name.starts_with('$') || (is_first && name.starts_with('~')) {
            Some("only a shell expands ~ and $; write the path in full")
        } else if name.contains(char::is_control) {
            Some("it has a control character, such as the line end of a Windows file")
        } else if !is_first {
            None
        } else if name.starts_with(['"', '\'']) {
            Some("the quotes are part of the path here; write it without them")
        } else if name.ends_with(':') || (name.contains('@') && name.contains(':')) {
            Some("a local path is needed, not a URL or a remote one")
        } else {
            (name == "-").then_some("a path is needed, not standard output")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_would_create_an_unintended_directory_is_refused() {
        for bad in [
            "~/backups",
            "$HOME/backups",
            "/nowhere/${NAME}/x",
            "/nowhere/backups\r",
            "\"/backups\"",
            "s3://bucket/ring",
            "host:/backups",
            "me@host:backups",
            "-",
        ] {
            assert!(mistake(Path::new(bad)).is_some(), "{bad:?}");
        }
        let dir = tempfile::tempdir().expect("a directory");
        let existing = dir.path().join("$odd");
        std::fs::create_dir(&existing).expect("created");
        assert_eq!(mistake(&existing.join("new")), None);
        for good in [
            "backups",
            "./~/x",
            "./-",
            "/nowhere/a b/~",
            "ring-03:00/x",
            "../x",
        ] {
            assert_eq!(mistake(Path::new(good)), None, "{good}");
        }
    }
}
