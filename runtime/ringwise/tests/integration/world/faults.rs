//! Tests the random faults of a world, and the faults that a test makes itself.

use super::{SECOND, echo, failure, line};
use ringwise::app::App;
use ringwise::net::TcpStream;
use ringwise::sim::Faults;
use ringwise::time::{Duration, Instant, sleep, system_time, timeout};
use ringwise::world::{self, World};
use ringwise::{fault_point, fs, sometimes};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;

async fn write_forever() {
    loop {
        let _ = fs::write("file", "apples").await;
        sleep(SECOND / 3).await;
    }
}

#[test]
fn each_seed_has_its_own_mix_and_keeps_the_node_up() {
    const KINDS: [&str; 7] = [
        "power cut",
        "kill",
        "pause",
        "link cut",
        "wall clock moved",
        "fault: disk full",
        "fault: disk failed",
    ];
    let runs = Rc::new(RefCell::new(Vec::new()));
    let own = runs.clone();
    world::run(world::seeds(40).faults(Faults::disastrous()), async move |world| {
        let node = world.node("server", write_forever);
        let mut seconds_up = 0;
        for _ in 0..50 {
            sleep(SECOND).await;
            seconds_up += u32::from(node.is_running().await);
        }
        let counts = world.counts().await;
        own.borrow_mut().push((KINDS.map(|kind| counts.of(kind) > 0), seconds_up));
    });
    let runs = runs.take();
    for (index, kind) in KINDS.iter().enumerate() {
        assert_eq!(BTreeSet::from_iter(runs.iter().map(|(kinds, _)| kinds[index])).len(), 2, "{kind}");
    }
    assert!(runs.iter().all(|(_, seconds_up)| *seconds_up >= 25), "{runs:?}");
}

#[ringwise::simulation(seeds = 30, faults = Faults::disastrous())]
async fn random_faults_never_undo_those_of_the_test(world: World) {
    let [killed, terminated, _] = ["killed", "terminated", "separated"].map(|name| world.node(name, echo));
    sleep(10 * SECOND).await;
    killed.kill().await;
    terminated.terminate().await;
    world.partition("test", "separated").await;
    for _ in 0..60 {
        assert!(!matches!(timeout(SECOND, TcpStream::connect("separated:7000")).await, Ok(Ok(_))));
        assert!(!killed.is_running().await && !terminated.is_running().await);
    }
}

#[test]
fn corruption_is_a_choice() {
    let run = |faults| {
        world::run(world::seeds(10).faults(faults), async |world| {
            let node = world.node("server", echo);
            node.write_file("file", "apples").await;
            sleep(10 * SECOND).await;
            assert!(node.read_file("file").await.unwrap() == b"apples", "the file is corrupt");
        });
    };
    run(Faults::disastrous());
    assert_eq!(
        failure(|| run(Faults { corrupts: true, ..Faults::disastrous() })),
        "code on test panicked: the file is corrupt"
    );
}

#[ringwise::simulation(seeds = 3)]
async fn a_test_can_hang_fail_wipe_and_restore_a_disk(world: World) {
    let node = world.node("server", write_forever);
    node.set_disk_hung(true).await;
    sleep(SECOND).await;
    assert_eq!(node.read_file("file").await, None);
    node.set_disk_hung(false).await;
    sleep(2 * SECOND).await;
    node.fail_disk().await;
    sleep(SECOND).await;
    assert_eq!(node.read_file("file").await.unwrap(), b"");
    let image = node.copy_disk().await;
    node.wipe_disk().await;
    assert_eq!(node.read_file("file").await, None);
    node.restore_disk(image).await;
    assert!(node.read_file("file").await.is_some());
}

#[ringwise::simulation(seeds = 3)]
async fn a_test_can_disturb_the_clocks(world: World) {
    let node = world.node("server", async || {
        let began = system_time();
        sleep(110 * SECOND).await;
        assert_eq!(system_time().duration_since(began).unwrap().as_secs_f64().round(), 70.0);
    });
    node.set_clock_drift(100_000).await;
    node.move_wall_clock(-30_000).await;
    let began = Instant::now();
    node.exited().await;
    assert_eq!(began.elapsed().as_secs_f64().round(), 100.0);
}

#[ringwise::simulation(seeds = 3)]
async fn a_one_way_partition_holds_back_only_one_direction(world: World) -> io::Result<()> {
    let app = App::new().accept("0.0.0.0:7000", async |mut client, _| {
        let received = client.next_line(100).await?.unwrap_or_default();
        fs::write("received", received).await?;
        client.write_all(b"stored\n").await
    });
    let node = world.app("app", app);
    let mut stream = world.connect("app:7000").await;
    world.partition_one_way("app", "test").await;
    stream.write_all(b"apples\n").await?;
    assert!(line(&mut stream).await.is_err());
    assert_eq!(node.read_file("received").await.unwrap(), b"apples");
    world.heal("app", "test").await;
    assert_eq!(line(&mut stream).await?, "stored");
    node.terminate().await;
    Ok(())
}

#[test]
fn fault_points_fire_only_under_faults_and_a_condition_must_hold_in_some_seed() {
    let run = |faults| {
        world::run(world::seeds(20).faults(faults), async |world| {
            for _ in 0..100 {
                sometimes("the point fires", fault_point("point"));
                sleep(Duration::from_millis(1)).await;
            }
            world.stop_faults().await;
            assert!((0..100).all(|_| !fault_point("point")));
        });
    };
    run(Faults::harsh());
    assert_eq!(
        failure(|| run(Faults::rough())),
        "these conditions have held in no seed: [\"the point fires\"]"
    );
    assert!((0..100).all(|_| !fault_point("point")));
}
