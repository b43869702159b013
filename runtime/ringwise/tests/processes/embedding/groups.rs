//! Programs with groups of tasks, and the reports of their stalls.

use super::End::Status;
use super::{raise, runtime};
use ringwise::app::App;
use ringwise::shards::Sharded;
use ringwise::task::{Group, spawn, spawn_on, until_shutdown, yield_now};
use ringwise::{CoreId, sleep};
use signal_hook::consts::SIGTERM;
use std::future::pending;
use std::sync::Mutex;
use std::time::Duration;

super::cases! {
    stall_names_the_place_of_spawn => Status(0), "";
    stall_names_the_place_of_spawn_on => Status(0), "";
    stall_names_the_place_of_a_spawn_in_a_group => Status(0), "";
    stall_names_a_call_on_the_same_core => Status(0), "";
    stall_names_a_call_among_others_on_another_core => Status(0), "";
    stall_names_a_call_that_has_waited => Status(0), "";
    stall_names_the_start_of_shards => Status(0), "";
    task_of_a_group_cleans_up_beside_a_busy_foreground => Status(0), "cleaned up\n";
}

static STALLS: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Recorder;

impl log::Log for Recorder {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        STALLS
            .lock()
            .unwrap()
            .extend(Some(record.args().to_string()).filter(|line| line.contains("stalled")));
    }

    fn flush(&self) {}
}

const THRESHOLD: Duration = Duration::from_millis(500);

async fn stall() {
    // A stall during the start of a core is not reported.
    sleep(Duration::from_millis(1)).await;
    std::thread::sleep(2 * THRESHOLD);
}

fn check_stall(line: u32, start: fn() -> ringwise::task::JoinHandle<()>) {
    check_warning("the task spawned", line, async { start().await.unwrap() });
}

fn check_call<R>(line: u32, call: impl AsyncFnOnce(&Sharded<()>) -> std::io::Result<R>) {
    check_warning("the call of a shard", line, async {
        let shards = Sharded::start_on_each_core(async |_| Ok(())).await.unwrap();
        sleep(Duration::from_millis(1)).await;
        call(&shards).await.unwrap();
    });
}

fn check_warning(subject: &str, line: u32, main: impl Future<Output = ()>) {
    log::set_logger(&Recorder).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    let runtime = runtime(App::new()).with(|settings| settings.stall_threshold = THRESHOLD);
    runtime.block_on(main).unwrap();
    let expected = format!("stalled in {subject} at {}:{line}:", file!());
    let stalls = STALLS.lock().unwrap();
    assert!(stalls.iter().any(|stall| stall.contains(&expected)), "{stalls:?}");
}

fn stall_names_the_place_of_spawn() {
    check_stall(line!(), || spawn(stall()));
}

fn stall_names_the_place_of_spawn_on() {
    check_stall(line!(), || spawn_on(CoreId(1), stall));
}

fn stall_names_the_place_of_a_spawn_in_a_group() {
    check_stall(line!(), || Group::new(10).spawn(stall()));
}

async fn block((): &()) -> std::io::Result<()> {
    std::thread::sleep(2 * THRESHOLD);
    Ok(())
}

async fn wait_and_block(_: impl Sized) -> std::io::Result<()> {
    stall().await;
    Ok(())
}

fn stall_names_a_call_on_the_same_core() {
    check_call(line!(), async |shards| shards.call_partition(0, block).await);
}

fn stall_names_a_call_among_others_on_another_core() {
    let quick = |shards: &Sharded<()>| shards.call_partition(1, async |()| Ok(()));
    check_call(line!(), async |all| (quick(all), all.call_partition(1, block), quick(all)).2.await);
}

fn stall_names_a_call_that_has_waited() {
    check_call(line!(), async |shards| shards.call_all(async |()| wait_and_block(()).await).await);
}

fn stall_names_the_start_of_shards() {
    check_call(line!(), async |_| Sharded::start(1, wait_and_block).await);
}

fn task_of_a_group_cleans_up_beside_a_busy_foreground() {
    let app = App::new().background(async |_| {
        spawn(async {
            loop {
                yield_now().await;
            }
        });
        Group::new(20).spawn(async {
            // The group is then in debt for five times as long. A smaller share would turn a stall here into a debt of minutes.
            std::thread::sleep(Duration::from_millis(100));
            until_shutdown(async {
                raise(SIGTERM);
                pending::<()>().await;
            })
            .await;
            println!("cleaned up");
        });
        Ok(())
    });
    runtime(app).serve().unwrap();
}
