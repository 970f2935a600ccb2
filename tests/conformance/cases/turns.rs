//! The callers of one lock in one client take turns, and only the first of them asks the cluster.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures_util::future::join_all;
use serde_json::json;
use test_support::wait::{GENEROUS, eventually, holds};

use super::{LONG, Scene, open};
use crate::{
    driver::Language,
    relay::{Action, Relays, Request},
};

super::cases![
    callers_of_one_lock_take_turns_in_order,
    other_processes_get_their_turn,
    a_turn_ends_when_its_lock_is_lost,
    a_timeout_includes_the_queue,
    // synchronous calls cannot be cancelled
    a_cancelled_caller_passes_its_turn_on except Python,
    // Rust has no `close`
    close_ends_the_callers_in_the_queue except Rust,
];

const CALLERS: usize = 20;

async fn callers_of_one_lock_take_turns_in_order(scene: &Scene) {
    let (rival, served) = (scene.rival().await, RefCell::new(Vec::new()));
    let callers = (0..CALLERS).map(|_| scene.client.send("lock", scene.lock()));
    let callers: Vec<_> = callers.enumerate().collect();
    scene.relays.sees(2, Request::is_read).await;
    rival.ask("release").await;
    join_all(callers.into_iter().map(async |(number, caller)| {
        let lock = caller.created().await.expect("the lock");
        served.borrow_mut().push(number);
        lock.ask("release").await;
    }))
    .await;
    // a claim and a release each, and few attempts that a busy node has refused
    let writes = scene.relays.seen(Request::is_write).len();
    assert!(writes < 3 * CALLERS, "{writes} writes");
    // the other drivers start their calls in threads, in any order
    if matches!(scene.driver.language, Language::Asyncio | Language::Node) {
        assert!(served.borrow().is_sorted(), "{served:?}");
    }
}

async fn other_processes_get_their_turn(scene: &Scene) {
    // the other process is farther away, so it loses every race
    let distant = Relays::start(&scene.nodes).await;
    distant.always(Request::is_write, Action::Delay(Duration::from_millis(40)));
    let other = open(&scene.driver, &distant.endpoints, json!({})).await;
    let (turns, is_over) = (Cell::new(0), Cell::new(false));
    let callers = (0..3).map(async |_| {
        while !is_over.get() {
            let lock = scene.client.create("lock", scene.lock()).await;
            turns.set(turns.get() + 1);
            lock.ask("release").await;
        }
    });
    let compete = async {
        let are_queued = async || holds(turns.get() > 3, "too few turns");
        eventually("the callers take turns", GENEROUS, are_queued).await;
        let lock = other.create("lock", scene.lock()).await;
        is_over.set(true);
        lock.ask("release").await;
    };
    tokio::join!(join_all(callers), compete);
}

async fn a_turn_ends_when_its_lock_is_lost(scene: &Scene) {
    for is_deleted in [true, false] {
        let short = json!({"key": scene.key, "ttl": 6});
        let lost = scene.client.create("lock", short).await;
        let next = scene.client.send("lock", scene.lock());
        if is_deleted {
            scene.remove().await;
        } else {
            let is_renewal = Request::is_renewal;
            scene.relays.always(is_renewal, Action::Silence);
        }
        let next = next.created().await.expect("the lock");
        assert_eq!(lost.ask("state").await["held"], false);
        next.ask("release").await;
    }
}

async fn a_timeout_includes_the_queue(scene: &Scene) {
    let held = scene.client.create("lock", scene.lock()).await;
    scene.relays.always(|_| true, Action::Pass);
    let limited = |timeout: f64| json!({"key": scene.key, "ttl": LONG, "timeout": timeout});
    // the last one outlasts the second after which an update would lose its turn
    for timeout in [0.0, 0.2, 2.5] {
        assert_eq!(scene.client.ok("lock", limited(timeout)).await, "busy");
    }
    assert!(scene.relays.seen(Request::is_read).is_empty());
    held.ask("release").await;
    assert_ne!(scene.client.ok("lock", limited(0.0)).await, "busy");
}

async fn a_cancelled_caller_passes_its_turn_on(scene: &Scene) {
    let rival = scene.rival().await;
    let first = scene.client.send("lock", scene.lock());
    scene.relays.sees(2, Request::is_read).await;
    let [second, third] = [(); 2].map(|()| scene.client.send("lock", scene.lock()));
    second.cancel().await;
    first.cancel().await;
    rival.ask("release").await;
    third.created().await.expect("the lock");
}

async fn close_ends_the_callers_in_the_queue(scene: &Scene) {
    let block = scene.client.create("with_lock", scene.lock()).await;
    let queued = scene.client.send("lock", scene.lock());
    // meanwhile, the caller before it joins the queue
    let limited = json!({"key": scene.key, "ttl": LONG, "timeout": 0.2});
    assert_eq!(scene.client.ok("lock", limited).await, "busy");
    scene.client.ask("close").await;
    assert!(queued.reply().await.is_err_and(|error| error.is("closed")));
    block.ask("exit").await;
}
