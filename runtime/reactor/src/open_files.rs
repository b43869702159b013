//! Finds out whether another process has a file open.
//!
//! The kernel refuses a lease on such a file, even if that process runs in another container. Only the file's owner may ask for a lease,
//! so `/proc` is searched too, which also reveals the process's ID.

use crate::syscall::check;
use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The command of `fcntl` that chooses the signal for a broken lease. The crate `libc` lacks it.
const F_SETSIG: i32 = 10;

/// The magic numbers of ext4, XFS, Btrfs, ZFS, F2FS, tmpfs and overlayfs. A network file system also refuses leases on unused files.
const LOCAL_FILE_SYSTEMS: [u32; 7] =
    [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x0102_1994, 0x794c_7630];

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
    /// Returns a process that uses the regular file at `path`, if one can be seen. The calling process must not have the file open.
    #[must_use]
    pub fn find(path: &Path, usage: FileUse) -> Option<Self> {
        let path = &path.canonicalize().ok().filter(|path| path.is_file())?;
        match try_lease(path, usage) {
            Ok(()) => None,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                Some(Self { pid: find_pid(path, usage) })
            }
            Err(_) => find_pid(path, usage).map(|pid| Self { pid: Some(pid) }),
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

/// Takes a lease and releases it at once.
fn try_lease(path: &Path, usage: FileUse) -> io::Result<()> {
    let file = File::open(path)?;
    // SAFETY: `statfs` consists of integers, for which zero is valid.
    let mut system: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open, and `system` is writable.
    check(unsafe { libc::fstatfs(file.as_raw_fd(), &raw mut system) })?;
    if !LOCAL_FILE_SYSTEMS.contains(&(system.f_type as u32)) {
        return Err(io::ErrorKind::Unsupported.into());
    }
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
