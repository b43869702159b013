//! Decides when a node spreads over more cores, and when it gathers again. The planner does no I/O: its decisions are a function of the
//! loads and the times that it is given.
//!
//! Whether further cores help depends on the commands, the keys, the clients and the machine, and no model predicts that reliably. Each
//! step is therefore a *trial*: the planner measures the throughput before and after the step, and the larger arrangement is kept only if
//! it is clearly faster. The load merely selects which step is worth trying. The results are remembered for each kind of workload, so that
//! a load which alternates between a few kinds does not cause a trial each time.

use super::candidates::{MANY_CORES, UNDECLARED_MAX, promising_steps};
use super::failures::{Failures, LONG_PAUSE, SHORT_PAUSE, remember};
use super::load::{Load, Workload};
use super::{Arrangement, Reason};
use core::time::Duration;
use machine::Instant;

/// The length of one measurement. A decision uses two consecutive windows.
pub(crate) const WINDOW: Duration = Duration::from_millis(50);
/// A trial keeps the larger arrangement only if it raises the throughput by this share. A step that wakes cores can double the CPU time,
/// which a smaller gain does not justify. A step that only moves stores to active cores needs half of the gain.
const GAIN_MIN: f64 = 0.2;
/// This gain suffices if many cores are active and one of them is still saturated. The clients then want more than the node can serve.
const SATURATED_GAIN_MIN: f64 = 0.05;
/// A step to more cores is undone after one window if that has less than this share of the earlier throughput.
const CLEAR_LOSS: f64 = 0.8;
/// Beside a command that executes for this many seconds, the messages between cores cost almost nothing.
const EXPENSIVE_SECONDS: f64 = 100e-6;
/// Once a step has brought less than half of the required gain for this long, the smaller arrangement is tried again.
const PATIENCE: Duration = Duration::from_secs(2);
/// After `PATIENCE`, the node gathers without a trial if all its cores together are less busy than this.
const LIGHT_LOAD: f64 = 0.4;
/// A step that has just proved itself is tried again after this time, in case the load has changed during its trial.
const FIRST_RECHECK: Duration = Duration::from_secs(5);

/// A step to more cores that has proved itself.
#[derive(Debug)]
struct Step {
    smaller: Arrangement,
    /// The gain in throughput that justifies the step.
    gain_min: f64,
    proofs: Vec<Proof>,
    recheck_at: Instant,
    /// The time since which the step has brought no gain.
    without_gain_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Proof {
    /// The workload, as measured in the larger arrangement.
    workload: Workload,
    /// The commands per second that the smaller arrangement has reached while it was saturated.
    capacity: f64,
}

/// The arrangement before the step that is on trial, and its load.
#[derive(Debug)]
struct Trial {
    from: Arrangement,
    before: Load,
}

#[derive(Debug)]
enum Window {
    /// The windows that end before this time are discarded, and so is the next one, because it includes a change.
    Unsettled(Instant),
    First,
    After(Load),
}

#[derive(Debug)]
pub(crate) struct Planner {
    wanted: (Arrangement, Reason),
    /// The steps that lead from the gathered node to the current arrangement.
    steps: Vec<Step>,
    trial: Option<Trial>,
    failures: Failures,
    window: Window,
    /// Whether the last decision was a change, which the node may have refused.
    has_requested: bool,
}

impl Planner {
    pub(crate) fn new(cores: u16) -> Self {
        Self {
            wanted: (Arrangement::gathered(cores), Reason::Start),
            steps: Vec::new(),
            trial: None,
            failures: Failures::default(),
            window: Window::First,
            has_requested: false,
        }
    }

    /// Takes the load of the window that has ended at `now`, and returns the change to make, if any. The node may refuse a change, in
    /// which case the next call has the same `current`.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        current: Arrangement,
        load: Load,
    ) -> Option<(Arrangement, Reason)> {
        if core::mem::take(&mut self.has_requested) && current != self.wanted.0 {
            // The measurement before a refused trial is outdated by the time the node accepts changes again.
            self.wanted.0 = self.trial.take().map_or(self.wanted.0, |trial| trial.from);
            self.window = Window::Unsettled(now + SHORT_PAUSE);
        }
        let previous = match core::mem::replace(&mut self.window, Window::After(load.clone())) {
            Window::Unsettled(until) => {
                self.window = if now < until { Window::Unsettled(until) } else { Window::First };
                return None;
            }
            Window::First if self.is_clear_loss(current, &load) => load.clone(),
            Window::First => return None,
            Window::After(previous) => previous,
        };
        let is_saturated = previous.is_saturated() && load.is_saturated();
        let load = previous.average(&load);
        self.wanted = match self.trial.take() {
            Some(trial) => self.judge(now, current, &load, &trial)?,
            None if current != self.wanted.0 => self.wanted,
            None => self
                .step_down(now, current, &load)
                .or_else(|| is_saturated.then(|| self.step_up(now, current, &load))?)?,
        };
        (self.window, self.has_requested) = (Window::Unsettled(now), true);
        Some(self.wanted)
    }

