//! `loadgen agent`: serves one run at a time. Each run gets its own process, so that one run cannot affect the next.
//!
//! An agent generates load for anyone who can reach it. The agent therefore listens only on loopback, unless
//! `--key-file` or `--insecure-open` is given. It also refuses runs that read or write files.

use super::handshake::{handshake, read_key};
use super::messages::{FromAgent, PREPARE_TIMEOUT, REPLY_TIMEOUT, ToAgent, receive, send};
use super::run_process::{RunProcess, end_with_agent, wait_for_end};
use crate::commands::local_run::{lock, run_locally};
use crate::options::{AgentArgs, parse_run};
use crate::plan::{CoreRange, RunPlan};
use reactor::{ExitError, fatal};
use std::io::{self, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use wire::cluster_auth::{End, Key};

/// Serves runs until the agent receives SIGTERM or SIGINT. A run that is in progress at that moment ends early and sends its result.
pub(crate) fn serve(args: &AgentArgs) -> Result<u8, ExitError> {
    reactor::set_hangup_blocked(true);
    let key = args.key_file.as_deref().map(read_key).transpose()?;
    if key.is_none() && !args.credentials.is_empty() {
        return Err(ExitError::misuse(
            "an agent sends its credentials to any target that a run names, so it needs --key-file",
        ));
    }
    if args.inherited {
        let stream = io::stdin().as_fd().try_clone_to_owned().map(TcpStream::from);
        let stream = stream.map_err(|error| ExitError::misuse(format!("--inherited: {error}")))?;
        return serve_run(stream, key.as_ref(), args).map(|()| 0).map_err(ExitError::misuse);
    }
    if !args.listen.ip().to_canonical().is_loopback() && key.is_none() && !args.insecure_open {
        return Err(ExitError::misuse(format!(
            "listening on {} lets anyone send load from this machine: pass --key-file, or --insecure-open to allow it",
            args.listen
        )));
    }
    let listener = TcpListener::bind(args.listen)
        .map_err(|error| ExitError::taken(format!("cannot listen on {}: {error}", args.listen)))?;
    let address = listener.local_addr().map_err(|error| ExitError::misuse(error.to_string()))?;
    let program = std::env::current_exe().map_err(|error| ExitError::machine(error.to_string()))?;
    let current = Arc::new(Mutex::new(CurrentRun::default()));
    let accepted = current.clone();
    reactor::wait_for_shutdown(move || {
        let _ = writeln!(io::stdout(), "READY loadgen agent={address} pid={}", std::process::id());
        std::thread::spawn(move || accept_runs(&listener, &program, &accepted));
    })?;
    stop(&current);
    Ok(0)
}

#[derive(Debug, Default)]
struct CurrentRun {
    process: Option<RunProcess>,
    /// Whether the agent is shutting down and must not start another run.
    is_stopped: bool,
}

fn accept_runs(listener: &TcpListener, program: &Path, current: &Mutex<CurrentRun>) {
    for stream in listener.incoming().filter_map(Result::ok) {
        if let Err(error) = run_process(program, stream, current) {
            fatal::print_line(&format!("cannot serve a run: {error}"));
        }
    }
}

/// Starts a child process that serves one run, and waits until the process ends.
fn run_process(program: &Path, stream: TcpStream, current: &Mutex<CurrentRun>) -> io::Result<()> {
    let socket = {
        let mut current = lock(current);
        if current.is_stopped {
            return Ok(());
        }
        let process = RunProcess::start(program, stream)?;
        current.process.insert(process).socket.clone()
    };
    let ended = wait_for_end(&socket);
    let process = lock(current).process.take();
    match process {
        Some(process) => process.reap().and(ended),
        None => Ok(()),
    }
}

fn stop(current: &Mutex<CurrentRun>) {
    let mut current = lock(current);
    current.is_stopped = true;
    if let Some(mut process) = current.process.take()
        && let Err(error) = process.stop()
    {
        fatal::print_line(&format!("cannot stop the current run: {error}"));
    }
}

/// Serves one run, from the handshake to the result. Called in the run's own process.
fn serve_run(mut stream: TcpStream, key: Option<&Key>, args: &AgentArgs) -> Result<(), String> {
    let has_begun = Arc::new(AtomicBool::new(false));
    end_with_agent(has_begun.clone()).map_err(|error| error.to_string())?;
    handshake(&mut stream, End::Acceptor, key).map_err(|error| error.to_string())?;
    let ToAgent::Run(arguments, seed) = receive(&mut stream, REPLY_TIMEOUT)? else {
        return Err("expected a run request from the coordinator".to_owned());
    };
    let mut plan = match plan(&arguments, seed, args) {
        Ok(plan) => plan,
        Err(why) => return send(&mut stream, &FromAgent::Failed(why)),
    };
    send(&mut stream, &FromAgent::Ready(reactor::core_count(&plan.cores) as u16))?;
    let ToAgent::Prepare(first, total) = receive(&mut stream, REPLY_TIMEOUT)? else {
        return Err("expected a core assignment from the coordinator".to_owned());
    };
    plan.load.core_range = Some(CoreRange { first, total });
    let mut coordinator = stream.try_clone().map_err(|error| error.to_string())?;
    let load = plan.load.clone();
    let when_prepared = move || {
        let sent = send(&mut coordinator, &FromAgent::Prepared);
        match sent.and_then(|()| receive(&mut coordinator, PREPARE_TIMEOUT)) {
            Ok(ToAgent::Start) => {
                end_with_coordinator(&coordinator).map_err(|error| ExitError::machine(error.to_string()))?;
                Ok(load.clone())
            }
            Ok(_) => Err(ExitError::misuse("expected a start message from the coordinator")),
            Err(why) => Err(ExitError::misuse(format!("lost the connection to the coordinator: {why}"))),
        }
    };
    has_begun.store(true, Ordering::Relaxed);
    let message = match run_locally(&plan, Some(Box::new(when_prepared))) {
        Ok((cores, busy)) => FromAgent::Finished(cores, busy),
        Err(error) => FromAgent::Failed(error.sentence),
    };
    send(&mut stream, &message)
}

/// Stops the load when the coordinator disconnects. The coordinator sends nothing after `Start`, so the spawned thread
/// only waits for the connection to close.
fn end_with_coordinator(connection: &TcpStream) -> io::Result<()> {
    let mut connection = connection.try_clone()?;
    connection.set_read_timeout(None)?;
    std::thread::spawn(move || {
        let _ = io::copy(&mut connection, &mut io::sink());
        reactor::terminate();
    });
    Ok(())
}

/// Translates the two options that a coordinator of release 0.1.6 forwards under other names.
fn current_name(argument: &str) -> &str {
    match argument {
        "--no-load" => "--no-preload",
        "--no-stamps" => "--no-rx-timestamps",
        other => other,
    }
}

fn plan(arguments: &[String], seed: u64, agent: &AgentArgs) -> Result<RunPlan, String> {
    let arguments: Vec<String> = arguments.iter().map(|argument| current_name(argument).to_owned()).collect();
    let mut args = parse_run(&arguments).map_err(|error| error.sentence)?;
    if args.http.reads_files()
        || args.tls.reads_files()
        || args.redis.reads_files()
        || args.out.is_some()
        || args.events.is_some()
        || args.history.is_some()
        || args.metric.is_some()
    {
        return Err(
            "an agent does not accept options that read or write files, or --events or --metric".to_owned()
        );
    }
    // The coordinator does not send the credentials that it reads, and must not choose which files or variables the agent reads.
    if !args.credentials.is_empty() {
        if agent.credentials.is_empty() {
            return Err(
                "credentials from files and variables are not sent to agents: start the agent with its own \
                        --password-file, --password-env, --header-file or --header-env"
                    .to_owned(),
            );
        }
        args.credentials = agent.credentials.clone();
    }
    args.credentials.password.is_remote = true;
    args.agents.clear();
    args.cores.clone_from(&agent.cores);
    RunPlan::new(args, seed).map_err(|error| error.sentence)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{Cli, Command};
    use clap::Parser as _;

    #[test]
    fn options_from_a_coordinator_of_the_previous_release_are_understood() {
        let Command::Agent(agent) = Cli::parse_from(["loadgen", "agent"]).command else { unreachable!() };
        let arguments = ["resp://127.0.0.1:1", "--no-load", "--no-stamps"].map(String::from);
        let args = plan(&arguments, 1, &agent).unwrap().args;
        assert!(args.no_preload && args.no_rx_timestamps);
    }
}
