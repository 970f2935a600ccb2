//! Keeps the order of this crate's folders.

use test_base::sources::{self, Source};

/// A module imports only those after it.
const LAYERS: [&str; 7] = [
    "setup",
    "operations",
    "collect",
    "doctor",
    "cluster",
    "format",
    "staged",
];
/// These decide from what others have collected.
const PURE: [&str; 2] = ["doctor", "cluster"];

#[test]
fn no_folder_imports_one_above_it() {
    let rank = |name: &str| LAYERS.iter().position(|layer| *layer == name);
    let mut imports = 0;
    for source in sources::of_crate(env!("CARGO_MANIFEST_DIR")) {
        let Source { path, layer, .. } = &source;
        let own = rank(layer).unwrap_or_else(|| panic!("{layer} has no place in LAYERS"));
        for used in source.imports().into_iter().filter_map(rank) {
            assert!(used >= own, "{} imports {}", path.display(), LAYERS[used]);
            imports += 1;
        }
    }
    assert!(imports > 0, "no import was found");
}

/// Every request of the client is a future.
#[test]
fn the_doctor_and_the_state_of_the_cluster_send_no_request() {
    let mut pure = sources::of_crate(env!("CARGO_MANIFEST_DIR"));
    pure.retain(|source| PURE.contains(&source.layer.as_str()));
    assert!(!pure.is_empty());
    for Source { path, text, .. } in pure {
        for word in ["async ", ".await", "Future", "tokio", "reqwest"] {
            assert!(!text.contains(word), "{} has `{word}`", path.display());
        }
    }
}
