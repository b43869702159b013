//! A shutdown keeps the sockets of all cores open while any core has work. See also `tests/processes/embedding/shutdown.rs`.

use super::real_cores::{self, address};
use super::{Counter, Sim};
use ringwise::app::{App, ClientRequest, Table};
use ringwise::net::{TcpListener, TcpStream, UdpSocket};
use ringwise::sim::{self, Faults};
use ringwise::task::{delay_shutdown, spawn_blocking, spawn_on, until_shutdown};
use ringwise::{CoreId, MockResponse, NodeId, Runtime, SimHttp, sleep, spawn};
use std::cell::Cell;
use std::future::pending;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::oneshot;

const MOMENT: Duration = Duration::from_millis(20);
const SECOND: Duration = Duration::from_secs(1);
const HOPS: u32 = 12;
const TABLE: Table<u8> = Table::new("table");

type Core = ringwise::app::Core<()>;
/// Starts the work that needs the sockets of the last core. It can be called on any core.
type Finish = Box<dyn FnOnce() + Send>;

thread_local! {
    /// A stream of core 0 from before the shutdown, which closes the listeners.
    static SPARE_STREAM: Cell<Option<TcpStream>> = const { Cell::new(None) };
}

fn next_core() -> CoreId {
    let shard = Core::current().shard();
    CoreId((shard.core.0 + 1) % shard.cores)
}

/// Starts a task for which the shutdown waits.
fn work(task: impl Future<Output = ()> + 'static) {
    spawn(delay_shutdown(task));
}

async fn stream_pair() -> [TcpStream; 2] {
    let listener = TcpListener::bind(address(0)).await.unwrap();
    [TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), listener.accept().await.unwrap().0]
}

/// Opens sockets in a local task of this core. That task uses them when the returned closure is called.
async fn open_sockets(finished: Counter) -> Finish {
    let [mut near, mut far] = stream_pair().await;
    let udp = UdpSocket::bind(address(0)).await.unwrap();
    let (start, started) = oneshot::channel::<oneshot::Sender<()>>();
    spawn(async move {
        let done = started.await.unwrap();
        near.write_all(b"ping").await.unwrap();
        assert_eq!(far.next_bytes(4).await.unwrap(), b"ping");
        udp.send_to(b"ping", udp.local_addr().unwrap()).await.unwrap();
        if real_cores::is_running() {
            udp.recv_from(&mut [0; 4]).await.unwrap();
        }
        done.send(()).unwrap();
    });
    Box::new(|| {
        work(async move {
            sleep(MOMENT).await;
            let (done, ended) = oneshot::channel();
            start.send(done).unwrap();
            ended.await.unwrap();
            finished.add(1);
            if real_cores::is_running() {
                eprintln!("the work has finished");
            }
        });
    })
}

/// Returns an app in which core 0 has the only work, which calls `pass_on` during the shutdown.
fn app<F: Future<Output = ()> + 'static>(finished: Counter, pass_on: fn(Finish) -> F) -> App {
    App::new().main(async move |core| {
        // A shutdown refuses the accesses to tables that are not open yet. The real cores have no data directory.
        let _ = TABLE.get(&core, "key").await;
        let finished = finished.clone();
        let finish = spawn_on(CoreId(core.shard().cores - 1), || open_sockets(finished)).await?;
        let [spare, _] = stream_pair().await;
        work(async move {
            until_shutdown(pending::<()>()).await;
            sleep(MOMENT).await;
            SPARE_STREAM.set(Some(spare));
            pass_on(finish).await;
            SPARE_STREAM.take();
        });
        Ok(())
    })
}

fn simulate<F: Future<Output = ()> + 'static>(pass_on: fn(Finish) -> F) {
    let finished = Counter::default();
    for cores in [1, 2, 5] {
        let runs = sim::seeds(20).cores(cores).faults(Faults::rough());
        runs.run(app(finished.clone(), pass_on), |sim: &mut Sim| {
            finished.reset();
            sim.run_until(|sim| sim.drained(NodeId(0)));
            assert_eq!(finished.get(), 1, "{cores} cores");
        });
    }
}

fn check<F: Future<Output = ()> + 'static>(pass_on: fn(Finish) -> F) {
    real_cores::run_and_expect("the work has finished", || Runtime::new(app(Counter::default(), pass_on)));
    simulate(pass_on);
}

