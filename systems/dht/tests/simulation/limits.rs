//! Tests limits, shutdown, authentication, and commands that query all cores. The simulations have no faults.

use crate::{Dht, NODE, ask, check, config_with_frames, node_setup};
use dht::auth::Users;
use dht::{AccessControl, Config, EvictionPolicy, Limits};
use sim::{Client, Simulation};
use std::time::Duration;

const GETS: &str = "commands_total{command=\"get\"}";

fn simulation(cores: u16, limits: Limits) -> Simulation<Dht> {
    Simulation::new(7, node_setup(config_with_frames(limits)).cores(cores))
}

fn metric(simulation: &Simulation<Dht>, name: &str) -> i64 {
    simulation.metrics(NODE).number(&format!("ringwise_dht_{name}"))
}

/// Sends requests to which the reply is OK, and waits for all replies.
fn set(simulation: &mut Simulation<Dht>, client: Client, count: usize, requests: impl AsRef<[u8]>) {
    simulation.send(client, requests);
    simulation.run_until(|simulation| simulation.received(client).len() == count * "+OK\r\n".len());
    simulation.take_received(client);
}

fn set_many(simulation: &mut Simulation<Dht>, client: Client, count: usize) {
    let text: String = (0..count).map(|key| format!("SET key{key} {key}\r\n")).collect();
    set(simulation, client, count, text);
}

#[test]
fn a_client_above_maxclients_gets_an_error_and_is_closed() {
    let mut simulation = simulation(2, Limits { clients_max: 4, ..Limits::default() });
    let clients = simulation.clients(4);
    for client in &clients {
        check(&mut simulation, *client, &[("PING", "+PONG")]);
    }
    let (one_more, framed) = (simulation.client(), simulation.connect(NODE, 1));
    simulation.run_until(|simulation| simulation.is_closed(one_more) && simulation.is_closed(framed));
    assert_eq!(simulation.received(one_more), b"-ERR max number of clients reached\r\n");
    assert_eq!(&simulation.received(framed)[4..], b"FAILURE max number of clients reached");
    check(&mut simulation, clients[0], &[("CONFIG SET maxclients 6", "+OK")]);
    let admitted = simulation.client();
    check(&mut simulation, admitted, &[("PING", "+PONG")]);
}

#[test]
fn a_value_above_the_limit_is_a_protocol_error() {
    let mut simulation = simulation(2, Limits { value_max: 100, ..Limits::default() });
    let client = simulation.client();
    simulation.send(client, b"PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$101\r\n");
    simulation.run_until(|simulation| simulation.is_closed(client));
    assert_eq!(simulation.received(client), b"+PONG\r\n-ERR Protocol error: invalid bulk length\r\n");
}

#[test]
fn a_reply_above_the_limit_is_refused_and_the_next_request_works() {
    let mut simulation = simulation(3, Limits { reply_max: 1000, ..Limits::default() });
    let client = simulation.client();
    let value = "v".repeat(300);
    let text = format!("MSET a {value} b {value} c {value} d {value} e {value}\r\nMGET a b c");
    let received = ask(&mut simulation, client, &text, &format!("{value}\r\n"));
    assert!(received.starts_with("+OK\r\n*3\r\n$300\r\n"), "{received}");
    let received = ask(&mut simulation, client, "MGET a b c d e\r\nPING", "+PONG\r\n");
    assert!(received.starts_with("-ERR the reply would be too long"), "{received}");
}

#[test]
fn a_client_that_does_not_read_is_not_closed() {
    let mut simulation = simulation(4, Limits::default());
    let client = simulation.client();
    let value = vec![b'v'; 1 << 20];
    let mut requests = Vec::new();
    for key in 0..8 {
        wire::resp::write_request(&mut requests, &[b"SET", format!("key{key}").as_bytes(), &value]);
    }
    set(&mut simulation, client, 8, requests);
    // The replies total 100 MiB, but the simulation buffers at most 64 MiB, so the service must wait for the client.
    simulation.stall(client);
    simulation.send(client, (0..100).map(|number| format!("GET key{}\r\n", number % 8)).collect::<String>());
    simulation.run_for(Duration::from_secs(5));
    assert!(simulation.is_open(client), "the client should still be connected");
    simulation.unstall(client);
    let each = "$1048576\r\n".len() + (1 << 20) + 2;
    simulation.run_until(|simulation| simulation.received(client).len() == 100 * each);
}

#[test]
fn multi_core_commands_respect_the_message_limit_per_event() {
    let mut simulation = simulation(16, Limits { pending_max: 100_000, ..Limits::default() });
    let client = simulation.client();
    set_many(&mut simulation, client, 200);
    let keys: String = (0..200).map(|key| format!(" key{key}")).collect();
    simulation.send(client, format!("EXISTS{keys}\r\n").repeat(1000));
    // The simulation itself fails when one event sends more than FANOUT_MAX messages.
    simulation.run_until(|simulation| simulation.received(client).len() == 1000 * ":200\r\n".len());
}

