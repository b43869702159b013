//! The measurements from which the [planner](super::planner) decides.

use core::time::Duration;
use machine::Instant;

/// The work that a core has done since start-up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Work {
    /// The commands that were read from clients, and the changes that were applied from a leader's log.
    pub(crate) commands: u64,
    /// The commands that would need several cores if each core held one store.
    pub(crate) crossing: u64,
    /// The scripts that would need all cores, because they have used an undeclared key outside the slot of their first key.
    pub(crate) undeclared: u64,
    /// The time spent in the service on requests, as opposed to the time in the kernel and the runtime.
    pub(crate) executing: Duration,
}

/// One core's load during a window, in units per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct CoreLoad {
    /// The share of the time in which the core was running.
    pub(crate) busy: f64,
    /// The part of `busy` that is [`Work::executing`].
    pub(crate) executing: f64,
    pub(crate) commands: f64,
    pub(crate) crossing: f64,
    pub(crate) undeclared: f64,
    /// The ID of the command that has taken the most time.
    pub(crate) main_command: usize,
}

/// Turns a core's running totals into its load since the previous reading.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    read_at: Instant,
    busy: Duration,
    work: Work,
    nanos_by_command: Vec<u64>,
}

impl Meter {
    pub(crate) fn read_at(&self) -> Instant {
        self.read_at
    }

    pub(crate) fn read(
        &mut self,
        now: Instant,
        busy: Duration,
        work: Work,
        nanos_by_command: &[u64],
    ) -> CoreLoad {
        let before = core::mem::replace(
            self,
            Self { read_at: now, busy, work, nanos_by_command: nanos_by_command.into() },
        );
        let nanos = nanos_by_command
            .iter()
            .zip(&before.nanos_by_command)
            .map(|(now, before)| now.saturating_sub(*before));
        let seconds = now.since(before.read_at).as_secs_f64().max(f64::EPSILON);
        let busy = (busy.saturating_sub(before.busy).as_secs_f64() / seconds).min(1.0);
        CoreLoad {
            busy,
            // Events are timed by the wall clock, so they include the time for which the thread was preempted.
            executing: ((work.executing - before.work.executing).as_secs_f64() / seconds).min(busy),
            commands: (work.commands - before.work.commands) as f64 / seconds,
            crossing: (work.crossing - before.work.crossing) as f64 / seconds,
            undeclared: (work.undeclared - before.work.undeclared) as f64 / seconds,
            main_command: nanos.enumerate().max_by_key(|(_, nanos)| *nanos).map_or(0, |(id, _)| id),
        }
    }
}

/// The load of a node during one window.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Load {
    /// The active cores, in order.
    pub(crate) cores: Vec<CoreLoad>,
    /// The average number of the machine's CPUs that were idle. It is measured only after a window with a saturated core.
    pub(crate) idle_cpus: Option<f64>,
}

impl Load {
    /// A core counts as saturated if it runs for this share of the time. A core under a closed-loop load never quite reaches 1, because
    /// it sometimes waits for its clients.
    const SATURATED: f64 = 0.85;
    const OVERLOADED: f64 = 0.97;

    pub(super) fn is_overloaded(&self) -> bool {
        self.cores.iter().any(|core| core.busy >= Self::OVERLOADED)
    }

    pub(super) fn workload(&self) -> Workload {
        let CoreLoad { busy, commands, crossing, main_command, .. } = self.total();
        let commands = commands.max(1.0);
        Workload { main_command, seconds_per_command: busy / commands, crossing_share: crossing / commands }
    }

    pub(crate) fn is_saturated(&self) -> bool {
        Self::has_saturated(&self.cores)
    }

    pub(super) fn has_saturated(cores: &[CoreLoad]) -> bool {
        cores.iter().any(|core| core.busy >= Self::SATURATED)
    }

    pub(super) fn total(&self) -> CoreLoad {
        Self::sum(&self.cores)
    }

    /// The result has the main command of the first core.
    pub(super) fn sum(cores: &[CoreLoad]) -> CoreLoad {
        cores.iter().rfold(CoreLoad::default(), |sum, core| CoreLoad {
            busy: sum.busy + core.busy,
            executing: sum.executing + core.executing,
            commands: sum.commands + core.commands,
            crossing: sum.crossing + core.crossing,
            undeclared: sum.undeclared + core.undeclared,
            main_command: core.main_command,
        })
    }

    /// Returns the average of this window and the following one.
    pub(super) fn average(&self, next: &Self) -> Self {
        let mean = |(one, other): (&CoreLoad, &CoreLoad)| {
            let CoreLoad { busy, executing, commands, crossing, undeclared, main_command } =
                Self::sum(&[*one, *other]);
            CoreLoad {
                busy: busy / 2.0,
                executing: executing / 2.0,
                commands: commands / 2.0,
                crossing: crossing / 2.0,
                undeclared: undeclared / 2.0,
                main_command,
            }
        };
        Self { cores: self.cores.iter().zip(&next.cores).map(mean).collect(), idle_cpus: next.idle_cpus }
    }
}

/// The properties by which the planner recognizes a kind of load. They are comparable only within one arrangement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    main_command: usize,
    seconds_per_command: f64,
    crossing_share: f64,
}

impl Workload {
    /// Batching alone changes the time per command by up to this factor.
    const COST_FACTOR_MAX: f64 = 2.0;
    const CROSSING_CHANGE_MAX: f64 = 0.3;

    pub(super) fn resembles(self, other: Self) -> bool {
        let (one, another) = (self.seconds_per_command, other.seconds_per_command);
        self.main_command == other.main_command
            && one.max(another) <= one.min(another) * Self::COST_FACTOR_MAX
            && (self.crossing_share - other.crossing_share).abs() <= Self::CROSSING_CHANGE_MAX
    }
}
