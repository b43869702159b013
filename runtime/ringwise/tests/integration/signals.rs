//! Signals in the simulator. `tests/processes/embedding` tests real ones.

use ringwise::app::{App, AppService};
use ringwise::signal::unix::{SignalKind, raise, signal};
use ringwise::signal::{SimSignals as _, ctrl_c, shutdown};
use ringwise::task::spawn_on;
use ringwise::{CoreId, NodeId, sim, sleep, spawn, timeout};
use std::time::Duration;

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
