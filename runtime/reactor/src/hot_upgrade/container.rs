//! Finds out whether the exit of this process would end its container, and with it the successor of a hot upgrade.
//!
//! A container ends with its first process. That may be this process, or the first in a chain of wrappers, each of which exits with its
//! child. The kernel cannot tell what a parent will do, so wrappers are recognized by their names and by what they wait for.

use crate::lifecycle::init;
use std::fs;
use std::time::Duration;

/// The programs that exit with their first child. Their later children are adopted orphans.
const WRAPPERS: [&str; 9] =
    ["tini", "tini-static", "docker-init", "dumb-init", "catatonit", "podman-init", "su", "runuser", "sudo"];

const WCHAN_READS_MAX: usize = 20;
const WCHAN_READ_EVERY: Duration = Duration::from_millis(10);

struct Process {
    id: u32,
    name: String,
    is_asleep: bool,
    parent: u32,
    group: u32,
    started_ticks: u64,
}

pub(super) fn ends_with_this_process() -> bool {
    let own = std::process::id();
    let Some(mut process) = Process::read("self").filter(|process| process.id == own) else {
        // /proc is missing, or belongs to another PID namespace.
        return own == 1 || std::os::unix::process::parent_id() == 1;
    };
    while process.parent != 0 {
        match Process::read(&process.parent.to_string()) {
            Some(parent) if parent.exits_with(&process) => process = parent,
            _ => return false,
        }
    }
    // If the containers of a Kubernetes pod share their processes, PID 1 belongs to none of them.
    process.id == 1 || Process::read("1").is_some_and(|first| first.name == "pause")
}

impl Process {
    /// Reads an entry of /proc. Returns `None` for a zombie.
    fn read(entry: &str) -> Option<Self> {
        let stat = fs::read(format!("/proc/{entry}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let (id, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        (fields[0] != "Z").then_some(Self {
            id: id.parse().ok()?,
            name: name.to_owned(),
            is_asleep: fields[0] == "S",
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            started_ticks: fields.get(19)?.parse().ok()?,
        })
    }

    fn start_order(&self) -> (u64, u32) {
        (self.started_ticks, self.id)
    }

    fn children(&self) -> impl Iterator<Item = Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| Self::read(entry.file_name().to_str()?)).filter(|it| it.parent == self.id)
    }

    fn exits_with(&self, child: &Self) -> bool {
        if self.name == init::NAME {
            // The program may have older siblings, which an entry point's script started before its `exec`.
            return true;
        }
        if WRAPPERS.contains(&&*self.name) {
            return self.children().all(|other| other.start_order() >= child.start_order());
        }
        // A script waits for its latest command. Interactive shells and service managers give each command a process group of its own.
        let is_later = |other: Self| other.group == self.group && other.start_order() > child.start_order();
        child.group == self.group && self.may_wait_for_child() && !self.children().any(is_later)
    }

    fn may_wait_for_child(&self) -> bool {
        let waits = ["do_wait", "wait4", "sigsuspend", "sigtimedwait"];
        self.is_asleep && self.sleeps_in().is_none_or(|function| waits.iter().any(|it| function.contains(it)))
    }

    /// Returns the kernel function in which the process sleeps. `wchan` is always 0 for the processes of other users. On a busy CPU, it is
    /// also 0 for a moment after a process has fallen asleep, until the kernel takes the process off the run queue.
    fn sleeps_in(&self) -> Option<String> {
        for _ in 0..WCHAN_READS_MAX {
            let function = fs::read_to_string(format!("/proc/{}/wchan", self.id)).ok()?;
            if !matches!(&*function, "" | "0") {
                return Some(function);
            }
            std::thread::sleep(WCHAN_READ_EVERY);
        }
        None
    }
}
