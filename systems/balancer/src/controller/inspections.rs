//! Schedules the *inspections*, which look for problems in the file system. One runs at a time, on the thread pool.
//!
//! An operator's request waits for an inspection that begins after it, so the response already reflects a repair.

use super::problem_list::ProblemList;
use crate::config::{Application, Config};
use crate::control::Requester;
use crate::message::Context;
use crate::problems::{FileName, Kind, Problem};
use machine::{Instant, Parcel, Ticket, Work};
use std::time::Duration;
use web::encoding::Encodings;

/// Distinguishes an inspection from the other work on the thread pool: host calls, `PROXY_WORK` and `BUFFER_WORK`.
pub(crate) const INSPECTION: Ticket = Ticket(3);

const INTERVAL: Duration = Duration::from_secs(10);
/// Failed requests, applications that lack a file and a hot upgrade bring the next inspection forward, but not below this interval.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// No request waits for an inspection that has run for this long, because a network file system may hang.
const PATIENCE: Duration = Duration::from_secs(3);
/// Further requests get the result of the previous inspection.
const WAITERS_MAX: usize = 1024;

/// A request that waits for an inspection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Waiter {
    /// A report of the admin port, which continues by collecting the metrics under this ticket.
    Report(Ticket),
    Reload(Requester),
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    /// No inspection has begun, because the settings have no inspector.
    #[default]
    Off,
    Idle {
        since: Instant,
        pause: Duration,
    },
    Running {
        since: Instant,
    },
    Overdue,
}

struct Findings {
    conditions: Vec<Problem>,
    repaired: Vec<(Box<str>, FileName)>,
    repaired_apps: Vec<Application>,
    has_predecessor_exited: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Inspections {
    state: State,
    /// The conditions that the latest inspection has found.
    pub(crate) conditions: Vec<Problem>,
    pub(crate) has_predecessor_exited: bool,
    /// The requests that wait for the running inspection.
    current: Vec<Waiter>,
    /// The requests that wait for the following inspection.
    next: Vec<Waiter>,
    /// Whether something has changed since the running inspection began.
    is_outdated: bool,
    /// Whether the settings have been replaced since the running inspection began.
    is_reloaded: bool,
}

impl Inspections {
    /// Queues a request. Returns false if it must be answered without an inspection.
    pub(crate) fn wait(&mut self, waiter: Waiter) -> bool {
        match &mut self.state {
            _ if self.next.len() >= WAITERS_MAX => return false,
            State::Off | State::Overdue => return false,
            State::Idle { pause, .. } => *pause = Duration::ZERO,
            State::Running { .. } => {}
        }
        self.next.push(waiter);
        true
    }

    /// Brings the next inspection forward.
    pub(crate) fn hasten(&mut self) {
        self.is_outdated = true;
        if let State::Idle { pause, .. } = &mut self.state {
            *pause = INTERVAL_MIN.min(*pause);
        }
    }

    pub(crate) fn on_reload(&mut self) {
        self.is_reloaded = true;
        self.hasten();
    }

    pub(crate) fn next_tick(&self) -> Option<Instant> {
        match self.state {
            State::Off | State::Overdue => None,
            State::Idle { since, pause } => Some(since + pause),
            State::Running { since } => Some(since + PATIENCE),
        }
    }

    /// Begins an inspection if one is due. Returns the requests that must wait no longer.
    pub(crate) fn tick(&mut self, config: &Config, list: &ProblemList, cx: &mut impl Context) -> Vec<Waiter> {
        match self.state {
            _ if self.next_tick().is_some_and(|at| at > cx.now()) => {}
            State::Off | State::Idle { .. } => return self.begin(config, list, cx),
            State::Running { .. } => {
                self.state = State::Overdue;
                let text = "the check of directories and files has not finished; a file system may hang";
                self.conditions.push(Problem::new("", Kind::Operation, text, text));
                return self.current.drain(..).chain(self.next.drain(..)).collect();
            }
            State::Overdue => {}
        }
        Vec::new()
    }

    fn begin(&mut self, config: &Config, list: &ProblemList, cx: &mut impl Context) -> Vec<Waiter> {
        let Some(inspector) = config.inspector.clone() else { return core::mem::take(self).next };
        self.state = State::Running { since: cx.now() };
        self.is_outdated = false;
        self.is_reloaded = false;
        self.current = core::mem::take(&mut self.next);
        let config = config.clone();
        let mut repaired = list.failed_files();
        let inspect = move || {
            repaired.retain(|(app, file)| !still_fails(&config, app, file));
            let apps = config.applications.as_deref().unwrap_or_default().iter();
            let repaired_apps =
                apps.filter(|app| app.problem.is_some()).filter_map(|app| inspector.repair(app)).collect();
            let conditions = inspector.inspect(&config);
            let has_predecessor_exited = inspector.has_predecessor_exited();
            Parcel::new(
                Findings { conditions, repaired, repaired_apps, has_predecessor_exited },
                size_of::<Findings>(),
            )
        };
        cx.run_blocking(INSPECTION, Work::new(inspect));
        Vec::new()
    }

    /// Takes the result of an inspection. Returns the requests that have waited for it, and the applications whose problem has ended.
    pub(crate) fn finish(
        &mut self,
        result: Parcel,
        list: &mut ProblemList,
        now: Instant,
    ) -> (Vec<Waiter>, Vec<Application>) {
        let Findings { conditions, repaired, repaired_apps, has_predecessor_exited } =
            result.open().expect("an inspection returns its findings");
        self.conditions = conditions;
        self.has_predecessor_exited = has_predecessor_exited;
        repaired.into_iter().for_each(|(app, file)| list.remove_file(app, &file));
        let interval = if self.is_outdated { INTERVAL_MIN } else { INTERVAL };
        self.state =
            State::Idle { since: now, pause: if self.next.is_empty() { interval } else { Duration::ZERO } };
        (core::mem::take(&mut self.current), if self.is_reloaded { Vec::new() } else { repaired_apps })
    }
}

/// Repeats the lookup of a request with the current settings. Several routes may serve the directory, and one that succeeds is enough.
fn still_fails(config: &Config, app: &str, (root, path): &FileName) -> bool {
    let configured = config.applications.iter().flat_map(|apps| apps.iter()).find(|each| *each.name == *app);
    let handling = configured.map_or(&config.handling, |app| &app.config.handling);
    let all = handling.routes.iter().map(|route| &route.config.handling).chain([handling]);
    let mut directories = all
        .filter_map(|handling| Some(&handling.files.as_ref()?.directory))
        .filter(|directory| directory.root().as_os_str().as_encoded_bytes() == root)
        .peekable();
    directories.peek().is_some()
        && directories.all(|directory| {
            !matches!(directory.find_with_refusal(path, Encodings::default(), &[]), Ok((_, None)))
        })
}