#[test]
fn commands_about_the_server_ask_all_cores() {
    let mut simulation = simulation(4, Limits::default());
    let (client, other) = (simulation.client(), simulation.client());
    set_many(&mut simulation, client, 1000);
    check(&mut simulation, client, &[("DBSIZE", ":1000")]);
    check(&mut simulation, other, &[("CLIENT SETNAME other", "+OK")]);
    let clients = ask(&mut simulation, client, "CLIENT LIST", "\n\r\n");
    assert_eq!(clients.matches(" addr=").count(), 2, "{clients}");
    assert!(clients.contains(" name=other "), "{clients}");
    let info = ask(&mut simulation, client, "INFO keyspace cores", "\r\n\r\n");
    assert!(info.contains("db0:keys=1000,expires=0"), "{info}");
    assert_eq!(info.matches(",bytes=").count(), 4, "{info}");
    // Only the owner of the slot is asked.
    let before = metric(&simulation, "forwarded_to_core_total");
    check(
        &mut simulation,
        client,
        &[
            ("CLUSTER KEYSLOT key1", ":9189"),
            ("CLUSTER COUNTKEYSINSLOT 9189", ":1"),
            ("CLUSTER GETKEYSINSLOT 9189 5", "*1\r\n$4\r\nkey1"),
        ],
    );
    let forwarded = metric(&simulation, "forwarded_to_core_total");
    assert!(forwarded - before <= 2, "each command should query only one core");
    check(&mut simulation, client, &[("FLUSHALL\r\nDBSIZE", "+OK\r\n:0")]);
}

#[test]
fn expired_keys_are_removed_without_access() {
    let mut simulation = simulation(2, Limits::default());
    let client = simulation.client();
    let text: String = (0..500).map(|key| format!("SET key{key} v PX {}\r\n", 10 + key)).collect();
    set(&mut simulation, client, 500, text);
    assert_eq!(metric(&simulation, "keys"), 500);
    // While a store is on its way to another core, the metrics may lack its slots and its keys.
    let is_empty = |simulation: &Simulation<Dht>| {
        metric(simulation, "keys") == 0 && metric(simulation, "slots") == 16_384
    };
    assert!(simulation.run_within(Duration::from_secs(3), is_empty));
    assert_eq!(metric(&simulation, "expired_total"), 500);
}

#[test]
fn a_shutdown_executes_deferred_requests() {
    let mut simulation = simulation(3, Limits { pending_max: 4, ..Limits::default() });
    let client = simulation.client();
    set_many(&mut simulation, client, 100);
    simulation.send(client, (0..1000).map(|key| format!("GET key{}\r\n", key % 100)).collect::<String>());
    simulation.run_until(|simulation| metric(simulation, GETS) > 0);
    assert!(metric(&simulation, GETS) < 500, "most requests should have been deferred");
    simulation.drain(NODE);
    simulation.send(client, b"GET key0\r\n");
    simulation.run_until(|simulation| simulation.drained(NODE) && simulation.is_closed(client));
    let answered = String::from_utf8_lossy(simulation.received(client)).matches('$').count();
    assert!(
        (1000..=1001).contains(&answered),
        "{answered}: only the request after the shutdown may stay without a reply"
    );
}

#[test]
fn many_blobs_in_one_reply_come_in_order() {
    let mut simulation = simulation(3, Limits::default());
    let client = simulation.client();
    let value = |key: usize| vec![b'a' + (key % 26) as u8; machine::blob::BLOB_MIN + key];
    let names: Vec<String> = (0..250).map(|key| format!("key{key}")).collect();
    let (mut requests, mut expected) = (Vec::new(), b"*250\r\n".to_vec());
    for (key, name) in names.iter().enumerate() {
        let value = value(key);
        wire::resp::write_request(&mut requests, &[b"SET", name.as_bytes(), &value]);
        expected.extend([format!("${}\r\n", value.len()).as_bytes(), &value, b"\r\n"].concat());
    }
    expected.extend(b"+PONG\r\n");
    set(&mut simulation, client, names.len(), requests);
    simulation.send(client, format!("MGET {}\r\nPING\r\n", names.join(" ")));
    simulation.run_until(|simulation| simulation.received(client).ends_with(b"+PONG\r\n"));
    let wrong = simulation.received(client).iter().zip(&expected).position(|(one, other)| one != other);
    assert_eq!((wrong, simulation.received(client).len()), (None, expected.len()));
}

