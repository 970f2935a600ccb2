//! Keeps settings, access and admission control below the rest of the node.

use test_base::sources;

/// A module imports only those after it.
const LOWER: [&str; 6] = [
    "admission",
    "access",
    "config",
    "client",
    "distinct",
    "file_version",
];

#[test]
fn the_lower_modules_import_nothing_above_them() {
    let mut imports = 0;
    for source in sources::of_crate(env!("CARGO_MANIFEST_DIR")) {
        let Some(own) = LOWER.iter().position(|layer| *layer == source.layer) else {
            continue;
        };
        for used in source.imports() {
            let is_allowed = LOWER[own..].contains(&used) || used == "fixtures";
            assert!(is_allowed, "{} imports {used}", source.path.display());
            imports += 1;
        }
    }
    assert!(imports > 0, "no import was found");
}
