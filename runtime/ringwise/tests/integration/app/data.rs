//! Transactions, watches, migrations and backups, on one node and in a cluster.

mod clocks;
mod cluster;
mod large;
mod lifetime;
mod storage;
mod values;

use ringwise::app::{
    App, AppService, ClientRequest, Core, HttpError, Keys, ReplicatedService, Request, Response, Result,
    Table,
};
use ringwise::sim::{self, Faults, Simulation};
use ringwise::{NodeId, Service, SimHttp};
use std::collections::BTreeMap;
use std::time::Duration;

const NUMBERS: Table<u64> = Table::transactional("numbers").beside_other_kind();
const SHARDED: Table<u64> = Table::new("numbers").beside_other_kind();

/// The operations of a transaction: a value inserts, and `None` removes.
type Writes = Vec<(String, Option<u64>)>;

fn table(request: &Request) -> Table<u64> {
    if request.path().starts_with("/sharded") { SHARDED } else { NUMBERS }
}

fn keys(request: &Request) -> Result<Keys> {
    let mut keys = Keys::prefix(request.query::<String>("prefix")?.unwrap_or_default());
    for (name, narrow) in
        [("from", Keys::from as fn(_, String) -> _), ("after", Keys::after), ("before", Keys::before)]
    {
        keys = request.query(name)?.into_iter().fold(keys, narrow);
    }
    keys = request.query("limit")?.into_iter().fold(keys, Keys::limit);
    Ok(if request.query::<String>("reverse")?.is_some() { keys.reverse() } else { keys })
}

/// Applies the writes, and lists keys in the same transaction.
async fn write(request: Request, core: Core) -> Result {
    let (writes, keys) = (request.json::<Writes>()?, keys(&request)?);
    let ending = request.query::<String>("end")?;
    core.transaction(move |tx| {
        for (key, value) in writes {
            match value {
                Some(value) => tx.insert(NUMBERS, &key, &value)?,
                None => _ = tx.remove(NUMBERS, &key)?,
            }
        }
        match ending.as_deref() {
            Some("error") => return Err(HttpError::new(409, "refused")),
            Some("panic") => panic!("refused"),
            Some("sharded") => tx.insert(SHARDED, "a", &1)?,
            Some("large") => tx.insert(Table::transactional("texts"), "a", &"x".repeat(3 << 20))?,
            _ => {}
        }
        Ok(Response::json(&tx.scan(NUMBERS, keys)?))
    })
    .await
}

async fn list(request: Request, core: Core) -> Result {
    Ok(Response::json(&table(&request).scan(&core, keys(&request)?).await?))
}

async fn increment(request: Request, core: Core) -> Result {
    let add = |value: &mut Option<u64>| Ok(*value.insert(value.unwrap_or(0) + 1));
    Ok(Response::json(&table(&request).update(&core, &request.parameter::<String>("key")?, add).await?))
}

/// Responds once the key has at least the given value.
async fn wait(request: Request, core: Core) -> Result {
    let (table, key) = (table(&request), request.parameter::<String>("key")?);
    let mut watch = table.watch(&core, &request.query("prefix")?.unwrap_or(key.clone()));
    let mut wakeups = 0;
    while table.get(&core, &key).await? < request.query("value")? {
        watch.changed().await?;
        wakeups += 1;
    }
    Ok(Response::json(&wakeups))
}

fn app() -> App {
    App::new()
        .listen("localhost:80")
        .get("/backup", async |_, core| Ok(Response::bytes("", core.backup().await?)))
        .post("/numbers", write)
        .get("/{table}", list)
        .post("/{table}/{key}", increment)
        .get("/{table}/{key}", wait)
}

/// Runs a generic test on one node and on three.
macro_rules! on_both {
    ($app:expr, $faults:expr, $test:ident) => {
        let runs = || sim::seeds(5).cores(3).faults($faults).fail_on_panics(false);
        runs().run::<AppService>($app, $test);
        runs().nodes(3).run::<ReplicatedService>($app.replicated(3), $test);
    };
}
use on_both;

fn random_node<S: Service>(sim: &mut Simulation<S>) -> NodeId {
    NodeId(sim.workload().next_u64() as u16 % sim.nodes())
}

/// Returns the status and the body, or status 0 if there was no response.
fn ask<S: Service>(sim: &mut Simulation<S>, node: NodeId, request: ClientRequest) -> (u16, String) {
    let pending = sim.start_http_at(node, 0, request);
    sim.wait_http(pending)
        .map_or((0, String::new()), |response| (response.status, response.text().trim().into()))
}

/// Repeats a request on random nodes while it has certainly had no effect.
fn send<S: Service>(sim: &mut Simulation<S>, request: ClientRequest) -> (u16, String) {
    let mut attempts = (0..100).map(|_| {
        let node = random_node(sim);
        ask(sim, node, request.clone())
    });
    attempts.find(|(status, _)| *status != 503).expect("the service makes no progress")
}

