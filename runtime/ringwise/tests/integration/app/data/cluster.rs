//! Behaviour that exists only in a cluster.

use super::{NUMBERS, app, ask, entries, send};
use ringwise::app::{App, ClientRequest, Core, ReplicatedService};
use ringwise::sim::{self, Simulation};
use ringwise::{NodeId, SimHttp, sleep};
use std::time::Duration;

type Sim = Simulation<ReplicatedService>;

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

fn simulate(app: App, test: impl FnMut(&mut Sim)) {
    sim::seeds(5).nodes(3).cores(2).run(app.replicated(3), test);
}

/// Lets the cluster settle, and returns the leader followed by the other nodes.
fn settle(sim: &mut Sim) -> [NodeId; 3] {
    sim.run_for(Duration::from_secs(10));
    let mut nodes = NODES;
    nodes.sort_by_key(|node| !sim.is_alive(*node) || sim.metrics(*node).number("cluster_is_leader") != 1);
    nodes
}

fn increment() -> ClientRequest {
    ClientRequest::post("/numbers/a")
}

/// Counts in a key that is named after the node.
fn with_ticker(app: App) -> App {
    app.background_on_leader(async |core: Core| {
        loop {
            let count = |ticks: &mut Option<u64>| Ok(ticks.replace(ticks.unwrap_or(0) + 1));
            NUMBERS.update(&core, &format!("tick{}", core.shard().node.0), count).await?;
            sleep(Duration::from_millis(500)).await;
        }
    })
}

/// Returns the nodes whose ticker is running.
fn tickers(sim: &mut Sim, via: NodeId) -> Vec<String> {
    let mut read = || {
        sim.run_for(Duration::from_secs(3));
        let (_, body) = ask(sim, via, ClientRequest::get("/numbers?prefix=tick"));
        serde_json::from_str::<Vec<(String, u64)>>(&body).unwrap()
    };
    let (before, after) = (read(), read());
    after.into_iter().filter(|entry| !before.contains(entry)).map(|(key, _)| key).collect()
}

#[test]
fn isolated_leader_reports_an_unknown_outcome_and_then_refuses() {
    simulate(app(), |sim| {
        let [isolated, second, third] = settle(sim);
        assert_eq!(ask(sim, second, increment()), (200, "1".into()));
        sim.cut_link(isolated, second, true);
        sim.cut_link(isolated, third, true);
        assert_eq!(ask(sim, isolated, increment()).0, 504);
        assert_eq!(ask(sim, isolated, increment()).0, 503);
        assert_eq!(ask(sim, third, increment()), (200, "2".into()));
        assert_eq!(ask(sim, isolated, ClientRequest::get("/numbers")).0, 503);
        sim.stop_faults();
        settle(sim);
        assert_eq!(ask(sim, isolated, increment()), (200, "3".into()));
    });
}

#[test]
fn batch_that_a_dying_leader_has_received_takes_effect_once() {
    simulate(app(), |sim| {
        for count in 1..=12 {
            let [leader, follower, _] = settle(sim);
            let pending = sim.start_http_at(follower, 0, increment());
            sim.run_for(Duration::from_micros(60 * count));
            sim.kill(leader);
            assert_eq!(sim.wait_http(pending).unwrap().text(), count.to_string());
            sim.restart(leader);
        }
    });
}

#[test]
fn leader_with_a_slow_disk_hands_over_and_its_vote_still_elects_a_leader() {
    simulate(app(), |sim| {
        let [slow, follower, _] = settle(sim);
        sim.set_disk_delay(slow, Duration::from_millis(700));
        (0..10).for_each(|_| assert_eq!(ask(sim, follower, increment()).0, 200));
        let [successor, ..] = settle(sim);
        assert_ne!(successor, slow);
        sim.kill(successor);
        let [leader, ..] = settle(sim);
        assert_eq!(ask(sim, leader, increment()), (200, "11".into()));
    });
}

#[test]
fn concurrent_writers_on_all_nodes_do_not_conflict() {
    simulate(app(), |sim| {
        settle(sim);
        let mut pending = Vec::new();
        for node in NODES.repeat(40) {
            pending.push(sim.start_http_at(node, 0, increment()));
            sim.run_for(Duration::from_micros(100));
        }
        assert!(pending.into_iter().all(|pending| sim.wait_http(pending).unwrap().status == 200));
        assert_eq!(entries(sim, "/numbers"), [("a".into(), 120)]);
    });
}

