//! Helpers for finding, reaping and killing child processes.
//!
//! The supervisor and its watchers are subreapers, which adopt orphaned descendants. Older versions of gVisor and of qemu have no
//! subreapers. There the orphans are found by their process group, so an orphan that has left its group is lost.

use crate::syscall::check;
use machine::ChildEvent;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::DirEntryExt as _;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// How long a process keeps trying to kill its remaining descendants. The limit is needed
/// because a process that is blocked on a failed disk cannot be killed.
pub(super) const ENDING_MAX: Duration = Duration::from_secs(10);

/// The interval at which /proc is checked for the exit of a process that is not our child.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(50);

static IS_SUBREAPER: AtomicBool = AtomicBool::new(false);

/// Makes this process a subreaper, if the kernel allows that. This is async-signal-safe.
pub(super) fn adopt_orphans() {
    // SAFETY: the call takes only integers.
    let result = unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1_u64, 0_u64, 0_u64, 0_u64) };
    IS_SUBREAPER.store(result == 0, Relaxed);
}

pub(super) fn adopts_orphans() -> bool {
    IS_SUBREAPER.load(Relaxed)
}

/// Returns the running members of a group whose parent is outside it. A subreaper gets none, because those members are its children.
pub(super) fn unadopted_in(group: libc::pid_t) -> Vec<libc::pid_t> {
    if adopts_orphans() {
        return Vec::new();
    }
    // SAFETY: `getpgid` takes only an integer.
    let is_member = |pid| unsafe { libc::getpgid(pid) } == group;
    let is_root = |pid| parent_of(pid).is_some_and(|parent| parent == 0 || !is_member(parent));
    list_processes().into_keys().filter(|pid| is_member(*pid) && is_running(*pid) && is_root(*pid)).collect()
}

/// Maps each parent PID to the PIDs of its children.
pub(super) type Families = BTreeMap<libc::pid_t, Vec<libc::pid_t>>;

/// Returns `root`, followed by its descendants.
pub(super) fn tree_of(root: libc::pid_t, families: &Families) -> Vec<libc::pid_t> {
    let mut tree = vec![root];
    let mut next = 0;
    while let Some(pid) = tree.get(next).copied() {
        tree.extend(families.get(&pid).into_iter().flatten());
        next += 1;
    }
    tree
}

pub(super) fn kill_group(group: libc::pid_t, signal: i32) {
    // SAFETY: `kill` takes only integers. A member of the group is our unreaped child, so the ID has not been reused.
    unsafe { libc::kill(-group, signal) };
}

/// Returns the status of an exited child without reaping it. Fails if no child matches `kind` and `id`.
fn peek_exited(kind: libc::idtype_t, id: libc::id_t) -> io::Result<libc::siginfo_t> {
    // SAFETY: an all-zero `siginfo_t` is valid, and `waitid` writes only to `info`.
    unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        check(libc::waitid(kind, id, &raw mut info, libc::WEXITED | libc::WNOHANG | libc::WNOWAIT))?;
        Ok(info)
    }
}

/// Returns the PID and exit event of the next exited child, without reaping it.
pub(super) fn next_exited() -> Option<(libc::pid_t, ChildEvent)> {
    let info = peek_exited(libc::P_ALL, 0).ok()?;
    // SAFETY: `waitid` has either filled in a child's exit status or left the fields zeroed.
    let (pid, status) = unsafe { (info.si_pid(), info.si_status()) };
    let has_exited = info.si_code == libc::CLD_EXITED;
    let end = if has_exited { ChildEvent::Exited(status) } else { ChildEvent::Killed(status) };
    (pid != 0).then_some((pid, end))
}

pub(super) fn reap_one(pid: libc::pid_t) {
    // SAFETY: `waitpid` accepts a null status pointer.
    unsafe { libc::waitpid(pid, std::ptr::null_mut(), libc::WNOHANG) };
}

pub(super) fn has_no_child() -> bool {
    peek_exited(libc::P_ALL, 0).is_err()
}

/// Whether a group contains a child of this process, or an orphan that this process could not adopt.
pub(super) fn has_child_in(group: libc::pid_t) -> bool {
    peek_exited(libc::P_PGID, group.unsigned_abs()).is_ok() || !unadopted_in(group).is_empty()
}

/// Kills all direct children. If the caller is a subreaper, the grandchildren then become its children, so the caller
/// must repeat the call until no children are left. Any other caller kills all its descendants at once.
pub(super) fn kill_children() {
    let own = std::process::id().cast_signed();
    let mut families = ProcessTable::default().families();
    families.retain(|parent, _| *parent == own || !adopts_orphans());
    for pid in tree_of(own, &families).into_iter().skip(1) {
        // SAFETY: `kill` takes only integers. The process is our unreaped child or was listed a moment ago, so its PID has not been reused.
        unsafe { libc::kill(pid, libc::SIGKILL) };
    }
}

/// Finds this process's descendants in /proc. An unrelated process can never become a descendant, so the table remembers it and skips it in
/// later scans. Reading all processes on every scan would cost a few percent of a CPU.
#[derive(Debug, Default)]
pub(super) struct ProcessTable {
    /// The processes that are known not to be descendants, each with the inode of its /proc directory. If the inode
    /// changes, the PID has been reused.
    others: BTreeMap<libc::pid_t, u64>,
}

impl ProcessTable {
    /// Returns a map from each parent to its children. It covers all descendants of this process, and possibly some
    /// other processes. It is empty if /proc is unreadable.
    pub(super) fn families(&mut self) -> Families {
        let listed = list_processes();
        self.others.retain(|pid, inode| listed.get(pid) == Some(inode));
        let mut families = Families::new();
        for pid in listed.keys().filter(|pid| !self.others.contains_key(pid)) {
            if let Some(parent) = parent_of(*pid) {
                families.entry(parent).or_default().push(*pid);
            }
        }
        // A process is cached as unrelated only if its parent is unrelated, so the search starts at the roots of the
        // process tree, whose parent PID is 0. The only real roots are PIDs 1 and 2. Any other process can briefly show
        // a parent PID of 0 after its parent has exited. Such a process may be our descendant, so it must not count as
        // a root.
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

/// Returns each PID with the inode of its directory in /proc.
fn list_processes() -> BTreeMap<libc::pid_t, u64> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino()))).collect()
}

/// Whether a process exists and is not a zombie.
pub(super) fn is_running(pid: libc::pid_t) -> bool {
    let stat = read_proc_file(pid, "stat").unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, fields)| !fields.starts_with(['Z', 'X']))
}

/// Reads one of a process's files in /proc. Decoding is lossy, because the process name may be truncated within a character.
pub(super) fn read_proc_file(pid: libc::pid_t, file: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/{file}")).ok()?).into_owned())
}

pub(super) fn parent_of(pid: libc::pid_t) -> Option<libc::pid_t> {
    let stat = read_proc_file(pid, "stat")?;
    // The name, in parentheses, may contain any character. It is followed by the state and the parent's PID.
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(1)?.parse().ok()
}
