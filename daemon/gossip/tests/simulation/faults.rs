//! The faults of nodes and of the network, one function each. Every fault is counted.

use rand::Rng;
use ringmaster_shared::member::MemberStatus::{self, Dead, Stopped};

use super::{
    holds::{Hold, Stretch},
    names::{self, NodeIndex, Place},
    network::Link,
    nodes::Condition,
    world::{Event, World},
};
use crate::claim;

impl World {
    /// The process is killed, and its host runs on.
    pub fn kill(&mut self, idx: NodeIndex) {
        self.counters.kills += 1;
        let (id, place) = (self.nodes[idx].id.clone(), self.nodes[idx].place);
        self.vanish(idx);
        self.nodes[idx].host_runs = true;
        for by in self.running_nodes() {
            let watched = self.nodes[by].core.members_to_watch();
            let from = self.nodes[by].place;
            if watched.iter().any(|(member, _)| *member == id)
                && let Some(delay) = self.network.tcp(&mut self.rng, place, from)
            {
                self.schedule(delay + 50, Event::Reconnect(by, idx));
            }
        }
    }

    pub(super) fn reconnect(&mut self, idx: NodeIndex, to: NodeIndex) {
        if self.runs(idx) && self.nodes[idx].hold.is_none() && self.nodes[to].host_runs {
            let (now, id) = (self.time(), self.nodes[to].id.clone());
            self.nodes[idx].core.port_closed(now, &id);
            self.after_word(idx);
        }
    }

    /// The process ends together with its host, without any message.
    pub fn crash(&mut self, idx: NodeIndex) {
        self.counters.crashes += 1;
        self.vanish(idx);
    }

    /// Ends the process without any message. Each kind of fault that does so has its own counter.
    pub(super) fn vanish(&mut self, idx: NodeIndex) {
        self.remove_right_pairs(idx);
        self.nodes[idx].condition = Condition::Crashed;
    }

    /// Stops on purpose, with leave messages.
    pub fn stop(&mut self, idx: NodeIndex) {
        self.counters.stops += 1;
        self.end(idx, Condition::Stopped, MemberStatus::Stopped);
    }

    /// Leaves for good, with leave messages.
    pub fn leave(&mut self, idx: NodeIndex) {
        self.counters.leaves += 1;
        self.end(idx, Condition::Left, MemberStatus::Left);
    }

    fn end(&mut self, idx: NodeIndex, condition: Condition, last: MemberStatus) {
        self.remove_right_pairs(idx);
        self.nodes[idx].condition = condition;
        let now = self.time();
        self.nodes[idx].core.stop(now, last);
        self.after_word(idx);
    }

    /// Stalls the whole process, as SIGSTOP does.
    pub fn pause(&mut self, idx: NodeIndex, for_ms: u64) {
        self.counters.pauses += 1;
        self.hold(idx, Hold::Paused, for_ms);
    }

    /// Overloads a node: held up for a while, free for a while, repeatedly.
    pub fn overload(&mut self, idx: NodeIndex, stretch: Stretch) {
        self.counters.blocks += 1;
        self.schedule(0, Event::BlockAgain(idx, stretch));
    }

    /// Starts a new process of a node, at its old address if no other node has taken that, with the
    /// addresses that its old process knew.
    pub fn restart(&mut self, idx: NodeIndex) {
        let place = self.nodes[idx].place;
        let taken = self.occupants[place].is_some_and(|o| o != idx);
        if taken {
            self.counters.displaced += 1;
            return self.restart_elsewhere(idx);
        }
        if self.nodes[idx].condition == Condition::Up {
            self.counters.fast_restarts += 1;
        } else {
            self.counters.restarts += 1;
        }
        let contacts = self.remembered(idx);
        self.start_process(idx, place, &contacts);
    }

    /// The same id at another address.
    pub fn move_to_new_place(&mut self, idx: NodeIndex) {
        self.counters.moves += 1;
        self.restart_elsewhere(idx);
    }

    fn restart_elsewhere(&mut self, idx: NodeIndex) {
        let contacts = self.remembered(idx);
        let left = self.nodes[idx].place;
        if self.occupants[left] == Some(idx) {
            self.occupants[left] = None;
        }
        let place = self.occupants.len();
        self.occupants.push(None);
        self.start_process(idx, place, &contacts);
    }

