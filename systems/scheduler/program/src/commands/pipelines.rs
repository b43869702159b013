//! The options of `submit` for dependencies and arrays, and the output of a whole array. An array is a job that runs its program once for
//! each index in a list.

use super::lookup::expand_prefix;
use super::output::Printer;
use super::report::note;
use super::{Server, exit_status};
use clap::Args;
use reactor::ExitError;
use serde_json::Value;

#[derive(Args)]
pub(super) struct PipelineOptions {
    /// Run the new job after JOB has succeeded, and skip the new job if JOB does not succeed. JOB is an ID or a name; a name selects
    /// the newest job with that name. Repeatable
    #[arg(long, value_name = "JOB", value_delimiter = ',')]
    after: Vec<String>,
    /// Run the new job after JOB has ended, whatever JOB's outcome. Repeatable
    #[arg(long, value_name = "JOB", value_delimiter = ',')]
    after_any: Vec<String>,
    /// Run the program once for each index. The program gets its index in the environment variable ARRAY_INDEX. Examples: 1-100,
    /// 0-90:10 (in steps of 10), 1,4,7-9, or 1-100%4 (four at a time)
    #[arg(long, value_name = "INDEXES")]
    array: Option<String>,
}

impl PipelineOptions {
    /// Adds a field to a job's JSON for each option that is set.
    pub(super) fn add_to(&self, job: &mut Value, server: &Server) {
        for (field, jobs) in [("after", &self.after), ("after_any", &self.after_any)] {
            if !jobs.is_empty() {
                job[field] = jobs.iter().map(|given| expand_prefix(server, given)).collect();
            }
        }
        if let Some(indexes) = &self.array {
            job["array"] = indexes.as_str().into();
        }
    }
}

/// Describes the progress of a job if it is an array, as in `array 1-9: 2 failed, 7 finished`.
pub(super) fn array_progress(job: &Value) -> Option<String> {
    let states = job["array"]["states"].as_object()?.iter().map(|(state, count)| format!("{count} {state}"));
    Some(format!("array {}: {}", job["array"]["indexes"].as_str()?, states.collect::<Vec<_>>().join(", ")))
}

/// For an array that has ended, prints the output of each element in the order of the indexes. Returns the array's exit status.
pub(super) fn print_array_result(server: &Server, array: &Value) -> Result<(), ExitError> {
    let id = array["id"].as_str().unwrap_or_default();
    let mut next = (array["state"] != "skipped").then(String::new);
    let mut printer = Printer::default();
    while let Some(cursor) = next {
        let page = server.get(&format!("/api/v1/jobs?array={id}&results=1&limit=1000{cursor}"))?;
        let is_read = page["jobs"].as_array().into_iter().flatten().all(|element| {
            printer.print_job(server, element);
            !printer.is_closed
        });
        next = page["next"].as_str().filter(|_| is_read).map(|cursor| format!("&cursor={cursor}"));
    }
    if let Some(progress) = array_progress(array).filter(|_| array["state"] == "failed") {
        note(&format!("{progress}; see `scheduler list --array {id} --state failed`"));
    }
    exit_status(array).and(printer.finish())
}
