//! Links between simulated nodes.

use core::ops::RangeInclusive;
use core::time::Duration;
use machine::{Address, ConnId, Context, CoreId, DisconnectReason, Input, NodeId, Opened, Service, TimerId};
use peers::{Event, Peers, TICK};
use sim::{Faults, Simulation};
use std::net::SocketAddr;
use wire::cluster_auth::Key;
use wire::link_tls::LinkTls;

const DIALLER: NodeId = NodeId(0);
const ACCEPTOR: NodeId = NodeId(1);
const PORT: u16 = 7000;
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Config {
    key: &'static str,
    versions: RangeInclusive<u16>,
    /// The host to which the dialler keeps a link.
    host: &'static str,
    tls: LinkTls,
}

const USUAL: Config =
    Config { key: "the key of the cluster", versions: 1..=1, host: "node1", tls: LinkTls::Off };

/// A service that sends its node number on each new link, and records all events.
struct Node {
    peers: Peers,
    events: Vec<String>,
}

impl Service for Node {
    type Config = Config;
    type Message = ();

    fn start(config: &Config, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(SocketAddr::from(([0, 0, 0, 0], PORT)));
        cx.set_timer(TimerId(0), TICK);
        let mut secret = [0; 32];
        cx.seed().stream("secret").fill(&mut secret);
        let key = Key::new(config.key.as_bytes()).expect("the key is long enough");
        let mut node =
            Self { peers: Peers::new("test", config.versions.clone(), key, &secret), events: Vec::new() };
        node.peers.set_tls(config.tls);
        node.on_reload(config, cx);
        node
    }

