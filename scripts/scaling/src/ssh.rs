//! Machines reached by `ssh`: those listed in a file (`--on hosts.toml`) and rented EC2 instances.
//!
//! A *machine* runs one server or client of the benchmark, and several machines may share a host. Each machine has a directory for the run.
//! A shell on the remote host waits for its standard input to close. The input closes at the end of the run, even if this process crashes
//! or is killed. The shell then stops every process still running in that directory and removes the directory.
//!
//! All commands run as multiplexed sessions on the ssh connection of that shell. A separate login for each command would be
//! slow, and sshd drops some logins when more than ten are in progress (`MaxStartups`).

use super::machine::{CleanupGuard, Machine, Provider, Wanted};
use crate::process::{output, shell_words};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

/// The maximum number of machines on one host. With more, their ports would collide.
const SHARING_MAX: u16 = 16;
/// The maximum number of machines that share an ssh connection. By default, sshd allows ten sessions per connection
/// (`MaxSessions`). Three machines need up to six sessions, because each runs at most two programs. The remote cleanup shell
/// takes a seventh session. The remaining three sessions are for short commands. At most three threads run such commands at a
/// time.
const MACHINES_PER_CONNECTION: u16 = 3;

/// The connection details of a host.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Host {
    pub(crate) name: String,
    /// The address that the other machines use.
    pub(crate) address: IpAddr,
    /// The ssh destination: an address or a name from ~/.ssh/config. Defaults to `address`.
    #[serde(default)]
    pub(crate) ssh: String,
    pub(crate) user: Option<String>,
    pub(crate) port: Option<u16>,
    /// The private key's file.
    pub(crate) key: Option<PathBuf>,
    /// A file in which new host keys are accepted and stored. Without this file, the host must be in
    /// ~/.ssh/known_hosts.
    pub(crate) known_hosts: Option<PathBuf>,
    pub(crate) cores: u16,
}

/// A remote machine.
pub(crate) struct SshMachine {
    name: String,
    place: u16,
    connection: Arc<Connection>,
}

/// A login to a host. Dropping it stops the processes of its machines and removes their directories.
struct Connection {
    host: Host,
    /// The remote directory, which has a subdirectory for each machine.
    folder: String,
    /// The ssh option that names the local socket through which commands use this connection.
    control_path: String,
    holder: Child,
    _socket_cleanup: CleanupGuard,
}

