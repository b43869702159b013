//! Migrations and backups.

use super::{NUMBERS, SHARDED, app, entries, on_both, restart_all, send};
use ringwise::app::{App, AppService, ClientRequest, HttpError, ReplicatedService};
use ringwise::sim::{self, Faults, Simulation};
use ringwise::{NodeId, Service, SimHttp};
use std::time::Duration;

const ENTRIES: u64 = 2500;

/// The keys are long, so that a restore takes several steps.
fn filled() -> App {
    app().migration(1, |tx| (0..ENTRIES).try_for_each(|key| tx.insert(NUMBERS, &format!("{key:0300}"), &1)))
}

fn doubled() -> App {
    filled().migration_of_entries(2, NUMBERS, |_, old: u64| Ok(old * 2))
}

fn sum<S: Service>(sim: &mut Simulation<S>, path: &str) -> u64 {
    entries(sim, path).iter().map(|(_, value)| value).sum()
}

/// Cuts the power again and again during the startup.
fn interrupt<S: Service>(sim: &mut Simulation<S>) {
    for _ in 0..8 {
        let start = if sim.nodes() == 1 { 0 } else { 300_000 };
        let delay = start + sim.workload().next_u64() % (2000 + start);
        sim.run_for(Duration::from_micros(delay));
        restart_all(sim, 2);
    }
}

/// Starts another program on the same data, and returns the message with which it exits.
fn failure(sim: &mut Simulation<AppService>, app: App) -> String {
    let earlier = sim.failures().len();
    sim.allow_failures();
    sim.kill(NodeId(0));
    sim.set_config(NodeId(0), app);
    sim.restart(NodeId(0));
    let write = sim.http(ClientRequest::post("/sharded/never"));
    assert!(write.is_err(), "a program that refuses its data must not change it");
    sim.failures()[earlier].1.clone()
}

fn switch(sim: &mut Simulation<AppService>, app: App) {
    sim.set_config(NodeId(0), app);
    restart_all(sim, 2);
}

/// Returns a backup with entries of both kinds.
fn backup() -> Vec<u8> {
    let mut backup = Vec::new();
    sim::seeds(1).cores(3).run::<AppService>(filled(), |sim| {
        (0..20).for_each(|key| _ = send(sim, ClientRequest::post(format!("/sharded/{key}"))));
        backup = sim.http(ClientRequest::get("/backup")).unwrap().body.to_vec();
    });
    backup
}

#[test]
fn migrations_run_once_despite_power_cuts() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        interrupt(sim);
        assert_eq!(sum(sim, "/numbers"), 2 * ENTRIES);
    }
    on_both!(doubled(), Faults::none(), test);
}

#[test]
fn backup_is_restored_once_and_then_migrated() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        interrupt(sim);
        assert_eq!((sum(sim, "/numbers"), sum(sim, "/sharded")), (2 * ENTRIES, 20));
        send(sim, ClientRequest::post("/sharded/1"));
        restart_all(sim, 1);
        assert_eq!(sum(sim, "/sharded"), 21);
    }
    let backup = backup();
    on_both!(doubled().restore(backup.clone()), Faults::none(), test);
}

#[test]
fn backup_of_a_cluster_opens_on_one_node() {
    let mut copy = Vec::new();
    sim::seeds(1).nodes(3).run::<ReplicatedService>(doubled().restore(backup()).replicated(3), |sim| {
        sum(sim, "/numbers");
        copy = sim.http(ClientRequest::get("/backup")).unwrap().body.to_vec();
    });
    sim::seeds(1).cores(2).run::<AppService>(doubled().restore(copy), |sim| {
        assert_eq!((sum(sim, "/numbers"), sum(sim, "/sharded")), (2 * ENTRIES, 20));
    });
}

#[test]
fn mistakes_stop_the_program_and_leave_the_data_alone() {
    let backup = backup();
    sim::seeds(2).cores(3).run::<AppService>(filled(), |sim| {
        assert_eq!(sum(sim, "/numbers"), ENTRIES);
        let mut check = |app: App, expected: &str| {
            let message = failure(sim, app);
            assert!(message.contains(expected), "{message}");
        };
        check(app(), "the data has schema 1, but this program knows only schema 0");
        let failing = filled().migration(2, |tx| {
            tx.insert(NUMBERS, "a", &1)?;
            Err(HttpError::new(503, "a mistake"))
        });
        check(failing, "migration 2 failed: a mistake");
        check(filled().migration(2, |tx| tx.insert(SHARDED, "a", &1)), "Table::transactional");
        check(filled().migration_of_entries(2, NUMBERS, |_, _: String| Ok(0)), "at the key \"000");
        check(filled().restore(backup.clone()), "use an empty data directory");
        check(app().restore(backup.clone()), "the backup has schema 1");
        check(filled().restore(backup[..backup.len() - 1].to_vec()), "damaged or incomplete");
        check(filled().restore(Vec::new()), "not a backup");
        switch(sim, filled());
        assert_eq!((sum(sim, "/numbers"), sum(sim, "/sharded")), (ENTRIES, 0));
    });
}

#[test]
fn cluster_that_forms_late_accepts_no_write_before_its_restore() {
    let mut backup = Vec::new();
    sim::seeds(1).run::<AppService>(app(), |sim| {
        send(sim, ClientRequest::post("/numbers/a"));
        backup = sim.http(ClientRequest::get("/backup")).unwrap().body.to_vec();
    });
    sim::seeds(5).nodes(3).run::<ReplicatedService>(app().restore(backup).replicated(3), |sim| {
        sim.kill(NodeId(2));
        sim.run_for(Duration::from_secs(9));
        let early = sim.start_http(ClientRequest::post("/numbers/a"));
        sim.run_for(Duration::from_secs(2));
        sim.restart(NodeId(2));
        assert_eq!(sim.wait_http(early).unwrap().status, 503);
        assert_eq!(sum(sim, "/numbers"), 1);
    });
}
