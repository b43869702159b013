//! Runs children as other users ([`RunAs`](machine::RunAs)).
//!
//! The supervisor needs root, or the capabilities to change users and to signal their processes. The program gives those capabilities up
//! once it has forked the supervisor, and no child inherits them.

use crate::syscall::check;
use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

/// The numbers of `CAP_KILL`, `CAP_SETGID` and `CAP_SETUID`.
const CAPABILITIES: [u32; 3] = [5, 6, 7];
/// `_LINUX_CAPABILITY_VERSION_3`, which has 64 capabilities in two words.
const CAPABILITY_VERSION: u32 = 0x2008_0522;
/// The space for the strings of one entry of the user database.
const ENTRY_BYTES: usize = 16 * 1024;
/// The kernel's limit on the groups of a process.
const GROUPS_MAX: usize = 65_536;

/// An entry of the user database.
#[derive(Debug)]
pub struct Account {
    /// The user's ID.
    pub user: u32,
    group: u32,
    groups: Vec<u32>,
    pub(super) home: PathBuf,
}

impl Account {
    /// Looks a user up by name.
    ///
    /// # Errors
    /// Fails if there is no such user, or if the user is root.
    pub fn find(name: &str) -> io::Result<Self> {
        let account = Self::find_any(name)?;
        if account.user == 0 {
            Err(io::Error::other(format!("{name} is the superuser")))
        } else {
            Ok(account)
        }
    }

    /// Like [`find`](Self::find), but also returns root.
    pub(super) fn find_any(name: &str) -> io::Result<Self> {
        let text = CString::new(name)?;
        let mut strings = vec![0; ENTRY_BYTES];
        let mut groups = vec![0; GROUPS_MAX];
        let mut count = GROUPS_MAX as libc::c_int;
        let mut found = std::ptr::null_mut();
        // SAFETY: an all-zero `passwd` is valid, and each call writes only within the lengths that it is given. If an entry was found,
        // `pw_dir` points to a C string in `strings`.
        unsafe {
            let mut entry: libc::passwd = std::mem::zeroed();
            libc::getpwnam_r(
                text.as_ptr(),
                &raw mut entry,
                strings.as_mut_ptr(),
                strings.len(),
                &raw mut found,
            );
            if found.is_null() {
                return Err(io::Error::other(format!("there is no user {name}")));
            }
            check(libc::getgrouplist(text.as_ptr(), entry.pw_gid, groups.as_mut_ptr(), &raw mut count))?;
            groups.truncate(count as usize);
            let home = OsStr::from_bytes(CStr::from_ptr(entry.pw_dir).to_bytes()).into();
            Ok(Self { user: entry.pw_uid, group: entry.pw_gid, groups, home })
        }
    }

    /// Makes the calling process run as this user, without capabilities. It may be called between fork and exec.
    pub(super) fn enter(&self) -> io::Result<()> {
        if own_user() == self.user {
            return Ok(());
        }
        // SAFETY: these are plain system calls, and `groups` outlives them.
        unsafe {
            check(libc::setgroups(self.groups.len(), self.groups.as_ptr()))?;
            check(libc::setgid(self.group))?;
            check(libc::setuid(self.user))?;
        }
        // The kernel keeps the capabilities if the previous user was not root.
        change_capabilities(|sets| *sets = [Sets::default(); 2])
    }
}

pub(super) fn own_user() -> u32 {
    // SAFETY: `geteuid` has no preconditions.
    unsafe { libc::geteuid() }
}

/// One word of each of a thread's capability sets.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Sets {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

fn change_capabilities(change: impl FnOnce(&mut [Sets; 2])) -> io::Result<()> {
    let mut header = [CAPABILITY_VERSION, 0];
    let mut sets = [Sets::default(); 2];
    // SAFETY: the header and the sets have the layout of capget(2), and outlive the call.
    check(unsafe { libc::syscall(libc::SYS_capget, &raw mut header, &raw mut sets) } as libc::c_int)?;
    change(&mut sets);
    // SAFETY: as above.
    check(unsafe { libc::syscall(libc::SYS_capset, &raw mut header, &raw const sets) } as libc::c_int)
        .map(drop)
}

fn mask() -> u32 {
    CAPABILITIES.iter().map(|number| 1 << number).sum()
}

/// Calls `fork`, which must fork the supervisor, and leaves the capabilities to change users to that process alone. The caller must have
/// no other threads. Root keeps its capabilities, because it would regain them with the next `exec`.
pub fn with_privilege_in_supervisor<T>(fork: impl FnOnce() -> T) -> T {
    // Errors are ignored, because lowering capabilities fails only where a sandbox forbids the system calls altogether. Removing a
    // capability from the inheritable set also removes it from the ambient set, so no program that is executed later has it.
    let _ = change_capabilities(|sets| sets[0].inheritable &= !mask());
    let forked = fork();
    if own_user() != 0 {
        let _ = change_capabilities(|sets| {
            sets[0].effective &= !mask();
            sets[0].permitted &= !mask();
        });
    }
    forked
}
