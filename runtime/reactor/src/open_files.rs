//! Finds out whether another process has a file open.
//!
//! The kernel refuses a lease on such a file, even if that process runs in another container. Only the file's owner may ask for a lease,
//! so root asks in the owner's name. `/proc` reveals the process's ID, but it may hide processes and so never proves that a file is unused.

use crate::syscall::check;
use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;

/// The command of `fcntl` that chooses the signal for a broken lease. The crate `libc` lacks it.
const F_SETSIG: i32 = 10;

/// The magic numbers of NFS, CIFS and SMB2, which also refuse leases on unused files.
const NETWORK_FILE_SYSTEMS: [u32; 3] = [0x6969, 0xff53_4d42, 0xfe53_4d42];

/// The uses of a file that count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileUse {
    /// The file is open for writing.
    Writing,
    /// The file is open for reading or writing.
    Any,
}

/// A process that has a file open.
#[derive(Clone, Copy, Debug)]
pub struct FileHolder {
    /// The ID is unknown if the process belongs to another container or another user.
    pid: Option<u32>,
}

impl FileHolder {
    /// Returns a process of this machine that uses the regular file at `path`. The calling process must not have the file open.
    ///
    /// # Errors
    /// Fails if no such process is visible, but the kernel does not confirm that there is none.
    pub fn find(path: &Path, usage: FileUse) -> io::Result<Option<Self>> {
        let Some(path) = path.canonicalize().ok().filter(|path| path.is_file()) else { return Ok(None) };
        let Err(error) = try_lease(&path, usage) else { return Ok(None) };
        let pid = find_pid(&path, usage);
        if pid.is_some() || error.kind() == io::ErrorKind::WouldBlock {
            Ok(Some(Self { pid }))
        } else {
            Err(error)
        }
    }
}

impl Display for FileHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.pid {
            Some(pid) => write!(f, "process {pid}"),
            None => f.write_str("another process"),
        }
    }
}

fn try_lease(path: &Path, usage: FileUse) -> io::Result<()> {
    let file = File::open(path)?;
    // SAFETY: `statfs` consists of integers, for which zero is valid.
    let mut system: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open, and `system` is writable.
    check(unsafe { libc::fstatfs(file.as_raw_fd(), &raw mut system) })?;
    let owner = file.metadata()?.uid();
    let outcome = match take_lease(&file, usage) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            as_user(owner, || take_lease(&file, usage))
        }
        outcome => outcome,
    };
    outcome.map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock if !NETWORK_FILE_SYSTEMS.contains(&(system.f_type as u32)) => error,
        io::ErrorKind::PermissionDenied => {
            io::Error::other(format!("only the owner, user {owner}, may ask the kernel"))
        }
        _ => io::Error::other("the file system grants no lease"),
    })
}

/// Runs `action` with this user ID for file access, if the process may change that ID, and otherwise with its own.
///
/// The ID belongs to a thread, and changing it clears the thread's parent-death signal, so `action` gets a thread of its own.
fn as_user(user: u32, action: impl FnOnce() -> io::Result<()> + Send) -> io::Result<()> {
    // SAFETY: this operation takes no arguments.
    let dumpable = unsafe { libc::prctl(libc::PR_GET_DUMPABLE) };
    let outcome = thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, || {
            // SAFETY: `setfsuid` has no preconditions.
            unsafe { libc::setfsuid(user) };
            action()
        })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    // The change has also turned off core dumps for the whole process.
    // SAFETY: this operation takes only an integer.
    unsafe { libc::prctl(libc::PR_SET_DUMPABLE, dumpable as libc::c_ulong) };
    outcome
}

/// Takes a lease and releases it at once.
fn take_lease(file: &File, usage: FileUse) -> io::Result<()> {
    let lease = match usage {
        FileUse::Writing => libc::F_RDLCK,
        FileUse::Any => libc::F_WRLCK,
    };
    // If a process opens the file during the lease, the default SIGIO would end this one. SIGURG is ignored.
    for (command, argument) in
        [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, lease), (libc::F_SETLEASE, libc::F_UNLCK)]
    {
        // SAFETY: the descriptor is open, and these commands take only an integer.
        check(unsafe { libc::fcntl(file.as_raw_fd(), command, argument) })?;
    }
    Ok(())
}

fn find_pid(path: &Path, usage: FileUse) -> Option<u32> {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    let wanted = identity(path)?;
    // The name is compared first, because examining an unrelated file may hang on a network mount. The mode of a descriptor's link
    // shows how the file was opened.
    let is_wanted = |link: &Path| {
        fs::read_link(link).is_ok_and(|target| target.file_name() == path.file_name())
            && identity(link) == Some(wanted)
            && (usage == FileUse::Any
                || link.symlink_metadata().is_ok_and(|link| link.mode() & libc::S_IWUSR != 0))
    };
    let pids =
        fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| *pid != std::process::id()).find(|pid| {
        fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten()
            .flatten()
            .any(|link| is_wanted(&link.path()))
    })
}
