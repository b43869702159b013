//! Tests that the code of a node sees the simulation's clocks and random numbers, and cannot reach the real machine unnoticed.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the tests use the real interfaces on purpose"
)]

use super::{SECOND, failure};
use ringwise::app::{App, AppService};
use ringwise::shards::Sharded;
use ringwise::signal;
use ringwise::sim::{self, Simulation};
use ringwise::task::{spawn, spawn_blocking};
use ringwise::time::{self, Duration, sleep, timeout};
use ringwise::world::{self, World};
use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};
use std::future::pending;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Instant, SystemTime};
use std::{env, fs, process, thread};

const MILLISECOND: Duration = Duration::from_millis(1);

fn real_path(name: &str) -> PathBuf {
    env::temp_dir().join(format!("ringwise-{name}-{}", process::id()))
}

/// Runs the code on a node, in a task and in a blocking closure. Each must fail the test, even if the code ignores its error.
fn check_escape(expected: &str, code: impl Fn() + Clone + Send + 'static) {
    for is_blocking in [false, true] {
        let code = code.clone();
        let message = failure(|| {
            world::run(world::seeds(1), async move |world| {
                let code = code.clone();
                world.node("server", async move || {
                    if is_blocking { spawn_blocking(code.clone()).await.unwrap() } else { code() }
                });
                sleep(SECOND).await;
            });
        });
        assert!(message.starts_with("code on server escapes") && message.contains(expected), "{message}");
        assert!(message.contains("world::sandbox::"), "the message lacks the place: {message}");
    }
}

#[test]
fn the_destructor_of_an_unfinished_task_changes_no_real_file() {
    struct Writer;
    impl Drop for Writer {
        fn drop(&mut self) {
            let _ = fs::write(real_path("destructor"), "apples");
        }
    }
    world::run(world::seeds(1), async |world| {
        world.node("server", async || {
            let _writer = Writer;
            std::future::pending::<()>().await;
        });
        sleep(SECOND).await;
    });
    assert!(!real_path("destructor").exists());
}

#[test]
fn a_change_of_a_real_file_fails_the_test() {
    let (old, new) = (real_path("old"), real_path("new"));
    let file = Arc::new(fs::File::create(&old).unwrap());
    let changes: [fn(&PathBuf, &PathBuf) -> io::Result<()>; 5] = [
        |_, new| fs::write(new, "apples"),
        |_, new| fs::create_dir_all(new),
        |old, new| fs::rename(old, new),
        |old, new| fs::hard_link(old, new),
        |old, _| fs::remove_file(old),
    ];
    for change in changes {
        let (old, new) = (old.clone(), new.clone());
        check_escape("ringwise::fs", move || drop(change(&old, &new)));
    }
    let accesses: [fn(&fs::File) -> io::Result<()>; 3] =
        [|mut file| file.write_all(b"apples"), |file| file.set_len(5), fs::File::sync_all];
    for access in accesses {
        let file = file.clone();
        check_escape("a real file", move || drop(access(&file)));
    }
    assert!(!new.exists() && fs::read(&old).unwrap().is_empty());
    fs::remove_file(old).unwrap();
}

#[test]
fn real_sockets_threads_and_processes_fail_the_test() {
    check_escape("real socket", || drop(std::net::TcpListener::bind("127.0.0.1:0")));
    check_escape("real thread", || drop(thread::spawn(|| ())));
    check_escape("real process", || drop(process::Command::new("true").status()));
}

#[test]
fn a_simulated_app_must_not_escape_but_its_test_may() {
    let app = App::new().main(async |_| Ok(fs::write(real_path("app"), "apples")?));
    let run = |runs: sim::Runs| runs.run(app.clone(), |sim: &mut Simulation<AppService>| sim.run_for(SECOND));
    assert!(failure(|| run(sim::seeds(1))).contains("ringwise-app-"));
    run(sim::seeds(1).allow_escapes(true));
    sim::seeds(1).run(App::new().listen("localhost:80"), |_: &mut Simulation<AppService>| {
        fs::write(real_path("app"), "pears").unwrap()
    });
    fs::remove_file(real_path("app")).unwrap();
}

#[ringwise::test(seeds = 2)]
async fn reading_a_real_file_and_printing_are_no_escapes() -> io::Result<()> {
    assert!(fs::metadata(env::current_exe()?)?.len() > 0 && !fs::read("/proc/self/stat")?.is_empty());
    fs::write("/dev/null", "apples")?;
    io::stderr().write(b"").map(drop)
}

