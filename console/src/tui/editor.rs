//! Edits a text in the operator's own editor. Text that was saved is returned, or its file is kept.

use std::{
    env, fs, io::Write, os::unix::fs::MetadataExt, path::Path, process::Command, time::SystemTime,
};

use anyhow::{Context, anyhow};
use serde::de::IgnoredAny;

use crate::source::{self, INPUT_BYTES_MAX};

/// Returns the text that the operator saved; `None` if the editor ended without saving. The terminal must
/// be free.
pub fn edit(text: &str) -> anyhow::Result<Option<String>> {
    let is_json = serde_json::from_str::<IgnoredAny>(text).is_ok();
    // only this user can read the file
    let mut file = tempfile::Builder::new()
        .prefix("ringmaster-")
        .suffix(if is_json { ".json" } else { ".txt" })
        .tempfile()
        .context("cannot create a file for the editor")?;
    file.write_all(text.as_bytes())
        .and_then(|()| file.flush())
        .context("cannot write the file for the editor")?;
    let path = file.path();
    let before = version(path)?;
    let editor = editor(|name| env::var(name).ok());
    // Through a shell, because the variable may have arguments: `code --wait`. It must survive a Ctrl+C for the editor.
    let ended = Command::new("sh")
        .args(["-c", &format!("trap : INT QUIT; {editor} \"$1\""), &editor])
        .arg(path)
        .status()
        .with_context(|| format!("cannot start {editor}"))?;
    let is_touched = version(path)? != before;
    // editors may replace the file, so the open one can be outdated
    let path = path.to_str().context("the path is not UTF-8")?.to_owned();
    let edited = source::text(&path, INPUT_BYTES_MAX);
    let is_changed = !edited.as_ref().is_ok_and(|edited| edited == text);
    let failure = match edited {
        // the clock of a file system may be too coarse for a quick program
        Ok(edited) if ended.success() => return Ok((is_touched || is_changed).then_some(edited)),
        Ok(_) => anyhow!("{editor} ended with {ended}"),
        Err(error) => error,
    };
    if is_changed && file.keep().is_ok() {
        return Err(failure.context(format!("your text is in {path}")));
    }
    Err(failure)
}

/// Changes when an editor saves the file, also without a change of the text.
fn version(path: &Path) -> anyhow::Result<(SystemTime, u64)> {
    let found = fs::metadata(path).context("the file for the editor is gone")?;
    Ok((found.modified()?, found.ino()))
}

fn editor(env: impl Fn(&str) -> Option<String>) -> String {
    let set = |name: &str| env(name).filter(|value| !value.trim().is_empty());
    set("VISUAL")
        .or_else(|| set("EDITOR"))
        .unwrap_or_else(|| "vi".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_editor_is_that_of_the_operator() {
        let cases: [(&[(&str, &str)], &str); 4] = [
            (&[], "vi"),
            (&[("EDITOR", "nano")], "nano"),
            (
                &[("EDITOR", "nano"), ("VISUAL", "code --wait")],
                "code --wait",
            ),
            (&[("EDITOR", "nano"), ("VISUAL", " ")], "nano"),
        ];
        for (env, want) in cases {
            let lookup = |name: &str| {
                let found = env.iter().find(|(n, _)| *n == name);
                found.map(|(_, v)| (*v).to_owned())
            };
            assert_eq!(editor(lookup), want, "{env:?}");
        }
    }
}
