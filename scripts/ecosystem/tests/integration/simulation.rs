//! A hyper client and an axum server on two simulated nodes.

use axum::body::{Body, Bytes, to_bytes};
use axum::routing::{get, post};
use axum::{Router, http::StatusCode};
use futures_util::stream;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use ringwise::app::{App, AppService, Core, Result};
use ringwise::net::TcpStream;
use ringwise::sim::{self, Faults, Setup, Simulation};
use ringwise::task::random;
use ringwise::{CoreId, NodeId, sleep, spawn, timeout};
use std::io;
use std::time::Duration;
use tower_http::timeout::TimeoutLayer;

const SERVER: NodeId = NodeId(0);
const CLIENT: NodeId = NodeId(1);
const CORES: u16 = 2;
const TIMEOUT: Duration = Duration::from_secs(2);
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, PartialEq)]
enum Outcome {
    Echoed,
    Wrong,
    Failed(String),
}

type Outcomes = Vec<Outcome>;
type Cluster = Simulation<AppService<Outcomes>>;

fn server() -> App<Outcomes> {
    App::with_state(Vec::new).main(async |_| {
        let router = Router::new()
            .route("/", post(async |body: Bytes| body))
            .route("/endless", get(async || Body::from_stream(stream::pending::<io::Result<Bytes>>())))
            .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, Duration::from_hours(1)));
        Ok(ringwise::axum::serve("0.0.0.0:80", router).head_timeout(HEAD_TIMEOUT).await?)
    })
}

fn client() -> App<Outcomes> {
    App::with_state(Vec::new).background_on_each_core(async |core| {
        loop {
            if let Err(error) = use_connection(&core).await {
                core.state(|outcomes| outcomes.push(Outcome::Failed(error.to_string())));
            }
            sleep(PAUSE).await;
        }
    })
}

/// Sends requests on a new connection until one fails.
async fn use_connection(core: &Core<Outcomes>) -> Result<()> {
    let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
    let stream = timeout(TIMEOUT, TcpStream::connect("node0:80")).await.map_err(timed_out)??;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    spawn(connection);
    loop {
        let outcome = timeout(TIMEOUT, echo(&mut sender)).await.map_err(timed_out)??;
        core.state(|outcomes| outcomes.push(outcome));
        sleep(PAUSE).await;
    }
}

async fn echo(sender: &mut http1::SendRequest<Body>) -> Result<Outcome> {
    let sent = random().to_string().repeat(1 << (random() % 13));
    sender.ready().await?;
    let response = sender.send_request(hyper::Request::post("/").body(Body::from(sent.clone()))?).await?;
    let is_ok = response.status() == 200;
    let received = to_bytes(Body::new(response.into_body()), usize::MAX).await?;
    Ok(if is_ok && received == sent { Outcome::Echoed } else { Outcome::Wrong })
}

/// Runs until each core of the client has had `count` more outcomes that match.
fn expect(sim: &mut Cluster, count: usize, matches: impl Fn(&Outcome) -> bool) {
    let matching = |sim: &Cluster, core| {
        sim.shard(CLIENT, CoreId(core)).state(|outcomes| outcomes.iter().filter(|each| matches(each)).count())
    };
    let goals: Vec<_> = (0..CORES).map(|core| (core, matching(sim, core) + count)).collect();
    sim.run_until(|sim| goals.iter().all(|&(core, goal)| matching(sim, core) >= goal));
}

/// Returns the hash of the trace, which covers the bytes on the network, and the client's outcomes.
fn run_through_faults(seed: u64) -> (u64, Outcomes) {
    let echoed = |outcome: &Outcome| *outcome == Outcome::Echoed;
    let timed_out = |outcome: &Outcome| matches!(outcome, Outcome::Failed(error) if error == "timed out");
    let mut sim = Cluster::stopped(seed, Setup::new(server()).nodes(2).cores(CORES).faults(Faults::harsh()));
    sim.set_config(CLIENT, client());
    sim.restart(SERVER);
    sim.restart(CLIENT);
    sim.run_until(|sim| sim.counts().of("fault: reset") >= 2);
    expect(&mut sim, 3, echoed);

    for is_symmetric in [true, false] {
        sim.cut_link(SERVER, CLIENT, is_symmetric);
        // The partition outlasts the server's timeout.
        expect(&mut sim, 6, timed_out);
        sim.heal_link(SERVER, CLIENT);
        expect(&mut sim, 3, echoed);
    }
    sim.kill(SERVER);
    expect(&mut sim, 1, |outcome| !echoed(outcome));
    sim.restart(SERVER);
    expect(&mut sim, 3, echoed);

    let outcomes: Outcomes =
        (0..CORES).flat_map(|core| sim.shard(CLIENT, CoreId(core)).state(std::mem::take)).collect();
    assert!(!outcomes.contains(&Outcome::Wrong), "{outcomes:?}");
    (sim.trace_hash(), outcomes)
}

#[test]
fn hyper_recovers_from_resets_and_partitions_with_one_trace_per_seed() {
    let mut runs = Vec::new();
    sim::for_seeds(5, |seed| runs.push(run_through_faults(seed)));
    assert!(runs.windows(2).all(|pair| pair[0].0 != pair[1].0));
    // A date from the system clock would now differ.
    std::thread::sleep(Duration::from_secs(1));
    let mut runs = runs.into_iter();
    sim::for_seeds(5, |seed| assert_eq!(Some(run_through_faults(seed)), runs.next()));
}