fn entries<S: Service>(sim: &mut Simulation<S>, path: &str) -> Vec<(String, u64)> {
    let (status, body) = send(sim, ClientRequest::get(path));
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

fn restart_all<S: Service>(sim: &mut Simulation<S>, cores: u16) {
    for node in (0..sim.nodes()).map(NodeId) {
        sim.power_cut(node);
        sim.set_cores(node, cores);
    }
    (0..sim.nodes()).for_each(|node| sim.restart(NodeId(node)));
}

#[test]
fn scans_agree_with_a_model_and_see_their_own_changes() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        const KEYS: [&str; 8] = ["", "a", "a0", "aa", "ab", "b", "ba", "c"];
        let mut model = BTreeMap::new();
        for round in 0..30 {
            let mut pick = |count: usize| sim.workload().next_u64() as usize % count;
            let writes: Writes =
                (0..3).map(|_| (KEYS[pick(8)].into(), (pick(3) > 0).then_some(round))).collect();
            for (key, value) in writes.clone() {
                _ = value.map_or(model.remove(&key), |value| model.insert(key, value));
            }
            let (prefix, bound, limit) = (["", "a"][pick(2)], KEYS[pick(8)], 1 + pick(5));
            let (side, direction) = (["from", "after", "before"][pick(3)], ["reverse", "forward"][pick(2)]);
            let is_inside = |key: &str| match side {
                "from" => key >= bound,
                "after" => key > bound,
                _ => key < bound,
            };
            let mut expected: Vec<_> = model
                .clone()
                .into_iter()
                .filter(|(key, _)| key.starts_with(prefix) && is_inside(key))
                .collect();
            if direction == "reverse" {
                expected.reverse();
            }
            expected.truncate(limit);
            let path = format!("/numbers?prefix={prefix}&{side}={bound}&limit={limit}&{direction}=1");
            let inside = send(sim, ClientRequest::post(&path).json(&writes));
            assert_eq!(inside, (200, serde_json::to_string(&expected).unwrap()), "{path}");
            assert_eq!(entries(sim, &path), expected, "{path}");
            if round % 7 == 6 {
                restart_all(sim, 1 + round as u16 % 4);
            }
        }
        for key in &KEYS[1..] {
            send(sim, ClientRequest::post(format!("/sharded/{key}")));
        }
        assert_eq!(entries(sim, "/sharded?before=b&reverse=1&limit=2"), [("ab".into(), 1), ("aa".into(), 1)]);
    }
    on_both!(app(), Faults::rough(), test);
}

#[test]
fn failed_transaction_changes_nothing_and_spares_its_batch() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        entries(sim, "/numbers");
        let request = |end: &str, key: &str, value| {
            ClientRequest::post(format!("/numbers?end={end}")).json(&[(key, value), ("shared", value)])
        };
        let requests = [
            request("commit", "first", Some(1)),
            request("error", "first", None),
            request("panic", "lost", Some(2)),
            request("sharded", "lost", Some(3)),
            request("large", "lost", Some(4)),
            request("commit", "last", Some(1)),
        ];
        let statuses: Vec<_> =
            sim.http_all(requests).into_iter().map(|response| response.unwrap().status).collect();
        assert_eq!(statuses, [200, 409, 500, 500, 413, 200]);
        assert_eq!(entries(sim, "/numbers"), ["first", "last", "shared"].map(|key| (key.into(), 1)));
    }
    on_both!(app(), Faults::none(), test);
}

/// Checks that no increment is lost or repeated, that 503 means no effect, and that no read is stale.
#[test]
fn counter_is_linearizable_under_faults() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        let (mut seen, mut uncertain) = (Vec::<u64>::new(), 0);
        for _ in 0..40 {
            let floor = seen.iter().copied().max().unwrap_or(0);
            let nodes = [(); 4].map(|()| random_node(sim));
            let read = sim.start_http_at(nodes[0], 0, ClientRequest::get("/numbers"));
            for pending in nodes.map(|node| sim.start_http_at(node, 0, ClientRequest::post("/numbers/a"))) {
                match sim.wait_http(pending) {
                    Ok(response) if response.status == 200 => {
                        let value = response.json().unwrap();
                        assert!(value > floor && !seen.contains(&value), "{value} after {seen:?}");
                        seen.push(value);
                    }
                    Ok(response) if matches!(response.status, 503 | 507) => {}
                    _ => uncertain += 1,
                }
            }
            if let Ok(read) = sim.wait_http(read).and_then(|response| response.json::<Vec<(String, u64)>>()) {
                assert!(read.first().map_or(0, |(_, value)| *value) >= floor);
            }
            sim.run_for(Duration::from_millis(250));
        }
        sim.stop_faults();
        restart_all(sim, 2);
        let total = entries(sim, "/numbers").first().map_or(0, |(_, value)| *value);
        assert!(seen.iter().all(|value| *value <= total) && total <= seen.len() as u64 + uncertain);
    }
    on_both!(app(), Faults::disastrous(), test);
}

#[test]
fn watches_see_changes_of_their_prefix_from_every_core_and_node() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        for table in ["numbers", "sharded"] {
            entries(sim, "/numbers");
            let watch = |sim: &mut Simulation<S>, path: &str| {
                let node = random_node(sim);
                sim.start_http_at(node, 0, ClientRequest::get(format!("/{table}/{path}")))
            };
            let narrow = watch(sim, "abc?value=1");
            let wide =
                ["", "a", "ab", "abc"].map(|prefix| watch(sim, &format!("abc?value=3&prefix={prefix}")));
            sim.run_for(Duration::from_secs(2));
            for key in ["abb", "ab", "abd", "b", "abc", "abc", "abc"] {
                assert_eq!(send(sim, ClientRequest::post(format!("/{table}/{key}"))).0, 200);
            }
            assert_eq!(sim.wait_http(narrow).unwrap().text(), "1", "other keys must not wake a watch");
            for pending in wide {
                assert_eq!(sim.wait_http(pending).unwrap().status, 200);
            }
        }
    }
    on_both!(app(), Faults::rough(), test);
}
