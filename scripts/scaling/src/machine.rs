//! The machines on which a run starts programs, and the providers of those machines.
//!
//! Programs must behave the same on local and remote machines, and must not outlive this process. Each program therefore runs
//! under a wrapper shell whose standard input is a pipe from this process. Each line on that pipe is the name of a signal,
//! which the wrapper forwards to the program. When the pipe closes, the wrapper stops the program. The pipe closes even if this
//! process is killed.

use crate::named::named;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU8;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The machines that a run needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// The tag by which `scripts/scale sweep` recognizes the run's resources.
    pub(crate) tag: String,
    pub(crate) nodes: usize,
    /// Cores per node.
    pub(crate) cores: u16,
    /// Whether there is a front server, which receives the load and passes it on to the nodes. That server has as many cores as a node.
    pub(crate) has_front: bool,
    pub(crate) clients: usize,
    /// If nodes share the CPUs of one machine, the largest quota of a node, in per cent of a CPU.
    pub(crate) quota_percent: Option<NonZeroU8>,
    /// Whether the scenario has `quotas = false`.
    pub(crate) without_quotas: bool,
}

named! {
    /// The role of a machine in a run.
    pub(crate) enum Role {
        Node = "node",
        Front = "front",
        Client = "client",
    }
}

impl Wanted {
    /// Returns the number of nodes and front servers.
    pub(crate) fn servers(&self) -> usize {
        self.nodes + usize::from(self.has_front)
    }

    /// Lists the machines in the order in which a provider returns them, each with its index within its role.
    pub(crate) fn roles(&self) -> impl Iterator<Item = (Role, usize)> {
        let counts =
            [(Role::Node, self.nodes), (Role::Front, self.has_front.into()), (Role::Client, self.clients)];
        counts.into_iter().flat_map(|(role, count)| (0..count).map(move |number| (role, number)))
    }
}

