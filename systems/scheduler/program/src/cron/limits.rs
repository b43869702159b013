//! The resource limits and the priority that `pam_limits` gives to the jobs of cron; see limits.conf(5).

use super::environment::without_comments;
use nix::unistd::{Gid, Group, User};
use rustix::process::{Resource, Rlimit, getrlimit, setpriority_process, setrlimit};
use std::path::PathBuf;

/// The name of each limit, and its unit in bytes or seconds.
const ITEMS: [(&str, Resource, u64); 15] = [
    ("as", Resource::As, 1024),
    ("core", Resource::Core, 1024),
    ("cpu", Resource::Cpu, 60),
    ("data", Resource::Data, 1024),
    ("fsize", Resource::Fsize, 1024),
    ("locks", Resource::Locks, 1),
    ("memlock", Resource::Memlock, 1024),
    ("msgqueue", Resource::Msgqueue, 1),
    ("nice", Resource::Nice, 1),
    ("nofile", Resource::Nofile, 1),
    ("nproc", Resource::Nproc, 1),
    ("rss", Resource::Rss, 1024),
    ("rtprio", Resource::Rtprio, 1),
    ("sigpending", Resource::Sigpending, 1),
    ("stack", Resource::Stack, 1024),
];

/// Debian's default soft limit on open files, which is the most that select(2) supports.
const FILES_DEFAULT: u64 = 1024;

/// To whom a line applies. A later variant takes precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Domain {
    Everybody,
    Group,
    User,
}

/// Gives this process the user's limits. Without root, a limit can rise only to the current hard limit.
pub(super) fn apply(user: &User) {
    let entries = std::fs::read_dir("/etc/security/limits.d").into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|end| end == "conf"))
        .collect();
    files.push("/etc/security/limits.conf".into());
    files.sort();
    // A word that is not UTF-8 matches no user and no limit.
    let read = |path| without_comments(&String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()));
    let lines: Vec<String> = files.iter().flat_map(read).collect();
    let mut rules = Vec::new();
    for line in &lines {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [who, "-"] if domain(who, user) > Some(Domain::Everybody) => return,
            [who, kind, item, value, ..] => {
                rules.extend(domain(who, user).map(|domain| (domain, kind, item, value)))
            }
            _ => {}
        }
    }
    for (name, resource, unit) in ITEMS {
        let mut soft = (Domain::Everybody, (resource == Resource::Nofile).then_some(FILES_DEFAULT));
        let mut hard = (Domain::Everybody, None);
        for &(domain, kind, _, value) in rules.iter().filter(|(_, _, item, _)| *item == name) {
            let Some(value) = parse(value, resource, unit) else { continue };
            // As in PAM, a line for both limits has no effect if an earlier soft limit takes precedence.
            let limits = [("soft", &mut soft), ("hard", &mut hard)].into_iter();
            let affected = limits.filter(|(name, _)| kind == "-" || kind == *name);
            for (_, limit) in affected.take_while(|(_, limit)| limit.0 <= domain) {
                *limit = (domain, Some(value));
            }
        }
        set(resource, soft.1, hard.1);
    }
    let priority = rules.iter().rfind(|(_, _, item, _)| *item == "priority");
    if let Some(priority) = priority.and_then(|(.., value)| value.parse().ok()) {
        let _ = setpriority_process(None, priority);
    }
}

fn parse(value: &str, resource: Resource, unit: u64) -> Option<u64> {
    match value {
        _ if resource == Resource::Nice => {
            Some((20 - value.parse::<i64>().ok()?.clamp(-20, 19)).unsigned_abs())
        }
        "unlimited" | "infinity" | "-1" => Some(u64::MAX),
        _ => Some(value.parse::<u64>().ok()?.saturating_mul(unit)),
    }
}

fn set(resource: Resource, soft: Option<u64>, hard: Option<u64>) {
    let old = getrlimit(resource);
    let soft = soft.or(old.current).unwrap_or(u64::MAX);
    for hard in hard.into_iter().chain([old.maximum.unwrap_or(u64::MAX)]) {
        if setrlimit(resource, Rlimit { current: Some(soft.min(hard)), maximum: Some(hard) }).is_ok() {
            return;
        }
    }
}

/// Returns `None` if the line does not apply to the user. On Debian, groups and `*` do not include root.
fn domain(who: &str, user: &User) -> Option<Domain> {
    let is_member = |group: Group| group.gid == user.gid || group.mem.contains(&user.name);
    match who.strip_prefix('@') {
        None if who == user.name || is_in_range(who, user.uid.as_raw()) => Some(Domain::User),
        _ if user.uid.is_root() => None,
        None => (who == "*").then_some(Domain::Everybody),
        Some(name) => {
            let group = match name.strip_prefix(':').and_then(|id| id.parse().ok()) {
                Some(id) => Group::from_gid(Gid::from_raw(id)),
                None => Group::from_name(name),
            };
            (is_in_range(name, user.gid.as_raw()) || group.ok().flatten().is_some_and(is_member))
                .then_some(Domain::Group)
        }
    }
}

/// Matches `FIRST:LAST`, `FIRST:` and `:ONLY`.
fn is_in_range(range: &str, id: u32) -> bool {
    match range.split_once(':').map(|(first, last)| (first.parse::<u32>().ok(), last.parse::<u32>().ok())) {
        Some((Some(first), last)) => (first..=last.unwrap_or(u32::MAX)).contains(&id),
        Some((None, only)) => only == Some(id),
        None => false,
    }
}
