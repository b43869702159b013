//! Hides a few paths from a trusted child ([`Sandbox::hidden`](machine::Sandbox::hidden)), and leaves it everything else.
//!
//! The child keeps the server's user, so this stops only a program that is tricked into reading a file. Landlock cannot do this job,
//! because it denies everything that it does not list, including files that are created later beside a hidden one.

use super::accounts::own_user;
use super::isolation::{Identity, cover, enter_mount_namespace, own_identity, try_in_child};
use crate::syscall::check;
use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

const CAP_SYS_PTRACE: libc::c_ulong = 19;

/// The paths that one child must not see.
pub(super) struct HiddenPaths {
    files: Vec<CString>,
    directories: Vec<CString>,
    identity: Identity,
}

impl HiddenPaths {
    /// Returns `None` if none of the paths is a regular file or a directory.
    pub(super) fn find(paths: &[Box<str>]) -> Option<Self> {
        let those = |is_wanted: fn(&Path) -> bool| -> Vec<CString> {
            let found = paths.iter().flat_map(|path| std::fs::canonicalize(&**path));
            found
                .filter(|path| is_wanted(path))
                .flat_map(|path| CString::new(path.into_os_string().into_vec()))
                .collect()
        };
        let (files, directories) = (those(Path::is_file), those(Path::is_dir));
        (files.len() + directories.len() > 0).then(|| Self { files, directories, identity: own_identity() })
    }

    /// Hides the paths from this process and its future children. It may be called between fork and exec.
    pub(super) fn enter(&self) -> io::Result<()> {
        // A disk that is mounted later must still appear.
        enter_mount_namespace(&self.identity, libc::MS_SLAVE)?;
        self.files.iter().try_for_each(|file| deny(file))?;
        self.directories.iter().try_for_each(|directory| cover(directory))?;
        // With this capability, root could reach the paths through /proc/PID/root of another process.
        // SAFETY: the call takes only integers.
        check(unsafe { libc::prctl(libc::PR_CAPBSET_DROP, CAP_SYS_PTRACE, 0_u64, 0_u64, 0_u64) }).map(drop)
    }
}

/// Makes every attempt to open a file fail. The plain cover is /dev/null, which would silently discard what the child writes.
fn deny(file: &CStr) -> io::Result<()> {
    cover(file)?;
    // The mount may have inherited any of these restrictions, and a user namespace cannot lift them.
    let restrictions = libc::MS_NODEV | libc::MS_NOEXEC | libc::MS_NOSUID | libc::MS_RDONLY;
    let (none, flags) = (std::ptr::null(), libc::MS_REMOUNT | libc::MS_BIND | restrictions);
    // SAFETY: the kernel reads a string that outlives the call.
    check(unsafe { libc::mount(none, file.as_ptr(), none, flags, none.cast()) }).map(drop)
}

/// Checks in a short-lived child process that children can have [hidden paths](machine::Sandbox::hidden).
///
/// # Errors
/// Fails if the kernel refuses a mount namespace. A user other than root also needs a user namespace, which would disable setuid
/// programs such as `sudo` and `sendmail`. The check therefore fails for such a user, unless `no_new_privs` already disables them.
pub fn check_hiding() -> io::Result<()> {
    // SAFETY: the call takes only integers.
    if own_user() != 0 && unsafe { libc::prctl(libc::PR_GET_NO_NEW_PRIVS, 0_u64, 0_u64, 0_u64, 0_u64) } != 1 {
        return Err(io::Error::other(
            "that would disable sudo and sendmail, which `setpriv --no-new-privs` accepts",
        ));
    }
    let trial = HiddenPaths {
        files: vec![c"/dev/null".into()],
        directories: vec![c"/dev".into()],
        identity: own_identity(),
    };
    try_in_child(|| trial.enter())
}