/// Splits a command line at whitespace. Quotes are not supported.
pub(crate) fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// A machine on which a run starts programs. All of those programs stop when this process exits.
pub(crate) trait Machine: Send + Sync {
    fn name(&self) -> &str;
    /// The address that the other machines use.
    fn address(&self) -> IpAddr;
    fn cores(&self) -> u16;
    /// The fraction of each core that the machine may use.
    fn share(&self) -> f64 {
        1.0
    }
    /// The machine's index among the machines that share its host.
    fn place(&self) -> u16 {
        0
    }
    /// Returns the address at which this machine runs the service whose default port is `port`. If machines share a host, the
    /// first machine uses `port`, the second `port + 100`, and so on. The gap leaves room for one port per core, for up to 100
    /// cores.
    fn socket(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.address(), port + 100 * self.place())
    }
    /// Returns a command that runs `words` in the run's directory on the machine, with standard input and output
    /// forwarded.
    fn command(&self, words: &[String]) -> Command;

    /// Like `command`, but the program is limited to the machine's CPU [share](Self::share). Monitoring commands use `command`,
    /// so that they are not limited.
    fn measured_command(&self, words: &[String]) -> Command {
        self.command(words)
    }

    /// The IDs of the machine's CPUs, if the machine has only some of its host's CPUs.
    fn processors(&self) -> Option<&[usize]> {
        None
    }

    /// Returns a comma-separated list of `wanted` cores. It picks the cores with the highest numbers, so that core 0 remains
    /// free for interrupts if there are enough cores.
    fn core_list(&self, wanted: u16) -> String {
        let all = (0..self.cores()).rev().cycle().skip(usize::from(self.place()) * usize::from(wanted));
        all.take(wanted.into()).map(|core| core.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Copies a local file to `to` in the run's directory and makes it executable.
    fn copy(&self, from: &Path, to: &str) -> Result<(), String> {
        let file = File::open(from).map_err(|error| format!("{}: {error}", from.display()))?;
        let words = ["sh", "-c", "cat >\"$1\" && chmod 700 \"$1\"", "sh", to].map(str::to_owned);
        let status = self.command(&words).stdin(file).status();
        match status.is_ok_and(|status| status.success()) {
            true => Ok(()),
            false => Err(format!("{} cannot be copied to {}", from.display(), self.name())),
        }
    }

    /// Copies a file from the run's directory to the local path `to`.
    fn fetch(&self, from: &str, to: &Path) -> Result<(), String> {
        let file = File::create(to).map_err(|error| format!("{}: {error}", to.display()))?;
        let words = ["cat", from].map(str::to_owned);
        let status = self.command(&words).stdin(Stdio::null()).stdout(file).status();
        match status.is_ok_and(|status| status.success()) {
            true => Ok(()),
            false => Err(format!("cannot fetch {from} from {}", self.name())),
        }
    }

    /// Disconnects the machine from the others, or reconnects it.
    fn cut(&self, _is_cut: bool) -> Result<(), String> {
        Err(format!("{} cannot be cut off: only `--on here` controls the network links", self.name()))
    }

    /// Runs a command to completion, and kills it if it exceeds `time_limit`.
    fn run(&self, words: &[String], time_limit: Duration) -> Result<Output, String> {
        let seconds = time_limit.as_secs().max(1).to_string();
        let bounded: Vec<String> = ["timeout", "-k", "5", &seconds].map(str::to_owned).into();
        let done = self.command(&[&bounded, words].concat()).stdin(Stdio::null()).output();
        let output = done.map_err(|error| format!("{}: {error}", self.name()))?;
        match output.status.code() {
            Some(124) => Err(format!("{}: `{}` took longer than {seconds} s", self.name(), words.join(" "))),
            _ => Ok(output),
        }
    }

    /// Starts a long-running program. Its standard error goes to the file `log` on the machine.
    fn start(&self, words: &[String], log: &str) -> Result<RunningProgram, String> {
        let wrapper = ["sh", "-c", WRAPPER, "sh", log].map(str::to_owned);
        let mut command = self.measured_command(&[&wrapper, words].concat());
        let program = words.iter().find_map(|word| word.strip_prefix("./")).unwrap_or(&words[0]);
        RunningProgram::new(format!("{program} on {}", self.name()), &mut command)
    }
}

/// The local host, without any isolation. It serves as a placeholder when command lines are checked, which happens before the
/// run's machines exist.
pub(crate) struct ThisMachine;

impl Machine for ThisMachine {
    fn name(&self) -> &str {
        "this machine"
    }

    fn address(&self) -> IpAddr {
        IpAddr::from([127, 0, 0, 1])
    }

    fn cores(&self) -> u16 {
        1
    }

    fn command(&self, words: &[String]) -> Command {
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    }
}

/// A source of machines: `here`, a hosts file or `ec2`.
pub(crate) trait Provider {
    /// Describes the machines that would be started, and their price.
    fn plan(&self, wanted: &Wanted) -> Result<String, String>;
    /// Starts the machines and returns them in the order of [`Wanted::roles`].
    fn machines(&mut self, wanted: &Wanted) -> Result<Vec<Box<dyn Machine>>, String>;
    /// Releases all machines and their resources.
    fn end(&mut self) -> Result<(), String>;
}

/// The wrapper script. It starts a program, prints its PID and forwards signals. When the program exits, the wrapper
/// prints the end of the log and the exit status. PIDs may be reused, so the wrapper signals a process only if that
/// process's working directory is the run's directory.
const WRAPPER: &str = r#"log=$1; shift
exec 4<&0
(sh -c 'echo "PID $$"; exec "$@"' sh "$@" 2>>"$log" </dev/null; status=$?; tail -n 5 "$log"; printf '\nENDED %s\n' "$status") &
read -r pid <&4
pass() { [ "$(readlink "/proc/$pid/cwd")" = "$(pwd -P)" ] && kill -s "$1" "$pid" 2>/dev/null; }
while read -r signal <&4; do pass "$signal"; done
pass CONT; pass TERM
for _ in $(seq 150); do pass 0 || exit 0; sleep 0.1; done
pass KILL
"#;

/// The timeout for a program to exit when it is stopped. The wrapper kills it after 15 s.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for a program to start. It is long enough for a slow connection to the machine.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of output lines quoted when a program exits unexpectedly.
const LAST_LINES: usize = 5;

/// A program running on a machine. It is stopped when this value is dropped.
pub(crate) struct RunningProgram {
    pub(crate) name: String,
    pub(crate) pid: u32,
    wrapper: Child,
    signals: Option<ChildStdin>,
    lines: Receiver<String>,
    /// The most recent lines of output.
    recent_output: VecDeque<String>,
    status: Option<i32>,
}

impl RunningProgram {
    fn new(name: String, command: &mut Command) -> Result<Self, String> {
        let wrapper = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut wrapper = wrapper.map_err(|error| format!("{name}: {error}"))?;
        let (sender, lines) = channel();
        let stdout = BufReader::new(wrapper.stdout.take().expect("the wrapper's stdout should be piped"));
        std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        let signals = wrapper.stdin.take();
        let mut new =
            Self { name, pid: 0, wrapper, signals, lines, recent_output: VecDeque::new(), status: None };
        let line = new.line("PID ", START_TIMEOUT)?;
        new.pid =
            line.trim().parse().map_err(|_| format!("{}: the wrapper printed an invalid PID", new.name))?;
        new.recent_output.clear();
        new.signal(&line)?;
        Ok(new)
    }

    /// Waits for a line that starts with `begins`, such as `READY `, and returns the rest of it.
    pub(crate) fn line(&mut self, begins: &str, within: Duration) -> Result<String, String> {
        let until = Instant::now() + within;
        loop {
            match self.lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    self.record_line(&line);
                    if let Some(rest) = line.strip_prefix(begins) {
                        return Ok(rest.to_owned());
                    }
                    // The wrapper outlives the program, so the channel stays connected after the program has exited. Only the
                    // wrapper's `ENDED` line, which sets `status`, shows that the program has exited.
                    if self.status.is_some() {
                        return Err(self.ended());
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    return Err(format!("{} did not print {begins}within {} s", self.name, within.as_secs()));
                }
                Err(RecvTimeoutError::Disconnected) => return Err(self.ended()),
            }
        }
    }

    /// Sends a signal by name, such as KILL, STOP, CONT or TERM.
    pub(crate) fn signal(&mut self, signal: &str) -> Result<(), String> {
        let wrapper = self.signals.as_mut().ok_or_else(|| format!("{} has ended", self.name))?;
        writeln!(wrapper, "{signal}")
            .map_err(|error| format!("{}: lost the connection to its machine: {error}", self.name))
    }

    /// Fails if the program has exited.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        while let Ok(line) = self.lines.try_recv() {
            self.record_line(&line);
        }
        if self.status.is_some() { Err(self.ended()) } else { Ok(()) }
    }

    /// Waits for the program to exit successfully.
    pub(crate) fn finish(mut self, within: Duration) -> Result<(), String> {
        match self.line("ENDED ", within)?.as_str() {
            "0" => Ok(()),
            _ => Err(self.ended()),
        }
    }

    /// Sends a signal and waits for the program to exit, with any status.
    pub(crate) fn end_with(mut self, signal: &str) -> Result<(), String> {
        self.check()?;
        self.signal(signal)?;
        self.line("ENDED ", EXIT_TIMEOUT).map(drop)
    }

    /// Stops the program with SIGTERM and waits for it to exit.
    pub(crate) fn stop(mut self) -> Result<(), String> {
        self.check()?;
        self.signals = None;
        match self.line("ENDED ", EXIT_TIMEOUT)?.as_str() {
            "0" | "143" => Ok(()),
            _ => Err(self.ended()),
        }
    }

    fn record_line(&mut self, line: &str) {
        if let Some(status) = line.strip_prefix("ENDED ") {
            self.status = status.parse().ok();
        } else if !line.is_empty() {
            self.recent_output.push_back(line.to_owned());
            self.recent_output.drain(..self.recent_output.len().saturating_sub(LAST_LINES));
        }
    }

    fn ended(&self) -> String {
        match self.status {
            Some(status) if self.recent_output.is_empty() => {
                format!("{} ended with status {status} and no output", self.name)
            }
            Some(status) => {
                let recent_output =
                    self.recent_output.iter().map(|line| format!("\n  {line}")).collect::<String>();
                format!("{} ended with status {status}. Its last output:{recent_output}", self.name)
            }
            None => format!("{}: lost the connection to its machine", self.name),
        }
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        self.signals = None;
        let until = Instant::now() + EXIT_TIMEOUT;
        while Instant::now() < until && matches!(self.wrapper.try_wait(), Ok(None)) {
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ = self.wrapper.kill();
        let _ = self.wrapper.wait();
    }
}

