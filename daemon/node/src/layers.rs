//! Keeps the order of this crate's folders.

use test_base::sources::{self, Source};

/// A module imports only those after it. So only those before `handle` can take a whole [`crate::Node`].
const LAYERS: [&str; 28] = [
    "fixtures",
    "start",
    "peer_server",
    "queries",
    "monitor",
    "control",
    "handle",
    "process",
    "status",
    "usage",
    "redis",
    "keys",
    "membership",
    "data_dir",
    "lifecycle",
    // fixtures of views and settings, for the tests above
    "testing",
    "stage",
    "datagrams",
    "discovery",
    "survey",
    "facts",
    "container",
    "admission",
    "access",
    "config",
    "client",
    "distinct",
    "file_version",
];

/// The module that defines a top-level name; the crate's root re-exports some types.
fn module_of(name: &str) -> &str {
    match name {
        "Node" | "SharedNode" => "handle",
        "ProcessParts" => "process",
        "Restarted" => "lifecycle",
        "Build" => "facts",
        module => module,
    }
}

fn rank(name: &str) -> usize {
    let rank = LAYERS.iter().position(|layer| *layer == module_of(name));
    rank.unwrap_or_else(|| panic!("{name} has no place in LAYERS"))
}

#[test]
fn no_folder_imports_one_above_it() {
    let (mut imports, mut upward) = (0, Vec::new());
    for source in sources::of_crate(env!("CARGO_MANIFEST_DIR")) {
        let Source { path, layer, .. } = &source;
        let own = rank(layer);
        for used in source.imports() {
            imports += 1;
            // the tests of every module may use the fixtures
            if rank(used) < own && used != "fixtures" {
                upward.push(format!("{} imports {used}", path.display()));
            }
        }
    }
    assert!(upward.is_empty(), "{upward:#?}");
    assert!(imports > 0, "no import was found");
}