#[ringwise::simulation(seeds = 5)]
async fn the_clocks_of_std_are_those_of_the_node(world: World) {
    let check = async || {
        let (began, wall) = (Instant::now(), SystemTime::now());
        assert_eq!((time::Instant::now().into_std(), time::system_time()), (began, wall));
        sleep(5 * SECOND).await;
        assert_eq!((began.elapsed().as_secs(), wall.elapsed().unwrap().as_secs()), (5, 5));
    };
    world.node("server", check).exited().await;
    check().await;
}

#[ringwise::test(seeds = 3)]
async fn code_that_blocks_takes_virtual_time() {
    let waits: [fn(Duration); 3] = [
        thread::sleep,
        |duration| {
            let (_sender, receiver) = mpsc::channel::<()>();
            receiver.recv_timeout(duration).unwrap_err();
        },
        |duration| {
            let began = Instant::now();
            while began.elapsed() < duration {}
        },
    ];
    for wait in waits {
        assert!(timeout(25 * MILLISECOND, spawn_blocking(move || wait(40 * MILLISECOND))).await.is_err());
        let began = time::Instant::now();
        wait(40 * MILLISECOND);
        assert!(began.elapsed() >= 40 * MILLISECOND);
        sleep(MILLISECOND).await;
        assert!(began.elapsed() >= 41 * MILLISECOND);
    }
}

/// Returns what a node sees in each of five seeds.
fn observe(is_parallel: bool, observation: fn() -> String) -> BTreeSet<(u64, String)> {
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let own = seen.clone();
    let test = async move |world: World| _ = own.lock().unwrap().insert((world.seed(), observation()));
    if is_parallel {
        world::run_in_parallel(world::seeds(5), test)
    } else {
        world::run(world::seeds(5), test)
    }
    seen.lock().unwrap().clone()
}

fn assert_follows_the_seed(runs: [BTreeSet<(u64, String)>; 2]) {
    assert_eq!(runs[0], runs[1]);
    assert_eq!(BTreeSet::from_iter(runs[0].iter().map(|(_, seen)| seen)).len(), runs[0].len(), "{runs:?}");
}

#[test]
fn hash_maps_and_the_entropy_of_the_system_follow_the_seed() {
    let observations =
        [|| format!("{:?}", HashSet::<u8>::from_iter(0..50)), || getrandom::u64().unwrap().to_string()];
    for observation in observations {
        assert_follows_the_seed([false, true].map(|is_parallel| observe(is_parallel, observation)));
    }
    assert_ne!(getrandom::u64(), getrandom::u64());
}

#[test]
fn a_generator_of_each_thread_follows_the_seed_in_parallel_runs() {
    thread_local!(static FIRST: LazyCell<u64> = LazyCell::new(|| getrandom::u64().unwrap()));
    assert_follows_the_seed([(); 2].map(|()| observe(true, || FIRST.with(|first| first.to_string()))));
}

#[test]
fn parallel_runs_report_the_lowest_failing_seed() {
    let test = async |world: World| assert!(world.seed() < 7, "seed {}", world.seed());
    assert_eq!(failure(|| world::run_in_parallel(world::seeds(100), test)), "code on test panicked: seed 7");
}

#[ringwise::test(seeds = 2)]
#[should_panic(expected = "panicked: planted")]
async fn a_panic_of_a_background_task_fails_a_seeded_test() {
    spawn(async { panic!("planted") });
    sleep(SECOND).await;
}

#[test]
fn a_shutdown_that_times_out_fails_the_test_unless_it_is_allowed() {
    let run = |is_allowed: bool| {
        world::run(world::seeds(3).cores(2), async move |world| {
            let node = world.node("store", async || {
                let shards = Sharded::start(2, async |_| Ok(())).await?;
                signal::shutdown().await;
                shards.stop(async |()| pending::<io::Result<()>>().await).await.map(drop)
            });
            if is_allowed {
                node.allow_errors();
            }
            sleep(SECOND).await;
            node.terminate().await;
        });
    };
    let message = failure(|| run(false));
    assert!(
        message.starts_with("the shutdown of store has timed out") && message.contains("the main task"),
        "{message}"
    );
    run(true);
}
