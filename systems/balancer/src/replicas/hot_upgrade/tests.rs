//! Tests of the hand-over between two registries.

use super::*;
use crate::config::Config;
use crate::control::Requester;
use crate::message::ControlAction;
use crate::replica_id::ReplicaInstance;
use machine::{ChildEvent, ConnId, CoreId, Seed, Signal, WallTime};
use std::time::Duration;

fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

fn now(ms: u64) -> Now {
    Now { at: at(ms), wall: WallTime::from_millis(ms) }
}

fn config() -> Config {
    let here: std::net::SocketAddr = "127.0.0.1:1".parse().unwrap();
    let driver = Driver::Process { command: vec!["replica".into()], ports: (20_000, 20_100) };
    let mut config = Config::new(here.into(), here.into(), driver);
    config.replicas.count = 2;
    config
}

fn registry() -> ReplicaRegistry {
    ReplicaRegistry::new(&config(), 1, &Seed::new(1))
}

/// Simulates the success of all actions until none remain. Returns the changes that were sent.
fn execute(registry: &mut ReplicaRegistry, ms: u64) -> Vec<(ReplicaInstance, ReplicaChange)> {
    let mut sent = Vec::new();
    loop {
        registry.tick(at(ms));
        let actions = registry.take_actions();
        if actions.is_empty() {
            return sent;
        }
        for action in actions {
            match action {
                Action::CheckPort(replica, _) => registry.on_port_checked(replica, true, at(ms)),
                Action::Spawn(replica, _) => {
                    registry.on_spawned(replica, ChildId(u64::from(replica.id)));
                }
                Action::CheckHealth(replica, ..) => registry.on_checked(replica, Ok(()), at(ms)),
                Action::SendChange(replica, change) => {
                    if change == ReplicaChange::Drain {
                        registry.on_idle(replica, CoreId(0), at(ms));
                    }
                    sent.push((replica, change));
                }
                Action::Signal(child, signal) => {
                    assert_eq!(signal, Signal::Terminate);
                    registry.on_child(child, &ChildEvent::Exited(0), at(ms));
                }
                _ => {}
            }
        }
    }
}

fn request(action: ControlAction, body: &str) -> ControlRequest {
    let requester = Requester { core: CoreId(0), conn: ConnId::from_bits(1 << 32) };
    ControlRequest { requester, action, is_json: true, body: body.into() }
}

fn serving() -> ReplicaRegistry {
    let mut registry = registry();
    registry.begin(at(0));
    execute(&mut registry, 0);
    execute(&mut registry, 100);
    assert!(registry.replicas().iter().all(|replica| replica.state == ReplicaState::Healthy));
    registry
}

#[test]
fn the_exported_state_has_the_fields_that_other_versions_read() {
    let mut old = serving();
    let ports: Vec<String> =
        old.replicas().iter().map(|replica| replica.address.as_ref().unwrap().to_string()).collect();
    old.begin_upgrade();
    let fingerprint = old.rollout.fingerprint;
    let replica = |id: usize| {
        format!(
            "{{\"name\":\"Server-{id}\",\"life\":{id},\"standing\":\"Serving\",\"at\":\"{}\",\"child\":{id},\
             \"container\":null,\"ejections\":0,\"started_with\":{fingerprint}}}",
            ports[id - 1]
        )
    };
    let expected = format!(
        "{{\"lives\":2,\"replicas\":[{},{}],\"initial_replicas\":2,\"has_site\":true}}",
        replica(1),
        replica(2)
    );
    assert_eq!(old.export_state(), Some(expected));
}

#[test]
fn new_process_adopts_the_replicas_and_their_processes() {
    let mut old = serving();
    assert_eq!(old.export_state(), None, "the state was exported without an upgrade");
    old.begin_upgrade();
    let state = old.export_state().expect("the state was not exported");
    assert_eq!(old.export_state(), None, "the state was exported twice");
    let mut new = registry();
    new.import_state(state.as_bytes());
    new.begin(at(200));
    let actions = new.take_actions();
    let adopted: Vec<u64> = actions
        .iter()
        .filter_map(|action| if let Action::Adopt(child) = action { Some(child.0) } else { None })
        .collect();
    assert_eq!(adopted, [1, 2]);
    let joined = actions
        .iter()
        .filter(|action| matches!(action, Action::SendChange(_, ReplicaChange::Join { is_warm: true, .. })));
    assert_eq!(joined.count(), 2);
    assert_eq!(new.names().collect::<Vec<_>>(), ["Server-1", "Server-2"]);
    // A replacement gets an id that was not used before.
    new.on_child(ChildId(1), &ChildEvent::Killed(9), at(300));
    execute(&mut new, 2000);
    assert_eq!(new.replicas().iter().map(|replica| replica.instance.id).max(), Some(3));
}

#[test]
fn replica_that_cannot_be_adopted_is_replaced() {
    let mut old = serving();
    old.begin_upgrade();
    let state = old.export_state().unwrap();
    let mut new = registry();
    new.import_state(state.as_bytes());
    new.begin(at(200));
    new.on_child(ChildId(2), &ChildEvent::Unstarted("it is gone".into()), at(201));
    let sent = execute(&mut new, 5000);
    assert!(sent.iter().any(|(replica, change)| replica.id == 2 && *change == ReplicaChange::Leave));
    execute(&mut new, 5100);
    assert!(new.replicas().iter().all(|replica| replica.state == ReplicaState::Healthy));
}

