//! `loadgen append`: sends transactions that append to lists and read them, and keeps sending while the servers fail over. It then checks
//! whether the recorded transactions are strictly serializable.

use super::check::status_of;
use super::run::{cannot_write, check_history_writable};
use crate::client::record_transactions;
use crate::measurement::{Recording, check_transactions, write_transactions};
use crate::plan::AppendPlan;
use crate::report::AppendReport;
use reactor::ExitError;
use std::fs::File;

pub(super) fn append(plan: &AppendPlan) -> Result<u8, ExitError> {
    plan.args.history.as_deref().map_or(Ok(()), check_history_writable)?;
    let recording = record_until_signal(plan)?;
    let findings = check_transactions(&recording.transactions);
    let report = AppendReport::new(plan, &recording, &findings);
    match plan.args.json {
        true => {
            println!("{}", serde_json::to_string_pretty(&report).expect("all keys of the report are strings"))
        }
        false => println!("{report}"),
    }
    if let Some(file) = &plan.args.history {
        let written = File::create(file).and_then(|into| write_transactions(&recording, into));
        written.map_err(cannot_write("--history", file))?;
    }
    Ok(status_of(&findings))
}

/// Runs and records the transactions. During this call, SIGINT and SIGTERM end the load instead of the process.
fn record_until_signal(plan: &AppendPlan) -> Result<Recording, ExitError> {
    let mut recording = None;
    reactor::wait_for_shutdown(|| {
        let announce = || eprintln!("loadgen: running; SIGINT or SIGTERM ends the run and starts the check");
        recording = Some(record_transactions(plan, announce));
        // `wait_for_shutdown` returns only after a signal, so raise one in case the run ended by itself.
        reactor::terminate();
    })?;
    recording.expect("wait_for_shutdown calls its argument")
}
