//! Opens a path below a directory, so that no symbolic link leads outside it, even while somebody changes the directory.

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fstatfs, openat, openat2};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Component::{CurDir, Normal};
use std::path::{Path, PathBuf};

/// `NONBLOCK` keeps a FIFO from blocking the call.
const READ: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);
const SEARCH: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// The file systems that open a cached path without waiting: ext4, XFS, Btrfs, F2FS, ZFS, tmpfs and overlayfs. NFS and FUSE do not.
const LOCAL_FILE_SYSTEMS: [u32; 7] =
    [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010, 0x2fc1_2fc1, 0x0102_1994, 0x794c_7630];

/// The size of a file, and the time of its last change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stamp {
    pub(super) size: u64,
    pub(super) seconds: u64,
    pub(super) nanos: i64,
}

pub(super) enum Entry {
    File {
        file: File,
        stamp: Stamp,
        is_local: bool,
    },
    Directory,
    /// The path does not exist, leads outside the directory, or is a special file.
    Missing,
}

/// Without these flags, a path could lead outside the directory, or onto a file system that blocks.
const DIRECT: ResolveFlags = ResolveFlags::NO_SYMLINKS.union(ResolveFlags::NO_XDEV);

/// A directory, and the way to open paths below it. Except with `Blocking`, a call that would block fails with `WouldBlock`.
pub(super) enum Root<'a> {
    /// The directory is not opened, which saves two system calls. Any symbolic link or mount point gives `WouldBlock`.
    Direct(&'a Path),
    Cached(OwnedFd),
    Blocking {
        descriptor: OwnedFd,
        /// The path without symbolic links.
        real_path: PathBuf,
    },
}

impl Root<'_> {
    pub(super) fn open_cached(path: &Path) -> io::Result<Self> {
        let descriptor = openat2(CWD, path, SEARCH, Mode::empty(), ResolveFlags::CACHED);
        Ok(Self::Cached(descriptor.map_err(|_| io::ErrorKind::WouldBlock)?))
    }

    pub(super) fn open_blocking(path: &Path) -> io::Result<Self> {
        let real_path = path.canonicalize()?;
        Ok(Self::Blocking { descriptor: openat(CWD, &real_path, SEARCH, Mode::empty())?, real_path })
    }

    /// Returns whether [`Direct`](Self::Direct) can reach a directory. This call may block.
    pub(super) fn supports_direct_lookups(path: &Path) -> bool {
        openat2(CWD, path, SEARCH, Mode::empty(), DIRECT).is_ok()
    }

    /// Returns whether the other kinds of lookup work for a directory that was opened as `Blocking`. They also fail where a sandbox forbids
    /// `openat2`. This call may block.
    pub(super) fn supports_cached_lookups(&self) -> bool {
        let Self::Blocking { descriptor, .. } = self else { return false };
        is_local(descriptor) && openat2(descriptor, ".", SEARCH, Mode::empty(), ResolveFlags::BENEATH).is_ok()
    }

    pub(super) fn real_path(&self) -> Option<&Path> {
        match self {
            Self::Blocking { real_path, .. } => Some(real_path),
            Self::Direct(_) | Self::Cached(_) => None,
        }
    }

    /// Opens a normalized path, which begins with a slash.
    pub(super) fn entry(&self, path: &[u8]) -> io::Result<Entry> {
        let relative =
            Path::new(OsStr::from_bytes(path.get(1..).filter(|rest| !rest.is_empty()).unwrap_or(b".")));
        let opened = match self {
            // The kernel does not confine this lookup, so it must not rely on the caller's normalization.
            Self::Direct(root) if relative.components().all(|part| matches!(part, Normal(_) | CurDir)) => {
                open_from_cache(CWD, &root.join(relative), DIRECT)
            }
            Self::Direct(_) => Err(Errno::WOULDBLOCK),
            Self::Cached(descriptor) => {
                open_from_cache(descriptor, relative, ResolveFlags::BENEATH | ResolveFlags::NO_XDEV)
            }
            Self::Blocking { descriptor, real_path } => open_resolved(descriptor, real_path, relative),
        };
        let file = match opened {
            Ok(descriptor) => File::from(descriptor),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NAMETOOLONG | Errno::NXIO) => {
                return Ok(Entry::Missing);
            }
            Err(error) => return Err(error.into()),
        };
        Ok(match file.metadata()? {
            metadata if metadata.is_file() => {
                let is_local = self.real_path().is_none() || is_local(&file);
                let seconds = metadata.mtime().max(0).unsigned_abs();
                Entry::File {
                    file,
                    stamp: Stamp { size: metadata.len(), seconds, nanos: metadata.mtime_nsec() },
                    is_local,
                }
            }
            metadata if metadata.is_dir() => Entry::Directory,
            _ => Entry::Missing,
        })
    }
}

fn open_from_cache(from: impl AsFd, path: &Path, resolve: ResolveFlags) -> Result<OwnedFd, Errno> {
    openat2(from, path, READ, Mode::empty(), resolve | ResolveFlags::CACHED).map_err(|error| match error {
        Errno::NOENT | Errno::NOTDIR => error,
        _ => Errno::WOULDBLOCK,
    })
}

/// Resolves the links in a path, and then opens it one component at a time without following any. A link that appears in between
/// therefore makes the call fail.
fn open_resolved(root: &OwnedFd, real_path: &Path, relative: &Path) -> Result<OwnedFd, Errno> {
    let resolved = real_path.join(relative).canonicalize();
    let resolved = resolved.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::NOENT))?;
    let mut names = resolved.strip_prefix(real_path).map_err(|_| Errno::NOENT)?.iter();
    let last = names.next_back().unwrap_or(OsStr::new("."));
    let mut parent = None;
    for name in names {
        let above = parent.as_ref().unwrap_or(root);
        parent = Some(openat(above, name, SEARCH | OFlags::NOFOLLOW, Mode::empty())?);
    }
    openat(parent.as_ref().unwrap_or(root), last, READ | OFlags::NOFOLLOW, Mode::empty())
}

/// This call may block.
fn is_local(file: impl AsFd) -> bool {
    fstatfs(file).is_ok_and(|system| LOCAL_FILE_SYSTEMS.contains(&(system.f_type as u32)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_direct_lookup_stays_inside_the_directory() {
        // A relative path avoids the mount points above the working directory, which is that of the crate.
        let root = Root::Direct(Path::new("src"));
        assert!(Path::new("src/../Cargo.toml").exists());
        let absolute =
            [b"/", Path::new("Cargo.toml").canonicalize().unwrap().as_os_str().as_bytes()].concat();
        for path in [b"/../Cargo.toml", &absolute[..]] {
            assert!(root.entry(path).is_err(), "{}", path.escape_ascii());
        }
    }
}
