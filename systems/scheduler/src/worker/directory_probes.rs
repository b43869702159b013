//! Checks that the directories of a job respond before the job starts: its working directory, and that of its interpreter.
//!
//! The supervisor starts one program at a time, and waits until each is executing. A directory on a dead mount would therefore keep all
//! jobs from starting. A *probe* is a process that looks the paths up first, and hangs in the supervisor's place.

use crate::job::JobSpec;
use core::time::Duration;
use machine::{ChildEvent, ChildId, Command, Context, Instant, Signal};
use std::collections::BTreeMap;

/// The jobs that wait for a probe fail after this time, which is enough for an automount or a sleeping disk.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
enum Probe {
    Running {
        process: ChildId,
        until: Instant,
    },
    /// The probe has timed out. It may be unkillable, so no other probe of its paths starts until it has exited.
    Killed(ChildId),
    /// The paths need not exist. The supervisor reports such errors.
    Responded,
}

/// The paths that a probe looks up. It skips those that are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Paths {
    directory: String,
    interpreter: String,
    /// The job's own `PATH`, if the interpreter is searched in it.
    search: String,
}

impl Paths {
    /// Returns `None` if the job needs no probe.
    fn of(spec: &JobSpec) -> Option<Self> {
        let options = spec.options();
        // An imported job starts outside the supervisor.
        if options.soft_limits && spec.is_imported() {
            return None;
        }
        let mut paths = Self { directory: options.directory.unwrap_or_default(), ..Self::default() };
        if let Some((rest, home)) = paths.directory.strip_prefix('~').zip(spec.variable("HOME")) {
            paths.directory = format!("{home}{rest}");
        }
        let interpreter = spec.interpreter.first()?;
        let search = spec.variable("PATH").filter(|_| !interpreter.contains('/'));
        // The probe's own shell depends on these directories.
        let is_system = interpreter.starts_with("/bin/") || interpreter.starts_with("/usr/bin/");
        if search.is_some() || (interpreter.starts_with('/') && !is_system) {
            paths.interpreter.clone_from(interpreter);
            paths.search = search.unwrap_or_default().into();
        }
        (paths != Self::default()).then_some(paths)
    }

    /// The probe runs outside the job's sandbox, so it gets the paths only as data, and its exit status is ignored.
    fn command(&self) -> Command {
        let (home, rest) =
            self.directory.strip_prefix('~').map_or(("", &*self.directory), |rest| ("$HOME", rest));
        let script = format!(r#"test -d "{home}$1/."; PATH=$3; command -v -- "$2" >/dev/null"#);
        Command {
            program: "/bin/sh".into(),
            args: ["-c", &script, "sh", rest, &self.interpreter, &self.search].map(Into::into).into(),
            ..Command::default()
        }
    }

    fn describe(&self) -> String {
        match (&*self.directory, &*self.interpreter) {
            (directory, "") => format!("its directory {directory}"),
            ("", interpreter) => format!("its interpreter {interpreter}"),
            (directory, interpreter) => format!("its directory {directory} or its interpreter {interpreter}"),
        }
    }
}

/// Jobs with the same paths share one probe.
#[derive(Debug, Default)]
pub(super) struct DirectoryProbes(BTreeMap<Paths, Probe>);

impl DirectoryProbes {
    /// Returns whether the job may start, or `None` if it must wait for a probe.
    pub(super) fn check(&mut self, spec: &JobSpec, cx: &mut impl Context) -> Option<Result<(), String>> {
        let Some(paths) = Paths::of(spec) else { return Some(Ok(())) };
        let start = || Probe::Running { process: cx.spawn(paths.command()), until: cx.now() + TIMEOUT };
        let probe = self.0.entry(paths.clone()).or_insert_with(start);
        match *probe {
            Probe::Responded => return Some(Ok(())),
            Probe::Running { until, .. } if cx.now() < until => return None,
            Probe::Running { process, .. } => {
                cx.signal(process, Signal::Kill);
                *probe = Probe::Killed(process);
            }
            Probe::Killed(_) => {}
        }
        Some(Err(format!("{} has not responded for {} s", paths.describe(), TIMEOUT.as_secs())))
    }

    /// Makes later jobs probe their directories again.
    pub(super) fn forget_responses(&mut self) {
        self.0.retain(|_, probe| !matches!(probe, Probe::Responded));
    }

    pub(super) fn on_child(&mut self, child: ChildId, event: &ChildEvent) {
        if matches!(event, ChildEvent::Started { .. }) {
            return;
        }
        self.0.retain(|_, probe| {
            if matches!(probe, Probe::Running { process, .. } if *process == child) {
                *probe = Probe::Responded;
            }
            !matches!(probe, Probe::Killed(process) if *process == child)
        });
    }
}