#[test]
fn head_timeout_of_hyper_uses_virtual_time() {
    sim::seeds(3).run(server(), |sim: &mut Cluster| {
        sim.run_for(PAUSE);
        let client = sim.client();
        sim.run_for(HEAD_TIMEOUT / 2);
        sim.send(client, "GET /missing HTTP/1.1\r\n\r\nGET /unfinished");
        sim.run_for(HEAD_TIMEOUT - PAUSE);
        assert!(sim.received(client).starts_with(b"HTTP/1.1 404") && !sim.is_closed(client));
        assert!(sim.run_within(2 * PAUSE, |sim| sim.is_closed(client)));
    });
}

#[test]
fn first_head_times_out_before_the_protocol_is_known_and_with_http2() {
    sim::seeds(3).run(server(), |sim: &mut Cluster| {
        sim.run_for(PAUSE);
        for beginning in ["", "PRI *", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            let client = sim.client();
            sim.send(client, beginning);
            assert!(!sim.run_within(HEAD_TIMEOUT - PAUSE, |sim| sim.is_closed(client)));
            assert!(sim.run_within(2 * PAUSE, |sim| sim.is_closed(client)));
        }
    });
}

#[test]
fn shutdown_cuts_endless_responses_on_all_cores_just_before_its_deadline() {
    sim::seeds(5).cores(CORES).run(server(), |sim: &mut Cluster| {
        sim.run_for(PAUSE);
        let clients: Vec<_> = (0..CORES).map(|_| sim.client()).collect();
        clients.iter().for_each(|client| sim.send(*client, "GET /endless HTTP/1.1\r\n\r\n"));
        sim.run_for(2 * HEAD_TIMEOUT);
        sim.drain_within(SERVER, Duration::from_secs(10));
        let closed = |sim: &Cluster| clients.iter().filter(|client| sim.is_closed(**client)).count();
        assert!(!sim.run_within(Duration::from_secs(8), |sim| closed(sim) > 0));
        assert!(sim.run_within(Duration::from_millis(1500), |sim| closed(sim) == clients.len()));
        assert!(sim.received(clients[0]).ends_with(b"chunked\r\n\r\n"), "the body must not look complete");
    });
}

#[test]
fn shutdown_waits_briefly_for_the_first_request_of_a_connection() {
    sim::seeds(5).cores(CORES).run(server(), |sim: &mut Cluster| {
        sim.run_for(PAUSE);
        let [late, silent] = [sim.client(), sim.client()];
        sim.run_for(PAUSE);
        sim.drain_within(SERVER, Duration::from_secs(10));
        sim.run_for(PAUSE);
        sim.send(late, "GET /missing HTTP/1.1\r\n\r\n");
        assert!(sim.run_within(TIMEOUT, |sim| sim.is_closed(late) && sim.is_closed(silent)));
        assert!(sim.received(late).starts_with(b"HTTP/1.1 404"));
    });
}

#[test]
fn main_outlives_a_spawned_server_only_if_it_awaits_the_shutdown() {
    for awaits_shutdown in [true, false] {
        let app = App::with_state(|| false).main(async move |core| {
            let server = ringwise::spawn(ringwise::axum::serve("0.0.0.0:80", Router::new()).into_future());
            if awaits_shutdown {
                ringwise::signal::shutdown().await;
            }
            server.await??;
            sleep(TIMEOUT).await;
            core.state(|has_cleaned_up| *has_cleaned_up = true);
            Ok(())
        });
        sim::seeds(3).cores(CORES).run(app, |sim: &mut Simulation<AppService<bool>>| {
            sim.run_for(PAUSE);
            sim.drain_within(SERVER, Duration::from_secs(10));
            sim.run_until(|sim| sim.drained(SERVER));
            assert_eq!(sim.shard(SERVER, CoreId(0)).state(|has_cleaned_up| *has_cleaned_up), awaits_shutdown);
        });
    }
}

/// Returns the order in which a `watch` channel wakes ten tasks, and the branches that `select!` then picks.
async fn choices_of_tokio() -> Vec<u8> {
    let (commit, watched) = tokio::sync::watch::channel(());
    let (sender, mut woken) = tokio::sync::mpsc::unbounded_channel();
    for number in 0..10 {
        let (mut watched, sender) = (watched.clone(), sender.clone());
        spawn(async move { watched.changed().await.is_ok() && sender.send(number).is_ok() });
    }
    sleep(PAUSE).await;
    commit.send_replace(());
    let mut choices = Vec::new();
    for _ in 0..10 {
        choices.extend(woken.recv().await);
        tokio::select! {
            () = async {} => choices.push(0),
            () = async {} => choices.push(1),
        }
    }
    choices
}

#[test]
fn watch_and_select_follow_the_seed() {
    let [first, second] = [(); 2].map(|()| {
        let runs = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
        let own = runs.clone();
        ringwise::world::run(ringwise::world::seeds(10), async move |_| {
            let choices = choices_of_tokio().await;
            own.borrow_mut().push(choices);
        });
        runs.take()
    });
    assert_eq!(first, second);
    assert_ne!(first.first(), first.last());
}

#[ringwise::test(seeds = 5)]
async fn timeout_layer_uses_virtual_time() -> io::Result<()> {
    use tokio::io::AsyncReadExt;

    let listener = ringwise::net::TcpListener::bind("127.0.0.1:0").await?;
    let mut client = TcpStream::connect(listener.local_addr()?).await?;
    let router = Router::new()
        .route("/", get(std::future::pending::<()>))
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, Duration::from_hours(1)));
    spawn(ringwise::axum::serve(listener, router).into_future());
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    client.read_to_string(&mut response).await?;
    assert!(response.starts_with("HTTP/1.0 408"), "{response}");
    Ok(())
}
