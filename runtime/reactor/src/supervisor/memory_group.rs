//! Limits the memory of children with cgroup v2.
//!
//! In cgroup v2, a group that contains processes cannot have subgroups with memory limits. The children's groups are
//! therefore created next to this process's group instead of inside it. That is allowed only if the common parent group
//! is a systemd unit, and systemd has delegated the control of that group to us. This command starts a program in such
//! a unit: `systemd-run --user --pty -p Delegate=yes -p DelegateSubgroup=main scheduler up`.

use std::fs::{self, File};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// A cgroup directory in which this process may create groups with memory limits.
#[derive(Debug)]
pub struct MemoryGroups {
    folder: PathBuf,
}

impl MemoryGroups {
    /// Finds this process's delegated directory, if it has one.
    #[must_use]
    pub fn of_this_process() -> Option<Self> {
        Self::find(Path::new("/"))
    }

    /// Finds the directory using the `proc` and `sys` directories under `root`.
    fn find(root: &Path) -> Option<Self> {
        let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
        let above = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/"))?).parent()?;
        // Use only a service or scope. Slices are managed by systemd, even though root could write to them.
        let is_unit = above.extension().is_some_and(|kind| kind == "service" || kind == "scope");
        if !is_unit || !above.components().all(|part| matches!(part, Component::Normal(_))) {
            return None;
        }
        let mount = root.join("sys/fs/cgroup");
        // If both cgroup versions are mounted, v2 is in the `unified` directory.
        let second = Some(mount.join("unified")).filter(|second| second.exists());
        let folder = second.unwrap_or(mount).join(above);
        let has_memory = |file| {
            let found = fs::read_to_string(folder.join(file)).unwrap_or_default();
            found.split_whitespace().any(|one| one == "memory")
        };
        if !has_memory("cgroup.controllers") {
            return None;
        }
        fs::write(folder.join("cgroup.subtree_control"), "+memory").ok()?;
        Some(Self { folder })
    }

    /// Creates a group that is limited to `bytes`.
    pub(super) fn create(&self, name: u64, bytes: u64) -> io::Result<MemoryGroup> {
        // The name includes the PID, because several nodes may share one directory.
        let folder = self.folder.join(format!("ringwise-{}-{name:x}", std::process::id()));
        fs::create_dir(&folder)?;
        let group = MemoryGroup { folder };
        fs::write(group.folder.join("memory.max"), bytes.to_string())?;
        // Make the OOM killer kill the whole group. If it killed only one process, the others might wait for that
        // process forever.
        fs::write(group.folder.join("memory.oom.group"), "1")?;
        // Where there is no swap this file may be missing.
        let _ = fs::write(group.folder.join("memory.swap.max"), "0");
        Ok(group)
    }
}

/// The control group of one child. Dropping this value removes the group.
#[derive(Debug)]
pub(super) struct MemoryGroup {
    folder: PathBuf,
}

impl MemoryGroup {
    /// Opens `cgroup.procs`. A process joins the group by writing 0 to that file.
    pub(super) fn open(&self) -> io::Result<File> {
        File::options().write(true).open(self.folder.join("cgroup.procs"))
    }

    /// Returns the peak usage if the OOM killer has killed the group. Falls back to `limit` if the kernel reports no
    /// peak.
    pub(super) fn usage_at_oom_kill(&self, limit: u64) -> Option<u64> {
        let read = |file| fs::read_to_string(self.folder.join(file)).unwrap_or_default();
        let events = read("memory.events");
        let killed = events.lines().find_map(|line| line.strip_prefix("oom_kill "))?;
        (killed.trim() != "0").then(|| read("memory.peak").trim().parse().unwrap_or(limit))
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        /// The groups in which descendants of a child are still running. Each later drop tries again to remove them.
        static BUSY: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
        let mut busy = BUSY.lock().unwrap_or_else(PoisonError::into_inner);
        busy.push(std::mem::take(&mut self.folder));
        busy.retain(|folder| {
            fs::remove_dir(folder).is_err_and(|why| why.kind() == io::ErrorKind::ResourceBusy)
        });
    }
}

/// These tests use ordinary files, so they do not need a delegated control group.
#[cfg(test)]
mod tests {
    use super::*;

    /// Checks whether a directory is found when `proc/self/cgroup` contains `groups` and `a.service` has `controllers`.
    #[track_caller]
    fn check(groups: &str, controllers: &str, expected: bool) {
        let line = std::panic::Location::caller().line();
        let root = std::env::temp_dir().join(format!("ringwise-groups-{}-{line}", std::process::id()));
        let unit = root.join("sys/fs/cgroup/user.slice/a.service");
        fs::create_dir_all(&unit).expect("cannot create the directory");
        fs::create_dir_all(root.join("proc/self")).expect("cannot create the directory");
        fs::write(root.join("proc/self/cgroup"), groups).expect("cannot write the file");
        fs::write(unit.join("cgroup.controllers"), controllers).expect("cannot write the file");
        let found = MemoryGroups::find(&root);
        assert_eq!(found.as_ref().map(|groups| &groups.folder), expected.then_some(&unit));
        if let Some(groups) = found {
            let group = groups.create(7, 4096).expect("cannot create the group");
            let read =
                |file| fs::read_to_string(group.folder.join(file)).expect("cannot read the group's file");
            assert_eq!((read("memory.max"), read("memory.swap.max")), ("4096".into(), "0".into()));
            let mut events = "low 0\noom 1\noom_kill 0\n".to_owned();
            for expected in [None, Some(4096)] {
                fs::write(group.folder.join("memory.events"), &events).expect("cannot write the file");
                assert_eq!(group.usage_at_oom_kill(4096), expected);
                events = events.replace("oom_kill 0", "oom_kill 2");
            }
        }
        let _ = fs::remove_dir_all(&root);
    }

    #[test]
    fn groups_are_created_only_in_a_delegated_unit() {
        check("4:memory:/x\n0::/user.slice/a.service/main\n", "cpu memory\n", true);
        check("0::/user.slice/a.service/main\n", "cpu pids\n", false);
        check("0::/user.slice/a.service\n", "memory\n", false);
        check("0::/user.slice/../a.service/main\n", "memory\n", false);
        check("0::/\n", "memory\n", false);
        check("", "memory\n", false);
    }
}
