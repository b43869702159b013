//! Tries what every server does: it starts a process and a thread, listens at a port, and writes a log. The trials call the code of the
//! servers, because a sandbox or an old kernel can refuse any of its system calls and flags.

use super::Finding;
use crate::listeners::listen_for_cores;
use crate::supervisor::ProcessSupervisor;
use crate::wal::{DiskQueue, Log, WalOptions};
use machine::{ChildEvent, Command, CoreId, Limit, NodeId, Recovered, ShardInfo};
use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

/// A trial fails if a connection or a child process takes longer than this.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(2);
/// The log needs about ten disk operations, unless it has to repeat them.
const OPERATIONS_MAX: usize = 100;

const ALLOW_CALLS: &str = "allow the refused system call in the sandbox or its seccomp profile";

/// The cause of a failed trial.
struct Failure(String);

impl<Error: std::fmt::Display> From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}

/// Runs the trials. The log is written below `RINGWISE_DATA`, or its nearest existing ancestor, or else in a temporary directory.
/// The child process is this program with `--help`. No other thread may exist.
#[must_use]
pub fn run_trials() -> Vec<Finding> {
    let finding = |name, fix: &str, outcome: Result<String, Failure>| match outcome {
        Ok(found) => Finding::new(name, found, None),
        Err(Failure(found)) => Finding::new(name, found, Some(fix.to_owned())),
    };
    let temporary = [std::env::temp_dir(), "/dev/shm".into()];
    let data = std::env::var_os("RINGWISE_DATA").and_then(|data| std::path::absolute(data).ok());
    let data = data.and_then(|data| data.ancestors().find(|path| path.is_dir()).map(Path::to_path_buf));
    let disks = data.as_ref().map_or(&temporary[..], std::slice::from_ref);
    vec![
        finding("child processes", ALLOW_CALLS, in_new_directory(&temporary, start_process)),
        finding(
            "threads",
            "raise the limit on processes, or use a seccomp profile that knows clone3",
            start_thread(),
        ),
        finding("listening", &format!("bring up the loopback interface, or {ALLOW_CALLS}"), listen()),
        finding(
            "durable writes",
            "set RINGWISE_DATA to a writable directory on a disk that can sync",
            in_new_directory(disks, write_log),
        ),
    ]
}

/// Runs a trial in a new directory below the first of `parents` that allows one, and then removes that directory.
fn in_new_directory(
    parents: &[PathBuf],
    trial: fn(&Path) -> Result<String, Failure>,
) -> Result<String, Failure> {
    let name = format!("ringwise-doctor-{:x}", RandomState::new().hash_one(()));
    let create = |parent: &PathBuf| {
        let directory = parent.join(&name);
        fs::DirBuilder::new().mode(0o700).create(&directory).map(|()| directory)
    };
    let directory = create(&parents[0]).or_else(|error| {
        let other = parents[1..].iter().find_map(|parent| create(parent).ok());
        other.ok_or_else(|| format!("cannot create a directory in {}: {error}", parents[0].display()))
    })?;
    let outcome = trial(&directory);
    let _ = fs::remove_dir_all(&directory);
    outcome
}

fn start_process(directory: &Path) -> Result<String, Failure> {
    let command = Command {
        program: std::env::current_exe()?.to_string_lossy().into(),
        args: vec!["--help".into()],
        dir: Some(directory.to_string_lossy().into()),
        limits: vec![Limit::Isolated],
        ..Command::default()
    };
    let mut supervisor = ProcessSupervisor::fork(1)?;
    let mut client = supervisor.client(CoreId(0));
    let child = client.next_child();
    client.spawn(child, &command);
    let end = wait_for("the child process", || {
        client.flush();
        client
            .receive()
            .map(|update| update.what)
            .filter(|event| !matches!(event, ChildEvent::Started { .. }))
    })?;
    drop(client);
    supervisor.wait();
    match end {
        ChildEvent::Exited(0) if has_subreapers() => Ok("one was started, and has exited".to_owned()),
        ChildEvent::Exited(0) => Ok(
            "one was started; without subreapers, an orphan that leaves its process group cannot be stopped"
                .to_owned(),
        ),
        ChildEvent::Unstarted(why) => Err(why.into()),
        other => Err(format!("{} --help has ended with {other:?}", command.program).into()),
    }
}

fn has_subreapers() -> bool {
    let mut is_set: libc::c_int = 0;
    // SAFETY: the call writes one integer to the pointer, which is valid until it returns.
    unsafe { libc::prctl(libc::PR_GET_CHILD_SUBREAPER, &raw mut is_set, 0_u64, 0_u64, 0_u64) == 0 }
}

fn start_thread() -> Result<String, Failure> {
    let thread = std::thread::Builder::new().spawn(|| ());
    let _ = thread.map_err(|error| format!("cannot start a thread: {error}"))?.join();
    Ok("one was started".to_owned())
}

fn listen() -> Result<String, Failure> {
    let (at, listeners) = listen_for_cores((Ipv4Addr::LOCALHOST, 0).into(), 2, TIMEOUT)?;
    listeners.iter().try_for_each(|listener| listener.set_nonblocking(true))?;
    let _client = TcpStream::connect_timeout(&at, TIMEOUT)
        .map_err(|error| format!("cannot connect to {at}: {error}"))?;
    let is_pending = |error: &io::Error| error.kind() == io::ErrorKind::WouldBlock;
    let accept = || {
        listeners
            .iter()
            .map(|listener| listener.accept())
            .find(|result| !result.as_ref().is_err_and(is_pending))
    };
    wait_for("the connection", accept)?.map_err(|error| format!("cannot accept a connection: {error}"))?;
    Ok("two listeners share a port, and accept a connection".to_owned())
}

fn write_log(directory: &Path) -> Result<String, Failure> {
    const RECORD: &[u8] = b"record";
    let shard = ShardInfo { node: NodeId(0), core: CoreId(0), cores: 1 };
    let options = WalOptions { segment_bytes: 64 << 10, ..WalOptions::default() };
    let place = directory.parent().unwrap_or(directory).display();
    let (mut log, _) = Log::open(directory, shard, "doctor", 1, &options, &mut |_| {})?;
    let end = log.append(RECORD);
    let mut last_error = io::Error::other("the log makes no progress");
    for _ in 0..OPERATIONS_MAX {
        let perform = |queue| Some((queue, log.next_operation(queue)?.perform()));
        let Some((queue, result)) = DiskQueue::ALL.into_iter().find_map(perform) else { break };
        if result < 0 {
            last_error = io::Error::from_raw_os_error(-result);
        }
        let _ = log.completed(queue, result);
    }
    if log.durable() < end {
        return Err(format!("cannot write a log in {place}: {last_error}").into());
    }
    drop(log);
    let mut is_found = false;
    Log::read(directory, shard, "doctor", 1, &mut |found| {
        is_found |= matches!(found, Recovered::Record(RECORD))
    })?;
    if !is_found {
        return Err(format!("a synced record is missing from a log in {place}").into());
    }
    Ok(format!("a log in {place} was synced and read back"))
}

fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> Result<T, Failure> {
    let until = Instant::now() + TIMEOUT;
    while Instant::now() < until {
        if let Some(found) = poll() {
            return Ok(found);
        }
        std::thread::sleep(POLL_EVERY);
    }
    Err(format!("{what} has timed out after {} s", TIMEOUT.as_secs()).into())
}
