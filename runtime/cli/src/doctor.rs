//! Checks that the machine meets a program's requirements, both for the `doctor` subcommand and before a program starts.

mod certificates;

use crate::process::allocator;
use crate::process::logs::{self, Level};
pub use certificates::Certificates;
use reactor::ExitError;
use reactor::doctor::{
    Finding, Needs, examine_with_children, raise_locked_memory, raise_open_files, require, run_trials,
};
use std::io::Write as _;

fn needs(cores: usize, connections: usize) -> Needs {
    Needs { cores, open_files: (cores * reactor::FILES_PER_CORE + connections) as u64 }
}

/// The resources that a program uses with its default options.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// The number of cores of the main process.
    pub cores: usize,
    /// The number of child processes, each of which uses one core.
    pub children: usize,
    /// The maximum number of connections.
    pub connections: usize,
}

impl Start {
    /// Describes a single process that runs on the default cores.
    #[must_use]
    pub fn on_all_cores(connections: usize) -> Self {
        Self { cores: reactor::default_cores().len(), children: 0, connections }
    }
}

/// Runs all checks and prints the findings to standard output, together with `others`, which are specific to the program.
///
/// # Errors
/// Fails with exit status 3 if any check fails.
pub fn show(start: Start, others: Vec<Finding>) -> Result<(), ExitError> {
    // Raise the limits first, as the program does at startup.
    let _ = (raise_locked_memory(), raise_open_files());
    let mut findings = examine_with_children(&needs(start.cores, start.connections), start.children);
    findings.extend(others);
    let mut out = std::io::stdout().lock();
    for finding in &findings {
        let mark = if finding.ok { "ok   " } else { "lacks" };
        let _ = writeln!(out, "{mark} {}: {}", finding.name, finding.found);
        if let Some(fix) = finding.mend.as_ref().filter(|_| !finding.ok) {
            let _ = writeln!(out, "      {fix}");
        }
    }
    match findings.iter().filter(|finding| !finding.ok).count() {
        0 => Ok(()),
        count => Err(ExitError::machine(format!("{count} of {} checks failed", findings.len()))),
    }
}

/// Like [`show`], but also runs the trials, which start this program with `--help`. They fork, so no other thread may exist.
pub fn show_with_trials(start: Start, others: Vec<Finding>) -> Result<(), ExitError> {
    show(start, run_trials().into_iter().chain(others).collect())
}

/// Raises resource limits, prepares the heap, and checks the requirements for starting. If the limit on open files is too low for
/// `connections` connections, this function logs a warning but does not fail.
///
/// # Errors
/// Fails with exit status 3 if a requirement is not met. The message explains the fix.
pub fn before_start(cores: usize, connections: usize) -> Result<(), ExitError> {
    // If the limit is still too low, `require` reports the amount that is needed.
    let _ = raise_locked_memory();
    require(&needs(cores, 0))?;
    allocator::prepare_for_cores(cores);
    let wanted = needs(cores, connections).open_files;
    match raise_open_files() {
        Ok(found) if found < wanted => logs::say(
            Level::Warn,
            &format!(
                "{connections} connections need {wanted} open files, but only {found} are allowed: ulimit -n {wanted}"
            ),
        ),
        Ok(_) => {}
        Err(error) => logs::say(Level::Warn, &format!("cannot raise the limit on open files: {error}")),
    }
    Ok(())
}
