//! The warning about tables of two kinds with one name. The test needs its own logger, which the integration tests cannot install.

use crate::support::trial;
use libtest_mimic::Trial;
use ringwise::app::{
    App, AppService, ClientRequest, Core, Keys, ReplicatedService, Request, Response, Result, Table,
};
use ringwise::sim::{self, Faults, Simulation};
use ringwise::{NodeId, Service, SimHttp};
use std::cell::RefCell;

thread_local! {
    static WARNINGS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

struct Recorder;

impl log::Log for Recorder {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let message = record.args().to_string();
        if message.starts_with("the table `") {
            WARNINGS.with_borrow_mut(|warnings| warnings.push(message));
        }
    }

    fn flush(&self) {}
}

pub(crate) fn trials() -> [Trial; 1] {
    [trial("table_kinds::empty_table_warns_once_if_its_namesake_has_entries", || {
        log::set_logger(&Recorder).unwrap();
        log::set_max_level(log::LevelFilter::Warn);
        let app = || App::new().listen("localhost:80").post("/{kind}/{operation}", operate);
        let runs = |cores| sim::seeds(2).cores(cores).faults(Faults::none());
        runs(1).run::<AppService>(app(), scenario);
        runs(4).run::<AppService>(app(), scenario);
        runs(2).nodes(3).run::<ReplicatedService>(app().replicated(3), scenario);
    })]
}

async fn operate(request: Request, core: Core) -> Result {
    let is_sharded = request.parameter::<String>("kind")? == "new";
    let table = if is_sharded { Table::<u8>::new("balances") } else { Table::transactional("balances") };
    match &*request.parameter::<String>("operation")? {
        "insert" => table.insert(&core, "ann", &1).await?,
        "remove" => _ = table.remove(&core, "ann").await?,
        "scan" => _ = table.scan(&core, Keys::all()).await?,
        "read" => _ = core.read(move |tx| tx.get(table, "ann")).await?,
        _ => {
            for key in ["a", "b", "c", "d", "e", "f"] {
                table.get(&core, key).await?;
            }
        }
    }
    Ok(Response::empty(204))
}

fn scenario<S: Service>(sim: &mut Simulation<S>) {
    for (filled, empty) in [("new", "transactional"), ("transactional", "new")] {
        let warning = format!("`balances` is empty as `Table::{empty}`");
        check(sim, empty, "get", None);
        check(sim, filled, "insert", None);
        check(sim, empty, "get", Some(&warning));
        for operation in ["get", "scan", if empty == "new" { "remove" } else { "read" }, "insert"] {
            restart(sim);
            check(sim, filled, "get", None);
            check(sim, empty, operation, Some(&warning));
            check(sim, empty, operation, None);
        }
        // Both tables have entries now, and then neither has.
        restart(sim);
        check(sim, empty, "get", None);
        check(sim, empty, "remove", None);
        check(sim, filled, "remove", None);
        check(sim, empty, "get", None);
    }
}

#[track_caller]
fn check<S: Service>(sim: &mut Simulation<S>, kind: &str, operation: &str, expected: Option<&str>) {
    let pending = sim.start_http_at(NodeId(0), 0, ClientRequest::post(format!("/{kind}/{operation}")));
    assert_eq!(sim.wait_http(pending).unwrap().status, 204);
    let warnings = WARNINGS.take();
    assert_eq!(warnings.len(), expected.iter().len(), "{kind} {operation}: {warnings:?}");
    assert!(expected.is_none_or(|text| warnings[0].contains(text)), "{warnings:?}");
}

fn restart<S: Service>(sim: &mut Simulation<S>) {
    sim.power_cut(NodeId(0));
    sim.restart(NodeId(0));
}
