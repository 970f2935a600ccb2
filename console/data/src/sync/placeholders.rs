//! What a checkout of Git has in place of a file or a directory that it has not fetched or decrypted.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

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

/// The paths below `dir` that only Git's index shows not to be what the repository has, each with what it is and the cure.
/// There is no index to ask outside a checkout, or if Git is missing or refuses it.
pub(super) fn in_index(dir: &Path) -> Vec<(String, &'static str)> {
    if !dir.ancestors().any(|above| above.join(".git").exists()) {
        return Vec::new();
    }
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "-t", "--stage"]);
    let listed = git.current_dir(dir).stdin(Stdio::null()).output();
    let listed = listed.map(|output| output.stdout).unwrap_or_default();
    let finding = |line: &str| {
        let (state, path) = line.split_once('\t')?;
        let found = || dir.join(path).symlink_metadata();
        let why = if state.starts_with("S ") && found().is_err() {
            "it is outside the sparse checkout; run `git sparse-checkout disable`"
        } else if state.starts_with("H 120000") && found().is_ok_and(|found| found.is_file()) {
            "it is a symlink that Git has written as a plain file; clone with `-c core.symlinks=true`"
        } else {
            return None;
        };
        Some((path.to_owned(), why))
    };
    let lines = String::from_utf8_lossy(&listed);
    lines.split('\0').filter_map(finding).collect()
}
