//! The sandbox for untrusted programs. It hides some paths and, when running as root, gives each child its own user ID.
//! Each child starts in its own directory, which is removed when the child exits.
//!
//! The sandbox is entered between fork and exec, where only plain system calls are allowed and memory must not be
//! allocated. The arguments of those calls are therefore prepared in advance.

use super::accounts::own_user;
use super::descriptors;
use crate::syscall::check;
use std::ffi::{CStr, CString, OsStr, OsString};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown, fchown,
};
use std::path::{Path, PathBuf};

/// The number of user IDs for the children of one server. The supervisor assigns the IDs of the lower half round-robin.
/// The upper half is left for the service to assign (see `prepared_users`).
const USERS: u32 = 65_536;

/// Children's user IDs start above the IDs of login users, services and containers. The IDs from here on are divided
/// into `RANGES` ranges. The PID of the server that forked the supervisor selects a range, so that the children of
/// different servers get different user IDs. `faas` also uses a range of its own.
const FIRST_USER: u32 = 1_000_000_000;
const RANGES: u32 = 16_384;

/// The permission bits for other users.
const OTHERS_MODE_BITS: u32 = 0o007;

/// The permissions of a child's directory and of the files that are written there for the child.
const FOR_OWNER: u32 = 0o700;

/// The number of names to try for a child's directory.
const FOLDER_TRIES: u32 = 1000;

/// The limits on file count and file size for a small directory. The supervisor removes a small directory itself,
/// because that is faster than forking a process to do it.
const SMALL_FILES_MAX: usize = 8;
const SMALL_BYTES_MAX: u64 = 128 * 1024;

/// The sandbox of children with [`Limit::Isolated`](machine::Limit::Isolated).
#[derive(Clone, Debug, Default)]
pub struct Isolation {
    hidden: Vec<CString>,
    first_user: Option<u32>,
    identity: Identity,
}

/// The files in /proc that set up a user namespace, each with the text to write. The list is empty for root, which needs no such namespace.
pub(super) type Identity = Vec<(&'static CStr, String)>;

impl Isolation {
    /// Creates a sandbox in which the `hidden` paths appear empty.
    ///
    /// If this program runs as root, each child gets its own user ID. File permissions then already keep the child out
    /// of private paths, so a path is hidden only if other users can access it. Hiding a path requires a mount, and a
    /// container may lack the privilege to mount.
    ///
    /// A hidden file that is replaced while a child is running becomes visible to that child. A hidden directory stays
    /// hidden regardless of changes inside it.
    ///
    /// # Errors
    /// Fails if a path does not exist.
    pub fn new(hidden: &[PathBuf]) -> io::Result<Self> {
        let is_root = own_user() == 0;
        let mut paths = Vec::new();
        for path in hidden {
            let mode = path.metadata()?.mode();
            if !is_root || mode & OTHERS_MODE_BITS != 0 {
                paths.push(CString::new(std::path::absolute(path)?.as_os_str().as_bytes())?);
            }
        }
        Ok(Self {
            hidden: paths,
            first_user: is_root.then(|| FIRST_USER + std::process::id() % RANGES * USERS),
            identity: own_identity(),
        })
    }

    /// Whether each child has a user of its own.
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.first_user.is_some()
    }

    /// Returns the user IDs that the service may choose for children with a [prepared](machine::PrivateDirectory::Prepared)
    /// directory. The range is empty unless each child has a user of its own.
    #[must_use]
    pub fn prepared_users(&self) -> std::ops::Range<u32> {
        self.first_user.map_or(0..0, |first| first + USERS / 2..first + USERS)
    }

    /// Checks that this machine allows the sandbox by entering it in a short-lived child process. Call this before
    /// spawning any thread.
    ///
    /// # Errors
    /// Returns the kernel's error if the sandbox cannot be entered.
    pub fn tried(self) -> io::Result<Self> {
        try_in_child(|| self.enter(self.user(0))).map(|()| self)
    }

    /// Returns the user ID for the child with sequence number `count`, if children have their own users.
    pub(super) fn user(&self, count: u32) -> Option<u32> {
        self.first_user.map(|first| first + count % (USERS / 2))
    }

    /// Moves this process and its future children into the sandbox.
    pub(super) fn enter(&self, user: Option<u32>) -> io::Result<()> {
        if !self.hidden.is_empty() {
            self.hide()?;
        }
        let Some(user) = user else { return Ok(()) };
        chown_pipes(user)?;
        // SAFETY: plain system calls. `setgroups` does not read the pointer when the count is 0.
        unsafe {
            check(libc::setgroups(0, std::ptr::null()))?;
            check(libc::setresgid(user, user, user))?;
            check(libc::setresuid(user, user, user))?;
        }
        Ok(())
    }

    /// Mounts an empty directory or file over each hidden path. The child cannot undo these mounts. In this mount
    /// namespace, it lacks the privilege to unmount. If it creates a new namespace to gain that privilege, the kernel
    /// locks the mounts that the new namespace inherits.
    fn hide(&self) -> io::Result<()> {
        enter_mount_namespace(&self.identity, libc::MS_PRIVATE)?;
        self.hidden.iter().try_for_each(|path| cover(path))
    }
}

