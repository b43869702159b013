//! Tables of two kinds with one name.

use ringwise::app::{
    App, AppService, ClientRequest, Core, Keys, ReplicatedService, Request, Response, Result, Table,
};
use ringwise::sim::{self, Faults, Simulation};
use ringwise::{NodeId, Service, SimHttp};

#[test]
fn empty_table_fails_while_only_its_unused_namesake_has_entries() {
    let app = || App::new().listen("localhost:80").post("/{kind}/{operation}", operate);
    let runs = |cores| sim::seeds(2).cores(cores).faults(Faults::none());
    runs(1).run::<AppService>(app(), scenario);
    runs(4).run::<AppService>(app(), scenario);
    runs(2).nodes(3).run::<ReplicatedService>(app().replicated(3), scenario);
}

async fn operate(request: Request, core: Core) -> Result {
    let is_sharded = request.parameter::<String>("kind")? == "new";
    let table = if is_sharded { Table::<u8>::new("balances") } else { Table::transactional("balances") };
    match &*request.parameter::<String>("operation")? {
        "insert" => table.insert(&core, "ann", &1).await?,
        "remove" => _ = table.remove(&core, "ann").await?,
        "scan" => _ = table.scan(&core, Keys::all()).await?,
        "read" => _ = core.read(move |tx| tx.get(table, "ann")).await?,
        "declared" => _ = table.beside_other_kind().get(&core, "ann").await?,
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
        check(sim, filled, "insert", 204);
        restart(sim);
        for operation in ["get", "scan", if empty == "new" { "remove" } else { "read" }, "insert", "get"] {
            check(sim, empty, operation, 500);
        }
        check(sim, empty, "declared", 204);
        restart(sim);
        // The program copies the entries.
        check(sim, filled, "scan", 204);
        check(sim, empty, "insert", 204);
        restart(sim);
        // A table that has had entries may become empty.
        check(sim, empty, "remove", 204);
        check(sim, empty, "get", 204);
        check(sim, filled, "remove", 204);
        restart(sim);
        check(sim, empty, "get", 204);
    }
}

#[track_caller]
fn check<S: Service>(sim: &mut Simulation<S>, kind: &str, operation: &str, status: u16) {
    let pending = sim.start_http_at(NodeId(0), 0, ClientRequest::post(format!("/{kind}/{operation}")));
    assert_eq!(sim.wait_http(pending).unwrap().status, status, "{kind} {operation}");
}

fn restart<S: Service>(sim: &mut Simulation<S>) {
    sim.power_cut(NodeId(0));
    sim.restart(NodeId(0));
}
