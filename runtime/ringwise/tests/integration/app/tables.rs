//! Durable tables.

use super::{Sim, get, send, simulate};
use ringwise::app::{App, ClientRequest, HttpError, Response, Table};
use ringwise::sim::{self, Faults};
use ringwise::{NodeId, SimHttp};
use std::time::Duration;

const COUNTS: Table<u64> = Table::new("count");
/// The name of `COUNTS` is deliberately a prefix of this table's name, to check that the two tables do not share keys.
const FLOATS: Table<f64> = Table::new("counts");

fn app() -> App {
    App::new()
        .get("/", async |request, core| {
            let prefix: String = request.query("prefix")?.unwrap_or_default();
            let after: Option<String> = request.query("after")?;
            Ok(Response::json(&COUNTS.list(&core, &prefix, after.as_deref(), 2).await?))
        })
        .get("/float/{value}", async |request, core| {
            FLOATS.insert(&core, "a", &request.parameter("value")?).await?;
            Ok(Response::json(&FLOATS.get(&core, "a").await?))
        })
        .get("/{key}", async |request, core| Ok(Response::json(&COUNTS.get(&core, request.path()).await?)))
        .put("/{key}", async |request, core| {
            Ok(Response::json(&COUNTS.insert_new(&core, request.path(), &0).await?))
        })
        .delete("/{key}", async |request, core| {
            Ok(Response::json(&COUNTS.remove(&core, request.path()).await?))
        })
        .post("/{key}", async |request, core| {
            let ending = request.query_string().to_owned();
            let count = COUNTS.update(&core, request.path(), move |count| {
                *count.get_or_insert(0) += 1;
                match ending.as_str() {
                    "error" => Err(HttpError::new(409, "refused")),
                    "panic" => panic!("refused"),
                    "remove" => Ok(count.take()),
                    _ => Ok(*count),
                }
            });
            Ok(Response::json(&count.await?))
        })
}

#[test]
fn concurrent_updates_are_atomic_and_survive_faults_and_core_changes() {
    sim::seeds(10).cores(3).faults(Faults::disastrous()).run(
        app().listen("localhost:80"),
        |sim: &mut Sim| {
            let mut counts: Vec<u64> = Vec::new();
            for cores in [1, 4, 2, 3, 1, 2] {
                let responses = sim.http_all((0..8).map(|_| ClientRequest::post("/a")));
                counts.extend(
                    responses.into_iter().flatten().filter_map(|response| response.json::<u64>().ok()),
                );
                sim.power_cut(NodeId(0));
                sim.free_disk(NodeId(0));
                sim.set_cores(NodeId(0), cores);
                sim.restart(NodeId(0));
            }
            counts.sort_unstable();
            assert!(counts.len() > 8 && counts.is_sorted_by(|a, b| a < b), "{counts:?}");
        },
    );
}

#[test]
fn reads_wait_until_their_value_is_durable() {
    for read in ["/a", "/"] {
        simulate(app(), |sim| {
            sim.set_disk_delay(NodeId(0), Duration::from_secs(20));
            let _unacknowledged = sim.start_http(ClientRequest::post("/a"));
            sim.run_for(Duration::from_secs(5));
            let seen = get(sim, read);
            assert!(seen.contains('1'), "{seen}");
            sim.power_cut(NodeId(0));
            sim.restart(NodeId(0));
            assert_eq!(get(sim, read), seen);
        });
    }
}

#[test]
fn refused_writes_change_nothing() {
    simulate(app(), |sim| {
        assert_eq!(send(sim, ClientRequest::post("/a")), "200 1");
        assert_eq!(send(sim, ClientRequest::post("/a?error")), "409 refused");
        assert_eq!(send(sim, ClientRequest::post("/a?panic")), "500 internal server error");
        assert_eq!(send(sim, ClientRequest::put("/a")), "200 false");
        assert_eq!(send(sim, ClientRequest::post("/a?remove")), "200 2");
        assert_eq!(send(sim, ClientRequest::delete("/a")), "200 false");
    });
}

#[test]
fn floats_are_stored_exactly_or_refused() {
    simulate(app(), |sim| {
        assert_eq!(get(sim, "/float/31.245270191439438"), "200 31.245270191439438");
        assert_eq!(get(sim, "/float/NaN"), "500 internal server error");
    });
}

#[test]
fn list_pages_through_one_table_in_key_order() {
    simulate(app(), |sim| {
        get(sim, "/float/1");
        sim.http_all(["/b3", "/a", "/b1", "/c", "/b2", "/b0"].map(ClientRequest::put));
        assert_eq!(send(sim, ClientRequest::delete("/b0")), "200 true");
        assert_eq!(get(sim, "/?prefix=/b&after=/"), r#"200 [["/b1",0],["/b2",0]]"#);
        assert_eq!(get(sim, "/?prefix=/b&after=/b2"), r#"200 [["/b3",0]]"#);
        assert_eq!(get(sim, "/?after=/b3"), r#"200 [["/c",0]]"#);
    });
}

#[test]
fn full_disk_refuses_writes_and_serves_reads_of_durable_data() {
    sim::seeds(5).run(app().health_routes().listen("localhost:80"), |sim: &mut Sim| {
        send(sim, ClientRequest::post("/a"));
        sim.fill_disk(NodeId(0));
        let waiting = sim.start_http(ClientRequest::post("/b"));
        sim.run_for(Duration::from_secs(1));
        assert_eq!(send(sim, ClientRequest::post("/a")), "507 the disk is full");
        assert_eq!(send(sim, ClientRequest::post("/b")), "507 the disk is full");
        assert_eq!(get(sim, "/b"), "507 the disk is full");
        assert_eq!(get(sim, "/a"), "200 1");
        assert_eq!(get(sim, "/?prefix=/a"), r#"200 [["/a",1]]"#);
        assert_eq!(get(sim, "/readyz"), "503 the disk is full");
        assert!(get(sim, "/healthz").starts_with("200"));
        sim.free_disk(NodeId(0));
        assert_eq!(sim.wait_http(waiting).unwrap().text(), "1");
        sim.run_for(Duration::from_secs(1));
        assert!(get(sim, "/readyz").starts_with("200"));
    });
}

#[test]
fn writes_get_503_while_too_many_wait_for_the_disk() {
    let app = app().patch("/", async |_, core| {
        let key = "k".repeat(8 << 20);
        let mut writes: Vec<_> = (0..9).map(|count| COUNTS.insert(&core, &key, &count)).collect();
        writes.remove(8).await.map(|()| Response::empty(200))
    });
    sim::seeds(1).run(app.listen("localhost:80"), |sim: &mut Sim| {
        assert_eq!(
            send(sim, ClientRequest::new(ringwise::http::Method::Patch, "/")),
            "503 the server is busy"
        );
        sim.run_for(Duration::from_secs(5));
        assert_eq!(send(sim, ClientRequest::post("/a")), "200 1");
    });
}
