//! Decides when a node spreads over more cores, and when it gathers again. The planner does no I/O: its decisions are a function of the
//! loads and the times that it is given.
//!
//! Whether further cores help depends on the commands, the keys, the clients and the machine, and no model predicts that reliably. Each
//! step is therefore a *trial*: the planner measures the throughput before and after the step, and the larger arrangement is kept only if
//! it is clearly faster. The load merely selects which step is worth trying.

use super::load::{CoreLoad, Load};
use super::{Arrangement, Reason};
use core::time::Duration;
use machine::Instant;

/// The length of one measurement. A decision uses two consecutive windows.
pub(crate) const WINDOW: Duration = Duration::from_millis(50);
/// A trial keeps the larger arrangement only if it raises the throughput by this share. A step that wakes cores can double the CPU time,
/// which a smaller gain does not justify. A step that only moves stores to active cores needs half of the gain.
const GAIN_MIN: f64 = 0.2;
/// Once a step has brought less than half of the required gain for this long, the smaller arrangement is tried again.
const PATIENCE: Duration = Duration::from_secs(2);
/// After `PATIENCE`, the node gathers without a trial if all its cores together are less busy than this.
const LIGHT_LOAD: f64 = 0.4;
/// The pauses after the first failed trial of a workload, and after each further one. The first is short, because noise or the wrong
/// kind of step may have caused the failure. The second limits the changes under a steady load to a few per minute.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LATER_PAUSE: Duration = Duration::from_secs(60);
/// Data is spread only if at most this share of the commands would need several cores. Such a command costs about ten local ones.
const CROSSING_MAX: f64 = 0.1;
/// Data is spread first if the cores that hold it spend at least this share of their time executing.
const EXECUTING_MIN: f64 = 0.5;
/// Connections are spread only if the saturated cores spend at least this share of their time on the network.
const NETWORK_MIN: f64 = 0.25;
/// A step needs this much idle CPU time for each core that it wakes.
const IDLE_CPU_MIN: f64 = 0.5;

/// The properties by which the planner recognizes a workload. They are comparable only within one arrangement.
#[derive(Clone, Copy, Debug)]
struct Workload {
    seconds_per_command: f64,
    crossing_share: f64,
}

impl Workload {
    /// Batching alone changes the time per command by up to this factor.
    const COST_FACTOR_MAX: f64 = 2.0;
    const CROSSING_CHANGE_MAX: f64 = 0.3;

    fn of(load: &Load) -> Self {
        let total = load.total();
        let commands = total.commands.max(1.0);
        Self { seconds_per_command: total.busy / commands, crossing_share: total.crossing / commands }
    }

    fn resembles(self, other: Self) -> bool {
        let (one, another) = (self.seconds_per_command, other.seconds_per_command);
        one.max(another) <= one.min(another) * Self::COST_FACTOR_MAX
            && (self.crossing_share - other.crossing_share).abs() <= Self::CROSSING_CHANGE_MAX
    }
}

/// A step to more cores that has proved itself.
#[derive(Clone, Copy, Debug)]
struct Step {
    smaller: Arrangement,
    /// The commands per second that `smaller` has reached while it was saturated.
    capacity: f64,
    /// The gain in throughput that justifies the step.
    gain_min: f64,
    /// The workload, as measured after the step. It is `None` if the workload has changed since then.
    workload: Option<Workload>,
}

/// The arrangement before the step that is on trial, and its load.
#[derive(Debug)]
struct Trial {
    from: Arrangement,
    before: Load,
}

/// The last step to more cores that did not pay.
#[derive(Clone, Copy, Debug)]
struct Failure {
    from: Arrangement,
    to: Arrangement,
    workload: Workload,
    retry_at: Instant,
}

#[derive(Debug, Default)]
enum Window {
    /// The next window includes a change and the moves of connections, so it is discarded.
    Unsettled,
    #[default]
    First,
    After(Load),
}

#[derive(Debug)]
pub(crate) struct Planner {
    wanted: (Arrangement, Reason),
    /// The steps that lead from the gathered node to the current arrangement.
    steps: Vec<Step>,
    trial: Option<Trial>,
    failure: Option<Failure>,
    window: Window,
    /// The time since which the last step has brought no gain.
    useless_since: Option<Instant>,
}

