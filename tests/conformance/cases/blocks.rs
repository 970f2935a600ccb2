//! A lock in each of its phases meets each event of the application: a block, its end, a release, `close`, a cancellation.

use serde_json::{Value, json};
use test_support::wait::{GENEROUS, eventually, holds};

use super::{LONG, Scene, reaches};
use crate::{
    driver::{Handle, Language},
    relay::{Action, Request, error},
};

super::cases![
    // only Python can enter a lock that exists
    a_lock_serves_one_block except Rust & Node,
    a_block_releases_its_lock_however_it_ends,
    a_block_whose_claim_is_gone_at_its_end_fails,
    a_block_fails_in_a_new_cluster,
    a_block_whose_release_was_repeated_succeeds,
    // Rust has neither blocks nor `close`: its `release` takes the lock, and reports an expiry
    a_block_may_release_its_lock_itself except Rust,
    a_block_whose_claim_expires_during_its_release_succeeds except Rust,
    a_lost_lock_fails_its_block_and_is_released except Rust,
    close_releases_a_lock_without_a_block except Rust,
    close_stops_a_block_and_keeps_its_lock except Rust,
    a_signal_stops_a_block_and_keeps_its_lock except Rust,
    a_stopping_block_still_reports_a_loss except Rust,
    close_withdraws_a_claim except Rust,
    // `native/test_python.py` interrupts a synchronous call
    a_cancellation_withdraws_a_claim except Python,
];

async fn create(client: &Handle, op: &str, scene: &Scene, ttl: u64) -> Handle {
    client
        .create(op, json!({"key": scene.key, "ttl": ttl}))
        .await
}

fn can_enter(scene: &Scene) -> bool {
    matches!(scene.driver.language, Language::Python | Language::Asyncio)
}

async fn a_lock_serves_one_block(scene: &Scene) {
    let lock = create(&scene.client, "lock", scene, LONG).await;
    assert_eq!(lock.ask("enter").await, Value::Null);
    assert_eq!(lock.ask("enter").await, "reused");
    assert_eq!(lock.ask("state").await["held"], true);
    assert_eq!(lock.ask("exit").await, Value::Null);
    assert_eq!(lock.ask("enter").await, "reused");

    let lock = create(&scene.client, "lock", scene, LONG).await;
    lock.ask("release").await;
    assert_eq!(lock.ask("enter").await, "reused");
    assert_eq!(scene.stored().await, None);
}

async fn a_block_releases_its_lock_however_it_ends(scene: &Scene) {
    for fails in [false, true] {
        let block = create(&scene.client, "with_lock", scene, LONG).await;
        assert!(scene.stored().await.is_some());
        assert_eq!(block.ok("exit", json!({"fails": fails})).await, Value::Null);
        assert_eq!(scene.stored().await, None);
    }
}

async fn a_block_whose_claim_is_gone_at_its_end_fails(scene: &Scene) {
    // the block's own error says more
    for (fails, result) in [(false, json!("lost")), (true, Value::Null)] {
        let block = create(&scene.client, "with_lock", scene, LONG).await;
        scene.remove().await;
        assert_eq!(block.ok("exit", json!({"fails": fails})).await, result);
    }
    let block = create(&scene.client, "with_lock", scene, LONG).await;
    scene.store(json!({"value": "rival"})).await;
    assert_eq!(block.ask("exit").await, "lost");
    assert_eq!(scene.stored().await, Some(json!("rival")));
}

async fn a_block_fails_in_a_new_cluster(scene: &Scene) {
    let refusal = Action::Respond(error(400, "BAD_CONTEXT", "none"));
    let block = create(&scene.client, "with_lock", scene, LONG).await;
    scene.remove().await;
    scene.relays.always(Request::is_delete, refusal.clone());
    assert_eq!(block.ask("exit").await, "lost");

    // the first refusal ends the lock, and not its deadline
    scene.relays.always(Request::is_renewal, refusal);
    let lock = create(&scene.client, "lock", scene, 24).await;
    reaches(&lock, "held", false).await;
    assert_eq!(scene.relays.seen(Request::is_renewal).len(), 1);
}

async fn a_block_whose_release_was_repeated_succeeds(scene: &Scene) {
    let block = create(&scene.client, "with_lock", scene, LONG).await;
    scene
        .relays
        .script(Request::is_delete, [Action::DropResponse]);
    assert_eq!(block.ask("exit").await, Value::Null);
    assert_eq!(scene.stored().await, None);
}

