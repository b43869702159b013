//! Tests of the links (TCP connections) between cluster nodes, with each node in a real process. Messages must arrive in order and without
//! gaps while a link is up. A failed link must be reported and must reconnect. A wrong cluster key must be refused with a warning, and a
//! network partition must be detected.
//!
//! Each node is another run of this binary. The last test partitions network namespaces that are joined by a bridge, so
//! it needs root and `ip` (Debian: iproute2).

pub(crate) mod node;
mod processes;

use crate::trial;
use libtest_mimic::Trial;
use processes::{Cluster, Network, loopback};
use std::path::PathBuf;
use std::time::Duration;
use wire::link::{self, Hello};

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("cluster::a_killed_node_is_noticed_at_once_and_linked_again", killed),
        trial("cluster::link_to_a_stopped_node_closes_before_memory_fills", stopped),
        trial("cluster::a_node_that_reads_nothing_for_a_while_keeps_its_links", paused),
        trial("cluster::late_messages_from_an_old_link_are_dropped", outdated),
        trial("cluster::wrong_key_is_refused_with_one_warning", keys),
        trial("cluster::a_node_of_an_older_version_is_named", older),
        trial("cluster::unauthenticated_connections_do_not_disturb_the_cluster", strangers),
        // This test needs root, so it runs only with `cargo test -p ringwise-reactor --test processes -- --ignored`.
        trial("cluster::a_cut_network_is_noticed_and_links_come_up_again", silent).with_ignored_flag(true),
    ]
}

/// Waits until every node is linked to every other node and has received new messages from it.
fn await_messages(cluster: &Cluster) {
    cluster.await_links();
    for node in cluster.running() {
        for other in cluster.running().into_iter().filter(|other| *other != node) {
            let before = cluster.received(node, other);
            cluster.wait(node, &format!("more of node {other}"), |_| {
                cluster.received(node, other) > before + 20
            });
        }
    }
}

fn killed() {
    let mut cluster = Cluster::new(loopback(3), Some("the key of all three nodes"));
    cluster.start_all();
    await_messages(&cluster);
    for round in 0..5 {
        let victim = round % 3;
        cluster.kill(victim);
        for node in cluster.running() {
            cluster.wait_line(node, &format!("DOWN {victim}"));
        }
        cluster.start(victim);
        await_messages(&cluster);
    }
    cluster.stop_all();
}

fn stopped() {
    let mut cluster = Cluster::new(loopback(2), None);
    cluster.link_max = 300_000;
    cluster.start_all();
    await_messages(&cluster);
    cluster.signal(1, "STOP");
    let why = cluster.wait_line(0, "DOWN 1");
    assert!(why.ends_with("BufferLimit") || why.ends_with("TimedOut"), "{why}");
    cluster.signal(1, "CONT");
    await_messages(&cluster);
    cluster.stop_all();
}

/// Checks that a node keeps its links while it reads nothing. Links must not use `TCP_USER_TIMEOUT`, because that timeout also runs while
/// the peer's receive window is closed. A pause of a few seconds would then close all links of the node.
fn paused() {
    let mut cluster = Cluster::new(loopback(2), None);
    cluster.start_all();
    await_messages(&cluster);
    cluster.signal(1, "STOP");
    // Wait until the kernel's zero-window probes have backed off, so that no acknowledgement arrives for several seconds.
    std::thread::sleep(Duration::from_secs(12));
    cluster.signal(1, "CONT");
    await_messages(&cluster);
    for (node, other) in [(0, 1), (1, 0)] {
        assert_eq!(cluster.lines(node, &format!("DOWN {other}")), 0, "node {node} lost node {other}");
    }
    cluster.stop_all();
}

/// Opens two links that both claim to come from the same core. Once the newer link has delivered a message, the node must drop any further
/// message from the older link.
fn outdated() {
    use std::io::{Read, Write};
    let mut cluster = Cluster::new(loopback(2), None);
    cluster.start(0);
    let connect = |number: u64| {
        let mut stream = std::net::TcpStream::connect(cluster.address(0));
        while stream.is_err() {
            std::thread::sleep(Duration::from_millis(20));
            stream = std::net::TcpStream::connect(cluster.address(0));
        }
        let mut stream = stream.expect("the loop ends only on success");
        let hello = Hello { system: "sender", version: 1, node: 1, core: 0, challenge: None };
        let mut bytes = Vec::new();
        link::write_numbered_hello(&mut bytes, &hello, Some(number));
        stream.write_all(&bytes).expect("write failed");
        let mut answer = Vec::new();
        link::write_hello(&mut answer, &hello);
        stream.read_exact(&mut answer).expect("the node did not answer the hello");
        stream
    };
    // Encode messages as a node does, and attach a blob to every third message.
    let send = |stream: &mut std::net::TcpStream, numbers: [u64; 3]| {
        let archive = numbers.map(u64::to_le_bytes).concat();
        let blob = numbers[2].is_multiple_of(3).then(|| vec![numbers[2] as u8; 3000]);
        let header = link::header(0, archive.len(), blob.as_ref().map(Vec::len));
        let message = [&header[..], &archive, &blob.unwrap_or_default()].concat();
        stream.write_all(&message).expect("write failed");
    };
    let (mut old, mut new) = (connect(7), connect(8));
    send(&mut old, [1, 1, 1]);
    cluster.wait(0, "the first message of the old link", |_| cluster.received(0, 1) == 1);
    send(&mut new, [1, 2, 1]);
    cluster.wait(0, "the first message of the new link", |_| cluster.received(0, 1) == 2);
    send(&mut old, [1, 1, 2]);
    // The test cannot observe when the node drops a message. So keep sending on the new link for long enough that the node must have read
    // the old link's message.
    for number in 2..=40 {
        std::thread::sleep(Duration::from_millis(5));
        send(&mut new, [1, 2, number]);
    }
    cluster.wait(0, "all messages of the new link", |_| cluster.received(0, 1) == 41);
    cluster.stop_all();
}

