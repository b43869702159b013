//! Opens a path below a directory, so that no symbolic link leads outside it, even while somebody changes the directory.

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fstatfs, openat, openat2};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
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

/// An open directory.
pub(super) struct Root {
    descriptor: OwnedFd,
    /// The path without symbolic links. It is `None` if calls must not block; they then fail with `WouldBlock` instead.
    pub(super) real_path: Option<PathBuf>,
}

impl Root {
    pub(super) fn open_cached(path: &Path) -> io::Result<Self> {
        let descriptor = openat2(CWD, path, SEARCH, Mode::empty(), ResolveFlags::CACHED);
        Ok(Self { descriptor: descriptor.map_err(|_| io::ErrorKind::WouldBlock)?, real_path: None })
    }

    pub(super) fn open_blocking(path: &Path) -> io::Result<Self> {
        let real_path = path.canonicalize()?;
        Ok(Self { descriptor: openat(CWD, &real_path, SEARCH, Mode::empty())?, real_path: Some(real_path) })
    }

    /// Returns whether [`open_cached`](Self::open_cached) works for this directory. It also fails where a sandbox forbids `openat2`. This
    /// call may block.
    pub(super) fn supports_cached_lookups(&self) -> bool {
        is_local(&self.descriptor)
            && openat2(&self.descriptor, ".", SEARCH, Mode::empty(), ResolveFlags::BENEATH).is_ok()
    }

    /// Opens a normalized path, which begins with a slash.
    pub(super) fn entry(&self, path: &[u8]) -> io::Result<Entry> {
        let relative =
            Path::new(OsStr::from_bytes(path.get(1..).filter(|rest| !rest.is_empty()).unwrap_or(b".")));
        let opened = match &self.real_path {
            Some(real_path) => self.open_resolved(real_path, relative),
            None => {
                let resolve = ResolveFlags::CACHED | ResolveFlags::BENEATH | ResolveFlags::NO_XDEV;
                openat2(&self.descriptor, relative, READ, Mode::empty(), resolve).map_err(|error| match error
                {
                    Errno::NOENT | Errno::NOTDIR => error,
                    _ => Errno::WOULDBLOCK,
                })
            }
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
                let is_local = self.real_path.is_none() || is_local(&file);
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

    /// Resolves the links in a path, and then opens it one component at a time without following any. A link that appears in between
    /// therefore makes the call fail.
    fn open_resolved(&self, real_path: &Path, relative: &Path) -> Result<OwnedFd, Errno> {
        let resolved = real_path.join(relative).canonicalize();
        let resolved = resolved.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::NOENT))?;
        let mut names = resolved.strip_prefix(real_path).map_err(|_| Errno::NOENT)?.iter();
        let last = names.next_back().unwrap_or(OsStr::new("."));
        let mut parent = None;
        for name in names {
            let above = parent.as_ref().unwrap_or(&self.descriptor);
            parent = Some(openat(above, name, SEARCH | OFlags::NOFOLLOW, Mode::empty())?);
        }
        openat(parent.as_ref().unwrap_or(&self.descriptor), last, READ | OFlags::NOFOLLOW, Mode::empty())
    }
}

/// This call may block.
fn is_local(file: impl AsFd) -> bool {
    fstatfs(file).is_ok_and(|system| LOCAL_FILE_SYSTEMS.contains(&(system.f_type as u32)))
}
