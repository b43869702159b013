//! Starts a balancer on free ports, queries its admin port, and stops it along with its replicas.

use super::load::get;
use crate::peers::process::{Process, parents, with_parent_death_signal};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

/// The timeout for replicas to become healthy, and for the balancer to shut down.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A running balancer.
pub(super) struct Balancer {
    process: Process,
    pub(super) http: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) killer: Killer,
}

impl Balancer {
    /// Starts the balancer and waits until all its replicas are healthy.
    pub(super) fn start(program: &Path, replicas: usize, options: &[String]) -> Result<Self, String> {
        let mut command = with_parent_death_signal("KILL");
        command.arg(program).args(["serve", "--port", "0", "--admin-port", "0", "--log-level", "error"]);
        command.args(["--replicas", &replicas.to_string()]).args(options);
        let (mut process, http) = Process::start_ours(program, &mut command, "http=")?;
        // The supervisor stops the replicas even if the balancer is killed. However, a non-zero timeout makes `Process` try SIGTERM before
        // SIGKILL, which lets the replicas shut down cleanly.
        process.shutdown_timeout = WAIT_MAX;
        let admin = process.address("admin=")?;
        let balancer = Self { process, http, admin, killer: Killer::start()? };
        balancer.wait_until_healthy(replicas)?;
        Ok(balancer)
    }

    /// Waits until there are exactly `replicas` replicas and all are healthy.
    pub(super) fn wait_until_healthy(&self, replicas: usize) -> Result<(), String> {
        let until = Instant::now() + WAIT_MAX;
        loop {
            let status = self.admin("/replicas")?;
            let all = status["replicas"].as_array().cloned().unwrap_or_default();
            let healthy = all.iter().filter(|each| each["state"] == "healthy").count();
            if healthy == replicas && all.len() == replicas {
                return Ok(());
            }
            if Instant::now() > until {
                return Err(format!(
                    "{replicas} replicas did not become healthy within {WAIT_MAX:?}: {status}"
                ));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Fetches `path` from the admin port as JSON.
    pub(super) fn admin(&self, path: &str) -> Result<Value, String> {
        let text = get(self.admin, path)?;
        serde_json::from_str(&text).map_err(|error| format!("{path}: {error}: {text}"))
    }

    /// Returns a counter, summed over all cores.
    pub(super) fn counter(&self, name: &str) -> Result<u64, String> {
        let text = get(self.admin, "/metrics")?;
        let lines = text.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>() as u64)
    }

    /// Returns the PID of each replica, by replica ID.
    pub(super) fn replicas(&self) -> BTreeMap<u64, u32> {
        let parents = parents();
        // Replicas are children of the supervisor, which is a child of the balancer.
        let is_ours = |pid: &u32| {
            let supervisor = parents.get(pid).copied().unwrap_or(0);
            parents.get(&supervisor) == Some(&self.process.pid())
        };
        let number = |pid: u32| {
            let words = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let words: Vec<&str> = words.split('\0').collect();
            words.iter().position(|word| *word == "--id").and_then(|at| words.get(at + 1)?.parse().ok())
        };
        parents.keys().filter(|pid| is_ours(pid)).filter_map(|pid| Some((number(*pid)?, *pid))).collect()
    }
}

/// A long-lived shell that sends signals with its builtin `kill`. Starting a `kill` process for each signal would delay the signal and
/// inflate the measured recovery time.
pub(super) struct Killer {
    child: Child,
    stdin: ChildStdin,
    done: BufReader<ChildStdout>,
}

impl Killer {
    fn start() -> Result<Self, String> {
        let mut child = Command::new("sh")
            .args(["-c", "while read signal pid; do kill -$signal $pid; echo done; done"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("sh: {error}"))?;
        let stdin = child.stdin.take().ok_or("no standard input")?;
        let done = BufReader::new(child.stdout.take().ok_or("no standard output")?);
        Ok(Self { child, stdin, done })
    }

    /// Sends a signal to `pid` and returns the time just before it was sent.
    pub(super) fn signal(&mut self, signal: &str, pid: u32) -> Result<Instant, String> {
        let at = Instant::now();
        let mut line = String::new();
        writeln!(self.stdin, "{signal} {pid}")
            .and_then(|()| self.done.read_line(&mut line))
            .map_err(|error| format!("kill -{signal} {pid}: {error}"))?;
        Ok(at)
    }
}

impl Drop for Killer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
