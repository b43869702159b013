//! `scheduler logs` prints the output of a job, or the event log.

use super::lookup::{Wanted, with_id};
use super::output::{Position, Printer, report_missing};
use super::report::{items, note};
use super::{Server, follow, job_path, read_json};
use crate::cluster::split_url;
use clap::Args;
use reactor::ExitError;
use std::io::ErrorKind;
use std::time::Duration;
use web::client::ClientRequest;

#[derive(Args)]
pub(crate) struct Logs {
    #[command(flatten)]
    server: Server,
    /// Name or ID of a job. If it is given, the command prints the job's output so far instead of the cluster's log
    id: Option<String>,
    /// Print the output of this attempt of the job [default: the last]
    #[arg(long, value_name = "NUMBER", requires = "id", conflicts_with = "follow")]
    attempt: Option<u32>,
    /// Keep printing new output
    #[arg(long)]
    follow: bool,
}

pub(crate) fn logs(args: &Logs) -> Result<(), ExitError> {
    let Some(given) = &args.id else { return event_log(args) };
    with_id(&args.server, given, Wanted::StartedJob, |found| {
        if args.follow {
            return follow::follow(&args.server, &found.id);
        }
        let job_path = job_path(&found.id)?;
        // A node without a majority still serves the output, so the number of the last attempt comes from that route.
        let last = || args.server.get(&format!("{job_path}/output")).map(|output| output["attempt"].as_u64());
        let attempt = args.attempt.map_or_else(last, |number| Ok(Some(number.into())))?.unwrap_or_default();
        let output =
            Printer::default().print_new(&args.server, &job_path, &mut Position::start_of(attempt))?;
        report_missing(&output);
        // A job that could not start has no output that would explain its failure.
        if output["state"] == "failed" && args.attempt.is_none() {
            args.server.get(&job_path)?["result"]["why"].as_str().into_iter().for_each(note);
        }
        Ok(())
    })
}

/// Prints the log of the node that collects all logs. If there is none, prints the log of the leader.
fn event_log(args: &Logs) -> Result<(), ExitError> {
    let all = args.server.get("/api/v1/nodes")?;
    let nodes = items(&all["nodes"]);
    let collector = nodes.iter().find(|node| node["id"].as_str().is_some_and(|id| id.starts_with("log")));
    let node = collector.or_else(|| nodes.iter().find(|node| node["role"] == "leader"));
    let log = &match node.and_then(|node| node["address"].as_str()) {
        Some(address) => args.server.node_address(address),
        None => split_url(&args.server.server).0,
    };
    let mut answer = args.server.ask(log, ClientRequest::get("/logging?follow=1"))?;
    let status = answer.status();
    if status != 200 {
        return Ok(read_json(log, status, answer).map(drop)?);
    }
    // The server sends the existing log immediately and then keeps the connection open. Without `--follow`, a short pause is
    // therefore treated as the end of the log.
    let timeout = (!args.follow).then_some(Duration::from_millis(500));
    let copied = answer.stream().socket().set_read_timeout(timeout);
    match copied
        .and_then(|()| std::io::copy(&mut answer, &mut std::io::stdout()))
        .map_err(|error| error.kind())
    {
        Err(ErrorKind::WouldBlock | ErrorKind::TimedOut) if !args.follow => Ok(()),
        // A broken pipe only means that the reader has exited.
        Err(ErrorKind::BrokenPipe) => Ok(()),
        Ok(_) | Err(_) => Err(ExitError::machine(format!("{log}: the connection to the event log was lost"))),
    }
}