/// A cleanup command that runs when this value is dropped or this process exits, even after `kill -9`. It ignores
/// Ctrl-C. Use it for resources that the kernel does not release by itself.
pub(crate) struct CleanupGuard {
    shell: Child,
}

impl CleanupGuard {
    /// Registers `words` as the cleanup command.
    pub(crate) fn run(words: &[String]) -> Result<Self, String> {
        let mut command = Command::new("sh");
        command.args(["-c", "trap '' INT TERM HUP; cat >/dev/null; exec \"$@\"", "sh"]).args(words);
        let shell = command.stdin(Stdio::piped()).process_group(0).spawn();
        Ok(Self { shell: shell.map_err(|error| format!("sh: {error}"))? })
    }

    /// Runs the cleanup now and returns its result.
    pub(crate) fn now(mut self) -> Result<(), String> {
        drop(self.shell.stdin.take());
        match self.shell.wait() {
            Ok(status) if status.success() => Ok(()),
            other => Err(format!("cleaning up the machines failed: {other:?}")),
        }
    }
}

impl Drop for CleanupGuard {
    fn drop(&mut self) {
        drop(self.shell.stdin.take());
        let _ = self.shell.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_exit_ends_the_wait_and_reports_the_last_output() {
        let log = std::env::temp_dir().join(format!("scale-log-{}", std::process::id()));
        let program = ["sh", "-c", "echo begins; echo why >&2; exit 2"].map(str::to_owned);
        let mut started =
            ThisMachine.start(&program, &log.display().to_string()).expect("failed to start the program");
        let why = started
            .line("READY ", Duration::from_secs(10))
            .expect_err("the program should not have become ready");
        std::fs::remove_file(log).expect("failed to remove the log");
        assert!(why.ends_with(" ended with status 2. Its last output:\n  begins\n  why"), "{why}");
    }
}
