//! The words that talk to a cluster: each is a request or a few, to any node or the client page, and what came back as
//! people read it.

mod follow;
mod lists;
mod submit;

pub(super) use lists::{List, Nodes, list, nodes};
pub(super) use submit::{Submit, submit};

use crate::http::{self, escaped};
use crate::logs::print;
use clap::Args;
use data_encoding::BASE64;
use reactor::ExitError;
use serde_json::{Value, json};
use std::io::{BufReader, ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

/// How long a node may be silent: longer than it waits for a majority.
const PATIENCE: Duration = Duration::from_secs(15);

/// Between two looks at a job that is waited for.
const LOOK: Duration = Duration::from_millis(100);

/// After so many looks in a row whoever waits for a job that has no worker is told why.
const LOOKS_SILENT: u32 = 20;

/// Where to ask.
#[derive(Args)]
pub(super) struct Server {
    /// A node, or the client page
    #[arg(long, env = "RINGWISE_SERVER", default_value = "127.0.0.1:3001", value_name = "ADDR:PORT")]
    server: String,
    /// A file of tokens; the first is sent
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
}

#[derive(Args)]
pub(super) struct Job {
    #[command(flatten)]
    server: Server,
    /// Which job
    id: String,
    /// Wait until it has ended
    #[arg(long)]
    wait: bool,
}

#[derive(Args)]
pub(super) struct Output {
    #[command(flatten)]
    job: Job,
    /// Print what it prints while it runs, until it has ended
    #[arg(long)]
    follow: bool,
}

#[derive(Args)]
pub(super) struct Logs {
    #[command(flatten)]
    server: Server,
    /// Print what this job has printed so far, instead of the cluster's log
    id: Option<String>,
    /// Print the output of this attempt of the job [default: the last]
    #[arg(long, value_name = "NUMBER", requires = "id", conflicts_with = "follow")]
    attempt: Option<u32>,
    /// Keep printing new output
    #[arg(long)]
    follow: bool,
}

impl Server {
    /// Sends a request to that address: the answer's status, and its body to come.
    fn ask(
        &self,
        at: &str,
        request: &str,
        fields: &str,
        body: &str,
    ) -> Result<(u16, BufReader<TcpStream>), ExitError> {
        let wrong = |error: std::io::Error| {
            ExitError::machine(format!(
                "{at}: {error}; is a scheduler there? Try: scheduler up, or --server ADDR:PORT"
            ))
        };
        let stream =
            at.to_socket_addrs().and_then(|all| crate::connect::to_any(all, PATIENCE)).map_err(wrong)?;
        stream.set_read_timeout(Some(PATIENCE)).map_err(wrong)?;
        let mut head = format!("{request} HTTP/1.0\r\nHost: {at}\r\n{fields}");
        if let Some(path) = &self.auth_file {
            head += &format!("Authorization: Bearer {}\r\n", crate::auth::first_credentials(path)?.token);
        }
        http::ask(stream, &head, body).map_err(wrong)
    }

    /// The answer of whoever has it, with its address: a node that has not names the one that has.
    fn answer(
        &self,
        request: &str,
        fields: &str,
        body: &str,
    ) -> Result<(String, u16, BufReader<TcpStream>), ExitError> {
        let mut at = self.server.trim_start_matches("http://").trim_end_matches('/').to_owned();
        let (mut status, mut answer) = self.ask(&at, request, fields, body)?;
        if status == 307 {
            let named = read_json(&at, 200, answer)?;
            named["address"].as_str().unwrap_or_default().clone_into(&mut at);
            (status, answer) = self.ask(&at, request, fields, body)?;
        }
        Ok((at, status, answer))
    }

    /// The answer to a request as JSON, or the sentence with which it was refused.
    fn json(&self, request: &str, fields: &str, body: &str) -> Result<Value, ExitError> {
        let (at, status, answer) = self.answer(request, fields, body)?;
        read_json(&at, status, answer)
    }

    fn get(&self, target: &str) -> Result<Value, ExitError> {
        self.json(&format!("GET {target}"), "", "")
    }
}

fn read_json(at: &str, status: u16, mut answer: BufReader<TcpStream>) -> Result<Value, ExitError> {
    let mut text = Vec::new();
    answer.read_to_end(&mut text).map_err(|error| ExitError::machine(format!("{at}: {error}")))?;
    // What is no JSON is the sentence of a refusal.
    let value = serde_json::from_slice(&text)
        .unwrap_or_else(|_| json!({ "error": String::from_utf8_lossy(&text).trim() }));
    if matches!(status, 200..=299) {
        return Ok(value);
    }
    let sentence = match value["error"].as_str() {
        Some(why) => format!("{status}: {why}"),
        None => format!("the answer was {status}"),
    };
    Err(ExitError { status: 1, sentence })
}

/// Where a job is. Without an id that would be the place of all jobs.
fn place(id: &str) -> Result<String, ExitError> {
    if id.is_empty() {
        return Err(ExitError::misuse("the id of a job is missing: scheduler list shows all of them"));
    }
    Ok(format!("/api/v1/jobs/{}", escaped(id)))
}

/// The job, once it has ended. A cluster that changes its leader meanwhile is asked again.
fn wait(server: &Server, id: &str) -> Result<Value, ExitError> {
    let place = place(id)?;
    let (mut misses, mut looks_waiting) = (0, 0);
    loop {
        match server.get(&place) {
            Ok(job) if !matches!(job["state"].as_str(), Some("accepted" | "assigned" | "running")) => {
                return Ok(job);
            }
            Ok(job) => {
                misses = 0;
                reason_to_tell(&job, &mut looks_waiting).into_iter().for_each(follow::note);
            }
            Err(why) if why.sentence.starts_with("404") => return Err(why),
            Err(why) if misses > 100 => return Err(out_of_reach(id, why)),
            Err(_) => misses += 1,
        }
        std::thread::sleep(LOOK);
    }
}

/// Why a job waits, at the last of so many looks in a row that found it waiting.
fn reason_to_tell<'a>(job: &'a Value, looks_waiting: &mut u32) -> Option<&'a str> {
    let why = job["waits"].as_str();
    *looks_waiting = if why.is_some() { *looks_waiting + 1 } else { 0 };
    why.filter(|_| *looks_waiting == LOOKS_SILENT)
}

