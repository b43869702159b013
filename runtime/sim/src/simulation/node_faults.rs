//! Injects random faults into single operations, and into whole nodes and links. `stop_faults` ends the injection, so that a test can
//! check that the nodes converge afterwards.
//!
//! If the order varies, the [ledger](crate::faults::Ledger) decides each fault that a report lists, and supplies the random numbers for its
//! details. Leaving out one fault then changes no other.

use super::Simulation;
use super::events::{AimedCrash, Event, NodeEvent};
use crate::Faults;
use crate::faults::{FaultId, Kind};
use crate::trace::NoteKind;
use core::time::Duration;
use machine::file_io::{FileAccess, FileRequest};
use machine::{NodeId, Service};

/// The kinds of node fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeFault {
    CutLink,
    CutPower,
    Kill,
    WallJump,
    Pause,
    Flap,
    /// Separates a node, and perhaps some others, from the rest. The test can still reach all of them.
    Split,
    /// Cuts the power of all nodes together.
    Blackout,
    AimCrash,
    HangDisk,
    Corrupt,
}

/// A flapping link is cut and repaired this many times. The time from one cut or repair to the next is at most `FLAP_MAX`.
const FLAPS: u8 = 5;
const FLAP_MAX: Duration = Duration::from_millis(700);

/// An aimed crash comes after at most this many requests, and at most this long after the last one.
const REQUESTS_BEFORE_CRASH_MAX: u64 = 64;
const AIMED_CRASH_DELAY_MAX: Duration = Duration::from_millis(2);
/// A delay of at most this length is a part of the timing, and is not listed as a fault.
const HARMLESS_DELAY_MAX: Duration = Duration::from_millis(10);

impl NodeFault {
    fn enabled(faults: &Faults, nodes: u16, varies_order: bool) -> Vec<Self> {
        let kinds = [
            (faults.cut_links && nodes > 1, Self::CutLink),
            (faults.cut_power, Self::CutPower),
            (faults.kill, Self::Kill),
            (faults.wall_jumps, Self::WallJump),
            (faults.pauses, Self::Pause),
            (faults.flaps && nodes > 1, Self::Flap),
            (varies_order && faults.cut_links && nodes > 2, Self::Split),
            (varies_order && faults.cut_power && nodes > 2, Self::Blackout),
            (varies_order && (faults.cut_power || faults.kill), Self::AimCrash),
            (varies_order && faults.disk_hangs, Self::HangDisk),
            (varies_order && faults.corrupts, Self::Corrupt),
        ];
        kinds.into_iter().filter_map(|(is_on, kind)| is_on.then_some(kind)).collect()
    }
}

impl<S: Service> Simulation<S> {
    /// Decides randomly whether to inject a harmless fault with this probability, and counts the fault if so.
    pub(super) fn inject_fault(&mut self, per_mille: u64, name: &'static str) -> bool {
        !self.faults_stopped && self.inject(per_mille, name)
    }

    /// Like `inject_fault`, but ignores `stop_faults`. This is used for `BrokenGuarantees`, which stay in effect after
    /// `stop_faults`.
    pub(super) fn inject(&mut self, per_mille: u64, name: &'static str) -> bool {
        if per_mille == 0 || !self.rngs.faults.chance_per_mille(per_mille) {
            return false;
        }
        self.counts.count(name);
        true
    }

    /// Like `inject_fault`, for a fault that a report lists.
    pub(super) fn inject_on(&mut self, node: Option<NodeId>, kind: Kind, per_mille: u64) -> bool {
        let is_injected = self.decide(kind, per_mille);
        if is_injected {
            self.explain(node, NoteKind::Fault, || kind.description().into());
        }
        is_injected
    }

    /// Returns the duration of a fault with this probability, or zero.
    pub(super) fn inject_delay(
        &mut self,
        node: Option<NodeId>,
        kind: Kind,
        per_mille: u64,
        most: Duration,
    ) -> Duration {
        let is_listed = most > HARMLESS_DELAY_MAX || kind == Kind::DiskFull;
        if !(if is_listed { self.decide(kind, per_mille) } else { self.inject_fault(per_mille, kind.name()) })
        {
            return Duration::ZERO;
        }
        let delay = self.random_duration(most);
        if is_listed {
            self.explain(node, NoteKind::Fault, || format!("{} for {delay:.1?}", kind.description()));
        }
        delay
    }

