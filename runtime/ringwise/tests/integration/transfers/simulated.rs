//! Runs the transfers in the simulator. Each test also checks that tasks have made direct calls, and that the faults have occurred.

use super::{echo, pair, proxy, receive, run, send};
use ringwise::app::{App, AppService, Core};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::sim::{Counts, Faults, Simulation, seeds};
use ringwise::task::random;
use ringwise::{CoreId, NodeId, Seed, sleep, spawn, timeout};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const ECHO_PORT: u16 = 7000;
/// A peer without power does not answer, and sends no reset.
const PATIENCE: Duration = Duration::from_secs(2);
const DIRECT_CALLS: &[&str] =
    &["on_bytes readable", "direct bytes received", "direct bytes sent", "transferred connections"];

fn with_echo<S: 'static>(app: App<S>) -> App<S> {
    app.accept(format!("0.0.0.0:{ECHO_PORT}"), async |stream, _| {
        echo(stream, usize::MAX, Seed::new(random()).stream("echo"));
        Ok(())
    })
}

fn random_bytes(seed: Seed, length: usize) -> Rc<[u8]> {
    let mut data = vec![0; length];
    seed.stream("data").fill(&mut data);
    data.into()
}

#[test]
fn every_byte_arrives_once_and_in_order() {
    let app = App::new().main(async |_| Ok(run(random(), 500_000, false).await?));
    let mut counts = Counts::new();
    for faults in [Faults::none(), Faults::rough()] {
        let runs = seeds(5).cores(2).faults(faults).timeout(Duration::from_secs(600));
        runs.run(app.clone(), |sim: &mut Simulation<AppService>| {
            sim.run_until(|sim| sim.drained(NodeId(0)));
            counts.add(sim.counts());
        });
    }
    counts.assert_all(DIRECT_CALLS);
    counts.assert_all(&[
        "direct bytes spliced",
        "direct errors",
        "input waited below a mark",
        "fault: short direct receive",
        "fault: short direct send",
    ]);
}

/// Both ends take turns, so each message finds its socket empty. The writer of a long one can then send so much that it has to yield, and
/// a short one is flushed directly.
#[test]
fn requests_of_changing_sizes_and_their_replies_arrive() {
    const LENGTHS: [usize; 8] = [700_000, 700_000, 700_000, 700_000, 2000, 2000, 2000, 2000];
    /// Two such writes use up a task's turn, and fit into a large window.
    const WRITE_BYTES: usize = 230_000;
    let app = App::new().main(async |_| {
        let seed = Seed::new(random());
        let requests = (0..)
            .zip(LENGTHS)
            .map(move |(index, length)| random_bytes(seed.derive("request", index), length));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let [mut client, mut server] =
            pair(&listener, listener.local_addr()?, &mut seed.stream("pair")).await?;
        let expected = requests.clone();
        let replies = spawn(async move {
            for request in expected {
                assert!(server.next_bytes(request.len()).await? == *request, "wrong bytes have arrived");
                server.write_all(&request[..100]).await?;
            }
            io::Result::Ok(())
        });
        for request in requests {
            for part in request.chunks(WRITE_BYTES) {
                client.write_all(part).await?;
            }
            client.flush().await?;
            assert_eq!(client.next_bytes(100).await?, request[..100]);
        }
        Ok(replies.await??)
    });
    let mut counts = Counts::new();
    seeds(50).faults(Faults::rough()).run(app, |sim: &mut Simulation<AppService>| {
        sim.run_until(|sim| sim.drained(NodeId(0)));
        counts.add(sim.counts());
    });
    counts.assert_all(&["direct bytes received", "direct bytes sent", "fault: short direct send"]);
}

/// Sends data through a local proxy to the other node's echo server. It panics if wrong bytes return, or if they end early without an error.
async fn exchange(listener: &TcpListener, core: &Core<u32>) -> io::Result<()> {
    let seed = Seed::new(random());
    let other = Simulation::<AppService>::ip(NodeId(1 - core.shard().node.0));
    let back = timeout(PATIENCE, TcpStream::connect(SocketAddr::new(other, ECHO_PORT))).await??;
    let [client, front] = pair(listener, listener.local_addr()?, &mut seed.stream("front")).await?;
    let relay = spawn(proxy(front, back, seed.stream("proxy")));
    let (reader, writer) = client.into_split();
    let data = random_bytes(seed, 500_000);
    let output = data.clone();
    let sender = spawn(async move { send(writer, &output, seed.stream("send")).await });
    let received = timeout(PATIENCE, receive(reader, &data, seed.stream("receive"))).await;
    sender.abort();
    relay.abort();
    assert!(
        !sender.await.is_err_and(|error| error.is_panic())
            && !relay.await.is_err_and(|error| error.is_panic())
    );
    received?
}

#[test]
fn resets_crashes_and_partitions_end_a_transfer_with_an_error() {
    let app = with_echo(App::with_state(|| 0_u32)).main(async |core| {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        loop {
            let is_complete = exchange(&listener, &core).await.is_ok();
            core.state(|complete| *complete += u32::from(is_complete));
            sleep(Duration::from_millis(300)).await;
        }
    });
    let faults =
        Faults { heal_max: Duration::from_millis(500), refuse: 0, lose_dial: 0, ..Faults::disastrous() };
    let mut counts = Counts::new();
    seeds(8).nodes(2).cores(2).faults(faults).run(app, |sim: &mut Simulation<AppService<u32>>| {
        sim.run_for(Duration::from_secs(5));
        sim.stop_faults();
        for node in [NodeId(0), NodeId(1)] {
            let complete =
                |sim: &Simulation<AppService<u32>>| sim.shard(node, CoreId(0)).state(|complete| *complete);
            let before = complete(sim);
            sim.run_until(|sim| complete(sim) > before);
        }
        counts.add(sim.counts());
    });
    counts.assert_all(DIRECT_CALLS);
    counts.assert_all(&[
        "direct bytes spliced",
        "direct errors",
        "fault: reset",
        "kill",
        "power cut",
        "link cut",
    ]);
}

#[test]
fn a_shutdown_lets_slow_and_stalled_peers_finish() {
    let mut counts = Counts::new();
    seeds(10).cores(2).faults(Faults::rough()).run(
        with_echo(App::new()),
        |sim: &mut Simulation<AppService>| {
            let data = random_bytes(Seed::new(sim.seed()), 1 << 20);
            let clients @ [slow, stalled] = [sim.client(), sim.client()];
            sim.slow_down(slow, 1 << 20);
            for client in clients {
                sim.send(client, &data);
                sim.finish(client);
            }
            sim.run_until(|sim| clients.iter().all(|client| !sim.received(*client).is_empty()));
            sim.stall(stalled);
            sim.drain_within(NodeId(0), Duration::from_secs(50));
            sim.run_for(Duration::from_secs(2));
            sim.unstall(stalled);
            sim.run_until(|sim| {
                sim.drained(NodeId(0)) && clients.iter().all(|client| sim.is_closed(*client))
            });
            assert!(clients.iter().all(|client| *sim.received(*client) == *data), "wrong bytes have arrived");
            counts.add(sim.counts());
        },
    );
    counts.assert_all(DIRECT_CALLS);
}
