//! Keeps the order of this crate's folders.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// A module imports only those after it.
const LAYERS: [&str; 8] = [
    "setup",
    "operations",
    "data",
    "collect",
    "doctor",
    "cluster",
    "format",
    "staged",
];
/// These decide from what others have collected.
const PURE: [&str; 2] = ["doctor", "cluster"];

struct Source {
    /// Below `src`.
    path: PathBuf,
    layer: String,
    text: String,
}

fn sources(dir: &Path) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(dir)).expect("readable") {
        let path = dir.join(entry.expect("readable").file_name());
        let top = path.iter().next().map(Path::new).and_then(Path::file_stem);
        let layer = top.expect("a name").to_string_lossy().into_owned();
        if root.join(&path).is_dir() {
            found.extend(sources(&path));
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
        .collect()
}

#[test]
fn no_folder_imports_one_above_it() {
    let rank = |name: &str| LAYERS.iter().position(|layer| *layer == name);
    let mut imports = 0;
    for Source { path, layer, text } in sources(Path::new("")) {
        let own = rank(&layer).unwrap_or_else(|| panic!("{layer} has no place in LAYERS"));
        for root in ["crate::", &"super::".repeat(path.iter().count())] {
            for used in text
                .split(root)
                .skip(1)
                .flat_map(first_segments)
                .filter_map(rank)
            {
                assert!(used >= own, "{} imports {}", path.display(), LAYERS[used]);
                imports += 1;
            }
        }
    }
    assert!(imports > 0, "no import was found");
}

/// Every request of the client is a future.
#[test]
fn the_doctor_and_the_state_of_the_cluster_send_no_request() {
    let mut pure = sources(Path::new(""));
    pure.retain(|source| PURE.contains(&source.layer.as_str()));
    assert!(!pure.is_empty());
    for Source { path, text, .. } in pure {
        for word in ["async ", ".await", "Future", "tokio", "reqwest"] {
            assert!(!text.contains(word), "{} has `{word}`", path.display());
        }
    }
}