    fn decide(&mut self, kind: Kind, per_mille: u64) -> bool {
        if !self.setup.checks.varies_order || per_mille == 0 || self.faults_stopped {
            return self.inject_fault(per_mille, kind.name());
        }
        let Some(details) = self.ledger.borrow_mut().decide(kind, per_mille) else { return false };
        self.rngs.faults = details;
        self.counts.count(kind.name());
        true
    }

    pub(super) fn random_duration(&mut self, most: Duration) -> Duration {
        Duration::from_nanos(self.rngs.faults.between(1, machine::time::nanos(most).max(1)))
    }

    /// Schedules the fault that follows one of this duration.
    pub(super) fn schedule_node_fault(&mut self, duration: Duration) {
        let every = self.setup.faults.blow_every;
        if every.is_zero() || self.faults_stopped {
            return;
        }
        let after = if self.setup.checks.varies_order {
            // The pause takes an opportunity of its own, because the details of a fault use a varying amount of random numbers.
            self.pace.draw_pause(duration, &mut self.ledger.borrow_mut().next(Kind::Node).1)
        } else {
            self.random_duration(every)
        };
        self.schedule_event(self.time + after, Event::NodeFault);
    }

    pub(super) fn inject_node_fault(&mut self) {
        if self.faults_stopped {
            return;
        }
        let varies_order = self.setup.checks.varies_order;
        let (fault, details) = self.ledger.borrow_mut().next(Kind::Node);
        if varies_order {
            self.rngs.faults = details;
        }
        let victims = self.victims();
        let Some(&node) = self.rngs.faults.pick(&victims) else {
            return self.schedule_node_fault(Duration::ZERO);
        };
        let duration = if varies_order {
            self.pace.draw_duration(&mut self.rngs.faults)
        } else {
            self.random_duration(self.setup.faults.heal_max)
        };
        let kinds = NodeFault::enabled(&self.setup.faults, self.setup.nodes, varies_order);
        let Some(&kind) = self.rngs.faults.pick(&kinds) else { return };
        if varies_order && matches!(kind, NodeFault::CutPower | NodeFault::Kill | NodeFault::AimCrash) {
            self.aim_crash(node, fault, kind == NodeFault::AimCrash, duration);
        }
        if kind != NodeFault::AimCrash && self.ledger.borrow().allows(fault) {
            self.ledger.borrow_mut().injected.extend(varies_order.then_some(fault));
            self.apply_node_fault(kind, node, duration);
        }
        self.schedule_node_fault(duration);
    }

    fn victims(&self) -> Vec<NodeId> {
        (0..self.setup.nodes).map(NodeId).filter(|node| !self.node(*node).is_spared).collect()
    }

    fn apply_node_fault(&mut self, kind: NodeFault, node: NodeId, duration: Duration) {
        let end = self.time + duration;
        match kind {
            NodeFault::CutLink => {
                let other = self.pick_other(node);
                let both = self.rngs.faults.below(2) == 0;
                self.block_link(node, other, both);
                self.schedule_event(end, Event::LinkHeals(node, other));
            }
            NodeFault::CutPower | NodeFault::Kill => self.crash(node, kind == NodeFault::CutPower, duration),
            NodeFault::WallJump => {
                let hours = 3_600_000_000;
                let by = self.rngs.faults.between(0, 2 * hours) as i64 - hours as i64;
                self.move_wall(node, by);
            }
            NodeFault::Pause => self.pause(node, duration),
            NodeFault::Flap => {
                let other = self.pick_other(node);
                self.flap(node, other, 2 * FLAPS);
            }
            NodeFault::Split => {
                let (inside, outside): (Vec<_>, Vec<_>) = self
                    .victims()
                    .into_iter()
                    .partition(|other| *other == node || self.rngs.faults.below(5) == 0);
                for (&one, &other) in
                    inside.iter().flat_map(|one| outside.iter().map(move |other| (one, other)))
                {
                    self.block_link(one, other, true);
                    self.schedule_event(end, Event::LinkHeals(one, other));
                }
            }
            NodeFault::Blackout => {
                for node in self.victims() {
                    let downtime = self.random_duration(duration);
                    self.crash(node, true, downtime);
                }
            }
            NodeFault::AimCrash => {}
            NodeFault::HangDisk => {
                self.explain(Some(node), NoteKind::Fault, || format!("the disk hangs for {duration:.1?}"));
                self.node_mut(node).hung_until = end;
                self.disturbed_until = self.disturbed_until.max(end);
            }
            NodeFault::Corrupt => {
                self.crash(node, true, duration);
                let time = self.now_on(node).wall;
                if let Some((path, offset)) =
                    self.nodes[usize::from(node.0)].files.corrupt(time, &mut self.rngs.faults)
                {
                    self.explain(Some(node), NoteKind::Fault, || {
                        format!("a bit of {path:?} flips at offset {offset}")
                    });
                }
            }
        }
    }

