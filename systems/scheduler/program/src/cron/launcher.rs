//! The launcher starts a runner for each connection from a proxy. It starts with the first imported job, and exits with its node.
//! The nodes of `scheduler up` share the launcher of that process, because its supervisor kills all descendants of a node.

use super::{LAUNCHER, RUNNER, duplicate, helper, read_message, write_message};
use cli::process::logs::{self, Level};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, SigmaskHow};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use reactor::ExitError;
use rustix::process::{Resource, Rlimit, setrlimit};
use scheduler::cron::Launcher;
use std::io::BufRead as _;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::{io, thread};

/// The variable that passes the token to a runner.
pub(super) const TOKEN: &str = "SCHEDULER_CRON_TOKEN";

/// The variable in which `scheduler up` passes its launcher to its nodes, as JSON.
pub(crate) const SHARED_LAUNCHER: &str = "SCHEDULER_CRON_LAUNCHER";

/// Returns the launcher of `scheduler up`, or else a new one. `locked_memory` is the limit that this process had before it raised it.
/// With `is_foreground`, the runners inherit the environment and the directory of this process, and their standard error is its output.
pub(crate) fn find_or_start_launcher(
    locked_memory: Rlimit,
    is_foreground: bool,
) -> Result<Launcher, ExitError> {
    let launcher = match std::env::var(SHARED_LAUNCHER) {
        Ok(json) => read_message(&mut json.as_bytes()),
        Err(_) => start(locked_memory, is_foreground),
    };
    launcher.map_err(|why| ExitError::machine(format!("cannot prepare for imported jobs: {why}")))
}

/// Starts a thread that runs the launcher on demand. The socket is abstract, so that neither a full disk nor a cleaner of temporary
/// files affects it.
fn start(locked_memory: Rlimit, is_foreground: bool) -> io::Result<Launcher> {
    let random = || cli::options::random::<16>().map(|bytes| data_encoding::HEXLOWER.encode(&bytes));
    let launcher = Launcher { socket: format!("ringwise-cron-{}", random()?), token: random()? };
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&launcher.socket)?)?;
    let token = launcher.token.clone();
    // The thread must not receive the signals that the runtime waits for.
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    let started = thread::Builder::new().spawn(move || {
        while poll(&mut [PollFd::new(listener.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE).is_ok() {
            // Refuse the waiting proxy, so that a launcher that cannot start causes no busy loop.
            if supervise(&listener, &token, locked_memory, is_foreground).is_err() {
                drop(listener.accept());
            }
        }
    });
    mask.thread_set_mask()?;
    started.map(|_| launcher)
}

/// Runs the launcher until it dies, and logs the warnings of its runners.
fn supervise(
    listener: &UnixListener,
    token: &str,
    locked_memory: Rlimit,
    is_foreground: bool,
) -> io::Result<()> {
    let (input, held_open) = io::pipe()?;
    write_message(&held_open, &(token, locked_memory.current, locked_memory.maximum))?;
    let mut command = helper(LAUNCHER);
    if is_foreground {
        command.envs(std::env::vars_os()).stderr(io::stdout());
    } else {
        let (warnings, stderr) = io::pipe()?;
        let warnings = io::BufReader::new(warnings).lines().map_while(Result::ok);
        thread::Builder::new().spawn(|| warnings.for_each(|line| logs::say(Level::Warn, &line)))?;
        command.current_dir("/").stderr(stderr);
    }
    let status = command.stdin(input).stdout(duplicate::<OwnedFd>(listener)?).process_group(0).status()?;
    status.code().map_or(Ok(()), |_| Err(io::Error::other("the launcher has failed")))
}

/// Returns a connection to a new runner, or `None` if the socket is gone.
pub(super) fn connect(launcher: &Launcher) -> Option<UnixStream> {
    UnixStream::connect_addr(&SocketAddr::from_abstract_name(&launcher.socket).ok()?).ok().filter(is_own_user)
}

fn is_own_user(stream: &UnixStream) -> bool {
    getsockopt(stream, PeerCredentials).is_ok_and(|peer| peer.uid() == nix::unistd::geteuid().as_raw())
}

pub(super) fn run() -> io::Result<i32> {
    let listener: UnixListener = duplicate(io::stdout())?;
    let (token, current, maximum): (String, _, _) = read_message(&mut io::stdin().lock())?;
    let _ = setrlimit(Resource::Memlock, Rlimit { current, maximum });
    SigSet::empty().thread_set_mask()?;
    thread::Builder::new().spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(0)
    })?;
    loop {
        let (stream, _) = listener.accept()?;
        if is_own_user(&stream) {
            let runner = helper(RUNNER)
                .envs(std::env::vars_os())
                .env(TOKEN, &token)
                .stdin(OwnedFd::from(stream))
                .stdout(Stdio::null())
                .spawn();
            // If the runner cannot start, its proxy reports the closed connection.
            let _ = runner.and_then(|mut runner| thread::Builder::new().spawn(move || runner.wait()));
        }
    }
}
