//! The sandbox of programs that people send: some paths are empty to them, and if root starts them, each has a user of its own. Each
//! begins in a folder of its own, and what it leaves there is removed when it has ended.
//!
//! The sandbox is entered between fork and exec, where only plain system calls may be made; so their arguments are made before.

use super::packet_socket::check;
use std::ffi::{CStr, CString, OsStr, OsString};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown, fchown,
};
use std::path::{Path, PathBuf};

/// So many children have users of their own before the first of them is given to another child.
const USERS: u32 = 65_536;

/// Above the users of people, services and containers; a range for each program, as those of `faas` are.
const FIRST_USER: u32 = 1_000_000_000;
const RANGES: u32 = 16_384;

/// The bits of a mode for those who are neither the owner nor of the group.
const FOR_EVERYBODY: u32 = 0o007;

/// The mode of a child's folder and of the files that it is given.
const FOR_OWNER: u32 = 0o700;

/// Names that are tried for the folder of a child.
const FOLDER_TRIES: u32 = 1000;

/// A folder with so few files, each so short, is removed in less time than a fork takes.
const SMALL_FILES_MAX: usize = 8;
const SMALL_BYTES_MAX: u64 = 128 * 1024;

/// The sandbox of children with [`Limit::Isolated`](machine::Limit::Isolated).
#[derive(Clone, Debug, Default)]
pub struct Isolation {
    hidden: Vec<CString>,
    first_user: Option<u32>,
    /// What a user who is not root writes to /proc to get a namespace.
    identity: Vec<(&'static CStr, String)>,
}

impl Isolation {
    /// These paths are empty to them, and if root starts them, each has a user of its own. Then only paths need to be
    /// hidden that everybody may enter, for which a container may lack the right.
    ///
    /// A file that is replaced while a child runs is hidden from the next child only, a folder whatever happens in it.
    ///
    /// # Errors
    /// When a path cannot be found.
    pub fn new(hidden: &[PathBuf]) -> io::Result<Self> {
        // SAFETY: these calls have no conditions.
        let (user, group) = unsafe { (libc::geteuid(), libc::getegid()) };
        let is_root = user == 0;
        let identity = vec![
            (c"/proc/self/setgroups", "deny".to_owned()),
            (c"/proc/self/uid_map", format!("{user} {user} 1")),
            (c"/proc/self/gid_map", format!("{group} {group} 1")),
        ];
        let mut paths = Vec::new();
        for path in hidden {
            let mode = path.metadata()?.mode();
            if !is_root || mode & FOR_EVERYBODY != 0 {
                paths.push(CString::new(std::path::absolute(path)?.as_os_str().as_bytes())?);
            }
        }
        Ok(Self {
            hidden: paths,
            first_user: is_root.then(|| FIRST_USER + std::process::id() % RANGES * USERS),
            identity: if is_root { Vec::new() } else { identity },
        })
    }

    /// Whether each child has a user of its own.
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.first_user.is_some()
    }

    /// The same, if this machine allows it: it is tried in a process that ends at once. Call it before there is a thread.
    ///
    /// # Errors
    /// What the kernel refuses.
    pub fn tried(self) -> io::Result<Self> {
        let user = self.user(0);
        let mut status = 0;
        // SAFETY: there is one thread, the child makes system calls and ends, and waitpid writes one int.
        unsafe {
            let child = check(libc::fork())?;
            if child == 0 {
                let failed = self.enter(user).err().and_then(|error| error.raw_os_error());
                libc::_exit(failed.unwrap_or(0));
            }
            check(libc::waitpid(child, &raw mut status, 0))?;
        }
        match (libc::WIFEXITED(status), libc::WEXITSTATUS(status)) {
            (true, 0) => Ok(self),
            (true, code) => Err(io::Error::from_raw_os_error(code)),
            (false, _) => Err(io::Error::other("a filter of system calls ends whoever tries")),
        }
    }

    /// The user of the child that is started as the `count`th.
    pub(super) fn user(&self, count: u32) -> Option<u32> {
        self.first_user.map(|first| first + count % USERS)
    }

    /// Puts this process, and what it starts, in the sandbox.
    pub(super) fn enter(&self, user: Option<u32>) -> io::Result<()> {
        if !self.hidden.is_empty() {
            self.hide()?;
        }
        let Some(user) = user else { return Ok(()) };
        give_pipes(user)?;
        // SAFETY: plain system calls; no group is read where there are none.
        unsafe {
            check(libc::setgroups(0, std::ptr::null()))?;
            check(libc::setresgid(user, user, user))?;
            check(libc::setresuid(user, user, user))?;
        }
        Ok(())
    }

