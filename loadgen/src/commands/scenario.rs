//! `loadgen scenario`: performs the runs of a scenario file and checks that each run ends with one of the verdicts that the file expects. A
//! verdict states whether the run's measurement is valid.

use super::run::{self, measure, write_files};
use crate::options::{Scenario, ScenarioArgs};
use crate::plan::RunPlan;
use crate::report::{SeriesRow, series_table};
use reactor::{ExitError, shutdown_requested};

const STATUS_UNEXPECTED: u8 = 7;

pub(super) fn scenario(args: &ScenarioArgs, random_seed: u64) -> Result<u8, ExitError> {
    let scenario = Scenario::open(&args.file)?;
    let steps = scenario.steps(args.target.as_deref(), &args.options)?;
    if args.show {
        steps.iter().for_each(|(_, args)| println!("{}", args.command()));
        return Ok(0);
    }
    let mut rows = Vec::new();
    // `status` is the scenario's own exit status. `requested` is the highest exit status that `--strict` or `--fail-if`
    // has produced in any run.
    let (mut status, mut requested) = (0, 0);
    let count = steps.len();
    for (index, (name, mut run)) in steps.into_iter().enumerate() {
        eprintln!("{}", run.command());
        run.out = run.out.or(args.out.as_ref().map(|folder| folder.join(format!("{:02}", index + 1))));
        let report = measure(RunPlan::new(run, random_seed)?)?;
        write_files(&report)?;
        requested = requested.max(run::status(&report));
        if !scenario.expects(&report.verdict.to_string()) {
            status = STATUS_UNEXPECTED;
        }
        rows.push(SeriesRow::new(name, &report));
        if ends_early(index, count) {
            status = STATUS_UNEXPECTED;
            break;
        }
    }
    println!("{}\n\n{}", scenario.question, series_table(&rows));
    if status != 0 {
        println!("expected: {}", scenario.expect.join(" or "));
    }
    Ok(status.max(requested))
}

/// Returns whether a signal has interrupted the series of runs. If so, prints the number of the run at which the series ended.
pub(super) fn ends_early(index: usize, count: usize) -> bool {
    let ends = shutdown_requested();
    if ends {
        eprintln!("ended early, at run {} of {count}", index + 1);
    }
    ends
}