#[test]
fn a_shutdown_finishes_requests_and_closes_all_clients() {
    let mut simulation = simulation(4, Limits::default());
    let clients = [simulation.client(), simulation.connect(NODE, 1), simulation.client()];
    let [idle, _, busy] = clients;
    set_many(&mut simulation, busy, 100);
    check(&mut simulation, idle, &[("PING", "+PONG")]);
    simulation.send(busy, (0..100).map(|key| format!("GET key{key}\r\n")).collect::<String>());
    simulation.run_until(|simulation| metric(simulation, GETS) == 100);
    simulation.shut_down();
    simulation.run_until(|simulation| clients.iter().all(|client| simulation.is_closed(*client)));
    assert_eq!(String::from_utf8_lossy(simulation.received(busy)).matches('$').count(), 100);
    assert_eq!(simulation.received(idle), b"");
}

#[test]
fn old_keys_are_evicted_at_the_memory_limit() {
    let (memory_max, policy) = (32 << 20, EvictionPolicy::AllKeysLru);
    let mut simulation = simulation(2, Limits { memory_max, policy, ..Limits::default() });
    let client = simulation.client();
    let value = "v".repeat(10_000);
    for round in 0..20 {
        let text: String = (0..500).map(|key| format!("SET key{round}:{key} {value}\r\n")).collect();
        set(&mut simulation, client, 500, text);
        let bytes = metric(&simulation, "bytes");
        assert!(bytes <= memory_max as i64 + (128 << 10), "{bytes} bytes after {round} rounds");
    }
    let evicted = metric(&simulation, "evicted_total");
    assert!(evicted > 5_000, "{evicted} of 10,000 keys were evicted");
    let info = ask(&mut simulation, client, "INFO stats", "\r\n\r\n");
    assert!(info.contains(&format!("evicted_keys:{evicted}\r\n")), "{info}");
}

#[test]
fn without_eviction_only_writes_are_refused_at_the_memory_limit() {
    const REFUSED: &str = "-OOM command not allowed when used memory > 'maxmemory'.";
    let mut simulation = simulation(2, Limits::default());
    let client = simulation.client();
    set_many(&mut simulation, client, 1000);
    check(
        &mut simulation,
        client,
        &[
            ("CONFIG SET maxmemory 10kb", "+OK"),
            ("SET key1 longer-than-before", REFUSED),
            ("APPEND key2 x", REFUSED),
            ("INCRBY key3 100000", REFUSED),
            ("SETNX new v", REFUSED),
            ("MSET a 1 b 2", REFUSED),
            ("GET key1", "$1\r\n1"),
            ("EXPIRE key1 100", ":1"),
            ("DEL key1 key2", ":2"),
            ("CONFIG SET maxmemory 0", "+OK"),
            ("SET key1 v", "+OK"),
        ],
    );
    let errors = ask(&mut simulation, client, "INFO errorstats", "\r\n\r\n");
    assert!(errors.contains("errorstat_OOM:count="), "{errors}");
}

#[test]
fn idle_clients_are_closed() {
    let mut simulation = simulation(2, Limits { idle_max_s: 5, ..Limits::default() });
    let (busy, idle, framed) = (simulation.client(), simulation.client(), simulation.connect(NODE, 1));
    for _ in 0..4 {
        check(&mut simulation, busy, &[("PING", "+PONG")]);
        simulation.run_for(Duration::from_secs(2));
    }
    assert!(simulation.is_closed(idle) && simulation.is_closed(framed) && simulation.is_open(busy));
    assert_eq!(simulation.received(idle), b"");
    assert_eq!(metric(&simulation, "idle_total"), 2);
    check(&mut simulation, busy, &[("CONFIG SET timeout 0", "+OK")]);
    simulation.run_for(Duration::from_secs(20));
    assert!(simulation.is_open(busy));
}

#[test]
fn maxclients_counts_the_clients_of_all_cores() {
    let mut simulation = simulation(4, Limits { clients_max: 8, ..Limits::default() });
    let mut clients = Vec::new();
    for _ in 0..8 {
        clients.push(simulation.client());
        simulation.run_for(Duration::from_millis(10));
    }
    assert!(clients.iter().all(|client| simulation.is_open(*client)), "a core may have more than its share");
    let one_more = simulation.client();
    simulation.run_until(|simulation| simulation.is_closed(one_more));
    simulation.finish(clients[3]);
    simulation.run_until(|simulation| simulation.is_closed(clients[3]));
    simulation.run_for(Duration::from_millis(10));
    let admitted = simulation.client();
    check(&mut simulation, admitted, &[("PING", "+PONG")]);
}

