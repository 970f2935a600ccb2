//! Keeps the order of this crate's modules.

use test_base::sources::{self, Source};

/// A module imports only those after it.
#[rustfmt::skip]
const LAYERS: [&str; 22] = [
    "sync", "revert", "live", "history", "delete", "restore", "backup", "redis_import", "search", "siblings", "lock", "watch",
    "lifetime", "value",
    "plan", "change_sets", "bulk", "pipeline",
    "archive", "key_lines", "diff", "exclusions",
];

#[test]
fn no_module_imports_one_above_it() {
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
