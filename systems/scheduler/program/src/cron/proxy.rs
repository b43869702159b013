//! The proxy is the process that the worker supervises in place of an imported job.
//!
//! It sends the request to a runner, and one further byte when it gets SIGTERM. The runner sends the output in chunks that begin with
//! their length, then an empty chunk, and then the report.

use super::shell::Shell;
use super::{duplicate, launcher, read_message, write_message};
use nix::sys::signal::{SigSet, Signal};
use scheduler::cron::{Report, Request};
use std::fs::File;
use std::io::{self, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::atomic::AtomicBool;

pub(super) fn run() -> io::Result<i32> {
    let mut request: Request = read_message(&mut io::stdin().lock())?;
    let session = &mut request.session;
    if let (None, None, Ok(home)) = (&session.user, &request.console, std::env::var("HOME")) {
        session.variables.entry("HOME".into()).or_insert(home);
    }
    if session.directory.is_none() {
        let private = std::env::current_dir()?;
        if let Some(user) = &session.user {
            std::os::unix::fs::chown(&private, Some(super::session::find_user(user)?.uid.as_raw()), None)?;
        }
        session.directory = Some(private.to_string_lossy().into());
    }
    SigSet::from(Signal::SIGTERM).thread_block()?;
    let mut output: File = duplicate(io::stdout())?;
    let report = match request.launcher.as_ref().and_then(launcher::connect) {
        Some(runner) => follow(&request, runner, &mut output).map_err(|why| {
            io::Error::other(format!("the job's runner has died or could not start: {why}"))
        })?,
        None if request.console.is_some() => return Err(io::Error::other("the launcher is not running")),
        // The supervisor kills the processes that outlive the proxy, so the job lasts until all of them have ended.
        None => {
            Shell::start(&request)?.wait(&AtomicBool::new(true), |bytes| drop(output.write_all(bytes)))?
        }
    };
    write_message(io::stderr(), &report)?;
    Ok(report.exit)
}

fn follow(request: &Request, runner: UnixStream, output: &mut File) -> io::Result<Report> {
    let mut control = runner.try_clone()?;
    write_message(&control, request)?;
    std::thread::Builder::new().spawn(move || {
        SigSet::from(Signal::SIGTERM).wait()?;
        control.write_all(&[0])
    })?;
    let mut runner = BufReader::new(runner);
    loop {
        let mut length = [0; size_of::<usize>()];
        runner.read_exact(&mut length)?;
        let mut chunk = vec![0; usize::from_ne_bytes(length)];
        if chunk.is_empty() {
            return read_message(&mut runner);
        }
        runner.read_exact(&mut chunk)?;
        output.write_all(&chunk)?;
    }
}
