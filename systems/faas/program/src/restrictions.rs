//! The part of `faas doctor` that tests Python functions. It reports whether a trial task can be run, and which sandbox
//! restrictions are available.

use super::trial;
use super::worker::{Python, Worker, check_python};
use clap::Parser;
use cli::process::temporary::TemporaryFolder;
use cli::sandbox::user_namespaces;
use faas::dispatch::restrictions_of;
use faas::worker::Config;
use faas::worker::trial::Passed;
use faas::worker::zygote::PythonInfo;
use reactor::ExitError;
use reactor::doctor::Finding;

/// A parser that yields a worker's default options, as modified by environment variables.
#[derive(Parser)]
struct Defaults {
    #[command(flatten)]
    worker: Worker,
}

/// Runs a trial task with the default Python. The finding lists the sandbox restrictions that are unavailable, but the check
/// fails only if the task cannot be run.
#[must_use]
pub fn finding() -> Finding {
    describe(run_trial(None))
}

/// Like [`finding`], with the given Python.
#[must_use]
pub fn finding_for(python: Python) -> Finding {
    describe(run_trial(Some(python)))
}

fn describe(outcome: Result<(PythonInfo, Passed), ExitError>) -> Finding {
    let (ok, found) = match outcome {
        Ok((facts, passed)) => (true, user_namespaces::explained(sentence(&facts, passed))),
        Err(why) => (false, why.sentence),
    };
    let fix = "install Python 3.8 or newer, or choose another with --python PROGRAM".to_owned();
    Finding { name: "functions", ok, found, mend: Some(fix) }
}

fn sentence(facts: &PythonInfo, passed: Passed) -> String {
    let available = restrictions_of(facts.restrictions).join(", ");
    let others =
        if facts.remarks.is_empty() { String::new() } else { format!("; unavailable: {}", facts.remarks) };
    let pickler = if passed.has_cloudpickle {
        ""
    } else {
        "; to run tasks from the Python client, this interpreter needs `pip install cloudpickle`"
    };
    format!("Python {} ran a trial task, with {available}{others}{pickler}", facts.python)
}

fn run_trial(python: Option<Python>) -> Result<(PythonInfo, Passed), ExitError> {
    let folder = TemporaryFolder::new("ringwise-worker-", 0o711)?;
    let mut worker =
        Defaults::try_parse_from(["worker"]).map_err(|error| ExitError::misuse(error.to_string()))?.worker;
    if let Some(python) = python {
        worker.python = python;
    }
    let config = Config { is_unrestricted: true, ..worker.config(folder.path())? };
    check_python(&config)?;
    trial::run(&config)
        .map_err(|why| ExitError::machine(format!("--python {} cannot run tasks: {why}", config.python)))
}