/// For who has waited for a job and can no longer ask: the job is not gone with its node.
fn out_of_reach(id: &str, why: ExitError) -> ExitError {
    let sentence =
        format!("{}\nThe job is kept. When a node answers again: scheduler result --wait {id}", why.sentence);
    ExitError { sentence, ..why }
}

/// What an ended job has printed, with its exit status as ours.
fn print_result(server: &Server, job: &Value) -> Result<(), ExitError> {
    let printed = match &job["result"] {
        Value::Null => {
            let place = place(job["id"].as_str().unwrap_or_default())?;
            &server.get(&format!("{place}/output")).unwrap_or_default()
        }
        result => result,
    };
    // Whoever reads may have had enough.
    let _ = print_output(printed);
    report_missing(printed);
    exit_status(job)
}

/// Prints both streams of an answer byte for byte, which need not be text. Fails when nobody reads standard output.
fn print_output(answer: &Value) -> std::io::Result<()> {
    let bytes = |stream: &str| {
        let encoded = answer[format!("{stream}_base64")].as_str();
        let decoded = encoded.and_then(|encoded| BASE64.decode(encoded.as_bytes()).ok());
        decoded.unwrap_or_else(|| answer[stream].as_str().unwrap_or_default().into())
    };
    let mut out = std::io::stdout();
    let written = out.write_all(&bytes("stdout")).and_then(|()| out.flush());
    let _ = std::io::stderr().write_all(&bytes("stderr"));
    report_truncation(answer);
    written
}

/// Reports on standard error each stream of an answer from which bytes were left out.
fn report_truncation(answer: &Value) {
    for (field, stream) in [("stdout_left_out", "standard output"), ("stderr_left_out", "standard error")] {
        if let Some(count) = answer[field].as_u64().filter(|count| *count > 0) {
            follow::note(&format!(
                "the job's {stream} is truncated: {count} bytes in the middle were not kept; write large output to a file"
            ));
        }
    }
}

/// Reports on standard error that an attempt has ended and none of its output is stored.
fn report_missing(answer: &Value) {
    if answer["missing"] == true {
        follow::note("the output of this attempt was not kept, so it may be truncated or missing here");
    }
}

/// The exit status of an ended job as ours.
fn exit_status(job: &Value) -> Result<(), ExitError> {
    let result = &job["result"];
    if result.is_null() {
        return Err(ended_otherwise(job));
    }
    if job["state"] == "finished" {
        return Ok(());
    }
    let exit = result["exit"].as_i64().unwrap_or(1);
    let why = result["why"].as_str().map_or_else(|| format!("exit status {exit}"), str::to_owned);
    Err(ExitError {
        status: u8::try_from(exit).unwrap_or(1).max(1),
        sentence: format!("the job failed: {why}"),
    })
}

