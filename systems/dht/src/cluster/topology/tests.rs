use super::super::Cluster;
use super::*;
use dht_data::config::network::Network;
use dht_data::config::nodes::Node;
use machine::{CoreId, NodeId};
use state::Slot;

const SHARD: ShardInfo = ShardInfo { node: NodeId(0), core: CoreId(1), cores: 3 };

fn config(announce: Announce) -> Config {
    let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
    let core_ports = (0..SHARD.cores).map(|core| at(7000 + core)).collect();
    Config {
        network: Network { resp: Some(at(6379)), core_ports, announce, ..Network::default() },
        ..Config::default()
    }
}

fn reply(config: &Config, is_at_core_port: bool, query: ClusterQuery<'_>) -> String {
    reply_at(None, config, is_at_core_port, query)
}

/// Like `reply`, for a client that has connected to `host`.
fn reply_at(host: Option<IpAddr>, config: &Config, is_at_core_port: bool, query: ClusterQuery<'_>) -> String {
    let placement = Cluster::new(config, SHARD).placement;
    let mut bytes = Vec::new();
    let view = View {
        placement: &placement,
        config,
        shard: SHARD,
        client: Client { port: is_at_core_port.then_some(StoreId(SHARD.core.0)), host, ..Client::default() },
    };
    view.write(query, &mut Writer::new(&mut bytes, Version::Two));
    String::from_utf8(bytes).expect("the reply is UTF-8")
}

/// Returns the ID, address, flags and slot count of each line of CLUSTER NODES.
fn lines(config: &Config, is_at_core_port: bool) -> Vec<(String, String, String, usize)> {
    let text = reply(config, is_at_core_port, ClusterQuery::Nodes);
    let lines = text.lines().skip(1).filter(|line| !line.is_empty());
    lines
        .map(|line| {
            let words: Vec<&str> = line.split(' ').collect();
            let slots = words[8..].iter().map(|range| {
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                last.parse::<usize>().expect("a slot") - first.parse::<usize>().expect("a slot") + 1
            });
            (words[0].into(), words[1].into(), words[2].into(), slots.sum())
        })
        .collect()
}

#[test]
fn every_core_is_a_node_with_its_own_port() {
    let config = config(Announce::Cores);
    let cores = lines(&config, true);
    let at: Vec<&str> = cores.iter().map(|line| line.1.as_str()).collect();
    assert_eq!(at, ["127.0.0.1:7000@17000", "127.0.0.1:7001@17001", "127.0.0.1:7002@17002"]);
    assert_eq!(cores.iter().map(|line| line.3).sum::<usize>(), Slot::COUNT);
    assert_eq!([&*cores[0].2, &*cores[1].2], ["master", "myself,master"]);
    let my_id = reply(&config, true, ClusterQuery::MyId);
    assert_eq!(my_id, format!("$40\r\n{}\r\n", cores[1].0));
    assert!(cores.iter().all(|line| line.0.len() == 40));
}

#[test]
fn the_shared_port_is_not_a_master() {
    let config = config(Announce::Cores);
    let all = lines(&config, false);
    assert_eq!((&*all[0].1, &*all[0].2, all[0].3), ("127.0.0.1:6379@16379", "myself,slave", 0));
    assert_eq!(all[1..].iter().filter(|line| line.2 == "master").count(), usize::from(SHARD.cores));
    let slots = reply(&config, false, ClusterQuery::Slots);
    assert!(!slots.contains("127.0.0.1\r\n:6379"), "the shared port should own no slots");
}

