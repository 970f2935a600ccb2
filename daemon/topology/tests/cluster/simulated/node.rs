//! What one node does in the simulated cluster, and how it reaches the others.

use super::*;

impl SimulatedNode {
    /// Simulates replication: recovers lost data and bootstraps gained partitions.
    pub(super) async fn fill(self, handle: TopologyHandle) {
        let mut watch = handle.watch();
        loop {
            let now = watch.borrow_and_update().clone();
            let identity = &handle.inner.identity;
            if let Some(topology) = now.as_ref().filter(|t| t.contains(&self.me))
                && identity.needs_refill()
            {
                let known = topology.epoch > identity.lost_through()
                    && topology.lists(&self.me, identity.directory());
                if known && self.copy_lost(topology).await {
                    identity.mark_recovered(topology.epoch).expect("writes");
                } else {
                    sleep(Duration::from_millis(50)).await;
                }
                continue;
            }
            if let Some(topology) = now
                && topology
                    .transition
                    .as_ref()
                    .is_some_and(|t| t.step == Step::Filling)
                && !topology.partitions_to_bootstrap(&self.me).is_empty()
            {
                while self.cluster.lock().held.contains(&self.me) {
                    sleep(Duration::from_millis(20)).await;
                }
                if !self.copy_gained(&topology).await {
                    sleep(Duration::from_millis(50)).await;
                    continue;
                }
                let identity = handle.inner.identity.clone();
                identity.set_filled_epoch(topology.epoch).expect("writes");
            } else if let Some(topology) = handle.current() {
                self.delete_unowned_later(&topology);
            }
            if watch.changed().await.is_err() {
                return;
            }
        }
    }

    /// Records the node's topologies, and sets it to serving once it is a member.
    pub(super) async fn record(self, handle: TopologyHandle) {
        let mut watch = handle.watch();
        loop {
            let now = watch.borrow_and_update().clone();
            if handle.inner.identity.successor().is_some() {
                tokio::spawn(self.restart_empty());
                return;
            }
            if let Some(topology) = now {
                let inside = topology.settled_members().any(|m| m.id == self.me);
                let mut world = self.cluster.lock();
                world
                    .history
                    .entry(topology.epoch)
                    .or_default()
                    .insert(topology.digest());
                if let Some(state) = world.gossip.get_mut(&self.me)
                    && inside
                    && matches!(state.lifecycle, Lifecycle::Joining | Lifecycle::Candidate)
                {
                    state.lifecycle = Lifecycle::Serving;
                }
                drop(world);
                self.cluster.spread();
                if handle.inner.identity.departure().is_some() {
                    return self.depart();
                }
            }
            if watch.changed().await.is_err() {
                return;
            }
        }
    }

    /// Restarts the node with an empty data directory, because its own is outdated.
    async fn restart_empty(self) {
        let name = self.me.as_str();
        self.cluster.crash(name);
        self.cluster.lose_data(&self.me);
        loop {
            let rings = self.cluster.coordinators().into_iter();
            let has_it = |n: &NodeId| {
                let ring = self.cluster.handle_of(n).and_then(|h| h.current());
                ring.is_some_and(|t| t.directories.contains_key(&self.me))
            };
            if let Some(seed) = rings.into_iter().find(has_it) {
                return self.cluster.restart_wiped(name, seed.as_str()).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Announces that the node left, and stops it.
    pub(super) fn depart(self) {
        self.cluster.lock().departed.insert(self.me.clone());
        self.cluster.crash(self.me.as_str());
        let left = |state: &mut MemberState| state.status = MemberStatus::Left;
        self.cluster.edit(self.me.as_str(), left);
    }

    /// Whether the next message is lost.
    pub(super) fn loses(&self) -> bool {
        let mut world = self.cluster.lock();
        let lost = world
            .loss
            .as_mut()
            .is_some_and(|(rng, share)| rng.random_bool(*share));
        world.lost += usize::from(lost);
        lost
    }

    /// Handles a request at the receiver.
    pub(super) async fn answer(handle: &TopologyHandle, request: Request) -> Response {
        match request {
            Request::Register(request) => Response::Register(handle.register(request).await),
            Request::FetchTopology => Response::Topology {
                topology: handle.current().map(|t| (*t).clone()),
            },
            Request::PushTopology { topology } => match handle.install(topology).await {
                Ok(_) => Response::Done,
                Err(why) => Response::Refused {
                    code: RefusalCode::BadRequest,
                    reason: why.to_string(),
                },
            },
            Request::TopologyProgress { epoch } => {
                let (settled_epoch, filled) = handle.progress(epoch);
                Response::Progress {
                    settled_epoch,
                    filled,
                }
            }
            other => panic!("the driver does not send {other:?}"),
        }
    }
}

impl Environment for SimulatedNode {
    fn members(&self) -> Members {
        self.watch_members().borrow().clone()
    }

    fn watch_members(&self) -> watch::Receiver<Members> {
        self.cluster.lock().views[&self.me].subscribe()
    }

    fn publish(&self, ring: RingStamp) {
        self.cluster
            .edit(self.me.as_str(), |state| state.ring = ring);
    }

    fn mark_left(&self, node: &NodeId) {
        let mut world = self.cluster.lock();
        let state = world.gossip.get_mut(node);
        let changed = state.is_some_and(|state| {
            let down = matches!(state.status, MemberStatus::Dead | MemberStatus::Stopped);
            if down {
                state.status = MemberStatus::Left;
            }
            down
        });
        drop(world);
        if changed {
            self.cluster.spread();
        }
    }

    fn directory_of(&self, node: &NodeId) -> Option<DirectoryId> {
        let handle = self.cluster.handle_of(node)?;
        Some(handle.inner.identity.directory())
    }

    async fn call(
        &self,
        node: &NodeId,
        _epoch: Epoch,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, PeerError> {
        let late = || PeerError::Timeout {
            address: node.to_string(),
            waited_ms: timeout.as_millis() as u64,
        };
        sleep(Duration::from_millis(1)).await;
        let target = {
            let world = self.cluster.lock();
            let up = !world.down.contains(node) && !world.down.contains(&self.me);
            let node = world.nodes.get(node).filter(|_| up);
            node.and_then(|n| n.handle.clone())
        };
        let Some(target) = target.filter(|_| !self.loses()) else {
            sleep(timeout).await;
            return Err(late());
        };
        let answer = Self::answer(&target, request).await;
        if self.loses() {
            sleep(timeout).await;
            return Err(late());
        }
        Ok(answer)
    }
}