#[test]
fn client_kill_closes_clients_of_all_cores() {
    let mut simulation = simulation(3, Limits::default());
    let (admin, others) = (simulation.client(), simulation.clients(6));
    for (index, client) in others.iter().enumerate() {
        check(&mut simulation, *client, &[(&format!("CLIENT SETNAME other{index}"), "+OK")]);
    }
    let list = ask(&mut simulation, admin, "CLIENT LIST", "\n\r\n");
    let line =
        list.lines().find(|line| line.contains("name=other2 ")).expect("CLIENT LIST should show the client");
    let id = line.trim_start_matches("id=").split(' ').next().expect("a number");
    check(&mut simulation, admin, &[(&format!("CLIENT KILL ID {id}"), ":1")]);
    simulation.run_until(|simulation| simulation.is_closed(others[2]));
    check(&mut simulation, admin, &[("CLIENT KILL USER default", ":5")]);
    simulation.run_until(|simulation| others.iter().all(|client| simulation.is_closed(*client)));
    assert!(simulation.is_open(admin));
    check(&mut simulation, admin, &[("CLIENT KILL TYPE normal SKIPME no", ":1")]);
    simulation.run_until(|simulation| simulation.is_closed(admin));
}

/// A simulation with passwords, where each core has a port of its own.
fn simulation_with_users() -> Simulation<Dht> {
    let core_ports = (0..2).map(|core| ([127, 0, 0, 1], 7000 + core).into()).collect();
    let users = Users::read("sesame\nalice:wonder\n").expect("valid users");
    let mut config = Config { acl: AccessControl::new(&users), ..config_with_frames(Limits::default()) };
    config.network.core_ports = core_ports;
    Simulation::new(7, node_setup(config).cores(2))
}

#[test]
fn commands_need_authentication() {
    const NOAUTH: &str = "-NOAUTH Authentication required.";
    const WRONG: &str = "-WRONGPASS invalid username-password pair or user is disabled.";
    let mut simulation = simulation_with_users();
    let client = simulation.client();
    for command in ["GET k", "SET k v", "CLIENT LIST", "INFO", "PING", "CLUSTER SLOTS", "SHUTDOWN"] {
        check(&mut simulation, client, &[(command, NOAUTH)]);
    }
    let hello = ask(&mut simulation, client, "HELLO 3", "\r\n");
    assert!(
        hello.starts_with("-NOAUTH HELLO must be called with the client already authenticated"),
        "{hello}"
    );
    check(
        &mut simulation,
        client,
        &[
            ("AUTH wrong", WRONG),
            ("AUTH alice sesame", WRONG),
            ("AUTH bob x", WRONG),
            ("HELLO 2 AUTH default wonder", WRONG),
            ("AUTH sesame", "+OK"),
            ("SET k v", "+OK"),
            ("AUTH alice wonder", "+OK"),
            ("ACL WHOAMI", "$5\r\nalice"),
            ("RESET", "+RESET"),
            ("GET k", NOAUTH),
        ],
    );
    let long = simulation.client();
    simulation.send(long, b"*2\r\n$4\r\nAUTH\r\n$100000\r\n");
    simulation.run_until(|simulation| simulation.is_closed(long));
    assert_eq!(simulation.received(long), b"-ERR Protocol error: unauthenticated bulk length\r\n");
}

#[test]
fn framed_text_requires_authentication() {
    let mut simulation = simulation_with_users();
    let framed = simulation.connect(NODE, 1);
    simulation.send(framed, b"\0\0\0\x05get k");
    simulation.run_until(|simulation| simulation.received(framed).ends_with(b"required."));
    assert_eq!(&simulation.received(framed)[4..], b"FAILURE NOAUTH Authentication required.");
}

#[test]
fn a_core_is_a_cluster_node_on_its_own_port() {
    const CROSSED: &str = "-CROSSSLOT Keys in request don't hash to the same slot";
    let mut simulation = simulation_with_users();
    let (at_core, shared) = (simulation.connect(NODE, 2), simulation.client());
    for client in [at_core, shared] {
        // Both ports serve every key, whichever core owns it.
        check(&mut simulation, client, &[("AUTH sesame", "+OK"), ("SET foo 1", "+OK"), ("SET bar 2", "+OK")]);
    }
    let dialog = [("MGET foo bar", CROSSED), ("DEL foo bar", CROSSED), ("EXISTS {foo}x foo", ":1")];
    check(&mut simulation, at_core, &dialog);
    check(&mut simulation, shared, &[("DEL foo bar", ":2")]);
    for (client, mode) in [(at_core, "redis_mode:cluster\r\n"), (shared, "redis_mode:standalone\r\n")] {
        let info = ask(&mut simulation, client, "INFO server cluster", "cluster_enabled:1\r\n\r\n");
        assert!(info.contains(mode), "{info}");
    }
}