fn keys() {
    let mut cluster = Cluster::new(loopback(4), Some("the key of all nodes but two"));
    cluster.keys[2] = Some("another key, by mistake".to_owned());
    cluster.keys[3] = None;
    cluster.start_all();
    for (node, other) in [(0, 1), (1, 0)] {
        cluster.wait_line(node, &format!("UP {other}"));
    }
    cluster.wait_line(
        0,
        "sender: the link to node 2 was refused: the other node has a different cluster key: give both the same `ClusterConfig::key`",
    );
    cluster.wait_line(
        0,
        "sender: the link to node 3 was refused: this node has a cluster key, but the other node has none",
    );
    cluster.wait_line(
        3,
        "sender: the link to node 0 was refused: the other node has a cluster key, but this node has none",
    );
    // Wait long enough for both cores to retry several times.
    std::thread::sleep(Duration::from_secs(4));
    let refusals = cluster.lines(0, "the link to node 2 was refused");
    assert!(
        (1..=2).contains(&refusals),
        "expected one warning per core, not one per attempt, got {refusals}"
    );
    for (node, other) in [(0, 2), (2, 0), (0, 3), (3, 0), (2, 3), (3, 2)] {
        assert_eq!(
            cluster.lines(node, &format!("UP {other} ")),
            0,
            "node {node} should not have linked to node {other}"
        );
        assert_eq!(
            cluster.received(node, other),
            0,
            "node {node} should not have received messages from node {other}"
        );
    }
    cluster.stop_all();
}

fn older() {
    use std::io::Write;
    let mut cluster = Cluster::new(loopback(2), None);
    cluster.start_all();
    cluster.await_links();
    let mut hello = Vec::new();
    link::write_hello(&mut hello, &Hello { system: "sender", version: 0, node: 1, core: 0, challenge: None });
    let mut stream = std::net::TcpStream::connect(cluster.address(0)).expect("connect failed");
    stream.write_all(&hello).expect("write failed");
    cluster.wait_line(
        0,
        "sender: a link was refused: node 1 uses protocol version 0, but this node uses version 1: upgrade that node, too",
    );
    cluster.stop_all();
}

fn strangers() {
    use std::io::{Read, Write};
    let mut cluster = Cluster::new(loopback(2), Some("the key of the two nodes"));
    cluster.start_all();
    cluster.await_links();
    let at = cluster.address(0);
    let hello = b"RWLK\0\x01\0\x01\0\0\x06sender\x01aaaaaaaabbbbbbbbccccccccdddddddd".to_vec();
    let proof = [hello.clone(), vec![7; 32]].concat();
    let message = [proof.clone(), vec![0xff; 64]].concat();
    for bytes in
        [b"GET / HTTP/1.1\r\n\r\n".to_vec(), b"RWLK\0\x09\0\0\0\0\x06sender\0".to_vec(), message, proof]
    {
        let mut stream = std::net::TcpStream::connect(at).expect("connect failed");
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("cannot set the read timeout");
        stream.write_all(&bytes).expect("write failed");
        let mut answer = Vec::new();
        // A reset is as acceptable as an orderly close.
        let _ = stream.read_to_end(&mut answer);
        assert!(
            answer.len() <= hello.len() + 32,
            "an unauthenticated client received {} bytes",
            answer.len()
        );
    }
    // A client that sends nothing or an incomplete handshake is disconnected after a few seconds.
    for bytes in [&b""[..], &hello[..20], &hello] {
        let mut stream = std::net::TcpStream::connect(at).expect("connect failed");
        stream.set_read_timeout(Some(Duration::from_secs(20))).expect("cannot set the read timeout");
        stream.write_all(bytes).expect("write failed");
        let ended = stream.read_to_end(&mut Vec::new());
        let in_time =
            ended.as_ref().err().is_none_or(|error| error.kind() == std::io::ErrorKind::ConnectionReset);
        assert!(in_time, "the client should have been disconnected: {ended:?}");
    }
    // Many silent connections must not disturb the real links.
    let silent: Vec<_> = (0..600).filter_map(|_| std::net::TcpStream::connect(at).ok()).collect();
    await_messages(&cluster);
    drop(silent);
    cluster.stop_all();
}

fn silent() {
    let network = Network::new(3);
    let mut cluster = Cluster::new(network.addresses(), Some("the key of all three nodes"));
    cluster.namespaces = network.names();
    cluster.start_all();
    await_messages(&cluster);

    network.cut(2);
    for (node, other) in [(0, 2), (1, 2), (2, 0), (2, 1)] {
        let why = cluster.wait_line(node, &format!("DOWN {other}"));
        assert!(why.ends_with("TimedOut"), "{why}");
    }
    network.heal(2);
    await_messages(&cluster);

    // A one-way partition: packets from node 0 to node 1 are lost, including acknowledgements of node 1's data.
    network.cut_one_way(0, 1);
    for (node, other) in [(0, 1), (1, 0)] {
        cluster.wait_line(node, &format!("DOWN {other}"));
    }
    network.heal_one_way(0, 1);
    await_messages(&cluster);
    cluster.stop_all();
}

/// A temporary directory that is removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> Self {
        let path = std::env::temp_dir().join(format!("ringwise-links-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("cannot create the directory");
        Self(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