    /// Mounts nothing over each path. The program that is started cannot unmount it: it lacks the rights in this namespace, and in
    /// one of its own the kernel keeps inherited mounts locked.
    fn hide(&self) -> io::Result<()> {
        let own_user = if self.identity.is_empty() { 0 } else { libc::CLONE_NEWUSER };
        // SAFETY: plain system calls, with names and texts that outlive them.
        unsafe {
            check(libc::unshare(libc::CLONE_NEWNS | own_user))?;
            for (file, text) in &self.identity {
                let file = check(libc::open(file.as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC))?;
                let written = libc::write(file, text.as_ptr().cast(), text.len());
                check(written as libc::c_int)?;
                libc::close(file);
            }
            let (none, all) = (std::ptr::null(), libc::MS_REC | libc::MS_PRIVATE);
            check(libc::mount(none, c"/".as_ptr(), none, all, none.cast()))?;
        }
        self.hidden.iter().try_for_each(|path| cover(path))
    }
}

/// The folders of a PATH that every user may enter. With a closed one, such as a folder of root's, the error for a program that is
/// nowhere would be that it may not be run.
pub(super) fn open_to_everybody(path: &OsStr) -> OsString {
    const ENTER: u32 = 0o001;
    let is_open = |folder: &PathBuf| {
        folder.ancestors().all(|above| above.metadata().is_ok_and(|found| found.mode() & ENTER != 0))
    };
    // What was split at colons has none, so they can be joined again.
    std::env::join_paths(std::env::split_paths(path).filter(is_open)).unwrap_or_default()
}

/// Makes the pipes among the standard streams this user's, who could not open them by name (`/dev/stderr`) otherwise.
fn give_pipes(user: u32) -> io::Result<()> {
    for stream in 0..3 {
        // SAFETY: plain system calls; fstat fills a struct of ours, of which zeros are a value.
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

/// Mounts an empty folder over a folder, and an empty file over a file.
fn cover(path: &CStr) -> io::Result<()> {
    let (nothing, size) = (c"/dev/null".as_ptr(), c"size=4k,mode=0555".as_ptr());
    // SAFETY: plain system calls, with names that outlive them.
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
        // What is gone needs no cover.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Makes a folder in `above` whose name begins with `name`, for this user, or else for ours, alone.
pub(super) fn create_folder(above: &Path, name: u64, user: Option<u32>) -> io::Result<PathBuf> {
    for attempt in 0..FOLDER_TRIES {
        let folder = above.join(format!("{name:x}-{attempt}"));
        match DirBuilder::new().mode(FOR_OWNER).create(&folder) {
            Ok(()) => {
                chown(&folder, user, user)?;
                return Ok(folder);
            }
            // Of a program before this one, or beside it.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// Whether a variable of an isolated child is none, but a file in its folder: no variable can have such a name.
pub(super) fn is_file(name: &str) -> bool {
    name.starts_with('=')
}

/// Writes the files among these variables to the folder of a child, for the user who has it.
pub(super) fn write_files(folder: &Path, env: &[(Box<str>, Box<str>)], user: Option<u32>) -> io::Result<()> {
    for (name, text) in env.iter().filter(|(name, _)| is_file(name)) {
        let mut file =
            File::options().write(true).create_new(true).mode(FOR_OWNER).open(folder.join(&name[1..]))?;
        file.write_all(text.as_bytes())?;
        fchown(&file, user, user)?;
    }
    Ok(())
}

/// Removes such a folder. That can take long if much is in it, and the supervisor must not wait: a process of its own does it.
pub(super) fn remove_folder(folder: &Path) {
    if is_small(folder) {
        return remove_now(folder);
    }
    // SAFETY: the supervisor has one thread. The child closes the supervisor's sockets, whose end others wait for, removes the
    // folder and ends; the supervisor reaps it like any other.
    unsafe {
        if libc::fork() == 0 {
            libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, 0_u32);
            remove_now(folder);
            libc::_exit(0);
        }
    }
}

/// Removes a folder, also where a program has made folders in it read-only, as `go` does with its modules.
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
    fn files_among_the_variables_are_written_to_the_folder() {
        let name = u64::from(std::process::id());
        let folder = create_folder(&std::env::temp_dir(), name, None).expect("it can be made");
        let env: [(Box<str>, Box<str>); 2] =
            [("=.program".into(), "print(1)".into()), ("db.url".into(), "here".into())];
        write_files(&folder, &env, None).expect("it can be written");
        let [file, variable] = [".program", "db.url"].map(|name| fs::read_to_string(folder.join(name)).ok());
        assert!(is_small(&folder), "a job that writes nothing costs no further process");
        fs::create_dir(folder.join("deep")).expect("it can be made");
        assert!(!is_small(&folder));
        fs::remove_dir_all(&folder).expect("it is ours");
        assert_eq!((file.as_deref(), variable), (Some("print(1)"), None));
    }
}
