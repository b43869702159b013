//! The part of `faas doctor` that tests Python functions. It reports whether a trial task can be run, and which sandbox
//! restrictions are available.

use super::trial;
use super::worker::{Python, Worker, check_python};
use clap::Parser;
use cli::process::temporary::TemporaryFolder;
use cli::sandbox::user_namespaces;
use faas::restrictions_of;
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

/// Runs a trial task. The finding lists the sandbox restrictions that are unavailable, but the check fails only if the task cannot be run.
pub(super) fn finding(python: Python) -> Finding {
    let (ok, found) = match run_trial(python) {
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

fn run_trial(python: Python) -> Result<(PythonInfo, Passed), ExitError> {
    let folder = TemporaryFolder::new("ringwise-worker-", 0o711)?;
    let mut worker =
        Defaults::try_parse_from(["worker"]).map_err(|error| ExitError::misuse(error.to_string()))?.worker;
    worker.python = python;
    let mut config = worker.config(folder.path())?;
    config.sandbox.is_unrestricted = true;
    check_python(&config)?;
    trial::run(&config).map_err(|why| {
        ExitError::machine(format!("--python {} cannot run tasks: {why}", config.python.program))
    })
}