#[test]
fn work_uses_the_sockets_of_an_idle_core() {
    check(|finish| async move { finish() });
}

#[test]
fn call_starts_work_on_an_idle_core() {
    check(|finish| Core::current().call(next_core(), |()| finish()));
}

#[test]
fn table_access_starts_work_on_an_idle_core() {
    simulate(|finish| async move {
        let change = |_: &mut _| {
            finish();
            Ok(())
        };
        drop(TABLE.update(&Core::current(), "key", change));
    });
}

#[test]
fn work_follows_a_chain_of_calls() {
    fn hop(left: u32, finish: Finish) {
        let Some(left) = left.checked_sub(1) else { return finish() };
        drop(Core::current().call(next_core(), move |()| hop(left, finish)));
    }
    check(|finish| async move { hop(HOPS, finish) });
}

#[test]
fn work_follows_a_chain_of_detached_tasks() {
    fn hop(left: u32, finish: Finish) {
        let Some(left) = left.checked_sub(1) else { return finish() };
        spawn_on(next_core(), move || async move { hop(left, finish) });
    }
    check(|finish| async move { hop(HOPS, finish) });
}

#[test]
fn work_follows_a_chain_of_channels() {
    check(|mut finish| async move {
        for core in ringwise::task::cores().cycle().take(HOPS as usize) {
            let (wake, woken) = oneshot::channel();
            spawn_on(core, || async { woken.await.map(|()| finish()) });
            finish = Box::new(|| wake.send(()).unwrap());
        }
        sleep(MOMENT).await;
        finish();
    });
}

#[test]
fn work_follows_a_moving_stream() {
    fn hop(left: u32, stream: TcpStream, finish: Finish) {
        let Some(left) = left.checked_sub(1) else { return finish() };
        stream.move_to(next_core(), async move |stream| hop(left, stream, finish));
    }
    check(|finish| async move { hop(HOPS, SPARE_STREAM.take().unwrap(), finish) });
}

#[test]
fn work_follows_a_blocking_closure() {
    check(|finish| async move {
        spawn(async {
            spawn_blocking(|| ()).await.unwrap();
            spawn_on(next_core(), || async { finish() });
        });
    });
}

#[test]
fn shutdown_awaits_the_last_write_on_another_core() {
    let app = App::new().main(async |_| {
        work(async move {
            until_shutdown(pending::<()>()).await;
            sleep(SECOND).await;
            let write = || async { ringwise::fs::File::create("file").await?.write_all(b"last").await };
            spawn_on(next_core(), write).await.unwrap().unwrap();
        });
        Ok(())
    });
    sim::seeds(20).cores(3).run(app, |sim: &mut Sim| {
        sim.run_until(|sim| sim.drained(NodeId(0)));
        assert_eq!(sim.read_file(NodeId(0), "file").unwrap(), b"last");
    });
}

#[test]
fn local_tasks_that_are_never_idle_together_do_not_cause_a_timeout() {
    let app = App::new().background_on_each_core(async |core| {
        let own = core.clone();
        spawn(async move {
            sleep(MOMENT * u32::from(own.shard().core.0)).await;
            loop {
                let _ = own.fetch(ClientRequest::get("http://slow.example")).await;
                sleep(Duration::from_millis(1)).await;
            }
        });
        spawn(async move {
            loop {
                core.call(next_core(), |()| ()).await;
                sleep(Duration::from_micros(200)).await;
            }
        });
        Ok(())
    });
    sim::seeds(5).cores(5).run(app, |sim: &mut Sim| {
        sim.mock_http("http://slow.example", |_| MockResponse::new(200, "").after(SECOND / 4));
        sim.run_for(SECOND / 2);
        sim.drain(NodeId(0));
        assert!(sim.run_within(SECOND, |sim| sim.drained(NodeId(0))));
    });
}

#[test]
fn shutdown_without_work_is_immediate() {
    for cores in [1, 2, 16] {
        sim::seeds(5).cores(cores).run(App::new().listen("localhost:80"), |sim: &mut Sim| {
            sim.run_for(SECOND);
            sim.drain(NodeId(0));
            assert!(sim.run_within(Duration::from_millis(5), |sim| sim.drained(NodeId(0))));
        });
    }
}
