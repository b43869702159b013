//! Injects random faults into whole nodes and links. `stop_faults` ends the injection, so that a test can check that
//! the nodes converge afterwards.

use super::Simulation;
use super::events::{Event, NodeEvent};
use core::time::Duration;
use machine::file_io::FileRequest;
use machine::{NodeId, Service};

/// The kinds of node fault.
#[derive(Clone, Copy, Debug)]
enum NodeFault {
    CutLink,
    CutPower,
    Kill,
    WallJump,
    Pause,
    Flap,
}

/// A flapping link is cut and repaired this many times. The time from one cut or repair to the next is at most `FLAP_MAX`.
const FLAPS: u8 = 5;
const FLAP_MAX: Duration = Duration::from_millis(700);

/// An aimed crash comes after at most this many changes to directories, and at most this long after the last one.
const CHANGES_BEFORE_CRASH_MAX: u64 = 64;
const AIMED_CRASH_DELAY_MAX: Duration = Duration::from_millis(2);

impl<S: Service> Simulation<S> {
    pub(super) fn schedule_node_fault(&mut self) {
        let every = self.setup.faults.blow_every;
        if !every.is_zero() && !self.faults_stopped {
            let after = self.random_duration(every);
            self.schedule_event(self.time + after, Event::NodeFault);
        }
    }

    pub(super) fn inject_node_fault(&mut self) {
        if self.faults_stopped {
            return;
        }
        let faults = &self.setup.faults;
        let kinds = [
            (faults.cut_links && self.setup.nodes > 1, NodeFault::CutLink),
            (faults.cut_power, NodeFault::CutPower),
            (faults.kill, NodeFault::Kill),
            (faults.wall_jumps, NodeFault::WallJump),
            (faults.pauses, NodeFault::Pause),
            (faults.flaps && self.setup.nodes > 1, NodeFault::Flap),
        ];
        let kinds: Vec<NodeFault> = kinds.iter().filter(|(on, _)| *on).map(|(_, kind)| *kind).collect();
        let heal_max = faults.heal_max;
        let nodes: Vec<_> =
            (0..self.setup.nodes).map(NodeId).filter(|node| !self.node(*node).is_spared).collect();
        let Some(&node) = self.rngs.faults.pick(&nodes) else { return self.schedule_node_fault() };
        let heals = self.random_duration(heal_max);
        let step = u64::from(self.setup.nodes.max(2)) - 1;
        match self.rngs.faults.pick(&kinds) {
            None => return,
            Some(NodeFault::CutLink) => {
                let step = self.rngs.faults.between(1, step) as u16;
                let other = NodeId((node.0 + step) % self.setup.nodes);
                let both = self.rngs.faults.below(2) == 0;
                self.cut_link(node, other, both);
                self.schedule_event(self.time + heals, Event::LinkHeals(node, other));
            }
            Some(NodeFault::CutPower) => {
                self.power_cut(node);
                self.plan_restart(node, heals);
                self.plan_aimed_crash(node);
            }
            Some(NodeFault::Kill) => {
                self.kill(node);
                self.plan_restart(node, heals);
                self.plan_aimed_crash(node);
            }
            Some(NodeFault::WallJump) => {
                let hours = 3_600_000_000;
                let by = self.rngs.faults.between(0, 2 * hours) as i64 - hours as i64;
                self.move_wall(node, by);
            }
            Some(NodeFault::Pause) => self.pause(node, heals),
            Some(NodeFault::Flap) => {
                let step = self.rngs.faults.between(1, step) as u16;
                self.flap(node, NodeId((node.0 + step) % self.setup.nodes), 2 * FLAPS);
            }
        }
        self.schedule_node_fault();
    }

    /// Alternately cuts and repairs a link until `left` changes have been made.
    pub(super) fn flap(&mut self, one: NodeId, other: NodeId, left: u8) {
        if self.faults_stopped {
            return;
        }
        if left.is_multiple_of(2) {
            self.cut_link(one, other, true);
        } else {
            self.heal_link(one, other);
        }
        if left > 1 {
            let after = self.random_duration(FLAP_MAX);
            self.schedule_event(self.time + after, Event::Flap(one, other, left - 1));
        }
    }

    /// Stops injecting faults, repairs all links, restarts the nodes that are down and repairs full, slow and hung disks.
    /// [`BrokenGuarantees`](crate::BrokenGuarantees) stay in effect.
    pub fn stop_faults(&mut self) {
        self.note(None, "calm", 0, 0);
        self.faults_stopped = true;
        for node in (0..self.setup.nodes).map(NodeId) {
            self.node_mut(node).disk_full = false;
            self.node_mut(node).disk_delay = (Duration::ZERO, Duration::ZERO);
            self.node_mut(node).is_disk_hung = false;
            for other in (node.0 + 1..self.setup.nodes).map(NodeId) {
                self.heal_link(node, other);
            }
            if !self.node(node).alive && self.node(node).generation > 0 {
                self.restart(node);
            }
        }
    }

    /// Follows half of the random kills and power cuts with another one, which comes just after the node has created, renamed or removed a
    /// file. Recoveries and compactions do that, and are too brief for a random time to hit them.
    fn plan_aimed_crash(&mut self, node: NodeId) {
        let rng = &mut self.rngs.faults;
        if self.setup.checks.varies_order && rng.below(2) == 0 {
            let changes = 1 + (rng.below(CHANGES_BEFORE_CRASH_MAX) >> rng.below(7));
            self.node_mut(node).changes_before_crash = changes;
        }
    }

    pub(super) fn count_towards_crash(&mut self, node: NodeId, request: &FileRequest) {
        let is_change = match request {
            FileRequest::Open(_, _, flags) => flags.changes_file(),
            FileRequest::Change(..) => true,
            FileRequest::Access(..) | FileRequest::Close(_) | FileRequest::Query(..) => false,
        };
        let left = &mut self.node_mut(node).changes_before_crash;
        if is_change && *left > 0 {
            *left -= 1;
            if *left == 0 {
                let at = self.time + self.random_duration(AIMED_CRASH_DELAY_MAX);
                self.schedule_on(node, at, NodeEvent::AimedCrash);
            }
        }
    }

    pub(super) fn inject_aimed_crash(&mut self, node: NodeId) {
        if self.faults_stopped {
            return;
        }
        if self.setup.faults.cut_power {
            self.power_cut(node)
        } else {
            self.kill(node)
        }
        let downtime = self.random_duration(self.setup.faults.heal_max);
        self.plan_restart(node, downtime);
    }
}
