//! Signals in the simulator. `tests/processes/embedding` tests real ones.

use ringwise::app::{App, AppService, Core};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::signal::unix::{SignalKind, raise, signal};
use ringwise::signal::{SimSignals as _, ctrl_c, shutdown};
use ringwise::task::{spawn_on, until_shutdown};
use ringwise::{CoreId, NodeId, sim, sleep, spawn, timeout};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SECOND: Duration = Duration::from_secs(1);

fn assert_send<T: Send>(value: T) -> T {
    value
}

#[test]
fn a_signal_reaches_all_cores_of_one_node() {
    let app = App::with_state(|| false).background_on_each_core(async |core| {
        signal(SignalKind::user_defined1())?.recv().await;
        ctrl_c().await?;
        sleep(SECOND).await;
        core.state(|has_cleaned_up| *has_cleaned_up = true);
        Ok(())
    });
    sim::seeds(10).nodes(2).cores(3).run(app, |sim: &mut sim::Simulation<AppService<bool>>| {
        for kind in [SignalKind::user_defined1(), SignalKind::hangup(), SignalKind::interrupt()] {
            sim.run_for(SECOND);
            sim.send_signal(NodeId(0), kind);
        }
        sim.run_until(|sim| sim.drained(NodeId(0)));
        let states = |node| [0, 1, 2].map(|core| sim.shard(NodeId(node), CoreId(core)).state(|state| *state));
        assert_eq!([0, 1].map(states), [[true; 3], [false; 3]]);
        sim.send_signal(NodeId(1), SignalKind::quit());
        assert!(!sim.is_alive(NodeId(1)));
    });
}

#[ringwise::test(seeds = 5, cores = 2)]
async fn a_listener_alone_begins_no_shutdown() {
    let interrupted = spawn_on(CoreId(1), || assert_send(ctrl_c()));
    sleep(SECOND).await;
    raise(SignalKind::interrupt()).unwrap();
    interrupted.await.unwrap().unwrap();
    assert!(timeout(SECOND, shutdown()).await.is_err());
}

#[ringwise::test(seeds = 5)]
async fn sigterm_begins_a_shutdown_that_a_task_awaits() {
    spawn(async { raise(SignalKind::terminate()) });
    shutdown().await;
}

#[ringwise::test(seeds = 1)]
#[should_panic(expected = "signal 15 has killed the process")]
async fn an_uncaught_signal_fails_the_test() {
    raise(SignalKind::terminate()).unwrap();
    sleep(SECOND).await;
}

/// Sends SIGINT after a second. The app must set the state of core 0, and shut down well before the timeout.
fn check_cleanup(app: App<bool>) {
    sim::seeds(3).cores(2).run(app, |sim: &mut sim::Simulation<AppService<bool>>| {
        sim.run_for(SECOND);
        sim.send_signal(NodeId(0), SignalKind::interrupt());
        sim.run_within(3 * SECOND, |sim| sim.drained(NodeId(0)));
        assert!(sim.drained(NodeId(0)));
        assert!(sim.shard(NodeId(0), CoreId(0)).state(|has_saved| *has_saved));
    });
}

fn save(core: &Core<bool>) -> ringwise::app::Result<()> {
    core.state(|has_saved| *has_saved = true);
    Ok(())
}

async fn work_until(stop: impl Future, core: Core<bool>) -> ringwise::app::Result<()> {
    let mut stop = std::pin::pin!(stop);
    while timeout(SECOND / 2, &mut stop).await.is_err() {
        sleep(SECOND).await;
    }
    save(&core)
}

#[test]
fn shutdown_waits_for_a_watcher_that_is_busy() {
    let app = || App::with_state(|| false);
    check_cleanup(app().main(async |core| work_until(shutdown(), core).await));
    check_cleanup(app().background(async |core| work_until(shutdown(), core).await));
    check_cleanup(app().background(async |core| spawn(work_until(ctrl_c(), core)).await?));
}

#[test]
fn workers_keep_their_streams_while_the_shutdown_waits_for_main() {
    check_cleanup(App::with_state(|| false).main(async |core| {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let worker =
            spawn_on(CoreId(1), move || async move { TcpStream::connect(address).await?.read_u8().await });
        let (mut stream, _) = listener.accept().await?;
        until_shutdown(std::future::pending::<()>()).await;
        sleep(SECOND).await;
        stream.write_u8(7).await?;
        assert_eq!(worker.await??, 7);
        save(&core)
    }));
}

#[test]
fn listeners_for_a_further_signal_end_with_main() {
    check_cleanup(App::with_state(|| false).main(async |core| {
        spawn_on(CoreId(1), || async { while ctrl_c().await.is_ok() {} });
        spawn(async { signal(SignalKind::terminate()).unwrap().recv().await });
        ctrl_c().await?;
        spawn(ctrl_c());
        sleep(SECOND).await;
        save(&core)
    }));
}

#[test]
fn background_task_of_a_busy_core_receives_the_signal() {
    check_cleanup(App::with_state(|| false).background(async |core| {
        for _ in 0..3000 {
            spawn(ctrl_c());
        }
        sleep(SECOND / 2).await;
        ctrl_c().await?;
        save(&core)
    }));
}

#[test]
fn moved_stream_of_a_local_task_does_not_prolong_a_cancelled_main() {
    check_cleanup(App::with_state(|| true).main(async |_| {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let stream = TcpStream::connect(listener.local_addr()?).await?;
        stream.move_to(CoreId(1), async |mut stream| stream.next_chunk().await.is_ok());
        std::future::pending().await
    }));
}
