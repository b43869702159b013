//! Helpers that run node processes, collect their output, and partition their network.

use super::Scratch;
use super::node::CORES;
use std::io::{BufRead, BufReader, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The timeout for every wait. On an idle machine, every wait takes less than a tenth of this time.
const DEADLINE: Duration = Duration::from_secs(60);

type Lines = Arc<Mutex<Vec<String>>>;

struct Node {
    process: Child,
    lines: Lines,
    /// The number of lines printed before the last `await_links` returned.
    seen: Mutex<usize>,
}

/// A set of node processes, indexed by node number.
pub(crate) struct Cluster {
    at: Vec<SocketAddr>,
    pub(crate) keys: Vec<Option<String>>,
    pub(crate) link_max: usize,
    /// The network namespace of each node, if namespaces are used.
    pub(crate) namespaces: Vec<String>,
    nodes: Vec<Option<Node>>,
    /// The `GAP` lines that nodes printed before they were killed. Each reports a lost, repeated, reordered or damaged message.
    gaps: Vec<String>,
    scratch: Scratch,
}

/// Returns `count` free loopback addresses.
pub(crate) fn loopback(count: usize) -> Vec<SocketAddr> {
    // Use an IP address that is unique to this process, so that no other test takes a port before the node binds it.
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = IpAddr::V4(Ipv4Addr::new(127, 77, high, low));
    let held: Vec<_> = (0..count).map(|_| TcpListener::bind((ip, 0)).expect("bind failed")).collect();
    held.iter().map(|listener| listener.local_addr().expect("the listener has no local address")).collect()
}

impl Cluster {
    pub(crate) fn new(at: Vec<SocketAddr>, key: Option<&str>) -> Self {
        let keys = vec![key.map(str::to_owned); at.len()];
        let nodes = at.iter().map(|_| None).collect();
        let scratch = Scratch::new();
        Self { at, keys, link_max: 64 << 20, namespaces: Vec::new(), nodes, gaps: Vec::new(), scratch }
    }

    pub(crate) fn address(&self, node: usize) -> SocketAddr {
        self.at[node]
    }

    pub(crate) fn start_all(&mut self) {
        for node in 0..self.at.len() {
            self.start(node);
        }
    }

    pub(crate) fn start(&mut self, node: usize) {
        let key = self.keys[node].as_ref().map_or_else(
            || "-".to_owned(),
            |key| {
                let file = self.scratch.0.join(format!("key-{node}"));
                std::fs::write(&file, key).expect("cannot write the key file");
                file.display().to_string()
            },
        );
        let own = std::env::current_exe().expect("cannot find the test executable");
        let mut command = match self.namespaces.get(node) {
            None => Command::new(own),
            Some(name) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", name]).arg(own);
                command
            }
        };
        command.args(["--node", &node.to_string(), &self.link_max.to_string(), &key]);
        command.args(self.at.iter().map(ToString::to_string));
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("cannot start the node");
        let lines = Lines::default();
        let outputs: [Box<dyn Read + Send>; 2] = [
            Box::new(process.stdout.take().expect("the node's output should be piped")),
            Box::new(process.stderr.take().expect("the node's output should be piped")),
        ];
        for output in outputs {
            let lines = lines.clone();
            std::thread::spawn(move || {
                for line in BufReader::new(output).lines().map_while(Result::ok) {
                    lines.lock().expect("the lock is not poisoned").push(line);
                }
            });
        }
        self.nodes[node] = Some(Node { process, lines, seen: Mutex::new(0) });
    }

    fn node(&self, node: usize) -> &Node {
        self.nodes[node].as_ref().expect("the node is not running")
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_some()).collect()
    }

    /// Waits until `holds` is true for the node's output.
    pub(crate) fn wait(&self, node: usize, what: &str, mut holds: impl FnMut(&[String]) -> bool) {
        let until = Instant::now() + DEADLINE;
        loop {
            let lines = self.node(node).lines.lock().expect("the lock is not poisoned").clone();
            if holds(&lines) {
                return;
            }
            let tail = &lines[lines.len().saturating_sub(20)..];
            assert!(
                Instant::now() < until,
                "node {node}: timed out waiting for {what}; last lines:\n{}",
                tail.join("\n")
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits for a line that starts with `begins` and was printed after the last `await_links`, and returns it.
    pub(crate) fn wait_line(&self, node: usize, begins: &str) -> String {
        let mut found = String::new();
        self.wait(node, begins, |lines| {
            // Ignore older lines, because they may describe a link that has since come up again.
            let mark = *self.node(node).seen.lock().expect("the lock is not poisoned");
            let fresh = lines[mark..].iter().rfind(|line| line.starts_with(begins));
            found = fresh.cloned().unwrap_or_default();
            fresh.is_some()
        });
        found
    }

    /// Waits until every core of every running node is linked to every other node. Later calls of `wait_line` ignore all output that was
    /// printed up to this point.
    pub(crate) fn await_links(&self) {
        for node in self.running() {
            for other in self.running().into_iter().filter(|other| *other != node) {
                for core in 0..CORES {
                    let up = format!("UP {other} {core}");
                    let down = format!("DOWN {other} {core} ");
                    self.wait(node, &up, |lines| {
                        let last = lines.iter().rev().find(|line| **line == up || line.starts_with(&down));
                        last == Some(&up)
                    });
                }
            }
        }
        for node in self.running() {
            let node = self.node(node);
            *node.seen.lock().expect("the lock is not poisoned") =
                node.lines.lock().expect("the lock is not poisoned").len();
        }
    }

    pub(crate) fn lines(&self, node: usize, holds: &str) -> usize {
        let lines = self.node(node).lines.lock().expect("the lock is not poisoned");
        lines.iter().filter(|line| line.contains(holds)).count()
    }

    /// Returns the number of messages that all cores of `node` have received from `other`.
    pub(crate) fn received(&self, node: usize, other: usize) -> u64 {
        let lines = self.node(node).lines.lock().expect("the lock is not poisoned");
        let of_core = |core: u16| {
            let begins = format!("RECEIVED {other} {core} ");
            let line = lines.iter().rev().find_map(|line| line.strip_prefix(&begins));
            line.map_or(0, |count| count.parse().expect("invalid message count"))
        };
        (0..CORES).map(of_core).sum()
    }

    pub(crate) fn signal(&self, node: usize, signal: &str) {
        let pid = self.node(node).process.id().to_string();
        let status = Command::new("kill").args([&format!("-{signal}"), &pid]).status();
        assert!(status.is_ok_and(|status| status.success()), "cannot signal node {node}");
    }

    pub(crate) fn kill(&mut self, node: usize) {
        let mut gone = self.nodes[node].take().expect("the node is not running");
        gone.process.kill().expect("cannot kill the node");
        gone.process.wait().expect("cannot wait for the node");
        let lines = gone.lines.lock().expect("the lock is not poisoned");
        self.gaps.extend(lines.iter().filter(|line| line.starts_with("GAP")).cloned());
    }

    fn assert_no_gaps(&self) {
        assert_eq!(self.gaps, Vec::<String>::new());
        for node in self.running() {
            let lines = self.node(node).lines.lock().expect("the lock is not poisoned");
            let gap = lines.iter().find(|line| line.starts_with("GAP") || line.contains("panicked"));
            assert_eq!(gap, None, "node {node}");
        }
    }

    pub(crate) fn stop_all(&mut self) {
        self.assert_no_gaps();
        for node in self.running() {
            self.signal(node, "TERM");
            let status = self.nodes[node]
                .as_mut()
                .expect("the node is not running")
                .process
                .wait()
                .expect("cannot wait for the node");
            assert!(status.success(), "node {node} ended with {status}");
            self.nodes[node] = None;
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.iter_mut().flatten() {
            let _ = node.process.kill();
            let _ = node.process.wait();
        }
    }
}

/// One network namespace for each node. They are joined by a bridge, which has a namespace of its own.
pub(crate) struct Network {
    name: String,
    count: usize,
}

impl Network {
    pub(crate) fn new(count: usize) -> Self {
        let network = Self { name: format!("rwl{}", std::process::id()), count };
        network.ip(&format!("netns add {}", network.name));
        network.inside(&network.name, "link add bridge type bridge");
        network.inside(&network.name, "link set bridge up");
        for node in 0..count {
            let name = network.namespace(node);
            network.ip(&format!("netns add {name}"));
            network
                .inside(&network.name, &format!("link add port{node} type veth peer name eth netns {name}"));
            network.inside(&network.name, &format!("link set port{node} master bridge up"));
            network.inside(&name, "link set lo up");
            network.inside(&name, &format!("addr add 10.77.0.{}/24 dev eth", node + 1));
            network.inside(&name, "link set eth up");
        }
        network
    }

    fn namespace(&self, node: usize) -> String {
        format!("{}-{node}", self.name)
    }

    pub(crate) fn names(&self) -> Vec<String> {
        (0..self.count).map(|node| self.namespace(node)).collect()
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        (0..self.count).map(|node| SocketAddr::from(([10, 77, 0, node as u8 + 1], 7000))).collect()
    }

    /// Silently drops all packets to and from `node`.
    pub(crate) fn cut(&self, node: usize) {
        self.inside(&self.name, &format!("link set port{node} nomaster"));
    }

    pub(crate) fn heal(&self, node: usize) {
        self.inside(&self.name, &format!("link set port{node} master bridge"));
    }

    /// Drops all packets from `from` to `to`.
    pub(crate) fn cut_one_way(&self, from: usize, to: usize) {
        self.inside(&self.namespace(from), &format!("route add blackhole 10.77.0.{}/32", to + 1));
    }

    pub(crate) fn heal_one_way(&self, from: usize, to: usize) {
        self.inside(&self.namespace(from), &format!("route del blackhole 10.77.0.{}/32", to + 1));
    }

    fn inside(&self, namespace: &str, words: &str) {
        self.ip(&format!("-n {namespace} {words}"));
    }

    fn ip(&self, words: &str) {
        let output = Command::new("ip").args(words.split(' ')).output();
        let output = output.expect("this test needs ip (Debian: iproute2)");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "ip {words}: {errors}; this test needs root");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for name in self.names().iter().chain([&self.name]) {
            let _ = Command::new("ip").args(["netns", "del", name]).output();
        }
    }
}