    fn is_clear_loss(&self, current: Arrangement, load: &Load) -> bool {
        let has_grown = self.steps.last().is_none_or(|step| step.smaller != current);
        let is_slower = |trial: &Trial| load.total().commands < trial.before.total().commands * CLEAR_LOSS;
        has_grown && self.trial.as_ref().is_some_and(is_slower)
    }

    /// Ends a trial, and returns the change that undoes it, if any.
    fn judge(
        &mut self,
        now: Instant,
        current: Arrangement,
        load: &Load,
        trial: &Trial,
    ) -> Option<(Arrangement, Reason)> {
        let undone = self.steps.pop_if(|step| step.smaller == current);
        let has_shrunk = undone.is_some();
        let (before, after) = ((trial.from, &trial.before), (current, load));
        let ((smaller, smaller_load), (larger, larger_load)) =
            if has_shrunk { (after, before) } else { (before, after) };
        self.steps.iter_mut().for_each(|step| step.without_gain_since = None);
        let capacity = smaller_load.total().commands;
        let gain_min = required_gain(smaller_load, larger_load);
        let gain = larger_load.total().commands / capacity.max(1.0) - 1.0;
        if smaller_load.is_saturated() && gain >= gain_min {
            let workload = larger_load.workload();
            let mut proofs = undone.map(|step| step.proofs).unwrap_or_default();
            proofs.retain(|proof| !proof.workload.resembles(workload));
            remember(&mut proofs, Proof { workload, capacity });
            let recheck_at = now + if has_shrunk { LONG_PAUSE } else { FIRST_RECHECK };
            self.steps.push(Step { smaller, gain_min, proofs, recheck_at, without_gain_since: None });
            // A narrow success can be noise, so it does not outweigh earlier failures.
            if gain >= 2.0 * gain_min {
                self.failures.forget(smaller, smaller_load);
            }
            return has_shrunk.then_some((larger, Reason::FewerWereSlower));
        }
        // A load that has ended during the trial proves nothing.
        if smaller_load.is_saturated() && larger_load.total().busy * 2.0 >= smaller_load.total().busy {
            self.failures.record(now, smaller, smaller_load, larger, gain);
        }
        if let Some(step) = self.steps.last_mut().filter(|_| has_shrunk) {
            // The load has changed, so the previous step may be needless too.
            step.recheck_at = now;
        }
        (!has_shrunk).then_some((smaller, Reason::NoGain))
    }

    fn step_down(
        &mut self,
        now: Instant,
        current: Arrangement,
        load: &Load,
    ) -> Option<(Arrangement, Reason)> {
        let total = load.total();
        // The factor keeps a share near the limit from causing a change in each direction.
        if current.data_cores > 1 && total.undeclared > total.commands * 2.0 * UNDECLARED_MAX {
            self.steps.clear();
            return Some((Arrangement::gathered(current.cores), Reason::NewWorkload));
        }
        let step = self.steps.last_mut()?;
        let is_light = total.busy < LIGHT_LOAD;
        let proof = step.proofs.iter().find(|proof| proof.workload.resembles(load.workload()));
        let has_gain = !is_light
            && proof.is_some_and(|proof| total.commands >= proof.capacity * (1.0 + step.gain_min / 2.0));
        step.without_gain_since = (!has_gain).then(|| step.without_gain_since.unwrap_or(now));
        let reason = match step.without_gain_since {
            Some(since) if now.since(since) >= PATIENCE => Reason::LowLoad,
            _ if is_light => return None,
            _ if proof.is_none() => Reason::NewWorkload,
            _ if now >= step.recheck_at => Reason::Recheck,
            _ => return None,
        };
        if is_light {
            self.steps.clear();
            return Some((Arrangement::gathered(current.cores), reason));
        }
        self.trial = Some(Trial { from: current, before: load.clone() });
        Some((step.smaller, reason))
    }

    fn step_up(&mut self, now: Instant, current: Arrangement, load: &Load) -> Option<(Arrangement, Reason)> {
        let mut steps = promising_steps(current, load);
        // Only `step_down` returns to an earlier arrangement.
        steps.retain(|(to, _)| self.steps.iter().all(|step| step.smaller != *to));
        let step = self.failures.next_trial(now, current, load, &steps)?;
        self.trial = Some(Trial { from: current, before: load.clone() });
        Some(step)
    }
}

/// Returns the share by which a step must raise the throughput.
///
/// If expensive commands keep the further cores busy, the step only must not be slower. It wastes no CPU time on messages, and a window
/// has too few such commands to measure a small gain.
fn required_gain(smaller: &Load, larger: &Load) -> f64 {
    let before = smaller.total();
    let is_expensive = before.executing >= before.commands * EXPENSIVE_SECONDS;
    if is_expensive && larger.total().executing >= before.executing * (1.0 + GAIN_MIN) {
        0.0
    } else if larger.cores.len() >= MANY_CORES.into() && larger.is_saturated() {
        SATURATED_GAIN_MIN
    } else if larger.cores.len() > smaller.cores.len() {
        GAIN_MIN
    } else {
        GAIN_MIN / 2.0
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
