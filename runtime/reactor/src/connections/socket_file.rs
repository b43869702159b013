//! Finds the Unix socket at a path that another user may be able to change.
//!
//! A replica's user could replace its socket by a symbolic link to a socket that only we may use. Another user's link is therefore
//! followed only if that user owns the socket or its directory. We connect through a descriptor, so a later change has no effect.

use crate::syscall::check;
use socket2::SockAddr;
use std::ffi::{CString, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Once};

const DESCRIPTORS: &str = "/proc/self/fd";
/// The kernel's limit on the links in one path.
const LINKS_MAX: usize = 40;

/// Returns the address to connect to, and a file that must stay open until the attempt has completed. Without `/proc`, links are not checked.
pub(super) fn find(path: &str, warn: fn(&str)) -> io::Result<(SockAddr, Option<File>)> {
    static HAS_PROC: LazyLock<bool> = LazyLock::new(|| Path::new(DESCRIPTORS).exists());
    let address = SockAddr::unix(path)?;
    if address.as_pathname().is_none() || !*HAS_PROC {
        return Ok((address, None));
    }
    let file = open_without_links(path).or_else(|error| {
        static WARNING: Once = Once::new();
        if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) {
            let text = "connecting to a Unix socket is slower, because openat2 is unavailable: it needs Linux 5.6, and a seccomp filter \
                        or systemd's RestrictSUIDSGID can forbid it";
            WARNING.call_once(|| warn(text));
        }
        follow_links(Path::new(path))
    })?;
    Ok((SockAddr::unix(path_of(&file))?, Some(file)))
}

fn path_of(file: &File) -> PathBuf {
    format!("{DESCRIPTORS}/{}", file.as_raw_fd()).into()
}

fn open_without_links(path: &str) -> io::Result<File> {
    let path = CString::new(path)?;
    let how = [(libc::O_PATH | libc::O_CLOEXEC) as u64, 0, libc::RESOLVE_NO_SYMLINKS];
    // SAFETY: `how` has the layout of `struct open_how`, both pointers outlive the call, and the new descriptor has no other owner.
    unsafe {
        let fd = libc::syscall(
            libc::SYS_openat2,
            libc::AT_FDCWD,
            path.as_ptr(),
            &raw const how,
            size_of_val(&how),
        );
        Ok(File::from_raw_fd(check(fd as libc::c_int)?))
    }
}

fn target_of(link: &File) -> io::Result<PathBuf> {
    let mut target = vec![0_u8; libc::PATH_MAX as usize];
    // SAFETY: the kernel writes at most `target.len()` bytes.
    let length =
        unsafe { libc::readlinkat(link.as_raw_fd(), c"".as_ptr(), target.as_mut_ptr().cast(), target.len()) };
    target.truncate(check(length as libc::c_int)? as usize);
    Ok(OsString::from_vec(target).into())
}

fn follow_links(path: &Path) -> io::Result<File> {
    let open =
        |path: &Path| File::options().read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW).open(path);
    let mut names: Vec<OsString> = path.iter().rev().map(Into::into).collect();
    let mut directory = open(Path::new(if path.is_absolute() { "/" } else { "." }))?;
    let mut link_owners = Vec::new();
    while let Some(name) = names.pop().filter(|_| link_owners.len() <= LINKS_MAX) {
        let entry = open(&path_of(&directory).join(name))?;
        let metadata = entry.metadata()?;
        if metadata.is_symlink() {
            link_owners.push(metadata.uid());
            names.extend(target_of(&entry)?.iter().rev().map(Into::into));
        } else if names.is_empty() {
            // SAFETY: `geteuid` has no preconditions.
            let entitled = [0, unsafe { libc::geteuid() }, metadata.uid(), directory.metadata()?.uid()];
            let is_allowed = link_owners.iter().all(|owner| entitled.contains(owner));
            return is_allowed.then_some(entry).ok_or_else(|| io::Error::from_raw_os_error(libc::EACCES));
        } else {
            directory = entry;
        }
    }
    Err(io::Error::from_raw_os_error(libc::ELOOP))
}
