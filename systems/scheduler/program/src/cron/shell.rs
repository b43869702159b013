//! The shell of an imported job. Both its output streams are one pipe, so their lines stay in order.

use super::{console, session};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};
use scheduler::cron::{Report, Request};
use std::io::{self, PipeReader, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::process::Stdio;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How long output is still collected after the shell has exited. A filter such as `tee` may not have written its last lines yet.
const LATE_OUTPUT: Duration = Duration::from_millis(200);

/// The largest capacity that a program can usually give a pipe. One read of this size empties the pipe.
const PIPE_BYTES_MAX: usize = 1 << 20;

/// How long the other processes of a job wait for SIGTERM while the shell is dying of it. A hung file system can delay that death forever.
const DEATH_WAIT_MAX: Duration = Duration::from_secs(1);

/// The process ID of the shell, if the kernel has no subreapers. The shell of an imported job leads a session.
static SHELL_WITHOUT_SUBREAPER: OnceLock<Pid> = OnceLock::new();

pub(super) struct Shell {
    pid: u32,
    output: PipeReader,
    /// Whether the job lasts until its background processes have closed the output, as under supercronic.
    waits_for_output: bool,
    /// Whether the shell only waits for one command, so that it has no work left if SIGTERM kills it.
    only_waits: bool,
}

impl Shell {
    /// Starts the job. The calling process adopts the job's orphans, so that it can stop them with the job.
    pub(super) fn start(request: &Request) -> io::Result<Self> {
        // Older versions of gVisor have no subreapers. `signal_descendants` then finds the orphans by their session.
        let is_subreaper = nix::sys::prctl::set_child_subreaper(true).is_ok();
        let (output, writer) = io::pipe()?;
        let mut command = match request.console {
            Some(_) => console::command(request),
            None => session::command(&request.session, &request.shell, &["-c", &request.command])?,
        };
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .spawn()
            .map_err(|why| io::Error::other(format!("cannot start {}: {why}", request.shell)))?;
        if !is_subreaper {
            let _ = SHELL_WITHOUT_SUBREAPER.set(Pid::from_raw(child.id().cast_signed()));
        }
        if let Some(mut stdin) = child.stdin.take().filter(|_| !request.input.is_empty()) {
            let input = request.input.clone();
            thread::Builder::new().spawn(move || stdin.write_all(input.as_bytes()))?;
        }
        let is_console = request.console.is_some();
        let only_waits = is_console && is_single_command(&request.command);
        Ok(Self { pid: child.id(), output, waits_for_output: is_console, only_waits })
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_raw(self.pid.cast_signed())
    }

    /// Passes the output to `print` until the shell has ended. If `waits_for_all` is set by then, its descendants must end too.
    pub(super) fn wait(
        &mut self,
        waits_for_all: &AtomicBool,
        print: impl FnMut(&[u8]),
    ) -> io::Result<Report> {
        let (ended, running) = io::pipe()?;
        let Self { pid, only_waits, .. } = *self;
        thread::scope(|scope| {
            let reaper = thread::Builder::new().spawn_scoped(scope, move || {
                let _closed_at_the_end = running;
                reap(pid, only_waits, waits_for_all)
            })?;
            self.copy_output(&ended, print)?;
            Ok(reaper.join().expect("reaping should not panic"))
        })
    }

    fn copy_output(&mut self, ended: &PipeReader, mut print: impl FnMut(&[u8])) -> io::Result<()> {
        let mut buffer = vec![0; PIPE_BYTES_MAX];
        let mut ended_at: Option<Instant> = None;
        loop {
            let left = ended_at.map(|at| LATE_OUTPUT.saturating_sub(at.elapsed()).as_millis() as u16);
            let mut pipes = [&self.output, ended].map(|pipe| PollFd::new(pipe.as_fd(), PollFlags::POLLIN));
            let watched = if left.is_some() || self.waits_for_output { 1 } else { 2 };
            poll(&mut pipes[..watched], PollTimeout::from(left))?;
            let [has_output, has_ended] = pipes.map(|pipe| pipe.any() == Some(true));
            if has_output {
                match self.output.read(&mut buffer)? {
                    0 => return Ok(()),
                    count => print(&buffer[..count]),
                }
            }
            if has_ended {
                ended_at = Some(Instant::now());
            } else if left == Some(0) {
                return Ok(());
            }
        }
    }

    /// Reads the pipe for as long as background processes have it, because they would otherwise die of SIGPIPE.
    pub(super) fn discard_output(mut self) -> io::Result<JoinHandle<io::Result<u64>>> {
        thread::Builder::new().spawn(move || io::copy(&mut self.output, &mut io::sink()))
    }
}

/// Whether a line has one command, apart from a leading `cd`. Quotes are not parsed, so a quoted operator also makes the result false.
fn is_single_command(line: &str) -> bool {
    let line = line.replace(">&", ">");
    let rest = if line.starts_with("cd ") { line.replacen("&&", "", 1) } else { line };
    !rest.contains([';', '&', '|', '(', '`', '\n'])
}

/// Returns the result of the shell. SIGTERM kills a shell at once, even if its command handles the signal. With `only_waits`, the result
/// is then that of the first orphan that fails, or a success if none does.
fn reap(shell: u32, only_waits: bool, waits_for_all: &AtomicBool) -> Report {
    let mut is_provisional = false;
    let mut report = Report { exit: super::NOT_STARTED, ..Report::default() };
    while let Ok(Some((pid, status))) = wait(WaitOptions::empty()) {
        let is_shell = pid.as_raw_nonzero().get().unsigned_abs() == shell;
        if is_shell || is_provisional {
            report.signal = status.terminating_signal();
            report.exit = status.exit_status().unwrap_or(128 + report.signal.unwrap_or(0));
            let is_terminated = report.signal == Some(Signal::SIGTERM as i32);
            is_provisional = if is_shell { only_waits && is_terminated } else { report.exit == 0 };
            if !waits_for_all.load(SeqCst) {
                break;
            }
        }
    }
    report
}

/// Returns a numeric field of `/proc/PID/stat`. The fields are numbered as in proc(5).
fn stat_field(pid: i32, number: usize) -> Option<i32> {
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    String::from_utf8_lossy(&stat).rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse().ok()
}

/// Waits until a shell that a signal has doomed is past its last system call. Before that, it can still reap its command, whose result
/// would be lost. The kernel marks a doomed process with a pending SIGKILL.
fn await_death(shell: Pid) {
    const PENDING_SIGNALS: usize = 31;
    const SIGKILL_BIT: i32 = 1 << (Signal::SIGKILL as i32 - 1);
    let is_doomed = || stat_field(shell.as_raw(), PENDING_SIGNALS).is_some_and(|set| set & SIGKILL_BIT != 0);
    let deadline = Instant::now() + DEATH_WAIT_MAX;
    while is_doomed() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Signals all descendants of this process, including those that have started their own session. The shell is the first.
pub(super) fn signal_descendants(shell: Pid, signal: Signal) {
    const PARENT: usize = 4;
    let with_parent = |entry: std::fs::DirEntry| -> Option<(i32, i32)> {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        Some((pid, stat_field(pid, PARENT)?))
    };
    let mut others: Vec<_> =
        std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(with_parent).collect();
    let own = Pid::this();
    others.retain(|(pid, _)| *pid != own.as_raw());
    others.sort_by_key(|(pid, _)| *pid != shell.as_raw());
    let sessions = [Some(own), SHELL_WITHOUT_SUBREAPER.get().copied()];
    let is_in_session =
        |pid| nix::unistd::getsid(Some(Pid::from_raw(pid))).is_ok_and(|id| sessions.contains(&Some(id)));
    let mut ancestors = vec![own.as_raw()];
    while let Some(ancestor) = ancestors.pop() {
        for (pid, _) in others.extract_if(.., |(pid, parent)| *parent == ancestor || is_in_session(*pid)) {
            let _ = kill(Pid::from_raw(pid), signal);
            if pid == shell.as_raw() && signal == Signal::SIGTERM {
                await_death(shell);
            }
            ancestors.push(pid);
        }
    }
}