#[test]
fn node_with_a_lost_disk_catches_up_and_survives_changes_of_its_cores() {
    simulate(app(), |sim| {
        let [_, _, lost] = settle(sim);
        sim.kill(lost);
        sim.wipe_disk(lost);
        let leader = settle(sim)[0];
        for cores in [2, 1, 3] {
            (0..60).for_each(|_| assert_eq!(ask(sim, leader, increment()).0, 200));
            sim.kill(lost);
            sim.set_cores(lost, cores);
            sim.restart(lost);
            settle(sim);
            let expected = ask(sim, leader, ClientRequest::get("/numbers"));
            assert_eq!(ask(sim, lost, ClientRequest::get("/numbers")), expected);
        }
    });
}

#[test]
fn task_of_the_leader_moves_with_the_leadership() {
    simulate(with_ticker(app()), |sim| {
        let [first, other, _] = settle(sim);
        assert_eq!(tickers(sim, other), [format!("tick{}", first.0)]);
        sim.pause(first, Duration::from_secs(3));
        let [second, ..] = settle(sim);
        assert_ne!(first, second);
        assert_eq!(tickers(sim, other), [format!("tick{}", second.0)]);
    });
}

#[test]
fn old_nodes_refuse_migrated_data_but_keep_the_cluster_alive() {
    simulate(with_ticker(app()), |sim| {
        let [old_leader, upgraded, _] = settle(sim);
        send(sim, increment());
        let new =
            with_ticker(app()).migration_of_entries(1, NUMBERS, |_, old: u64| Ok(old * 10)).replicated(3);
        let upgrade = |sim: &mut Sim, node| {
            sim.kill(node);
            sim.set_config(node, new.clone());
            sim.restart(node);
            settle(sim)
        };
        assert_eq!(upgrade(sim, upgraded)[0], upgraded);
        assert_eq!(ask(sim, upgraded, increment()), (200, "11".into()));
        assert_eq!(tickers(sim, upgraded), [format!("tick{}", upgraded.0)]);
        assert!(ask(sim, old_leader, increment()).1.contains("must be upgraded"));
        upgrade(sim, old_leader);
        assert_eq!(ask(sim, old_leader, increment()), (200, "12".into()));
    });
}

#[test]
fn watch_on_an_isolated_node_ends_with_an_error() {
    simulate(app(), |sim| {
        let [leader, other, isolated] = settle(sim);
        let waiting = sim.start_http_at(isolated, 0, ClientRequest::get("/numbers/a?value=1"));
        settle(sim);
        sim.cut_link(isolated, leader, true);
        sim.cut_link(isolated, other, true);
        assert_eq!(sim.wait_http(waiting).unwrap().status, 503);
    });
}

#[test]
fn follower_with_a_full_disk_refuses_writes_and_delays_no_other_node() {
    simulate(app().health_routes(), |sim| {
        let [leader, _, full] = settle(sim);
        sim.fill_disk(full);
        let early = sim.start_http_at(full, 0, ClientRequest::post("/numbers/early"));
        sim.run_for(Duration::from_millis(10));
        let start = sim.now();
        (0..50).for_each(|_| assert_eq!(ask(sim, leader, increment()).0, 200));
        assert!(sim.now().since(start) < Duration::from_secs(1));
        assert_eq!(ask(sim, full, increment()).0, 507);
        assert_eq!(ask(sim, full, ClientRequest::get("/readyz")).0, 503);
        sim.free_disk(full);
        assert_eq!(sim.wait_http(early).unwrap().status, 200);
    });
}

#[test]
fn isolated_node_is_healthy_but_not_ready() {
    simulate(app().health_routes(), |sim| {
        let probe = |sim: &mut Sim, node| {
            ["/healthz", "/readyz"].map(|path| ask(sim, node, ClientRequest::get(path)).0)
        };
        let nodes @ [isolated, second, third] = settle(sim);
        sim.cut_link(isolated, second, true);
        sim.cut_link(isolated, third, true);
        settle(sim);
        assert_eq!(nodes.map(|node| probe(sim, node)), [[200, 503], [200, 200], [200, 200]]);
        sim.heal_link(isolated, second);
        sim.heal_link(isolated, third);
        settle(sim);
        assert_eq!(probe(sim, isolated), [200, 200]);
    });
}
