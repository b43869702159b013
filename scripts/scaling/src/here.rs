//! Emulates several machines on the local host. Each emulated machine is a network namespace attached to a bridge, and cgroups
//! limit each node to a share of the CPUs.
//!
//! To leave nothing behind, the whole run happens in its own network, mount and PID namespaces. When the first process in the
//! PID namespace exits, the kernel kills all other processes in it. The network interfaces, addresses and mounts then disappear with the
//! namespaces. Cgroups do not belong to a namespace, so they do not disappear. A process outside the namespaces removes the
//! cgroups.

use super::machine::{CleanupGuard, Machine, Provider, Role, Wanted};
use crate::process::{allowed_cores, output, require, with_parent_death_signal};
use crate::record::counted;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The environment variable that passes the run's tag to the process inside the namespaces. The tag is a unique name for the
/// run's resources.
const INSIDE: &str = "RINGWISE_SCALE_INSIDE";
/// The parent of the machines' directories, on a tmpfs that disappears with the run.
const FOLDERS: &str = "/run/scale";
/// The kernel's minimum CPU quota, in microseconds.
const QUOTA_US_MIN: f64 = 1000.0;
/// The period of the quota, in microseconds. It is short, so that throttling does not distort latencies.
const PERIOD_US: f64 = 10_000.0;

/// Returns the run's tag if this process is inside the namespaces of a run.
pub(crate) fn inside() -> Option<String> {
    std::env::var(INSIDE).ok()
}

/// Reruns the current command in new namespaces.
pub(crate) fn enter(tag: &str) -> Result<(), String> {
    for (program, package) in [("unshare", "util-linux"), ("nsenter", "util-linux"), ("ip", "iproute2")] {
        require(program, package)?;
    }
    let is_root = is_root();
    let group = if is_root { groups().map(|groups| groups.join(tag)) } else { None };
    let _removed = match &group {
        Some(group) => {
            fs::create_dir(group).map_err(|error| format!("{}: {error}", group.display()))?;
            let remove = "for _ in $(seq 100); do find \"$1\" -depth -type d -exec rmdir {} + 2>/dev/null; \
                          [ -d \"$1\" ] || exit 0; sleep 0.1; done";
            let words = ["sh", "-c", remove, "sh", &group.display().to_string()].map(str::to_owned);
            Some(CleanupGuard::run(&words)?)
        }
        None => None,
    };
    let mut command = with_parent_death_signal("KILL");
    command.args(["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    if !is_root {
        command.args(["--user", "--map-root-user"]);
    }
    command
        .arg(std::env::current_exe().map_err(|error| error.to_string())?)
        .args(std::env::args_os().skip(1));
    let status = command.env(INSIDE, tag).status().map_err(|error| format!("unshare: {error}"))?;
    if status.success() { Ok(()) } else { Err("the run failed; see its output above".to_owned()) }
}

fn is_root() -> bool {
    output(Command::new("id").arg("-u")).is_ok_and(|id| id.trim() == "0")
}

/// Describes how much CPU time each node gets.
pub(crate) fn cpu_limit(wanted: &Wanted) -> String {
    // Quotas need a cgroup, which only the real root user can create. Inside the namespaces every user appears to be root, so a process
    // inside them checks instead whether the run's cgroup exists.
    let has_cgroup =
        groups().is_some_and(|groups| inside().map_or_else(is_root, |tag| groups.join(tag).is_dir()));
    match share(wanted, allowed_cores().len()) {
        None => "Each node has its own CPUs.".to_owned(),
        Some(_) if wanted.without_quotas => {
            let processors = for_servers(wanted, allowed_cores().len());
            format!("The nodes share {} without quotas.", counted(processors, "CPU"))
        }
        Some(share) if has_cgroup => format!("Each node is limited to {:.1} % of a CPU in every step.", share * 100.0),
        Some(_) => "The nodes share CPUs without quotas, so more nodes add no capacity. Quotas need root and cgroups.".to_owned(),
    }
}

/// Returns the root of the CPU cgroup hierarchy (v2 or v1), if there is one.
fn groups() -> Option<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let found = if root.join("cgroup.controllers").exists() { root.to_path_buf() } else { root.join("cpu") };
    found.is_dir().then_some(found)
}

/// Removes the cgroups of runs that have exited, and returns their paths.
pub(crate) fn sweep() -> Vec<String> {
    let entries = groups().and_then(|groups| fs::read_dir(groups).ok()).into_iter().flatten().flatten();
    let ours = entries.filter(|entry| {
        is_orphaned(&entry.file_name().to_string_lossy(), |run| Path::new("/proc").join(run).exists())
    });
    let remove = |folder: PathBuf| {
        let within = fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path());
        within.filter(|path| path.is_dir()).for_each(|path| drop(fs::remove_dir(path)));
        fs::remove_dir(&folder).is_ok().then(|| folder.display().to_string())
    };
    ours.filter_map(|entry| remove(entry.path())).collect()
}

