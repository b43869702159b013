//! What the seeds of [`Runs::vary_order`](crate::Runs::vary_order) vary beyond those of other simulations. Without that setting, nothing
//! here draws another random number, so the seeds of released entry points keep their runs.
//!
//! The usual durations lie in narrow ranges, in which one message never overtakes a chain of three. Real ones have long tails. Each seed
//! therefore picks a few kinds of events that it sometimes delays. It leaves the other kinds fast, so that they can overtake.

use super::Simulation;
use super::events::NodeEvent;
use core::time::Duration;
use machine::file_io::FileRequest;
use machine::{NodeId, Service};

/// The probabilities from which a seed picks one for each kind of delay, in parts per thousand.
const RATES: [u64; 4] = [0, 0, 30, 300];
/// The delays exceed the usual durations several times, but stay well below any sensible timeout.
const DELAY_MAX: Duration = Duration::from_millis(2);
const DISK_DELAY_MAX: Duration = Duration::from_millis(10);
/// A cut near the start or the end of a packet is at most this many bytes away from it. Headers and delimiters are there.
const EDGE_BYTES: u64 = 12;
/// An aimed crash comes after at most this many changes to directories.
const CHANGES_BEFORE_CRASH_MAX: u64 = 64;

impl<S: Service> Simulation<S> {
    /// Picks the rates of the harmless faults that the test has not set.
    pub(super) fn vary_timing(&mut self) {
        let mut rng = self.rngs.seed.stream("timing");
        let mut pick_rate = || *rng.pick(&RATES).expect("there are rates");
        let faults = &mut self.setup.faults;
        for (rate, delay_max, short_delay) in [
            (&mut faults.stall, &mut faults.stall_max, DELAY_MAX),
            (&mut faults.slow_turn, &mut faults.slow_turn_max, DELAY_MAX),
            (&mut faults.slow_lane, &mut faults.slow_lane_max, DELAY_MAX),
            (&mut faults.slow_disk, &mut faults.slow_disk_max, DISK_DELAY_MAX),
        ] {
            if *rate == 0 {
                (*rate, *delay_max) = (pick_rate(), short_delay);
            }
        }
        if faults.cut == 0 {
            faults.cut = pick_rate();
        }
    }

    /// Chooses how many of the `available` bytes a cut packet carries.
    pub(super) fn draw_cut(&mut self, available: usize) -> usize {
        let (rng, available) = (&mut self.rngs.network, available as u64);
        let edge = rng.between(1, available.min(EDGE_BYTES));
        let size = match self.checks.varies_order.then(|| rng.below(3)) {
            None | Some(0) => edge,
            Some(1) => (available - edge).max(1),
            Some(_) => rng.between(1, available),
        };
        size as usize
    }

    /// Chooses the nanoseconds that a blocking closure takes. If the order varies, short durations are as common as long ones, so that a
    /// closure can also end before a message or a write does.
    pub(super) fn draw_work_nanos(&mut self, shortest: u64, longest: u64) -> u64 {
        let extra = self.rngs.work.between(shortest, longest) - shortest;
        shortest + if self.checks.varies_order { extra >> self.rngs.work.below(12) } else { extra }
    }

    /// Follows half of the random kills and power cuts with another one, which comes just after the node has created, renamed or removed a
    /// file. Recoveries and compactions do that, and are too brief for a random time to hit them.
    pub(super) fn plan_aimed_crash(&mut self, node: NodeId) {
        let rng = &mut self.rngs.faults;
        if self.checks.varies_order && rng.below(2) == 0 {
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
                let at = self.time + self.random_duration(DELAY_MAX);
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
