//! Tests of a core's counters, heartbeats, wakers, reloads and links.

use super::{Config, NODE, SECOND, Sim, events, run, setup};
use machine::{CoreId, NodeId};

#[test]
fn a_core_counts_its_output_and_its_cpu_time() {
    let mut sim = Sim::new(1, setup().cores(2));
    let client = sim.client();
    run(&mut sim, client, "write 1000");
    assert_eq!(run(&mut sim, client, "sent?"), "1000");
    let busy_micros: [u64; 2] = [(); 2].map(|()| run(&mut sim, client, "busy?").parse().unwrap());
    assert!((1..100).contains(&(busy_micros[1] - busy_micros[0])));
    sim.run_for(SECOND / 4);
    assert_eq!(run(&mut sim, client, "idle?"), "8");
}

#[test]
fn a_stalled_core_sends_heartbeats_for_thirty_seconds() {
    let mut sim = Sim::new(1, setup());
    let client = sim.client();
    for (line, expected) in [("heartbeat 1", 599), ("heartbeat 0", 0)] {
        run(&mut sim, client, line);
        sim.pause(NODE, SECOND);
        sim.run_for(2 * SECOND);
        sim.stall_core(NODE, CoreId(0), 40 * SECOND);
        sim.run_for(41 * SECOND);
        assert_eq!(sim.take_received(client).len(), expected);
    }
}

#[test]
fn a_waker_fires_its_timer_until_the_process_ends() {
    let mut sim = Sim::new(1, setup());
    sim.run_for(SECOND);
    let waker = sim.shard(NODE, CoreId(0)).waker.clone();
    waker.wake_by_ref();
    sim.run_until(|sim| events(sim) == ["timer 7"]);
    sim.kill(NODE);
    sim.restart(NODE);
    waker.wake();
    sim.run_for(SECOND);
    assert!(events(&sim).is_empty());
}

#[test]
fn a_reload_is_pending_until_the_test_answers_it() {
    let mut sim = Sim::new(1, setup());
    let client = sim.client();
    assert_eq!(run(&mut sim, client, "reloading?,reload"), "false");
    assert_eq!(run(&mut sim, client, "reloading?"), "true");
    sim.reload(Config::default());
    assert_eq!(run(&mut sim, client, "reloading?"), "false");
}

#[test]
fn links_follow_addresses_only_on_request() {
    for follows in [false, true] {
        let mut sim = Sim::new(1, setup().nodes(2));
        if follows {
            sim.follow_node_addresses();
        }
        let client = sim.client();
        let linked = ["note", "address 0", "address 1"].map(|line| {
            run(&mut sim, client, line);
            sim.linked(NODE, NodeId(1))
        });
        assert_eq!(linked, [true, !follows, true]);
    }
}
