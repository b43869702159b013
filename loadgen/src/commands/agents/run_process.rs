//! The child process that `loadgen agent` starts for each run. The child's standard output is one end of a socket pair, and
//! the agent holds the other end. Each process therefore reads end of file when the other process exits for any reason.

use std::io::{self, Read};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// When the agent is stopped, the child has this long to end its run before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct RunProcess {
    child: Child,
    pub(super) socket: Arc<UnixStream>,
}

impl RunProcess {
    /// Starts the process. `stream` is the connection to the coordinator. The child gets its own process group, so that
    /// signals from the terminal reach only the agent, which then stops the child.
    pub(super) fn start(program: &Path, stream: TcpStream) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let child = Command::new(program)
            .args(std::env::args().skip(1))
            .arg("--inherited")
            .stdin(Stdio::from(OwnedFd::from(stream)))
            .stdout(Stdio::from(OwnedFd::from(theirs)))
            .process_group(0)
            .spawn()?;
        Ok(Self { child, socket: Arc::new(ours) })
    }

    /// Ends the run early, and kills the process if it does not exit in time.
    pub(super) fn stop(&mut self) -> io::Result<()> {
        self.socket.shutdown(Shutdown::Write)?;
        self.socket.set_read_timeout(Some(STOP_TIMEOUT))?;
        if wait_for_end(&self.socket).is_err() {
            self.child.kill()?;
        }
        self.child.wait().map(drop)
    }

    /// Reaps a process that has exited.
    pub(super) fn reap(mut self) -> io::Result<()> {
        self.child.wait().map(drop)
    }
}

pub(super) fn wait_for_end(mut socket: &UnixStream) -> io::Result<()> {
    io::copy(&mut socket, &mut io::sink()).map(drop)
}

/// Called in the child process. Starts a thread that ends this process when the agent dies or stops the run. If `has_begun` is set at that
/// time, the thread first requests a shutdown and gives the run `STOP_TIMEOUT` to send its result.
pub(super) fn end_with_agent(has_begun: Arc<AtomicBool>) -> io::Result<()> {
    let mut socket = io::stdout().as_fd().try_clone_to_owned().map(UnixStream::from)?;
    std::thread::spawn(move || {
        // If no agent started this process, standard output is not a socket and the read fails.
        if !matches!(socket.read(&mut [0]), Ok(0)) {
            return;
        }
        if has_begun.load(Ordering::Relaxed) {
            reactor::terminate();
            std::thread::sleep(STOP_TIMEOUT);
        }
        std::process::exit(0);
    });
    Ok(())
}
