//! Names the commit in `--version` of both binaries and in `/api/v1/status`; works without git and outside a checkout.
//!
//! This is a macro, because Cargo compiles a whole package again when its build script runs.
//! With a macro, a new commit concerns only the `main.rs` that calls it.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use proc_macro::TokenStream;

/// The commit as a `&'static str`: the variable `RINGD_COMMIT`, else Git's `HEAD`, else `unknown`.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let commit = commit_of(&package, env::var("RINGD_COMMIT").ok());
    // Cargo compiles the caller again when a variable or a file that it includes changes.
    let includes: Vec<String> = files_to_watch(&package)
        .iter()
        .filter_map(|file| file.to_str())
        .map(|file| format!("const _: &[u8] = include_bytes!({file:?});"))
        .collect();
    let includes = includes.concat();
    format!("{{ const _: Option<&str> = option_env!(\"RINGD_COMMIT\"); {includes} {commit:?} }}")
        .parse()
        .expect("a block")
}

fn commit_of(package: &Path, given: Option<String>) -> String {
    given
        .filter(|commit| !commit.is_empty())
        .or_else(|| git(package, &["rev-parse", "--short=12", "HEAD"]))
        .unwrap_or_else(|| "unknown".into())
}

/// `HEAD` changes with a checkout, and its log with every commit.
fn files_to_watch(package: &Path) -> Vec<PathBuf> {
    ["HEAD", "logs/HEAD"]
        .into_iter()
        .filter_map(|name| git(package, &["rev-parse", "--git-path", name]))
        .map(|path| package.join(path))
        .filter(|path| path.is_file())
        .collect()
}

fn git(package: &Path, args: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(package).args(args).output();
    let output = output.ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let text = text.trim();
    (output.status.success() && !text.is_empty()).then(|| text.to_owned())
}