pub(super) fn own_identity() -> Identity {
    // SAFETY: these calls have no preconditions.
    let (user, group) = unsafe { (libc::geteuid(), libc::getegid()) };
    if user == 0 {
        return Vec::new();
    }
    vec![
        (c"/proc/self/setgroups", "deny".to_owned()),
        (c"/proc/self/uid_map", format!("{user} {user} 1")),
        (c"/proc/self/gid_map", format!("{group} {group} 1")),
    ]
}

/// Gives this process a mount namespace of its own, in which all mounts have the given `propagation`.
pub(super) fn enter_mount_namespace(identity: &Identity, propagation: libc::c_ulong) -> io::Result<()> {
    let own_user = if identity.is_empty() { 0 } else { libc::CLONE_NEWUSER };
    // SAFETY: plain system calls whose string arguments outlive them.
    unsafe {
        check(libc::unshare(libc::CLONE_NEWNS | own_user))?;
        for (file, text) in identity {
            let file = check(libc::open(file.as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC))?;
            let written = libc::write(file, text.as_ptr().cast(), text.len());
            check(written as libc::c_int)?;
            libc::close(file);
        }
        let none = std::ptr::null();
        check(libc::mount(none, c"/".as_ptr(), none, libc::MS_REC | propagation, none.cast())).map(drop)
    }
}

/// Calls `enter`, which may only make system calls, in a short-lived child process, and returns its error.
pub(super) fn try_in_child(enter: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let mut status = 0;
    // SAFETY: the child only makes system calls and exits, and `waitpid` writes one `int`.
    unsafe {
        let child = check(libc::fork())?;
        if child == 0 {
            let failed = enter().err().and_then(|error| error.raw_os_error());
            libc::_exit(failed.unwrap_or(0));
        }
        check(libc::waitpid(child, &raw mut status, 0))?;
    }
    match (libc::WIFEXITED(status), libc::WEXITSTATUS(status)) {
        (true, 0) => Ok(()),
        (true, code) => Err(io::Error::from_raw_os_error(code)),
        (false, _) => {
            Err(io::Error::other("a system call filter killed the process that tried to enter the sandbox"))
        }
    }
}

/// Filters a PATH down to the directories that every user can enter. With an inaccessible directory in PATH, a missing
/// program would be reported as "permission denied".
pub(super) fn world_accessible_path(path: &OsStr) -> OsString {
    const ENTER: u32 = 0o001;
    let is_open = |folder: &PathBuf| {
        folder.ancestors().all(|above| above.metadata().is_ok_and(|found| found.mode() & ENTER != 0))
    };
    // Joining cannot fail, because the parts were split at colons and so contain none.
    std::env::join_paths(std::env::split_paths(path).filter(is_open)).unwrap_or_default()
}

/// Makes `user` the owner of each standard stream that is a pipe, so that the child can open the stream by a name such
/// as `/dev/stderr`.
pub(super) fn chown_pipes(user: u32) -> io::Result<()> {
    for stream in 0..3 {
        // SAFETY: plain system calls. An all-zero `stat` is valid, and `fstat` writes only to it.
        unsafe {
            let mut found: libc::stat = std::mem::zeroed();
            check(libc::fstat(stream, &raw mut found))?;
            if found.st_mode & libc::S_IFMT == libc::S_IFIFO {
                check(libc::fchown(stream, user, user))?;
            }
        }
    }
    Ok(())
}

