//! The kernel's view of child processes: who has ended, who is left, and ending them.

use super::packet_socket::check;
use machine::ChildEvent;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::DirEntryExt as _;
use std::time::Duration;

/// How long to go on killing what does not die (a process that waits for a dead disk cannot).
pub(super) const ENDING_MAX: Duration = Duration::from_secs(10);

/// Processes by their parents.
pub(super) type Families = BTreeMap<libc::pid_t, Vec<libc::pid_t>>;

pub(super) fn kill_group(group: libc::pid_t, signal: i32) {
    // SAFETY: kill takes numbers. One of the group is our child and not yet reaped, so the id is not another's.
    unsafe { libc::kill(-group, signal) };
}

/// What there is of one of these children that has ended, not yet reaped; an error when there is no such child at all.
fn peek_exited(kind: libc::idtype_t, id: libc::id_t) -> io::Result<libc::siginfo_t> {
    // SAFETY: a siginfo of zeros is valid, and waitid writes one, into `info`.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        check(libc::waitid(kind, id, &raw mut info, libc::WEXITED | libc::WNOHANG | libc::WNOWAIT))?;
        Ok(info)
    }
}

/// The next child that has ended, not yet reaped, and how.
pub(super) fn next_exited() -> Option<(libc::pid_t, ChildEvent)> {
    let info = peek_exited(libc::P_ALL, 0).ok()?;
    // SAFETY: waitid has filled in the fields of a child's end, or left the zeros.
    let (pid, status) = unsafe { (info.si_pid(), info.si_status()) };
    let has_exited = info.si_code == libc::CLD_EXITED;
    let end = if has_exited { ChildEvent::Exited(status) } else { ChildEvent::Killed(status) };
    (pid != 0).then_some((pid, end))
}

pub(super) fn reap_one(pid: libc::pid_t) {
    // SAFETY: waitpid may be told to write no status.
    unsafe { libc::waitpid(pid, std::ptr::null_mut(), libc::WNOHANG) };
}

pub(super) fn has_no_child() -> bool {
    peek_exited(libc::P_ALL, 0).is_err()
}

pub(super) fn has_child_in(group: libc::pid_t) -> bool {
    peek_exited(libc::P_PGID, group.unsigned_abs()).is_ok()
}

/// Kills every child. What they leave behind becomes our child, if we are a subreaper: so again and again, until there is none.
pub(super) fn kill_children() {
    let own = std::process::id().cast_signed();
    for pid in ProcessTable::default().families().remove(&own).unwrap_or_default() {
        // SAFETY: kill takes numbers. The process is our child and not yet reaped, so the id is its own.
        unsafe { libc::kill(pid, libc::SIGKILL) };
    }
}

/// Finds the descendants of this process in /proc. It remembers all others, which never become one: to read about each of them
/// at every look would take some hundredths of a processor.
#[derive(Debug, Default)]
pub(super) struct ProcessTable {
    /// With the inodes of their folders, which tell a process from a later one with its id.
    others: BTreeMap<libc::pid_t, u64>,
}

impl ProcessTable {
    /// All descendants, and some others. None where /proc cannot be read.
    pub(super) fn families(&mut self) -> Families {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let listed: BTreeMap<libc::pid_t, u64> = entries
            .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino())))
            .collect();
        self.others.retain(|pid, inode| listed.get(pid) == Some(inode));
        let mut families = Families::new();
        for pid in listed.keys().filter(|pid| !self.others.contains_key(pid)) {
            if let Some(parent) = parent_of(*pid) {
                families.entry(parent).or_default().push(*pid);
            }
        }
        // Only the child of another is surely another: a parent that has just ended may have been ours. Such a one shows parent 0,
        // as do the first two processes, from which all descend.
        families.entry(0).or_default().retain(|pid| *pid <= 2);
        let own = std::process::id().cast_signed();
        let mut parents: BTreeSet<libc::pid_t> = self.others.keys().copied().chain([0]).collect();
        while let Some(parent) = parents.pop_first() {
            for pid in families.remove(&parent).into_iter().flatten().filter(|pid| *pid != own) {
                self.others.insert(pid, listed[&pid]);
                parents.insert(pid);
            }
        }
        families
    }
}

/// A file of /proc about a process. Its name there may be cut within a character.
pub(super) fn read_about(pid: libc::pid_t, file: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/{file}")).ok()?).into_owned())
}

pub(super) fn parent_of(pid: libc::pid_t) -> Option<libc::pid_t> {
    let stat = read_about(pid, "stat")?;
    // The name, in parentheses, may hold anything; after it come the state and the parent.
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(1)?.parse().ok()
}