impl Planner {
    pub(crate) fn new(cores: u16) -> Self {
        Self {
            wanted: (Arrangement::gathered(cores), Reason::Start),
            steps: Vec::new(),
            trial: None,
            failure: None,
            window: Window::default(),
            useless_since: None,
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
        if current != self.wanted.0 {
            // The measurement before a refused trial is outdated by the time the node accepts changes again.
            self.wanted.0 = self.trial.take().map_or(self.wanted.0, |trial| trial.from);
            self.window = Window::Unsettled;
            return (current != self.wanted.0).then_some(self.wanted);
        }
        let (load, is_saturated) = match core::mem::replace(&mut self.window, Window::After(load.clone())) {
            Window::Unsettled => {
                self.window = Window::First;
                return None;
            }
            Window::First => return None,
            Window::After(previous) => {
                (previous.average(&load), previous.is_saturated() && load.is_saturated())
            }
        };
        self.wanted = match self.trial.take() {
            Some(trial) => self.judge(now, current, &load, trial),
            None => self
                .step_down(now, current, &load)
                .or_else(|| is_saturated.then(|| self.step_up(now, current, &load))?),
        }?;
        (self.window, self.useless_since) = (Window::Unsettled, None);
        Some(self.wanted)
    }

    /// Ends a trial, and returns the change that undoes it, if any.
    fn judge(
        &mut self,
        now: Instant,
        current: Arrangement,
        load: &Load,
        trial: Trial,
    ) -> Option<(Arrangement, Reason)> {
        let was_down = self.steps.pop_if(|step| step.smaller == current).is_some();
        let (before, after) = ((trial.from, &trial.before), (current, load));
        let ((smaller, slow), (larger, fast)) = if was_down { (after, before) } else { (before, after) };
        let capacity = slow.total().commands;
        let gain_min = if larger.active_cores > smaller.active_cores { GAIN_MIN } else { GAIN_MIN / 2.0 };
        if slow.is_saturated() && fast.total().commands >= capacity * (1.0 + gain_min) {
            self.steps.push(Step { smaller, capacity, gain_min, workload: Some(Workload::of(fast)) });
            return was_down.then_some((larger, Reason::FewerWereSlower));
        }
        // A load that has ended during the trial proves nothing.
        if slow.is_saturated() && fast.total().busy * 2.0 >= slow.total().busy {
            let workload = Workload::of(slow);
            let pause = if self.failure_of(smaller, workload).is_some() { LATER_PAUSE } else { FIRST_PAUSE };
            self.failure = Some(Failure { from: smaller, to: larger, workload, retry_at: now + pause });
        }
        (!was_down).then_some((smaller, Reason::NoGain))
    }

    fn failure_of(&self, from: Arrangement, workload: Workload) -> Option<Failure> {
        self.failure.filter(|failure| failure.from == from && failure.workload.resembles(workload))
    }

    fn step_down(
        &mut self,
        now: Instant,
        current: Arrangement,
        load: &Load,
    ) -> Option<(Arrangement, Reason)> {
        let step = *self.steps.last()?;
        let total = load.total();
        let is_light = total.busy < LIGHT_LOAD;
        let is_useless = is_light || total.commands < step.capacity * (1.0 + step.gain_min / 2.0);
        self.useless_since = is_useless.then(|| self.useless_since.unwrap_or(now));
        let reason = match self.useless_since {
            _ if !is_light && !step.workload.is_some_and(|known| known.resembles(Workload::of(load))) => {
                self.steps.iter_mut().for_each(|step| step.workload = None);
                Reason::NewWorkload
            }
            Some(since) if now.since(since) >= PATIENCE => Reason::LowLoad,
            Some(_) | None => return None,
        };
        if is_light {
            self.steps.clear();
            return Some((Arrangement::gathered(current.cores), reason));
        }
        self.trial = Some(Trial { from: current, before: load.clone() });
        Some((step.smaller, reason))
    }

    fn step_up(&mut self, now: Instant, current: Arrangement, load: &Load) -> Option<(Arrangement, Reason)> {
        let failure = self.failure_of(current, Workload::of(load));
        if failure.is_some_and(|failure| now < failure.retry_at) {
            return None;
        }
        let next = promising_steps(current, load)
            .min_by_key(|(to, _)| failure.is_some_and(|failure| failure.to == *to))?;
        self.trial = Some(Trial { from: current, before: load.clone() });
        Some(next)
    }
}

/// Returns the steps that could relieve the saturated cores, with the most promising first.
fn promising_steps(current: Arrangement, load: &Load) -> impl Iterator<Item = (Arrangement, Reason)> {
    let doubled = |count: u16| count.saturating_mul(2).min(current.cores);
    let (holders, others) = load.cores.split_at(current.data_cores.into());
    let CoreLoad { busy, executing, .. } = Load::sum(holders);
    let total = load.total();

    let data_cores = doubled(current.data_cores);
    let data = Arrangement { data_cores, active_cores: current.active_cores.max(data_cores), ..current };
    let can_spread_data = Load::has_saturated(holders) && total.crossing <= total.commands * CROSSING_MAX;
    let connections = Arrangement { active_cores: doubled(current.active_cores), ..current };
    let can_spread_connections = Load::has_saturated(others) || busy - executing >= busy * NETWORK_MIN;

    let mut steps = [
        can_spread_data.then_some((data, Reason::BusyExecuting)),
        can_spread_connections.then_some((connections, Reason::BusyNetwork)),
    ];
    if executing < busy * EXECUTING_MIN {
        steps.reverse();
    }
    let has_cpus = move |to: Arrangement| {
        let woken = f64::from(to.active_cores - current.active_cores);
        load.idle_cpus.is_none_or(|idle| idle >= woken * IDLE_CPU_MIN)
    };
    steps.into_iter().flatten().filter(move |(to, _)| *to != current && has_cpus(*to) && total.commands > 0.0)
}

#[cfg(test)]
mod tests;
