//! Tests `World`, and the checks that make a simulated test strict.

mod faults;
mod history;
mod linux;
mod reports;
mod sandbox;

use ringwise::app::{App, AppService};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::shards::Sharded;
use ringwise::sim::{self, Faults, Simulation};
use ringwise::task::{cores, random, spawn, spawn_blocking};
use ringwise::time::{Duration, Instant, sleep, timeout};
use ringwise::world::{self, World};
use ringwise::{fs, signal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

const SECOND: Duration = Duration::from_secs(1);

/// Sends its number of cores to each client, and then echoes.
async fn echo() -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    loop {
        let (mut client, _) = listener.accept().await?;
        spawn(async move {
            client.write_all(format!("{}\n", cores().count()).as_bytes()).await?;
            while let Some(chunk) = client.next_chunk().await? {
                client.write_all(&chunk).await?;
            }
            io::Result::Ok(())
        });
    }
}

async fn line(stream: &mut TcpStream) -> io::Result<String> {
    let line = timeout(SECOND, stream.next_line(100)).await??.ok_or(ErrorKind::UnexpectedEof)?;
    Ok(String::from_utf8(line).unwrap())
}

/// Returns the message with which a test fails.
fn failure(test: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(test)).expect_err("the test has passed");
    panic
        .downcast_ref::<&str>()
        .map_or_else(|| panic.downcast_ref::<String>().unwrap().clone(), |text| (*text).into())
}

#[ringwise::simulation(seeds = 10, cores = 2)]
async fn nodes_have_their_own_names_and_cores(world: World) -> io::Result<()> {
    let first = world.node("first", echo);
    world.node("second", echo).set_cores(3);
    assert_eq!(line(&mut world.connect("first:7000").await).await?, "2");
    assert_eq!(line(&mut world.connect("second:7000").await).await?, "3");
    first.set_cores(4);
    first.restart().await;
    assert_eq!(line(&mut world.connect("first:7000").await).await?, "4");
    assert_eq!(cores().count(), 1);
    Ok(())
}

#[ringwise::simulation(seeds = 10)]
async fn the_number_of_cores_applies_to_any_restart(world: World) -> io::Result<()> {
    let node = world.node("echo", echo);
    node.kill().await;
    node.set_cores(2);
    world.stop_faults().await;
    assert_eq!(line(&mut world.connect("echo:7000").await).await?, "2");
    Ok(())
}

#[ringwise::simulation(seeds = 10, timeout = 10 * SECOND)]
async fn an_exit_is_seen_although_the_node_restarts_at_once(world: World) {
    let node = world.node("echo", echo);
    let own = node.clone();
    let exited = spawn(async move { own.exited().await });
    sleep(SECOND).await;
    node.restart().await;
    exited.await.unwrap();
}

