//! Tests of resets, moves, and the properties of a connection.

use super::{NODE, NODE_LISTENER, SECOND, Sim, events, run, setup, stalled};
use machine::{CoreId, User};
use sim::for_seeds;

#[test]
fn input_survives_a_reset_only_on_request() {
    let check = |first: &str, second: &str, expected: &[&str]| {
        for_seeds(5, |seed| {
            let mut sim = Sim::new(seed, setup());
            let client = stalled(&mut sim, first);
            run(&mut sim, client, second);
            sim.reset(client);
            sim.run_for(SECOND);
            assert_eq!(events(&sim), expected);
            assert_eq!(sim.buffered_bytes(NODE), 0);
        });
    };
    check("pause", "note", &["Reset"]);
    check("keep,pause", "note,finish", &["reset", "note", "read closed", "Closed"]);
    check("keep,pause,charge,write 900000", "note", &["reset", "note", "read closed", "writable"]);
}

#[test]
fn a_moved_connection_keeps_its_input_and_its_charge() {
    for_seeds(5, |seed| {
        let mut sim = Sim::new(seed, setup().cores(2));
        let client = sim.client();
        assert_eq!(run(&mut sim, client, "charge 100,core?,move\ncore?"), "0\n1");
        assert_eq!(sim.shard(NODE, CoreId(1)).events, ["moved 127.0.0.1:9"]);
        assert_eq!(sim.buffered_bytes(NODE), 100);
    });
}

#[test]
fn a_large_write_through_leaves_before_the_end_of_the_turn() {
    for (line, is_early) in [("write 20000", false), ("through 100", false), ("through 20000", true)] {
        let mut sim = Sim::new(1, setup());
        let client = sim.client();
        sim.send(client, format!("{line},note\n"));
        sim.run_until(|sim| !events(sim).is_empty());
        assert_eq!(sim.shard(NODE, CoreId(0)).sent_bytes > 0, is_early, "{line}");
    }
}

#[test]
fn the_test_chooses_the_user_of_a_client() {
    let mut sim = Sim::new(1, setup());
    let clients = [sim.client(), sim.connect_as(NODE, 0, User::Other)];
    assert_eq!(clients.map(|client| run(&mut sim, client, "user?")), ["Own", "Other"]);
}

#[test]
fn both_ends_see_a_protocol_that_the_server_supports() {
    let mut sim = Sim::new(1, setup());
    stalled(&mut sim, "dial");
    assert!(events(&sim).is_empty());
    sim.support_protocol("h2");
    stalled(&mut sim, "dial");
    assert_eq!(events(&sim), ["h2", "h2"]);
}

#[test]
fn nodes_are_accepted_when_clients_are_refused() {
    let mut setup = setup();
    setup.limits.connections_max = 1;
    let mut sim = Sim::new(1, setup);
    stalled(&mut sim, "note");
    let clients = [sim.client(), sim.connect(NODE, NODE_LISTENER)];
    sim.run_for(SECOND);
    assert_eq!(clients.map(|client| sim.is_open(client)), [false, true]);
}