    fn pick_other(&mut self, node: NodeId) -> NodeId {
        let step = self.rngs.faults.between(1, u64::from(self.setup.nodes) - 1) as u16;
        NodeId((node.0 + step) % self.setup.nodes)
    }

    fn crash(&mut self, node: NodeId, is_power_cut: bool, downtime: Duration) {
        self.down(node, is_power_cut);
        self.plan_restart(node, downtime);
    }

    /// Ends a process that has exited with an error. If random faults crash nodes, it is restarted as a supervisor would restart it.
    #[doc(hidden)]
    pub fn end_failed_process(&mut self, node: NodeId) {
        if !self.restarts_nodes || self.faults_stopped {
            return self.kill(node);
        }
        let downtime = self.pace.draw_duration(&mut self.rngs.faults);
        self.crash(node, false, downtime);
    }

    /// Alternately cuts and repairs a link until `left` changes have been made.
    pub(super) fn flap(&mut self, one: NodeId, other: NodeId, left: u8) {
        if self.faults_stopped {
            return;
        }
        if left.is_multiple_of(2) {
            self.block_link(one, other, true);
        } else {
            self.end_random_cut(one, other);
        }
        if left > 1 {
            let mut after = self.random_duration(FLAP_MAX);
            if self.setup.checks.varies_order {
                after = after.min(self.pace.draw_duration(&mut self.rngs.faults) / u32::from(FLAPS));
            }
            self.schedule_event(self.time + after, Event::Flap(one, other, left - 1));
        }
    }

    /// Stops injecting faults, repairs all links, restarts the nodes that are down and repairs full, slow and hung disks.
    /// [`BrokenGuarantees`](crate::BrokenGuarantees) stay in effect.
    pub fn stop_faults(&mut self) {
        self.note(None, "calm", 0, 0);
        self.faults_stopped = true;
        self.ledger.borrow_mut().point_rate = 0;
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

    /// Plans an aimed crash. One that is not `alone` follows half of the other crashes, in order to interrupt their recovery.
    fn aim_crash(&mut self, node: NodeId, fault: FaultId, is_alone: bool, downtime: Duration) {
        let (fault, rng) = (fault.with_kind(Kind::AimedCrash), &mut self.rngs.faults);
        let requests_left = 1 + (rng.below(REQUESTS_BEFORE_CRASH_MAX) >> rng.below(7));
        let crash =
            AimedCrash { fault, requests_left, counts_writes: rng.below(2) == 0, downtime: downtime / 2 };
        if (is_alone || rng.below(2) == 0) && self.ledger.borrow().allows(fault) {
            self.node_mut(node).aimed_crash = Some(crash);
        }
    }

    pub(super) fn count_towards_crash(&mut self, node: NodeId, request: &FileRequest) {
        let Some(crash) = &mut self.node_mut(node).aimed_crash else { return };
        let counts = match request {
            FileRequest::Open(_, _, flags) => flags.changes_file(),
            FileRequest::Change(..) => true,
            FileRequest::Access(_, access) => {
                crash.counts_writes && !matches!(access, FileAccess::Read { .. } | FileAccess::Status)
            }
            FileRequest::Close(_) | FileRequest::Query(..) => false,
        };
        crash.requests_left -= u64::from(counts);
        if let Some(crash) = self.node_mut(node).aimed_crash.take_if(|crash| crash.requests_left == 0) {
            let at = self.time + self.random_duration(AIMED_CRASH_DELAY_MAX);
            self.schedule_on(node, at, NodeEvent::AimedCrash(crash));
        }
    }

    pub(super) fn inject_aimed_crash(&mut self, node: NodeId, crash: AimedCrash) {
        if !self.faults_stopped {
            self.ledger.borrow_mut().injected.push(crash.fault);
            self.crash(node, self.setup.faults.cut_power, crash.downtime);
        }
    }
}