#[test]
fn old_process_tracks_exits_and_resumes_control_after_an_aborted_upgrade() {
    let mut old = serving();
    old.begin_upgrade();
    assert!(old.export_state().is_some());
    old.on_child(ChildId(1), &ChildEvent::Killed(9), at(300));
    let sent = execute(&mut old, 300);
    assert_eq!(
        sent.iter().map(|(replica, _)| replica.id).collect::<Vec<_>>(),
        [1],
        "only the killed replica should leave"
    );
    assert_eq!(sent[0].1, ReplicaChange::Leave);
    old.abort_upgrade(now(400));
    execute(&mut old, 400);
    execute(&mut old, 500);
    assert_eq!(old.names().collect::<Vec<_>>(), ["Server-1", "Server-2"]);
    assert!(old.replicas().iter().all(|replica| replica.state == ReplicaState::Healthy));
    assert_eq!(old.replicas()[0].instance.id, 3, "the killed replica should have been restarted");
}

#[test]
fn upgrade_waits_for_additions_and_defers_control_requests() {
    let mut old = serving();
    old.on_control_request(request(ControlAction::Add, r#"{"n":1,"hostnames":["S5"]}"#), now(150));
    old.begin_upgrade();
    assert_eq!(old.export_state(), None, "the state was exported during an addition");
    old.on_control_request(request(ControlAction::Add, r#"{"n":1,"hostnames":["S6"]}"#), now(151));
    execute(&mut old, 200);
    execute(&mut old, 300);
    let state = old.export_state().expect("the state was not exported after the addition");
    assert!(state.contains("S5") && !state.contains("S6"));
    old.on_control_request(request(ControlAction::List, ""), now(301));
    let deferred = old.take_deferred();
    let actions: Vec<ControlAction> = deferred.iter().map(|request| request.action).collect();
    assert_eq!(actions, [ControlAction::Add, ControlAction::List]);
}

#[test]
fn malformed_state_is_ignored() {
    let mut new = registry();
    new.import_state(b"nonsense");
    new.begin(at(0));
    assert_eq!(new.names().count(), 2);
}

/// Hands two serving replicas over to a process with `config`, at 200 ms.
fn upgraded_to(config: Config) -> ReplicaRegistry {
    let mut old = serving();
    old.begin_upgrade();
    let mut new = ReplicaRegistry::new(&config, 1, &Seed::new(2));
    new.import_state(old.export_state().unwrap().as_bytes());
    new.begin(at(200));
    execute(&mut new, 200);
    new
}

fn with_driver(driver: Driver) -> Config {
    let mut config = config();
    config.replicas.driver = driver;
    config
}

fn with_new_command() -> Config {
    with_driver(Driver::Process { command: vec!["other".into()], ports: (20_000, 20_100) })
}

fn ids(registry: &ReplicaRegistry) -> Vec<u32> {
    registry.replicas().iter().map(|replica| replica.instance.id).collect()
}

#[test]
fn unchanged_replicas_are_not_restarted() {
    let mut new = upgraded_to(config());
    execute(&mut new, 31_000);
    assert_eq!((ids(&new), new.held_back()), (vec![1, 2], vec![]));
}

#[test]
fn a_new_command_is_rolled_out_one_replica_at_a_time() {
    let mut new = upgraded_to(with_new_command());
    execute(&mut new, 30_900);
    assert_eq!(ids(&new), [1, 2], "no replica should restart while the previous process drains");
    assert!(new.held_back()[0].starts_with("2 of 2 replicas still run"));
    new.on_predecessor_exited(at(31_000));
    execute(&mut new, 31_000);
    assert_eq!(ids(&new), [3, 2]);
    assert!(new.held_back()[0].starts_with("1 of 2 replicas still run"));
    execute(&mut new, 31_100);
    assert_eq!((ids(&new), new.held_back()), (vec![3, 4], vec![]));
}

#[test]
fn a_rollout_pauses_while_the_new_command_fails() {
    let mut new = upgraded_to(with_new_command());
    new.on_predecessor_exited(at(31_000));
    for ms in (31_000..200_000).step_by(20_000) {
        execute(&mut new, ms);
        let child = new.replicas()[0].child.expect("the restarted replica has no process");
        new.on_child(child, &ChildEvent::Exited(1), at(ms));
        assert_eq!((ids(&new)[1], new.replicas()[1].state), (2, ReplicaState::Healthy));
        assert_eq!(new.held_back().len(), 1);
    }
}

#[test]
fn a_changed_replica_count_is_not_applied_by_an_upgrade() {
    let mut config = config();
    config.replicas.count = 5;
    let new = upgraded_to(config);
    assert!(new.held_back()[0].contains("replicas = 5 applies only at startup, and 2 exist"));
}

#[test]
fn processes_of_the_previous_driver_are_stopped() {
    let mut new = upgraded_to(with_driver(Driver::Static(vec![parse_address("10.0.0.1:80")])));
    assert_eq!((new.replicas().len(), new.names().count()), (3, 1));
    execute(&mut new, 31_000);
    assert_eq!(new.replicas().len(), 1);
}

#[test]
fn a_busy_unhealthy_replica_is_not_subject_to_the_start_timeout_after_an_upgrade() {
    let mut old = serving();
    old.replicas[0].state = ReplicaState::Unhealthy { is_busy: true };
    old.begin_upgrade();
    let mut new = registry();
    new.import_state(old.export_state().unwrap().as_bytes());
    assert_eq!(new.replicas[0].state, ReplicaState::Healthy);
}
