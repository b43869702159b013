//! `daemonize yes` for redis-server. The program starts a copy of itself in a new session, and exits once that copy is ready.

use clap::Args;
use cli::process::logs::{self, Level};
use reactor::ExitError;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{self, Command, Stdio};

/// This variable is set for the copy.
const COPY_VARIABLE: &str = "DHT_IS_DAEMON";

#[derive(Args)]
pub(super) struct DaemonOptions {
    /// The program was called as redis-server, with `daemonize yes`
    #[arg(long, hide = true)]
    daemon: bool,
    /// The setting `pidfile`
    #[arg(long, hide = true, value_name = "FILE")]
    daemon_pidfile: Option<PathBuf>,
    /// The setting `logfile`
    #[arg(long, hide = true, value_name = "FILE")]
    daemon_logfile: Option<PathBuf>,
}

impl DaemonOptions {
    /// Calls `serve`, in the background if the options ask for that.
    pub(super) fn run(
        &self,
        is_replicated: bool,
        serve: impl FnOnce() -> Result<(), ExitError>,
    ) -> Result<(), ExitError> {
        if !self.daemon {
            return serve();
        }
        // Such a node may restart itself, and start-up needs a standard error that is still open.
        if is_replicated && self.daemon_logfile.is_none() {
            return Err(ExitError::misuse("daemonize yes with --key-file needs a logfile".to_owned()));
        }
        if std::env::var_os(COPY_VARIABLE).is_none() {
            let status =
                self.start_copy().map_err(|error| ExitError::misuse(format!("daemonize: {error}")))?;
            process::exit(status);
        }
        // This fails only if a node has restarted itself, and so leads its session already.
        let _ = rustix::process::setsid();
        serve()?;
        if let Some(path) = &self.daemon_pidfile {
            let _ = fs::remove_file(path);
        }
        Ok(())
    }

    /// Prints the copy's output until it is ready or has failed, and returns the exit status for this process.
    fn start_copy(&self) -> io::Result<i32> {
        let (output, pipe) = io::pipe()?;
        let log: Stdio = match &self.daemon_logfile {
            Some(path) => {
                let file = File::options().create(true).append(true).open(path);
                file.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?.into()
            }
            None => pipe.try_clone()?.into(),
        };
        let mut words = std::env::args_os();
        let mut copy = Command::new(std::env::current_exe()?)
            .arg0(words.next().unwrap_or_default())
            .args(words)
            .env(COPY_VARIABLE, "1")
            .stdin(Stdio::null())
            .stdout(pipe)
            .stderr(log)
            .spawn()?;
        let lines = BufReader::new(output).lines().map_while(Result::ok);
        if !lines.inspect(|line| logs::print(&format!("{line}\n"))).any(|line| line.starts_with("READY ")) {
            if let Some(path) = &self.daemon_logfile {
                logs::say(Level::Error, &format!("the server did not start: see {}", path.display()));
            }
            return Ok(copy.wait()?.code().unwrap_or(1));
        }
        // As in Redis, the server runs even if this file cannot be written.
        if let Some(path) = &self.daemon_pidfile
            && let Err(error) = fs::write(path, format!("{}\n", copy.id()))
        {
            logs::say(Level::Warn, &format!("cannot write {}: {error}", path.display()));
        }
        Ok(0)
    }
}
