//! Migrations that exceed one transaction, and backups with the largest values.

use super::{NUMBERS, app, ask, entries, random_node, restart_all, send};
use ringwise::app::{
    App, AppService, ClientRequest, Keys, ReplicatedService, Response, Result, Table, Transaction,
};
use ringwise::sim::{self, Simulation};
use ringwise::{NodeId, Service, SimHttp};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const INDEX: Table<u64> = Table::transactional("index");
const ENTRIES: usize = 40;
/// The keys of the index are so long that it needs two transactions.
const KEY_BYTES: usize = 100_000;
const FIRST: NodeId = NodeId(0);

/// The route `/index` returns the number of entries in the index, and the number of distinct values.
fn old() -> App {
    let summary = |tx: &Transaction<'_>| {
        let index = tx.scan(INDEX, Keys::all())?;
        let values: BTreeSet<_> = index.iter().map(|(_, value)| value).collect();
        Ok(Response::json(&(index.len(), values.len())))
    };
    app()
        .put("/index", async move |_, core| core.read(summary).await)
        .migration(1, |tx| (0..ENTRIES).try_for_each(|key| tx.insert(NUMBERS, &key.to_string(), &1)))
}

/// Moves the numbers to the index. Each call writes another value, so that a mixture of two calls is detected.
fn move_to_index(tx: &mut Transaction<'_>) -> Result<()> {
    static CALLS: AtomicU64 = AtomicU64::new(1_000_000);
    let call = CALLS.fetch_add(1, Ordering::Relaxed);
    for (key, _) in tx.scan(NUMBERS, Keys::all())? {
        tx.remove(NUMBERS, &key)?;
        tx.insert(INDEX, &(key + &"/".repeat(KEY_BYTES)), &call)?;
    }
    Ok(())
}

fn new() -> App {
    old().migration(2, move_to_index)
}

fn switch<S: Service<Config = App>>(sim: &mut Simulation<S>, node: NodeId, app: App) {
    sim.kill(node);
    sim.set_config(node, if sim.nodes() > 1 { app.replicated(sim.nodes()) } else { app });
    sim.restart(node);
}

fn gauge<S: Service>(sim: &Simulation<S>, name: &str) -> usize {
    sim.metrics(FIRST).number(name) as usize
}

fn begin_staging<S: Service<Config = App>>(sim: &mut Simulation<S>) {
    assert_eq!(entries(sim, "/numbers").len(), ENTRIES);
    switch(sim, FIRST, new());
    sim.run_until(|sim| gauge(sim, "store_bytes") > 10 * KEY_BYTES);
}

/// Waits for any takeover, and checks the sizes of both tables. The only other key is the schema.
fn check<S: Service>(sim: &mut Simulation<S>, numbers: usize, indexed: usize) {
    sim.run_for(Duration::from_secs(15));
    assert_eq!(send(sim, ClientRequest::put("/index")), (200, format!("[{indexed},{}]", indexed.min(1))));
    assert_eq!(entries(sim, "/numbers").len(), numbers);
    assert_eq!(gauge(sim, "store_keys"), numbers + indexed + 1);
}

macro_rules! on_one_and_three {
    ($test:ident) => {
        sim::seeds(2).run::<AppService>(old(), $test);
        sim::seeds(1).nodes(3).run::<ReplicatedService>(old().replicated(3), $test);
    };
}

#[test]
fn large_migration_takes_effect_once_despite_power_cuts() {
    fn test<S: Service<Config = App>>(sim: &mut Simulation<S>) {
        begin_staging(sim);
        (0..sim.nodes()).for_each(|node| switch(sim, NodeId(node), new()));
        // There are 20 parts with two entries each, so only applying them leads to this many keys.
        let keys = ENTRIES + 25 + sim.workload().next_u64() as usize % 10;
        sim.run_until(|sim| gauge(sim, "store_keys") >= keys);
        restart_all(sim, 2);
        check(sim, 0, ENTRIES);
    }
    on_one_and_three!(test);
}

#[test]
fn old_program_discards_a_partly_staged_migration() {
    fn test<S: Service<Config = App>>(sim: &mut Simulation<S>) {
        begin_staging(sim);
        switch(sim, FIRST, old());
        check(sim, ENTRIES, 0);
    }
    on_one_and_three!(test);
}

#[test]
fn old_nodes_serve_again_if_a_migration_fails_on_frozen_tables() {
    sim::seeds(1).nodes(3).run::<ReplicatedService>(old().replicated(3), |sim| {
        begin_staging(sim);
        sim.allow_failures();
        switch(sim, FIRST, old().migration(2, |_| Err("a mistake".into())));
        sim.run_until(|sim| !sim.failures().is_empty());
        assert!(sim.failures()[0].1.contains("migration 2 failed: a mistake"));
        assert_eq!(ask(sim, NodeId(1), ClientRequest::post("/numbers/0")), (200, "2".into()));
    });
}

#[test]
fn large_migration_misses_no_write_of_an_old_node() {
    sim::seeds(1).nodes(3).run::<ReplicatedService>(old().replicated(3), |sim| {
        entries(sim, "/numbers");
        let upgraded = random_node(sim);
        let writer = NodeId((upgraded.0 + 1) % 3);
        switch(sim, upgraded, new());
        let mut confirmed = 0;
        for key in 0..100 {
            let (status, _) = ask(sim, writer, ClientRequest::post(format!("/numbers/late{key}")));
            confirmed += usize::from(status == 200);
            sim.run_for(Duration::from_millis(20));
        }
        check(sim, 0, ENTRIES + confirmed);
    });
}

#[test]
fn cluster_restores_the_largest_entry_that_a_migration_can_write() {
    let with_entry = |bytes| old().migration(2, move |tx| tx.insert(INDEX, &"x".repeat(bytes), &1));
    // The name of the table, the value and the framing take 17 bytes.
    let largest = (7 << 19) - 17;
    let mut backup = Vec::new();
    sim::seeds(1).run::<AppService>(old(), |sim| {
        sim.allow_failures();
        switch(sim, FIRST, with_entry(largest + 1));
        sim.run_until(|sim| !sim.failures().is_empty());
        assert!(sim.failures()[0].1.contains("migration 2 failed: a value has more than"));
        switch(sim, FIRST, with_entry(largest));
        backup = sim.http(ClientRequest::get("/backup")).unwrap().body.to_vec();
    });
    let restored = with_entry(largest).restore(backup).replicated(3);
    sim::seeds(1).nodes(3).run::<ReplicatedService>(restored, |sim| check(sim, ENTRIES, 1));
}