/// Hides `path` by mounting an empty directory over a directory, or an empty file over a file.
pub(super) fn cover(path: &CStr) -> io::Result<()> {
    let (nothing, size) = (c"/dev/null".as_ptr(), c"size=4k,mode=0555".as_ptr());
    // SAFETY: plain system calls whose string arguments outlive them.
    let covered = unsafe {
        let folder =
            libc::mount(c"none".as_ptr(), path.as_ptr(), c"tmpfs".as_ptr(), libc::MS_RDONLY, size.cast());
        if folder == 0 || *libc::__errno_location() != libc::ENOTDIR {
            folder
        } else {
            libc::mount(nothing, path.as_ptr(), std::ptr::null(), libc::MS_BIND, std::ptr::null())
        }
    };
    match check(covered) {
        // A path that no longer exists need not be hidden.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Creates a child's private directory with the files that `env` describes. The directory is normally in `above`. If a cleaner has removed
/// `above`, or its disk is full, the temporary directory and then shared memory are tried, so that a job which frees the disk can start.
pub(super) fn prepare_folder(
    above: &Path,
    name: u64,
    files: &[(Box<str>, Box<str>)],
    user: Option<u32>,
) -> io::Result<PathBuf> {
    let prepare_in = |above: &Path| {
        // Once the directory is gone, another user can take its name, and could then replace the child's program.
        if ![0, own_user()].contains(&fs::symlink_metadata(above)?.uid()) && above != std::env::temp_dir() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let folder = create_folder(above, name, user)?;
        write_files(&folder, files, user).inspect_err(|_| remove_folder(&folder))?;
        Ok(folder)
    };
    prepare_in(above).or_else(|error: io::Error| {
        use io::ErrorKind::{NotFound, QuotaExceeded, StorageFull};
        let others = [std::env::temp_dir(), "/dev/shm".into()];
        let has_failed_here = matches!(error.kind(), NotFound | QuotaExceeded | StorageFull);
        others.iter().filter(|_| has_failed_here).find_map(|other| prepare_in(other).ok()).ok_or(error)
    })
}

/// Creates a private subdirectory of `above`. Its name starts with `name` in hexadecimal. Its owner is `user`, or the
/// current user if `user` is `None`.
fn create_folder(above: &Path, name: u64, user: Option<u32>) -> io::Result<PathBuf> {
    for attempt in 0..FOLDER_TRIES {
        let folder = above.join(format!("{name:x}-{attempt}"));
        match DirBuilder::new().mode(FOR_OWNER).create(&folder) {
            Ok(()) => {
                chown(&folder, user, user)?;
                return Ok(folder);
            }
            // The name is used by an earlier or concurrent process.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// Creates `files` in a child's directory, and makes `user` their owner.
pub(super) fn write_files(
    folder: &Path,
    files: &[(Box<str>, Box<str>)],
    user: Option<u32>,
) -> io::Result<()> {
    for (name, text) in files {
        let mut file =
            File::options().write(true).create_new(true).mode(FOR_OWNER).open(folder.join(&**name))?;
        file.write_all(text.as_bytes())?;
        fchown(&file, user, user)?;
    }
    Ok(())
}

/// Removes a child's directory. A large one is removed by a forked process, because the supervisor must not block.
pub(super) fn remove_folder(folder: &Path) {
    if is_small(folder) {
        return remove_now(folder);
    }
    // SAFETY: the supervisor is single-threaded. The child closes its copies of the supervisor's sockets, so that peers
    // can still see EOF, then removes the directory and exits. The supervisor reaps it like any other child.
    unsafe {
        if libc::fork() == 0 {
            descriptors::close(3..=u32::MAX);
            remove_now(folder);
            libc::_exit(0);
        }
    }
}

/// Removes a directory even if it contains read-only subdirectories, such as Go's module cache.
pub(super) fn remove_now(folder: &Path) {
    let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    if !fs::remove_dir_all(folder).is_err_and(is_denied) {
        return;
    }
    let mut closed = vec![folder.to_owned()];
    while let Some(next) = closed.pop() {
        let _ = fs::set_permissions(&next, Permissions::from_mode(FOR_OWNER));
        let entries = fs::read_dir(next).into_iter().flatten().flatten();
        let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        closed.extend(folders.map(|entry| entry.path()));
    }
    let _ = fs::remove_dir_all(folder);
}

fn is_small(folder: &Path) -> bool {
    fs::read_dir(folder).into_iter().flatten().flatten().enumerate().all(|(count, entry)| {
        count < SMALL_FILES_MAX
            && entry.metadata().is_ok_and(|found| found.is_file() && found.len() <= SMALL_BYTES_MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_written_to_the_directory() {
        let name = u64::from(std::process::id());
        let folder = create_folder(&std::env::temp_dir(), name, None).expect("cannot create the directory");
        write_files(&folder, &[(".program".into(), "print(1)".into())], None)
            .expect("cannot write the files");
        let file = fs::read_to_string(folder.join(".program")).ok();
        assert!(is_small(&folder), "a directory with one small file should be removable without a fork");
        fs::create_dir(folder.join("deep")).expect("cannot create the directory");
        assert!(!is_small(&folder));
        fs::remove_dir_all(&folder).expect("cannot remove the directory");
        assert_eq!(file.as_deref(), Some("print(1)"));
    }
}