async fn a_block_may_release_its_lock_itself(scene: &Scene) {
    let block = create(&scene.client, "with_lock", scene, LONG).await;
    block.ask("release").await;
    assert_eq!(block.ask("state").await["held"], false);
    create(&scene.client, "lock", scene, LONG).await;
    block.ask("release").await;
    assert_eq!(block.ask("exit").await, Value::Null);
    assert_eq!(scene.relays.seen(Request::is_delete).len(), 1);
}

async fn a_block_whose_claim_expires_during_its_release_succeeds(scene: &Scene) {
    let block = create(&scene.client, "with_lock", scene, 15).await;
    let refusal = Action::Respond(error(503, "QUORUM_NOT_MET", ""));
    scene.relays.always(Request::is_delete, refusal);
    let exit = block.send("exit", json!({}));
    scene.becomes(None).await;
    scene.relays.always(|_| true, Action::Pass);
    assert_eq!(exit.reply().await, Ok(Value::Null));
}

async fn a_lost_lock_fails_its_block_and_is_released(scene: &Scene) {
    let direct = scene.open(json!({"endpoints": scene.nodes})).await;
    for op in ["exit", "close"] {
        let client = scene.open(json!({})).await;
        scene.relays.always(|_| true, Action::Pass);
        let block = create(&client, "with_lock", scene, 6).await;
        // the claim stays, but its holder never learns that
        scene.relays.always(Request::is_renewal, Action::Swallow);
        let renewal = json!({"key": scene.key, "ttl": LONG});
        direct.ok("renew", renewal).await;
        reaches(&block, "held", false).await;
        if can_enter(scene) {
            assert_eq!(block.ask("enter").await, "lost");
        }
        if op == "close" {
            client.ask("close").await;
            scene.becomes(None).await;
        }
        assert_eq!(block.ask("exit").await, "lost");
        scene.becomes(None).await;
    }
}

async fn close_releases_a_lock_without_a_block(scene: &Scene) {
    let lock = create(&scene.client, "lock", scene, LONG).await;
    scene.client.ask("close").await;
    assert_eq!(lock.ask("state").await["held"], false);
    assert_eq!(scene.stored().await, None);
    if can_enter(scene) {
        assert!(lock.fails("enter", json!({})).await.is("closed"));
    }
}

async fn stops_a_block(scene: &Scene, op: &str, fails: bool) {
    let block = create(&scene.client, "with_lock", scene, 24).await;
    scene.client.ask(op).await;
    assert_eq!(block.ask("state").await["held"], false);
    if can_enter(scene) {
        assert_eq!(block.ask("enter").await, "reused");
    }
    assert!(scene.stored().await.is_some());
    scene.relays.always(|_| true, Action::Pass);
    scene.relays.sees(2, Request::is_renewal).await;
    assert_eq!(block.ask("state").await["held"], false);
    assert_eq!(block.ok("exit", json!({"fails": fails})).await, Value::Null);
    assert_eq!(scene.stored().await, None);
}

async fn close_stops_a_block_and_keeps_its_lock(scene: &Scene) {
    stops_a_block(scene, "close", true).await;
}

async fn a_signal_stops_a_block_and_keeps_its_lock(scene: &Scene) {
    stops_a_block(scene, "signal", false).await;
}

async fn a_stopping_block_still_reports_a_loss(scene: &Scene) {
    let block = create(&scene.client, "with_lock", scene, LONG).await;
    scene.client.ask("close").await;
    scene.remove().await;
    assert_eq!(block.ask("exit").await, "lost");
}

/// The application stops waiting while the response to its claim is late, or the claim itself.
async fn withdraws(scene: &Scene, closes: bool) {
    for late in [Action::Silence, Action::Swallow] {
        let (client, free) = (
            scene.open(json!({"timeout": LONG})).await,
            scene.context().await,
        );
        scene.relays.script(Request::is_write, [late.clone()]);
        let attempt = client.send("lock", json!({"key": scene.key, "ttl": LONG}));
        let claim = scene.relays.sees(1, Request::is_write).await.remove(0);
        let has_changed = async || holds(scene.context().await != free, "it is unchanged");
        if matches!(late, Action::Swallow) {
            eventually("the claim is stored", GENEROUS, has_changed).await;
        }
        if closes {
            client.ask("close").await;
            assert!(attempt.reply().await.is_err_and(|error| error.is("closed")));
        } else {
            attempt.cancel().await;
        }
        eventually("the free version is replaced", GENEROUS, has_changed).await;
        let response = scene.relays.deliver(&claim).await.expect("a response");
        assert!(response.contains(" 412 "), "{response}");
        scene.becomes(None).await;
    }
}

async fn close_withdraws_a_claim(scene: &Scene) {
    withdraws(scene, true).await;
}

async fn a_cancellation_withdraws_a_claim(scene: &Scene) {
    withdraws(scene, false).await;
}