    fn on_reload(&mut self, config: &Config, cx: &mut impl Context<Message = ()>) {
        if cx.shard().node == DIALLER {
            self.peers.set_addresses(&[Address::Name(config.host.into(), PORT)], cx);
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = ()>) {
        if let Opened::Accepted { from, .. } = opened {
            self.peers.accept(conn, from, cx);
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while let Some(event) = self.peers.read(conn, input, cx) {
            self.events.push(match event {
                Event::Up { version } => {
                    self.peers.send(conn, &[b"from ", cx.shard().node.0.to_string().as_bytes()], cx);
                    format!(
                        "version {version}{}",
                        if self.peers.is_encrypted(conn) { " with TLS" } else { "" }
                    )
                }
                Event::Message(message) => String::from_utf8_lossy(message).into_owned(),
                Event::Refused { why, .. } => why,
                other => panic!("{other:?}"),
            });
        }
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        self.peers.close(conn, cx);
    }

    fn on_close(&mut self, conn: ConnId, _: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        self.peers.close(conn, cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = ()>) {
        self.events.extend(self.peers.tick(cx).iter().map(|_| "silent".to_owned()));
        cx.set_timer(timer, TICK);
    }
}

/// Runs `test` after the nodes have had time to connect. A third node has the acceptor's configuration.
fn check(dialler: &Config, acceptor: &Config, test: impl Fn(&mut Simulation<Node>)) {
    let runs = sim::seeds(10).nodes(3).stopped().faults(Faults { stall: 0, ..Faults::rough() });
    runs.run::<Node>(acceptor.clone(), |sim| {
        sim.set_config(DIALLER, dialler.clone());
        [DIALLER, ACCEPTOR, NodeId(2)].into_iter().for_each(|node| sim.restart(node));
        sim.run_for(SECOND);
        test(sim);
    });
}

fn events(sim: &Simulation<Node>, node: NodeId) -> &[String] {
    &sim.shard(node, CoreId(0)).events
}

#[test]
fn a_link_carries_messages_in_both_directions_and_stays_up_while_idle() {
    check(&USUAL, &USUAL, |sim| {
        sim.run_for(10 * SECOND);
        assert_eq!(events(sim, DIALLER), ["version 1", "from 1"]);
        assert_eq!(events(sim, ACCEPTOR), ["version 1", "from 0"]);
    });
}

#[test]
fn nodes_with_different_keys_get_no_link() {
    check(&USUAL, &Config { key: "the key of another cluster", ..USUAL }, |sim| {
        assert!(!events(sim, DIALLER).is_empty());
        assert!(events(sim, DIALLER).iter().all(|event| event.contains("key")), "{:?}", events(sim, DIALLER));
        assert_eq!(events(sim, ACCEPTOR), [""; 0]);
    });
}

#[test]
fn nodes_agree_on_the_newest_common_version() {
    let [old, new] = [1..=2, 2..=3].map(|versions| Config { versions, ..USUAL });
    for (dialler, acceptor) in [(&old, &new), (&new, &old)] {
        check(dialler, acceptor, |sim| {
            assert_eq!([&events(sim, DIALLER)[0], &events(sim, ACCEPTOR)[0]], ["version 2"; 2])
        });
    }
}

#[test]
fn the_newer_node_refuses_a_version_that_it_no_longer_speaks() {
    let new = Config { versions: 2..=3, ..USUAL };
    for (dialler, acceptor, newer) in [(&USUAL, &new, ACCEPTOR), (&new, &USUAL, DIALLER)] {
        check(dialler, acceptor, |sim| {
            assert!(!events(sim, newer).is_empty());
            assert!(events(sim, newer).iter().all(|event| event.ends_with("upgrade the other node")));
        });
    }
}

#[test]
fn a_link_uses_tls_if_both_nodes_offer_it() {
    use LinkTls::{Auto, Off, Optional, Required};
    for (dialler, acceptor, expected) in [
        (Auto, Required, "version 1 with TLS"),
        (Required, Optional, "version 1 with TLS"),
        (Off, Auto, "version 1"),
        (Optional, Off, "version 1"),
    ] {
        check(&Config { tls: dialler, ..USUAL }, &Config { tls: acceptor, ..USUAL }, |sim| {
            assert_eq!(events(sim, DIALLER), [expected, "from 1"]);
            assert_eq!(events(sim, ACCEPTOR), [expected, "from 0"]);
        });
    }
}

#[test]
fn a_node_that_requires_tls_refuses_plain_links() {
    let strict = Config { tls: LinkTls::Required, ..USUAL };
    for (dialler, acceptor, refuser) in [(&USUAL, &strict, ACCEPTOR), (&strict, &USUAL, DIALLER)] {
        check(dialler, acceptor, |sim| {
            assert!(!events(sim, refuser).is_empty());
            assert!(events(sim, refuser).iter().all(|event| event.contains("does not offer TLS")));
        });
    }
}

#[test]
fn a_client_of_another_protocol_is_refused() {
    check(&USUAL, &USUAL, |sim| {
        let client = sim.connect(NodeId(2), 0);
        sim.send(client, "GET /index.html HTTP/1.1\r\nHost: node2\r\n\r\n");
        sim.run_until(|sim| sim.is_closed(client));
        assert!(events(sim, NodeId(2))[0].contains("is not a node"));
    });
}

#[test]
fn a_silent_link_is_closed_and_dialled_again() {
    check(&USUAL, &USUAL, |sim| {
        sim.cut_link(ACCEPTOR, DIALLER, false);
        sim.run_for(3 * SECOND);
        sim.heal_link(ACCEPTOR, DIALLER);
        sim.run_for(2 * SECOND);
        assert_eq!(events(sim, DIALLER), ["version 1", "from 1", "silent", "version 1", "from 1"]);
    });
}

#[test]
fn a_new_address_is_dialled_and_a_removed_one_is_not_dialled_again() {
    check(&USUAL, &USUAL, |sim| {
        sim.reload(Config { host: "node2", ..USUAL });
        sim.run_for(SECOND);
        sim.kill(ACCEPTOR);
        sim.restart(ACCEPTOR);
        sim.run_for(3 * SECOND);
        assert_eq!(events(sim, DIALLER), ["version 1", "from 1", "version 1", "from 2"]);
    });
}

#[test]
fn a_host_name_is_resolved_again_for_each_dial() {
    check(&Config { host: "peer", ..USUAL }, &USUAL, |sim| {
        for node in [ACCEPTOR, NodeId(2)] {
            sim.set_addresses("peer", vec![sim.ip_address(node)]);
            sim.run_for(2 * SECOND);
            sim.kill(node);
        }
        assert_eq!(events(sim, DIALLER), ["version 1", "from 1", "version 1", "from 2"]);
    });
}