#[test]
fn a_node_that_hides_its_cores_owns_all_slots() {
    let config = config(Announce::Node);
    let all = lines(&config, false);
    let [(_, at, flags, slots)] = &all[..] else { panic!("{all:?}") };
    assert_eq!((&**at, &**flags, *slots), ("127.0.0.1:6379@16379", "myself,master", Slot::COUNT));
    let slots = reply(&config, false, ClusterQuery::Slots);
    let expected = "*1\r\n*3\r\n:0\r\n:16383\r\n*4\r\n$9\r\n127.0.0.1\r\n:6379\r\n$40\r\n";
    assert!(slots.starts_with(expected), "{slots}");
    let info = reply(&config, false, ClusterQuery::Info);
    assert!(info.contains("cluster_state:ok\r\ncluster_slots_assigned:16384\r\n"), "{info}");
}

#[test]
fn replies_use_the_address_that_the_client_connected_to() {
    #[track_caller]
    fn check(listen: &str, host: Option<&str>, announced: Option<&str>, expected: &str) {
        let ip = |text: &str| -> IpAddr { text.parse().expect("an address") };
        let resp = Some(SocketAddr::new(ip(listen), 6379));
        let mut config = config(Announce::Node);
        config.network.resp = resp;
        config.network.announce_ip = announced.map(ip);
        let reply_to = |query| reply_at(host.map(ip), &config, false, query);
        assert!(reply_to(ClusterQuery::Nodes).contains(&format!(" {expected}:6379@16379 myself")));
        let bulk = format!("${}\r\n{expected}\r\n", expected.len());
        assert!(reply_to(ClusterQuery::Slots).contains(&format!("{bulk}:6379\r\n")));
        assert!(reply_to(ClusterQuery::Shards).contains(&format!("$8\r\nendpoint\r\n{bulk}")));
    }
    check("0.0.0.0", Some("192.168.1.5"), None, "192.168.1.5");
    check("::", Some("fd00::5"), None, "fd00::5");
    check("127.0.0.1", Some("127.0.0.1"), None, "127.0.0.1");
    check("0.0.0.0", Some("192.168.1.5"), Some("10.0.0.7"), "10.0.0.7");
    // If the listener has a wildcard address and the connection's local address is unknown, the host is empty. Clients interpret an empty
    // host as the host that they connected to.
    check("0.0.0.0", None, None, "");
    check("127.0.0.1", None, None, "127.0.0.1");
}

#[test]
fn a_redirection_names_the_address_as_redis_does() {
    let at = |port: u16| SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, 5], port));
    let node = |port| Node { frame: at(port), resp: Some(at(port + 1)), cores: SHARD.cores };
    let config = Config { nodes: vec![node(5050), node(5060)], ..Config::default() };
    let moved = Cluster::new(&config, SHARD).moved(Slot::of(b"foo"), NodeId(1), None);
    assert_eq!(moved.text(), "MOVED 12182 fd00::5:5061");
}

#[test]
fn replies_about_slots_are_cached() {
    let config = config(Announce::Cores);
    let placement = Cluster::new(&config, SHARD).placement;
    let mut cache = ReplyCache::default();
    let mut made = Vec::new();
    for is_at_core_port in [false, true] {
        for version in [Version::Two, Version::Three] {
            for query in [ClusterQuery::Slots, ClusterQuery::Shards, ClusterQuery::Nodes, ClusterQuery::MyId]
            {
                let view = View {
                    placement: &placement,
                    config: &config,
                    shard: SHARD,
                    client: Client {
                        port: is_at_core_port.then_some(StoreId(SHARD.core.0)),
                        ..Client::default()
                    },
                };
                let first = cache.reply(view, query, version);
                let again = cache.reply(view, query, version);
                assert_eq!(first[..], again[..]);
                assert_eq!(first.as_ptr() == again.as_ptr(), query != ClusterQuery::MyId, "{query:?}");
                made.push(first);
            }
        }
    }
    assert_eq!(cache.replies.len(), REPLIES_MAX);
    assert_eq!(made[0][..], *reply(&config, false, ClusterQuery::Slots).as_bytes());
}

/// Node IDs must be stable, because clients remember them.
#[test]
fn ids_are_fixed() {
    assert_eq!(id(0, 0), id(0, 0));
    assert_ne!(id(0, 1), id(1, 0));
}
