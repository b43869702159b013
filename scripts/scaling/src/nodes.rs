//! Starts and stops the local nodes of `scripts/scale dht`, and assigns their ports and cores.

use super::Options;
use crate::process::allowed_cores;
use serde_json::{Map, Value, json};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The timeout for a node to become ready. Start-up takes a few hundredths of a second on an idle machine.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a node to exit after its standard input is closed. A graceful shutdown may take 10 s.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);
/// The first port that the search for free ports tries. The search stays below the kernel's ephemeral range.
const PORTS_FROM: u16 = 21_000;
/// The port at which the search for free ports ends (exclusive).
const PORTS_TO: u16 = 32_000;

/// Running nodes. Each exits when its standard input closes, which also happens when this process exits.
pub(super) struct Nodes {
    /// The file with the node list, for the clients.
    pub(super) file: PathBuf,
    children: Vec<Child>,
}

impl Nodes {
    /// Writes the node list, starts every node, and waits until all are ready.
    pub(super) fn start(program: &Path, folder: &Path, options: &Options) -> Result<Self, String> {
        let ports = ports(usize::from(options.nodes), options.base_port)?;
        let file = folder.join("config.json");
        fs::write(&file, list(&ports, options.cores_each))
            .map_err(|error| format!("{}: {error}", file.display()))?;
        let allowed = allowed_cores();
        println!("list of nodes: {}", file.display());
        let mut nodes = Self { file, children: Vec::new() };
        for (id, port) in ports.iter().enumerate() {
            let cores = cores_of(id, usize::from(options.cores_each), &allowed)?;
            let log = folder.join(format!("node-{id}.log"));
            let mut command = Command::new(program);
            command.args(["serve", "--port", "0", "--prompt", "--placement", &options.placement.to_string()]);
            command.args(["--id", &id.to_string(), "--cores", &cores]).arg("--nodes").arg(&nodes.file);
            let into = File::create(&log).map_err(|error| format!("{}: {error}", log.display()))?;
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(into);
            let child = command.spawn().map_err(|error| format!("{}: {error}", program.display()))?;
            nodes.children.push(child);
            println!("node {id}: 127.0.0.1:{port}, pinned to core {cores}");
        }
        if ports.len() * usize::from(options.cores_each) + 1 > allowed.len() {
            println!(
                "only {} cores are available: nodes and clients share them, so the figures include the cost of both",
                allowed.len()
            );
        }
        nodes.await_ready(folder)?;
        Ok(nodes)
    }

    /// Shuts down every node gracefully.
    pub(super) fn stop(mut self) -> Result<(), String> {
        for (id, mut child) in self.children.drain(..).enumerate() {
            drop(child.stdin.take());
            let until = Instant::now() + EXIT_TIMEOUT;
            loop {
                match child.try_wait().map_err(|error| error.to_string())? {
                    Some(status) if status.success() => break,
                    Some(status) => return Err(format!("node {id} ended with {status}")),
                    None if Instant::now() > until => {
                        let _ = child.kill();
                        let _ = child.wait();
                        return Err(format!("node {id} did not end within {} s", EXIT_TIMEOUT.as_secs()));
                    }
                    None => std::thread::sleep(Duration::from_millis(10)),
                }
            }
        }
        Ok(())
    }

    fn await_ready(&mut self, folder: &Path) -> Result<(), String> {
        let until = Instant::now() + READY_TIMEOUT;
        for (id, child) in self.children.iter_mut().enumerate() {
            let line = first_line(child.stdout.take(), until.saturating_duration_since(Instant::now()));
            if !line.starts_with("READY ") {
                let log = fs::read_to_string(folder.join(format!("node-{id}.log"))).unwrap_or_default();
                return Err(format!(
                    "node {id} is not ready: {}",
                    log.lines().last().unwrap_or("its log is empty")
                ));
            }
        }
        Ok(())
    }
}

impl Drop for Nodes {
    /// Kills any node that is still running after an error.
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns a node's first line of output, or an empty string on timeout. Later output is read and discarded.
fn first_line(stdout: Option<ChildStdout>, within: Duration) -> String {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut lines = stdout.map(|stdout| BufReader::new(stdout).lines());
        let mut next = || lines.as_mut().and_then(Iterator::next).and_then(Result::ok);
        let _ = sender.send(next().unwrap_or_default());
        while next().is_some() {}
    });
    receiver.recv_timeout(within).unwrap_or_default()
}

fn list(ports: &[u16], cores: u16) -> String {
    let node = |port: &u16| json!({"ip": "127.0.0.1", "port": port, "cores": cores});
    let nodes: Map<String, Value> =
        ports.iter().enumerate().map(|(id, port)| (id.to_string(), node(port))).collect();
    format!("{:#}\n", Value::Object(nodes))
}

/// Returns `count` consecutive ports starting at `base`, or free ports if `base` is 0.
fn ports(count: usize, base: u16) -> Result<Vec<u16>, String> {
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let found: Vec<u16> = match base {
        0 => (PORTS_FROM..PORTS_TO).filter(is_free).take(count).collect(),
        base => (base..=u16::MAX).take(count).collect(),
    };
    if found.len() == count {
        Ok(found)
    } else {
        Err(format!("cannot find {count} ports starting at {base}"))
    }
}

/// Returns the `--cores` value for node `id`. Cores are assigned in rotation.
fn cores_of(id: usize, each: usize, allowed: &[usize]) -> Result<String, String> {
    if each > allowed.len() {
        return Err(format!(
            "--cores-each {each} is more than the {} cores that are allowed here",
            allowed.len()
        ));
    }
    let cores = (0..each).map(|core| allowed[(id * each + core) % allowed.len()].to_string());
    Ok(cores.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_are_assigned_round_robin() {
        let all = |each| (0..4).map(|id| cores_of(id, each, &[0, 1, 5])).collect::<Result<Vec<_>, _>>();
        assert_eq!(all(1), Ok(vec!["0".into(), "1".into(), "5".into(), "0".into()]));
        assert_eq!(all(2), Ok(vec!["0,1".into(), "5,0".into(), "1,5".into(), "0,1".into()]));
        assert!(all(4).is_err());
    }

    #[test]
    fn node_list_has_the_format_that_nodes_expect() {
        let text = list(&[21_000, 21_001], 2);
        let read: Value = serde_json::from_str(&text).expect("the node list should be valid JSON");
        assert_eq!(read["1"], json!({"ip": "127.0.0.1", "port": 21_001, "cores": 2}));
    }
}
