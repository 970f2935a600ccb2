//! The tests find the shell blocks of `docs/operations-guide.md`.

use test_support::markdown::{block, blocks, commands};

#[test]
fn blocks_and_commands_are_found() {
    let three = commands(block("Fresh Cluster Startup"));
    assert_eq!(three.len(), 3, "{three:?}");
    assert!(three.iter().all(|c| c.starts_with("ringd --node-id=")));
    let folded = commands(block("Multiple Seed Nodes (Production Pattern)"));
    assert!(folded[0].ends_with("--seed-nodes=localhost:8081,localhost:8083"));
    assert_eq!(blocks("Problem 2: Node Won't Join Cluster").len(), 3);
}
