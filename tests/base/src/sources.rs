//! Reads the imports of a crate, for tests of its layers.

use std::{
    fs,
    path::{Path, PathBuf},
};

pub struct Source {
    /// Below `src`.
    pub path: PathBuf,
    /// Its top-level module.
    pub layer: String,
    pub text: String,
}

impl Source {
    /// The top-level names of its crate that it uses.
    pub fn imports(&self) -> Vec<&str> {
        let up = "super::".repeat(self.path.iter().count());
        let paths = ["crate::", &up].map(|root| self.text.split(root).skip(1).collect::<Vec<_>>());
        paths
            .into_iter()
            .flatten()
            .flat_map(first_segments)
            .collect()
    }
}

/// The files of the crate in `manifest_dir`, without `lib.rs` and `layers.rs`.
pub fn of_crate(manifest_dir: &str) -> Vec<Source> {
    sources(&Path::new(manifest_dir).join("src"), Path::new(""))
}

fn sources(root: &Path, dir: &Path) -> Vec<Source> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(dir)).expect("readable") {
        let path = dir.join(entry.expect("readable").file_name());
        let top = path.iter().next().map(Path::new).and_then(Path::file_stem);
        let layer = top.expect("a name").to_string_lossy().into_owned();
        if root.join(&path).is_dir() {
            found.extend(sources(root, &path));
        } else if !["lib", "layers"].contains(&layer.as_str()) {
            let text = fs::read_to_string(root.join(&path)).expect("readable");
            found.push(Source { path, layer, text });
        }
    }
    found
}

/// The first segments of `a::b` or `{a::{b, c}, d}`, at the start of `text`.
fn first_segments(text: &str) -> Vec<&str> {
    let (mut starts, mut depth) = (vec![0], 0);
    for (at, letter) in text.char_indices() {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        match (depth, letter) {
            (0, _) => break,
            (1, '{' | ',') => starts.push(at + 1),
            _ => {}
        }
    }
    let is_end = |letter: char| !letter.is_alphanumeric() && letter != '_';
    starts
        .into_iter()
        .filter_map(|at| text[at..].trim_start().split(is_end).next())
        .filter(|name| !name.is_empty())
        .collect()
}
