//! Divides the machine between tests: most run beside each other, and those that load it run alone.
//!
//! A test keeps its place while one of its clusters exists, and all its clusters share it.
//! Otherwise, two tests could wait for each other.

use std::{
    cell::RefCell,
    sync::{Arc, Weak},
};

use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

static MACHINE: RwLock<()> = RwLock::const_new(());

thread_local! {
    /// The place of the test that runs in this thread.
    static OWN: RefCell<Weak<Place>> = const { RefCell::new(Weak::new()) };
}

/// A test may use the machine until this is dropped.
pub enum Place {
    Beside {
        _others: RwLockReadGuard<'static, ()>,
    },
    Alone {
        _machine: RwLockWriteGuard<'static, ()>,
    },
}

/// Waits while a test runs [`alone`].
pub async fn beside_others() -> Arc<Place> {
    if let Some(own) = OWN.with_borrow(Weak::upgrade) {
        return own;
    }
    keep(Place::Beside {
        _others: MACHINE.read().await,
    })
}

/// For tests that use all processors or measure latencies. Waits until all clusters of other tests
/// are gone, and holds up new ones. To be called before the test starts a cluster.
pub async fn alone() -> Arc<Place> {
    keep(Place::Alone {
        _machine: MACHINE.write().await,
    })
}

fn keep(place: Place) -> Arc<Place> {
    let place = Arc::new(place);
    OWN.set(Arc::downgrade(&place));
    place
}
