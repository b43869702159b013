//! Runs this test binary again as a server on the reactor. The server needs its own process, because the supervisor
//! must be forked before any thread starts and because the tests measure its memory and disk.

use reactor::{ListenAddresses, ProcessSupervisor, RuntimeConfig, fatal};
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The timeout for reading from a socket of a real process.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// After the service closes a connection, the reactor keeps sending the buffered output. It resets the connection if the peer accepts none
/// of that output for this long. The timeout is short so that a test can wait for it to expire.
pub(crate) const FLUSH: Duration = Duration::from_secs(2);

/// A running server process, which is killed on drop.
pub(crate) struct Server {
    process: Child,
    /// The addresses of its listeners.
    pub(crate) addresses: Vec<SocketAddr>,
}

impl Server {
    /// Runs `serve NAME ARGS` of this binary and waits until it listens.
    pub(crate) fn start(name: &str, args: &[&str]) -> Self {
        let me = std::env::current_exe().expect("the test binary has a path");
        let mut command = Command::new(me);
        command.arg("serve").arg(name).args(args).stdout(Stdio::piped());
        Self::run(&mut command)
    }

    /// Starts the server in its own mount namespace, with a small tmpfs at `data`. Returns `None` if that is not
    /// permitted.
    pub(crate) fn start_on_small_disk(name: &str, data: &Path, bytes: usize) -> Option<Self> {
        let me = std::env::current_exe().expect("the test binary has a path");
        let script = format!(
            "mount -t tmpfs -o size={bytes} tmpfs '{data}' && exec '{me}' serve {name} '{data}'",
            data = data.display(),
            me = me.display()
        );
        let works = Command::new("unshare").args(["--mount", "true"]).stderr(Stdio::null()).status();
        if !works.is_ok_and(|status| status.success()) {
            return None;
        }
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &script]).stdout(Stdio::piped());
        Some(Self::run(&mut command))
    }

    fn run(command: &mut Command) -> Self {
        let mut process = command.spawn().expect("cannot start the server");
        let mut line = String::new();
        let output = process.stdout.take().expect("stdout is piped");
        BufReader::new(output).read_line(&mut line).expect("cannot read the server's addresses");
        let addresses = line.split_whitespace().map(|at| at.parse().expect("invalid address")).collect();
        assert!(!line.is_empty(), "the server ended before it listened");
        Self { process, addresses }
    }

    /// Returns the process ID.
    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the peak resident memory in bytes. A later call may return slightly less, because the kernel records the
    /// peak only occasionally and from approximate counters.
    pub(crate) fn memory_peak(&self) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id()));
        let status = status.expect("cannot read the server's status file");
        let line =
            status.lines().find(|line| line.starts_with("VmHWM:")).expect("the status has a VmHWM line");
        let kilobytes: usize =
            line.split_whitespace().nth(1).and_then(|word| word.parse().ok()).expect("invalid VmHWM value");
        kilobytes * 1024
    }

    /// Sends SIGTERM and returns whether the server exited successfully.
    pub(crate) fn stop(&mut self) -> bool {
        let signalled = Command::new("kill").args(["-TERM", &self.process.id().to_string()]).status();
        assert!(signalled.is_ok_and(|status| status.success()), "SIGTERM could not be sent");
        self.ends()
    }

    /// Waits for the server to exit and returns whether it succeeded.
    pub(crate) fn ends(&mut self) -> bool {
        self.process.wait().is_ok_and(|status| status.success())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A temporary directory, which is removed on drop.
pub(crate) struct Scratch(pub(crate) PathBuf);

impl Scratch {
    pub(crate) fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("ringwise-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("cannot create the temporary directory");
        Self(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// The server's main function. It reserves ports, prints them once every core is listening, and runs until shutdown.
pub(crate) fn serve<S>(
    name: &'static str,
    cores: usize,
    listeners: usize,
    data: Option<PathBuf>,
    config: impl FnOnce(&[SocketAddr]) -> S::Config,
) -> !
where
    S: machine::Service + Send,
    S::Config: Clone + Send,
{
    let supervisor = ProcessSupervisor::fork(cores).unwrap_or_else(|fatal| fatal::exit(fatal));
    let reserved = ListenAddresses::default();
    let any = || SocketAddr::from(([127, 0, 0, 1], 0));
    let at: Vec<SocketAddr> =
        (0..listeners).map(|_| reserved.reserve(any()).unwrap_or_else(|fatal| fatal::exit(fatal))).collect();
    let mut plan = RuntimeConfig::new(name, config(&at));
    // If there are too few CPUs, several cores share one.
    plan.cores = reactor::allowed_cores().into_iter().cycle().take(cores).collect();
    plan.listen = reserved;
    plan.data = data;
    plan.supervisor = Some(supervisor);
    plan.limits.flush = FLUSH;
    plan.shutdown_timeout = 3 * DEADLINE;
    plan.on_ready = Box::new(move || {
        let words: Vec<String> = at.iter().map(ToString::to_string).collect();
        println!("{}", words.join(" "));
    });
    match reactor::run::<S>(plan) {
        Ok(_) => std::process::exit(0),
        Err(fatal) => fatal::exit(fatal),
    }
}
