//! Opens files from the kernel's cache, on the file systems that can do so without waiting.

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fstatfs, openat2};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Component::{CurDir, Normal};
use std::path::Path;

/// `NONBLOCK` keeps a FIFO from blocking the call.
const READ: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);

/// The file systems that open a cached path without waiting: ext4, XFS, Btrfs, F2FS, ZFS, tmpfs and overlayfs. NFS and FUSE do not.
const LOCAL_FILE_SYSTEMS: [u32; 7] =
    [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010, 0x2fc1_2fc1, TMPFS, 0x794c_7630];
const TMPFS: u32 = 0x0102_1994;

/// Without these flags, a path could lead outside the directory, or onto a file system that blocks.
pub(super) const DIRECT: ResolveFlags = ResolveFlags::NO_SYMLINKS.union(ResolveFlags::NO_XDEV);

pub(super) fn open_from_cache(from: impl AsFd, path: &Path, resolve: ResolveFlags) -> Result<OwnedFd, Errno> {
    openat2(from, path, READ, Mode::empty(), resolve).map_err(|error| match error {
        Errno::NOENT | Errno::NOTDIR => error,
        _ => Errno::WOULDBLOCK,
    })
}

/// Opens a path below `root` with one system call. Any symbolic link or mount point gives `WOULDBLOCK`.
pub(super) fn open_directly(root: &Path, relative: &Path) -> Result<OwnedFd, Errno> {
    // The kernel does not confine this lookup, so it must not rely on the caller's normalization.
    if !relative.components().all(|part| matches!(part, Normal(_) | CurDir)) {
        return Err(Errno::WOULDBLOCK);
    }
    let whole = [root.as_os_str().as_bytes(), b"/", relative.as_os_str().as_bytes()].concat();
    open_from_cache(CWD, OsStr::from_bytes(&whole).as_ref(), DIRECT | ResolveFlags::CACHED)
}

/// This call may block.
pub(super) fn is_local(file: impl AsFd) -> bool {
    fstatfs(file).is_ok_and(|system| LOCAL_FILE_SYSTEMS.contains(&(system.f_type as u32)))
}

/// Returns why no file below a directory can be opened from the cache, if that is so. This call may block.
pub(super) fn slow_lookup_cause(directory: impl AsFd) -> Option<&'static str> {
    match openat2(&directory, ".", OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::CACHED) {
        Err(Errno::NOSYS | Errno::PERM | Errno::INVAL) => Some(
            "openat2 is unavailable: it needs Linux 5.12, and a seccomp filter or systemd's RestrictSUIDSGID can forbid it",
        ),
        Ok(_) | Err(_) => (!is_local(directory)).then_some("its file system may block, as NFS and FUSE do"),
    }
}

pub(super) fn is_tmpfs(file: impl AsFd) -> bool {
    fstatfs(file).is_ok_and(|system| system.f_type as u32 == TMPFS)
}