/// Returns whether a cgroup belongs to a run that has exited. The cgroup's name ends with the run's PID.
fn is_orphaned(group: &str, is_running: impl Fn(&str) -> bool) -> bool {
    let run = group.strip_prefix(super::TAG).and_then(|rest| rest.strip_prefix('-'));
    run.is_some_and(|run| run.parse::<u32>().is_ok() && !is_running(run))
}

/// The provider for `--on here`.
pub(crate) struct Here;

/// One emulated machine.
struct LocalMachine {
    name: String,
    address: IpAddr,
    number: usize,
    cores: u16,
    /// The CPUs on which this machine runs. All servers share one set of CPUs, and all clients share another. The two
    /// sets are separate, because a load generator that waited for a node's CPU would report that wait as latency.
    processors: Vec<usize>,
    /// The fraction of each core that the machine may use. The cgroup in the field `group` enforces this limit.
    share: f64,
    group: Option<PathBuf>,
}

impl Provider for Here {
    fn plan(&self, wanted: &Wanted) -> Result<String, String> {
        let limit = cpu_limit(wanted);
        let Wanted { nodes, clients, .. } = wanted;
        Ok(format!(
            "{nodes} nodes and {clients} clients in network namespaces of this machine, at no cost. {limit}"
        ))
    }

    fn machines(&mut self, wanted: &Wanted) -> Result<Vec<Box<dyn Machine>>, String> {
        println!("{}", cpu_limit(wanted));
        ip("link set lo up")?;
        output(Command::new("mount").args(["-t", "tmpfs", "scale", "/run"]))?;
        ip("link add bridge type bridge")?;
        ip("addr add 10.77.255.254/16 dev bridge")?;
        ip("link set bridge up")?;
        let allowed = allowed_cores();
        if usize::from(wanted.cores) > allowed.len() {
            return Err(format!(
                "this machine has {} cores, but a node needs {}",
                allowed.len(),
                wanted.cores
            ));
        }
        let share = share(wanted, allowed.len());
        let (of_clients, of_servers) = allowed.split_at(allowed.len() - for_servers(wanted, allowed.len()));
        // If the servers need every CPU, the clients share the last one.
        let of_clients = if of_clients.is_empty() { &allowed[allowed.len() - 1..] } else { of_clients };
        let made = wanted.roles().enumerate().map(|(number, (role, of_role))| {
            let (name, is_node) = (format!("{role}-{of_role}"), role == Role::Node);
            let group = match (groups().map(|groups| groups.join(&wanted.tag)), share) {
                (Some(group), Some(share)) if is_node && !wanted.without_quotas && group.is_dir() => {
                    Some(limited_cgroup(&group, &name, share)?)
                }
                _ => None,
            };
            let (cores, processors) = if role == Role::Client {
                (1, of_clients.to_vec())
            } else {
                (wanted.cores, of_servers.to_vec())
            };
            let share = if group.is_some() { share.unwrap_or(1.0) / f64::from(cores) } else { 1.0 };
            let part =
                LocalMachine { name, address: address(number), number, cores, processors, share, group };
            part.build()?;
            Ok(Box::new(part) as Box<dyn Machine>)
        });
        made.collect()
    }

    /// Does nothing, because the machines disappear with the run's namespaces.
    fn end(&mut self) -> Result<(), String> {
        Ok(())
    }
}

/// Returns the number of CPUs for the servers. If there are enough CPUs for every server core and every client, each
/// server core gets its own CPU. Otherwise the servers get about half of all CPUs.
fn for_servers(wanted: &Wanted, processors: usize) -> usize {
    let cores = wanted.servers() * usize::from(wanted.cores);
    if cores + wanted.clients <= processors {
        cores
    } else {
        (processors / 2).max(wanted.cores.into()).min(cores).min(processors)
    }
}

/// Returns the fraction of a CPU that each node may use, or `None` if the nodes need not share CPUs. If there is a front server (the
/// balancer or the faas service), the nodes together get half of the servers' CPU time, which leaves the other half for the front server.
fn share(wanted: &Wanted, processors: usize) -> Option<f64> {
    let processors = for_servers(wanted, processors);
    let parts = wanted.nodes * if wanted.has_front { 2 } else { 1 };
    let share_max = wanted.quota_percent.map_or(f64::INFINITY, |percent| f64::from(percent.get()) / 100.0);
    let share = (processors as f64 / parts as f64).min(share_max);
    (processors < wanted.servers() * usize::from(wanted.cores)).then_some(share)
}

/// Creates a cgroup that is limited to `share` of one CPU.
fn limited_cgroup(parent: &Path, name: &str, share: f64) -> Result<PathBuf, String> {
    let group = parent.join(name);
    let period = PERIOD_US.max(QUOTA_US_MIN / share);
    let (period, quota) = (format!("{period:.0}"), format!("{:.0}", period * share));
    let write = |file: PathBuf, text: &str| {
        fs::write(&file, text).map_err(|error| format!("cannot limit CPU time: {}: {error}", file.display()))
    };
    if parent.join("cgroup.controllers").exists() {
        write(parent.with_file_name("cgroup.subtree_control"), "+cpu")?;
        write(parent.join("cgroup.subtree_control"), "+cpu")?;
    }
    fs::create_dir(&group).map_err(|error| format!("{}: {error}", group.display()))?;
    if group.join("cpu.max").exists() {
        write(group.join("cpu.max"), &format!("{quota} {period}"))?;
    } else {
        write(group.join("cpu.cfs_period_us"), &period)?;
        write(group.join("cpu.cfs_quota_us"), &quota)?;
    }
    Ok(group)
}