/// The remote script that creates the directory, waits for EOF and cleans up. It treats every process whose working
/// directory is inside that directory as part of the run.
const HOLDER: &str = r#"trap '' HUP INT TERM
mkdir -m 700 "$1" && cd "$1" && mkdir $(seq "$2") && cd / && echo READY || exit 1
cat >/dev/null
for signal in TERM TERM TERM TERM KILL; do
  left=
  for process in /proc/[0-9]*; do
    case $(readlink "$process/cwd") in "$1"/*) left=yes; kill -s "$signal" "${process#/proc/}";; esac
  done 2>/dev/null
  [ -z "$left" ] && break
  sleep 1
done
rm -rf "$1""#;

impl SshMachine {
    /// Connects to a host that runs only this machine.
    pub(crate) fn new(host: &Host, tag: &str) -> Result<Self, String> {
        let connection = Connection::open(host, tag, &host.name)?;
        Ok(Self { name: host.name.clone(), place: 0, connection })
    }
}

impl Connection {
    /// Logs in, and creates a directory that is named after `tag`, which identifies the run, and after the connection's first machine.
    fn open(host: &Host, tag: &str, machine: &str) -> Result<Arc<Self>, String> {
        // `TMPDIR` is not used, because the path of a socket must be short.
        let private = output(Command::new("mktemp").args(["-d", "/tmp/ringwise-ssh-XXXXXXXX"]))?;
        let cleanup = CleanupGuard::run(&["rm", "-rf", private.trim()].map(str::to_owned))?;
        let control_path = format!("ControlPath={}/socket", private.trim());
        let folder = format!("/tmp/{tag}-{machine}");
        let words = shell_words(
            &["sh", "-c", HOLDER, "sh", &folder, &MACHINES_PER_CONNECTION.to_string()].map(str::to_owned),
        );
        let mut command = ssh(host, &["ControlMaster=yes", "ControlPersist=no", &control_path]);
        let holder = command.arg(words).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut holder = holder.map_err(|error| format!("ssh: {error}"))?;
        let mut line = String::new();
        let stdout = holder.stdout.take().expect("ssh's stdout should be piped");
        let _ = BufReader::new(stdout).read_line(&mut line);
        let new = Self { host: host.clone(), folder, control_path, holder, _socket_cleanup: cleanup };
        match line.trim_end() {
            "READY" => Ok(Arc::new(new)),
            _ => Err(format!("cannot use {} over ssh; see the error above", new.host.name)),
        }
    }
}

/// Returns whether the host accepts an ssh login, without printing errors.
pub(crate) fn answers(host: &Host) -> bool {
    let mut command = ssh(host, &["ControlPath=none"]);
    command.arg("true").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

impl Machine for SshMachine {
    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> IpAddr {
        self.connection.host.address
    }

    fn cores(&self) -> u16 {
        self.connection.host.cores
    }

    fn place(&self) -> u16 {
        self.place
    }

    fn command(&self, words: &[String]) -> Command {
        let Connection { host, folder, control_path, .. } = &*self.connection;
        let folder = format!("{folder}/{}", self.place % MACHINES_PER_CONNECTION + 1);
        let mut command = ssh(host, &["ControlMaster=no", control_path]);
        command.arg(format!("cd {} && exec {}", shell_words(&[folder]), shell_words(words)));
        command
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}

/// Returns an ssh command for `host`. It never prompts, and detects a dead connection within 15 s.
fn ssh(host: &Host, options: &[&str]) -> Command {
    let mut command = Command::new("ssh");
    command.args(["-T", "-o", "BatchMode=yes", "-o", "ConnectTimeout=10", "-o", "LogLevel=ERROR"]);
    command.args(["-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=3"]);
    command.args(options.iter().flat_map(|option| ["-o", option]));
    if let Some(port) = host.port {
        command.args(["-p", &port.to_string()]);
    }
    if let Some(user) = &host.user {
        command.args(["-l", user]);
    }
    if let Some(key) = &host.key {
        command.args(["-o", "IdentitiesOnly=yes", "-i"]).arg(key);
    }
    if let Some(file) = &host.known_hosts {
        command.args(["-o", "StrictHostKeyChecking=accept-new", "-o"]);
        command.arg(format!("UserKnownHostsFile={}", file.display()));
    }
    let to = if host.ssh.is_empty() { host.address.to_string() } else { host.ssh.clone() };
    command.args(["--", &to]);
    command
}

/// The provider for a hosts file.
pub(crate) struct Hosts {
    hosts: Vec<Host>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HostsFile {
    host: Vec<Host>,
}

impl Hosts {
    /// Reads a hosts file.
    pub(crate) fn read(file: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
        let read: HostsFile =
            toml::from_str(&text).map_err(|error| format!("{}: {error}", file.display()))?;
        let mut names = BTreeSet::new();
        if let Some(host) = read.host.iter().find(|host| !names.insert(&host.name)) {
            return Err(format!("{}: two hosts have the name {}", file.display(), host.name));
        }
        Ok(Self { hosts: read.host })
    }

    /// Returns each machine's host, and the machine's index among the machines on that host. If there are fewer hosts than
    /// machines, the hosts are split into two groups: the servers share the first group, and the clients share the second.
    fn assign(&self, wanted: &Wanted) -> Result<Vec<(&Host, u16)>, String> {
        let count = wanted.roles().count();
        let hosts = &self.hosts[..self.hosts.len().min(count)];
        if hosts.len() < 2 {
            return Err(format!(
                "nodes and clients need at least 2 hosts, but the file has {}",
                self.hosts.len()
            ));
        }
        let (of_servers, of_clients) = hosts.split_at((hosts.len() * wanted.servers() / count).max(1));
        if let Some(Host { name, cores, .. }) = of_servers.iter().find(|host| host.cores < wanted.cores) {
            return Err(format!("{name} has {cores} cores, but a node needs {}", wanted.cores));
        }
        let groups = [(of_servers, wanted.servers()), (of_clients, wanted.clients)].into_iter();
        let assigned: Vec<_> = groups
            .flat_map(|(hosts, count)| {
                (0..count).map(move |number| (&hosts[number % hosts.len()], (number / hosts.len()) as u16))
            })
            .collect();
        match assigned.iter().find(|(_, place)| *place >= SHARING_MAX) {
            Some((host, _)) => Err(format!(
                "more than {SHARING_MAX} nodes or clients would share {}: name more hosts",
                host.name
            )),
            None => Ok(assigned),
        }
    }
}

impl Provider for Hosts {
    fn plan(&self, wanted: &Wanted) -> Result<String, String> {
        let lines = wanted.roles().zip(self.assign(wanted)?).map(|((role, _), (host, place))| {
            let shared = if place > 0 { "; shared, because there are too few hosts" } else { "" };
            format!("{role}: {} at {}, {} cores, by ssh{shared}", host.name, host.address, host.cores)
        });
        Ok(lines.collect::<Vec<_>>().join("\n"))
    }

    fn machines(&mut self, wanted: &Wanted) -> Result<Vec<Box<dyn Machine>>, String> {
        println!("{}", self.plan(wanted)?);
        let mut connections = BTreeMap::new();
        let reach = |(host, place): (&Host, u16)| {
            let name = if place == 0 { host.name.clone() } else { format!("{}+{place}", host.name) };
            if place.is_multiple_of(MACHINES_PER_CONNECTION) {
                connections.insert(host.name.clone(), Connection::open(host, &wanted.tag, &name)?);
            }
            Ok(Box::new(SshMachine { name, place, connection: connections[&host.name].clone() })
                as Box<dyn Machine>)
        };
        self.assign(wanted)?.into_iter().map(reach).collect()
    }

    /// Does nothing, because each machine cleans up when it is dropped.
    fn end(&mut self) -> Result<(), String> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_shared_but_never_between_a_node_and_a_client() {
        let assigned = |names: &str, nodes, clients| {
            let host = |name| format!("[[host]]\nname = '{name}'\naddress = '10.0.0.1'\ncores = 2\n");
            let file: HostsFile =
                toml::from_str(&names.chars().map(host).collect::<String>()).expect("valid TOML");
            let wanted = Wanted { nodes, cores: 1, clients, ..Wanted::default() };
            let named = |(host, place): &(&Host, u16)| format!("{}{place}", host.name);
            Hosts { hosts: file.host }
                .assign(&wanted)
                .map(|all| all.iter().map(named).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(assigned("abcd", 2, 1).as_deref(), Ok("a0 b0 c0"));
        assert_eq!(assigned("abcd", 4, 2).as_deref(), Ok("a0 b0 a1 b1 c0 d0"));
        assert_eq!(assigned("ab", 1, 3).as_deref(), Ok("a0 b0 b1 b2"));
        assert!(assigned("a", 1, 1).is_err_and(|why| why.contains("at least 2 hosts")));
        assert!(assigned("ab", 17, 1).is_err_and(|why| why.contains("name more hosts")));
    }
}