/// That a job has ended in another way than was wished for, and why.
fn ended_otherwise(job: &Value) -> ExitError {
    let state = job["state"].as_str().unwrap_or_default();
    let last = job["history"].as_array().and_then(|all| all.last()).and_then(|event| event["why"].as_str());
    ExitError { status: 1, sentence: format!("the job is {state}: {}", last.unwrap_or_default()) }
}

pub(super) fn result(asked: &Output) -> Result<(), ExitError> {
    let Output { job: Job { server, id, wait: is_waiting }, follow: is_followed } = asked;
    if *is_followed {
        return follow::follow(server, id);
    }
    let place = place(id)?;
    if *is_waiting {
        return wait(server, id).and_then(|job| print_result(server, &job));
    }
    let job = server.get(&place)?;
    match job["state"].as_str() {
        Some(state @ ("accepted" | "assigned" | "running")) => {
            let why = job["waits"].as_str().map(|why| format!(" ({why})")).unwrap_or_default();
            let sentence = format!("the job is {state}{why}: there is no result yet (--wait waits)");
            Err(ExitError { status: 1, sentence })
        }
        _ => print_result(server, &job),
    }
}

pub(super) fn show(asked: &Job) -> Result<(), ExitError> {
    let place = place(&asked.id)?;
    let job = if asked.wait { wait(&asked.server, &asked.id)? } else { asked.server.get(&place)? };
    print(&format!("{job:#}\n"));
    report_truncation(&job["result"]);
    Ok(())
}

pub(super) fn change(asked: &Job, what: &str) -> Result<(), ExitError> {
    let place = place(&asked.id)?;
    let mut job = asked.server.json(&format!("POST {place}/{what}"), "", "")?;
    if asked.wait {
        job = wait(&asked.server, &asked.id)?;
        if what != "cancel" {
            return print_result(&asked.server, &job);
        }
        if job["state"].as_str() != Some("cancelled") {
            return Err(ended_otherwise(&job));
        }
    }
    print(&format!(
        "{} {}\n",
        job["id"].as_str().unwrap_or_default(),
        job["state"].as_str().unwrap_or_default()
    ));
    Ok(())
}

pub(super) fn logs(asked: &Logs) -> Result<(), ExitError> {
    match &asked.id {
        Some(id) if asked.follow => return follow::follow(&asked.server, id),
        Some(id) => {
            let attempt = asked.attempt.map(|number| format!("?attempt={number}")).unwrap_or_default();
            let output = asked.server.get(&format!("{}/output{attempt}", place(id)?))?;
            let _ = print_output(&output);
            report_missing(&output);
            return Ok(());
        }
        None => {}
    }
    let all = asked.server.get("/api/v1/nodes")?;
    let mut nodes = all["nodes"].as_array().into_iter().flatten();
    let log = nodes
        .find(|node| node["id"].as_str().is_some_and(|id| id.starts_with("log")))
        .and_then(|node| node["address"].as_str())
        .ok_or_else(|| ExitError { status: 1, sentence: "this cluster has no event log".to_owned() })?;
    let (status, mut answer) = asked.server.ask(log, "GET /logging?follow=1", "", "")?;
    if status != 200 {
        return read_json(log, status, answer).map(drop);
    }
    let wrong = |error: std::io::Error| ExitError::machine(format!("{log}: {error}"));
    // What there is comes at once.
    let patience = (!asked.follow).then_some(Duration::from_millis(500));
    answer.get_ref().set_read_timeout(patience).map_err(wrong)?;
    match std::io::copy(&mut answer, &mut std::io::stdout()) {
        // Whoever reads may have had enough.
        Err(error) if asked.follow && error.kind() != ErrorKind::BrokenPipe => Err(wrong(error)),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_has_an_id() {
        assert_eq!(place("0a").expect("it is one"), "/api/v1/jobs/0a");
        assert_eq!(place("").expect_err("it is none").status, 2);
    }

    #[test]
    fn who_waits_is_told_why_once_whenever_the_job_begins_to_wait() {
        let (running, waiting) =
            (json!({"state": "running"}), json!({"state": "accepted", "waits": "no room"}));
        let mut looks = 0;
        let mut told = |job, times| (0..times).filter_map(|_| reason_to_tell(job, &mut looks)).count();
        assert_eq!((told(&waiting, LOOKS_SILENT - 1), told(&running, 7)), (0, 0));
        assert_eq!((told(&waiting, LOOKS_SILENT - 1), told(&waiting, 1), told(&waiting, 99)), (0, 1, 0));
    }
}
