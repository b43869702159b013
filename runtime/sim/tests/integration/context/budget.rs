//! Tests of the buffer budget.

use super::{Config, MIB, NODE, SECOND, Sim, events, run, setup, stalled};
use sim::{Setup, for_seeds};

fn start(seed: u64, cores: u16) -> Sim {
    Sim::new(seed, Setup::new(Config { budget: Some(8 * MIB), file: None }).cores(cores))
}

#[test]
fn pressure_follows_the_total_of_all_cores_and_throttles_output() {
    for_seeds(5, |seed| {
        let mut sim = start(seed, 2);
        let observer = sim.client();
        assert_eq!(run(&mut sim, observer, "charge 600000,pressure?"), "Low");
        let holder = stalled(&mut sim, "charge 2000000");
        assert_eq!(run(&mut sim, observer, "pressure?"), "High");
        assert_eq!(run(&mut sim, observer, "write 8192,writable?"), "0");
        assert_eq!(events(&sim), ["writable"]);
        run(&mut sim, holder, "write 3000000");
        assert_eq!(run(&mut sim, observer, "pressure?"), "Critical");
        run(&mut sim, holder, "abort");
        assert_eq!(run(&mut sim, observer, "pressure?"), "Low");
        assert_ne!(run(&mut sim, observer, "write 8192,writable?"), "0");
    });
}

#[test]
fn an_exceeded_budget_resets_the_oldest_holder() {
    for line in
        ["charge 3500000", "charge,write 3500000", "charge,blob 3500000", "charge,write 3500000,close"]
    {
        let mut sim = start(1, 1);
        let clients = [(); 3].map(|()| stalled(&mut sim, line));
        assert_eq!(clients.map(|client| sim.is_open(client)), [false, true, true], "{line}");
        assert_eq!(events(&sim).join(""), if line.ends_with("close") { "" } else { "BufferLimit" });
        sim.reset(clients[1]);
        sim.unstall(clients[2]);
        run(&mut sim, clients[2], "close");
        assert_eq!(sim.buffered_bytes(NODE), 0, "{line}");
    }
}

#[test]
fn input_counts_but_shared_blobs_and_uncharged_connections_do_not() {
    let mut sim = start(1, 1);
    stalled(&mut sim, "write 9000000");
    stalled(&mut sim, "charge,shared-blob 9000000");
    let client = stalled(&mut sim, "charge");
    sim.send(client, "partial");
    sim.run_for(SECOND);
    assert_eq!(sim.buffered_bytes(NODE), 7);
    assert!(events(&sim).is_empty());
}

#[test]
fn stalled_clients_are_limited_without_a_budget() {
    let mut setup = setup();
    setup.limits.output_max = 2 * MIB;
    let mut sim = Sim::new(1, setup);
    for _ in 0..3 {
        stalled(&mut sim, "charge,write 2000000");
    }
    sim.run_for(8 * SECOND);
    assert!(events(&sim).is_empty());
    sim.run_for(8 * SECOND);
    assert_eq!(events(&sim), ["BufferLimit"]);
}