#[ringwise::simulation(seeds = 10)]
async fn clients_see_each_fault_as_on_a_real_network(world: World) -> io::Result<()> {
    let node = world.node("echo", echo);
    let connect = async || {
        let mut stream = world.connect("echo:7000").await;
        line(&mut stream).await.map(|_| stream)
    };
    let mut stream = connect().await?;
    node.pause(SECOND * 3 / 2).await;
    stream.write_all(b"paused\n").await?;
    assert_eq!(line(&mut stream).await.unwrap_err().kind(), ErrorKind::TimedOut);
    assert_eq!(line(&mut stream).await?, "paused");

    world.partition("test", "echo").await;
    stream.write_all(b"cut\n").await?;
    assert_eq!(line(&mut stream).await.unwrap_err().kind(), ErrorKind::TimedOut);
    world.heal("echo", "test").await;
    assert_eq!(stream.next_line(100).await?.unwrap(), b"cut");

    node.kill().await;
    assert_eq!(line(&mut stream).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    node.restart().await;
    let mut stream = connect().await?;
    node.power_cut().await;
    assert_eq!(line(&mut stream).await.unwrap_err().kind(), ErrorKind::TimedOut);
    Ok(())
}

#[test]
fn only_a_power_cut_loses_unsynced_files() {
    let outcomes = Rc::new(RefCell::new(BTreeSet::new()));
    let own = outcomes.clone();
    world::run(world::seeds(30), async move |world| {
        let node = world.node("writer", || fs::write("file", "apples"));
        let other = world.node("other", async || {});
        node.exited().await;
        node.kill().await;
        assert_eq!(node.read_file("file").await.unwrap(), b"apples");
        assert_eq!(other.read_file("file").await, None);
        node.power_cut().await;
        let is_kept = node.read_file("file").await.is_some_and(|bytes| bytes == b"apples");
        own.borrow_mut().insert(is_kept);
    });
    assert_eq!(outcomes.take(), [false, true].into());
}

#[ringwise::simulation(seeds = 10, cores = 2)]
async fn sigterm_lets_a_program_finish_only_if_it_handles_the_signal(world: World) {
    let graceful = world.node("graceful", async || {
        signal::shutdown().await;
        sleep(SECOND).await;
        fs::write("file", "finished").await
    });
    let careless = world.node("careless", echo);
    sleep(SECOND).await;
    let began = Instant::now();
    careless.terminate().await;
    graceful.terminate().await;
    assert_eq!(began.elapsed().as_secs(), 1);
    assert_eq!(graceful.read_file("file").await.unwrap(), b"finished");
}

#[ringwise::simulation(seeds = 10, faults = Faults { varies: false, ..Faults::disastrous() })]
async fn random_faults_restart_the_nodes_but_spare_the_test(world: World) -> io::Result<()> {
    // There is nothing to break yet.
    sleep(10 * SECOND).await;
    let starts = Rc::new(Cell::new(0));
    let own = starts.clone();
    world.node("echo", move || {
        own.update(|count| count + 1);
        echo()
    });
    for _ in 0..180 {
        let began = Instant::now();
        sleep(SECOND).await;
        assert!(began.elapsed() < SECOND + Duration::from_millis(100), "the test was paused");
    }
    world.stop_faults().await;
    assert!(starts.get() > 2);
    world.connect("echo:7000").await;
    Ok(())
}

#[test]
fn an_error_of_main_fails_the_test_unless_it_is_allowed() {
    let run = |is_allowed: bool| {
        world::run(world::seeds(1), async move |world: World| {
            let node = world.node("reader", async || fs::read("missing").await.map(drop));
            if is_allowed {
                node.allow_errors();
            }
            node.exited().await;
        });
    };
    run(true);
    assert!(failure(|| run(false)).ends_with("`main` of the node reader has returned an error"));
    let message = failure(|| world::run(world::seeds(1), async |_| Err::<(), _>("planted")));
    assert_eq!(message, "the test returned an error");
}

#[test]
fn a_panic_anywhere_fails_the_test_unless_it_is_allowed() {
    for place in ["main", "task", "closure", "shard"] {
        let test = async move |world: World| {
            world.node("server", async move || {
                spawn(async move { assert!(place != "task", "planted") });
                spawn_blocking(move || assert!(place != "closure", "planted"));
                let shards = Sharded::start(2, async |_| Ok(())).await?;
                drop(shards.call("key", async move |()| {
                    assert!(place != "shard", "planted");
                    Ok(())
                }));
                assert!(place != "main", "planted");
                pending::<io::Result<()>>().await
            });
            sleep(SECOND).await;
        };
        let run = |runs| world::run(runs, test);
        assert_eq!(failure(|| run(world::seeds(1).cores(2))), "code on server panicked: planted", "{place}");
        run(world::seeds(1).fail_on_panics(false));
    }
}

#[test]
fn simulations_of_services_fail_on_a_panic_unless_it_is_allowed() {
    for in_task in [false, true] {
        let app = App::new().accept("127.0.0.1:7000", async move |_, _| {
            assert!(in_task, "planted");
            spawn(async { panic!("planted") });
            Ok(())
        });
        let run = |runs: sim::Runs| {
            runs.run(app.clone(), |sim: &mut Simulation<AppService>| {
                sim.client();
                sim.run_for(SECOND);
            });
        };
        run(sim::seeds(1).fail_on_panics(false));
        assert_eq!(failure(|| run(sim::seeds(1))), "code on node0 panicked: planted");
    }
}

#[ringwise::simulation(seeds = 2)]
async fn destructors_of_a_killed_process_do_not_fail_the_test(world: World) {
    struct MustFinish;
    impl Drop for MustFinish {
        fn drop(&mut self) {
            panic!("planted");
        }
    }
    let node = world.node("server", async || {
        let _guard = MustFinish;
        pending::<()>().await
    });
    node.restart().await;
}

#[test]
fn seeds_vary_the_order_of_ready_tasks_only_on_request() {
    let count_orders = |runs: sim::Runs| {
        let orders = Rc::new(RefCell::new(BTreeSet::new()));
        let own = orders.clone();
        world::run(runs, async move |_| {
            let order = Rc::new(RefCell::new(Vec::new()));
            for (number, order) in (0..3).map(|number| (number, order.clone())) {
                spawn(async move { order.borrow_mut().push(number) });
            }
            sleep(SECOND).await;
            own.borrow_mut().insert(order.take());
        });
        orders.take().len()
    };
    assert_eq!(count_orders(world::seeds(60)), 6);
    assert_eq!(count_orders(world::seeds(60).vary_order(false)), 1);
}

#[test]
fn a_stuck_test_lists_its_tasks() {
    let place = format!("{}:{}", file!(), line!() + 2);
    async fn server() {
        let _tasks = [(); 2].map(|()| spawn(pending::<()>()));
        pending().await
    }
    let message = failure(|| {
        world::run(world::seeds(1), async |world| {
            world.node("server", server);
            pending::<()>().await
        })
    });
    assert!(message.starts_with("the test did not end within"), "{message}");
    assert!(message.lines().any(|line| line.contains("server: 2 × ") && line.contains(&place)), "{message}");
}

#[test]
fn a_report_names_no_place_within_the_library() {
    let place = format!("{}:{}", file!(), line!() + 3);
    async fn server(world: World) {
        let stream = world.connect("echo:7000").await;
        stream.move_to(cores().last().unwrap(), async |_| pending::<()>().await);
        spawn(fs::write("file", "apples"));
        let _ = Sharded::start(2, async |_| pending::<io::Result<()>>().await).await;
    }
    let message = failure(|| {
        world::run(world::seeds(1).cores(2).timeout(10 * SECOND), async |world| {
            world.node("echo", echo);
            let own = world.clone();
            world.node("server", move || server(own.clone())).set_disk_delay(100 * SECOND).await;
            pending::<()>().await
        })
    });
    for name in [&place, "a task of the runtime (fs)", "the call of a shard at"] {
        assert!(message.contains(name) && !message.contains("src/"), "{message}");
    }
}

#[test]
fn a_report_shows_earlier_faults_and_the_requests_for_files() {
    let app = App::new().main(async |_| {
        for _ in 0..50 {
            fs::write("file", "apples").await?;
        }
        pending().await
    });
    world::seeds(1).run(app, |sim: &mut Simulation<AppService>| {
        sim.power_cut(ringwise::NodeId(0));
        sim.restart(ringwise::NodeId(0));
        sim.run_for(SECOND);
        let report = sim.report();
        let (earlier, last) = report.split_once("...").expect(&report);
        assert!(
            earlier.contains("power cut (node0)") && last.contains("write 6 bytes to \"file\""),
            "{report}"
        );
    });
}

#[test]
fn nondeterminism_is_reported_with_its_first_step() {
    thread_local!(static RUNS: Cell<u8> = const { Cell::new(0) });
    let count_run = || RUNS.replace(RUNS.get() + 1);
    let sleeps =
        failure(|| world::run(world::seeds(1), async move |_| sleep(SECOND * count_run().into()).await));
    assert!(sleeps.contains("the first run continued with\n") && sleeps.contains("test core 0"), "{sleeps}");
    let bytes =
        failure(|| world::run(world::seeds(1), async move |_| fs::write("file", [count_run()]).await));
    assert!(bytes.contains("different bytes") && bytes.contains("`thread_local!`"), "{bytes}");
    world::run(world::seeds(1), async |_| sleep(Duration::from_millis(random() % 1000)).await);
}