/// Returns the address of the machine `number`, starting at 10.77.0.1.
fn address(number: usize) -> IpAddr {
    let (high, low) = (number / 250, number % 250 + 1);
    IpAddr::from([10, 77, high as u8, low as u8])
}

fn listed<'a>(processors: impl Iterator<Item = &'a usize>) -> String {
    processors.map(usize::to_string).collect::<Vec<_>>().join(",")
}

impl LocalMachine {
    fn command_in(&self, group: Option<&Path>, words: &[String]) -> Command {
        let members = group.map_or("/dev/null".into(), |group| group.join("cgroup.procs"));
        let mut command = with_parent_death_signal("KILL");
        command.args(["taskset", "-c", &listed(self.processors.iter())]);
        command.args(["sh", "-c", "echo $$ >\"$1\" && cd \"$2\" && shift 2 && exec nsenter \"$@\"", "sh"]);
        command.arg(members).arg(Path::new(FOLDERS).join(&self.name));
        command.arg(format!("--net=/run/netns/{}", self.name)).arg("--").args(words);
        command
    }

    /// Creates the machine's network namespace and directory.
    fn build(&self) -> Result<(), String> {
        let Self { name, number, address, .. } = self;
        ip(&format!("netns add {name}"))?;
        ip(&format!("link add to{number} type veth peer name eth0 netns {name}"))?;
        ip(&format!("link set to{number} master bridge up"))?;
        for what in ["link set lo up", &format!("addr add {address}/16 dev eth0"), "link set eth0 up"] {
            ip(&format!("-n {name} {what}"))?;
        }
        let folder = Path::new(FOLDERS).join(name);
        fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))
    }
}

impl Machine for LocalMachine {
    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> IpAddr {
        self.address
    }

    fn cores(&self) -> u16 {
        self.cores
    }

    fn share(&self) -> f64 {
        self.share
    }

    /// Assigns CPUs round-robin: each machine's list starts after the CPUs of the machine with the previous number.
    fn core_list(&self, wanted: u16) -> String {
        listed(self.processors.iter().cycle().skip(self.number * usize::from(self.cores)).take(wanted.into()))
    }

    fn processors(&self) -> Option<&[usize]> {
        Some(&self.processors)
    }

    fn command(&self, words: &[String]) -> Command {
        self.command_in(None, words)
    }

    fn measured_command(&self, words: &[String]) -> Command {
        self.command_in(self.group.as_deref(), words)
    }

    /// Creates a symlink, because the file is already on this host.
    fn copy(&self, from: &Path, to: &str) -> Result<(), String> {
        let describe = |error| format!("{}: {error}", from.display());
        let from = fs::canonicalize(from).map_err(describe)?;
        let to = Path::new(FOLDERS).join(&self.name).join(to);
        let _ = fs::remove_file(&to);
        std::os::unix::fs::symlink(&from, to).map_err(describe)
    }

    fn cut(&self, is_cut: bool) -> Result<(), String> {
        ip(&format!("link set to{} {}", self.number, if is_cut { "down" } else { "up" }))
    }
}

fn ip(words: &str) -> Result<(), String> {
    output(Command::new("ip").args(words.split(' '))).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cgroups_of_exited_runs_are_swept() {
        let is_orphaned = |group| is_orphaned(group, |run| run == "7");
        assert!(is_orphaned("ringwise-scale-8"));
        assert!(!is_orphaned("ringwise-scale-7"), "the cgroup of a run in progress should be kept");
        assert!(!is_orphaned("ringwise-scale-x") && !is_orphaned("other-8"));
    }

    #[test]
    fn nodes_share_half_of_the_cpus_equally_when_cpus_are_scarce() {
        let wanted = |nodes, cores, clients| Wanted { nodes, cores, clients, ..Wanted::default() };
        assert_eq!(share(&wanted(8, 1, 8), 2), Some(0.125));
        assert_eq!(share(&wanted(2, 2, 1), 4), Some(1.0));
        assert_eq!(share(&wanted(8, 1, 8), 16), None);
        assert_eq!(share(&wanted(1, 2, 1), 2), None);
        assert_eq!(share(&Wanted { has_front: true, ..wanted(4, 1, 1) }, 2), Some(0.125));
        let limited = |percent: u8| Wanted { quota_percent: percent.try_into().ok(), ..wanted(8, 1, 1) };
        assert_eq!([5, 50].map(|percent| share(&limited(percent), 2)), [Some(0.05), Some(0.125)]);
    }
}
