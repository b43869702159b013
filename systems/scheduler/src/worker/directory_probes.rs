//! Checks that a job's working directory responds before the job starts.
//!
//! The supervisor starts one program at a time, and waits until each has entered its directory. A directory on a dead mount would therefore
//! keep all jobs from starting. A *probe* is a process that looks the directory up first, and hangs in the supervisor's place.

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
    /// The probe has timed out. It may be unkillable, so no other probe of its directory starts until it has exited.
    Killed(ChildId),
    /// The directory need not exist. The supervisor reports such errors.
    Responded,
}

/// Each directory has at most one probe.
#[derive(Debug, Default)]
pub(super) struct DirectoryProbes(BTreeMap<String, Probe>);

impl DirectoryProbes {
    /// Returns whether the job may start, or `None` if it must wait for a probe.
    pub(super) fn check(&mut self, spec: &JobSpec, cx: &mut impl Context) -> Option<Result<(), String>> {
        // An imported job enters its directory outside the supervisor.
        let options = spec.options();
        let Some(directory) = options.directory.filter(|_| !(options.soft_limits && spec.is_imported()))
        else {
            return Some(Ok(()));
        };
        let path = match directory.strip_prefix('~').zip(spec.variable("HOME")) {
            Some((rest, home)) => format!("{home}{rest}"),
            None => directory,
        };
        let start = || Probe::Running { process: cx.spawn(command(&path)), until: cx.now() + TIMEOUT };
        let probe = self.0.entry(path.clone()).or_insert_with(start);
        match *probe {
            Probe::Responded => return Some(Ok(())),
            Probe::Running { until, .. } if cx.now() < until => return None,
            Probe::Running { process, .. } => {
                cx.signal(process, Signal::Kill);
                *probe = Probe::Killed(process);
            }
            Probe::Killed(_) => {}
        }
        Some(Err(format!("its directory {path} has not responded for {} s", TIMEOUT.as_secs())))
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

/// The probe runs outside the job's sandbox, so it gets the path only as data, and its exit status is ignored.
fn command(path: &str) -> Command {
    let (script, rest) = match path.strip_prefix('~') {
        Some(rest) => (r#"test -d "$HOME$1/.""#, rest),
        None => (r#"test -d "$1/.""#, path),
    };
    Command {
        program: "/bin/sh".into(),
        args: ["-c", script, "sh", rest].map(Into::into).into(),
        ..Command::default()
    }
}
