//! What a checkout of Git has in place of a file or a directory that it has not fetched or decrypted.

use std::{fs, path::Path};

use ringmaster_shared::text;

/// The first bytes of a placeholder, with what it is and the cure.
const FILES: [(&[u8], &str); 3] = [
    (
        b"version https://git-lfs.github.com/spec/",
        "it is a pointer of Git LFS, and not the file; run `git lfs install` and `git lfs pull`",
    ),
    (
        b"\0GITCRYPT\0",
        "it is encrypted by git-crypt; run `git-crypt unlock`",
    ),
    (
        b"/annex/objects/",
        "it is a pointer of git-annex, and not the file; run `git annex get`",
    ),
];

pub(super) const SUBMODULE_CURE: &str = "run `git submodule update --init --recursive`";

/// Why these bytes are not those of the file, if so.
pub(super) fn of_file(bytes: &[u8]) -> Option<&'static str> {
    let found = FILES.iter().find(|(start, _)| bytes.starts_with(start));
    found.map(|(_, why)| *why)
}

/// Whether a `.gitmodules` above this directory names it. The path has no symlinks.
pub(super) fn is_submodule(dir: &Path) -> bool {
    dir.ancestors().skip(1).any(|above| {
        let file = fs::read(above.join(".gitmodules")).unwrap_or_default();
        let mut settings = text::decode(&file)
            .unwrap_or_default()
            .lines()
            .filter_map(|line| line.split_once('='));
        settings.any(|(name, path)| {
            name.trim() == "path" && above.join(path.trim().trim_matches('"')) == dir
        })
    })
}