    /// The addresses that its processes would have stored, and the seeds of its configuration. A
    /// process that met no member stores nothing, so that earlier addresses stay.
    fn remembered(&mut self, idx: NodeIndex) -> Vec<String> {
        let node = &mut self.nodes[idx];
        let held: Vec<String> = node.core.all_held().map(|s| s.address.clone()).collect();
        if !held.is_empty() {
            node.written_down = held;
        }
        let mut contacts = node.written_down.clone();
        contacts.extend(self.seed_addresses());
        contacts
    }

    /// An operator tells `by` to mark a node that is down as left.
    pub fn mark_left(&mut self, by: NodeIndex, down: NodeIndex) {
        let id = self.nodes[down].id.clone();
        if !self.can_mark_left(by, down) {
            return;
        }
        let Some(held) = self.nodes[by].core.held(&id) else {
            return;
        };
        self.counters.burials += 1;
        self.checks.mark_left(down, claim::freshness(held));
        let now = self.time();
        self.nodes[by].core.mark_left(now, &id);
        self.after_word(by);
    }

    /// Whether `by` lists a node as dead or stopped.
    pub fn can_mark_left(&self, by: NodeIndex, down: NodeIndex) -> bool {
        let held = self.nodes[by].core.held(&self.nodes[down].id);
        held.is_some_and(|s| matches!(s.status, Dead | Stopped))
    }

    /// Whether no other node has taken the address of a node that is down.
    pub fn is_free(&self, down: NodeIndex) -> bool {
        let node = &self.nodes[down];
        node.condition.is_down() && self.occupants[node.place] == Some(down)
    }

    /// Another node at the address of one that is down.
    pub fn recycle(
        &mut self,
        down: NodeIndex,
        cluster: u8,
        contacts: &[String],
    ) -> Option<NodeIndex> {
        let place = self.nodes[down].place;
        if !self.is_free(down) {
            return None;
        }
        if cluster == 0 {
            self.counters.recycled += 1;
        } else {
            self.counters.recycled_by_foreigners += 1;
        }
        Some(self.join_at(cluster, place, contacts))
    }

    /// New nodes, all at once.
    pub fn join_many(&mut self, count: usize, contacts: &[String]) {
        for _ in 0..count {
            self.counters.joins += 1;
            self.join(0, contacts);
        }
    }

    /// Assigns each address to one of `groups` at random; one group is no partition.
    pub fn partition(&mut self, groups: u8) {
        for place in 0..self.occupants.len() {
            let group = self.rng.random_range(0..groups);
            self.network.group(place, group);
        }
        self.counters.partitions += u64::from(groups > 1);
    }

    /// Drops all that one address sends to another, but not the reverse.
    pub fn cut_one_way(&mut self, from: Place, to: Place) {
        self.counters.one_way_cuts += 1;
        self.network.one_way_cuts.insert((from, to));
    }

    pub fn block_udp(&mut self, place: Place) {
        self.counters.udp_blocks += 1;
        self.network.udp_blocked.insert(place);
    }

    pub fn spoil_link(&mut self, from: Place, to: Place, link: Link) {
        self.counters.bad_links += 1;
        self.network.links.insert((from, to), link);
    }

    /// Ends all network faults.
    pub fn relieve(&mut self) {
        self.counters.reliefs += 1;
        self.network.calm(self.parameters.link.clone());
    }

    /// How the whole network treats packets from now on.
    pub fn weather(&mut self, link: Link, tcp_extra_ms: u64) {
        self.counters.weather += 1;
        self.network.base = link;
        self.network.tcp_extra_ms = tcp_extra_ms;
    }

    pub fn running_nodes(&self) -> Vec<NodeIndex> {
        (0..self.nodes.len())
            .filter(|n| self.nodes[*n].condition == Condition::Up && self.nodes[*n].cluster == 0)
            .collect()
    }

    pub fn down_nodes(&self) -> Vec<NodeIndex> {
        (0..self.nodes.len())
            .filter(|n| self.nodes[*n].condition.is_down() && self.nodes[*n].cluster == 0)
            .collect()
    }

    pub fn addresses_of(&self, nodes: &[NodeIndex]) -> Vec<String> {
        nodes
            .iter()
            .map(|n| names::address(self.nodes[*n].place))
            .collect()
    }
}
