//! Failing disks, old directories, bad requests, and the graceful stop.

use super::{Model, ask, broker, check, crash_under_load};
use ringwise::sim::Faults;
use ringwise::task::{random, spawn};
use ringwise::time::{Duration, Instant, sleep, timeout};
use ringwise::world::{self, Node, World};
use std::{cell::Cell, io, rc::Rc};

const ADDRESS: &str = "broker:7000";
const OLD_SEGMENT: &str = "data/0/0.log";

/// Returns a segment of Ringwise 0.1.6, in which all records are synced.
fn old_segment(records: &[&str]) -> Vec<u8> {
    let seal = |text: &str| format!("{:08x} {text}\n", crc32fast::hash(text.as_bytes()));
    let lines: String = records.iter().map(|record| seal(record)).collect();
    (seal(&format!("{:020}", 30 + lines.len())) + &lines).into()
}

/// A broker with one partition, whose start may fail.
struct Fallible {
    node: Node,
    error: Rc<Cell<Option<io::Error>>>,
}

impl Fallible {
    async fn stopped(world: &World) -> Self {
        let error = Rc::new(Cell::new(None));
        let own = error.clone();
        let node = world.node("broker", async move || own.set(broker(1).await.err()));
        node.kill().await;
        Self { node, error }
    }

    /// Restarts the broker, and returns the reason for which it refuses to start.
    async fn refusal(&self) -> String {
        self.node.restart().await;
        timeout(Duration::from_secs(10), self.node.exited()).await.expect("the broker has started");
        self.error.take().unwrap().to_string()
    }
}

#[ringwise::simulation(seeds = 3, cores = 2, faults = Faults::rough())]
async fn requests_get_their_replies(world: World) -> io::Result<()> {
    world.node("broker", || broker(1));
    let mut client = world.connect(ADDRESS).await;
    for (request, reply) in [
        ("PUB prices tea 3 euros", "OK 0"),
        ("PUB prices milk 1 euro", "OK 1"),
        ("READ prices 0", "RECORD 0 tea 3 euros"),
        ("PUB prices tea 4 euros", "OK 2"),
        ("READ prices 0", "RECORD 1 milk 1 euro"),
        ("READ prices 2", "RECORD 2 tea 4 euros"),
        ("READ prices 3", "END"),
        ("READ prices 18446744073709551615", "END"),
        ("READ price 0", "END"),
    ] {
        assert_eq!(ask(&mut client, request).await?, reply);
    }
    for request in ["", "PUB", "PUB t k", "PUB  k v", "READ t", "READ t -1", "READ t 0 0", "GET t"] {
        assert!(ask(&mut client, request).await?.starts_with("ERR "), "{request}");
    }
    Ok(())
}

#[ringwise::simulation(seeds = 30)]
async fn old_segments_are_imported_through_power_cuts(world: World) -> io::Result<()> {
    let Fallible { node, .. } = Fallible::stopped(&world).await;
    node.write_file("data/partitions", "1").await;
    node.write_file(OLD_SEGMENT, old_segment(&["2 t a new", "1 t b 2"])).await;
    let torn = [&old_segment(&["0 t a old"])[..], b"0123abcd 3 t c\0\0\0"].concat();
    node.write_file("data/0/1.log", torn).await;
    for _ in 0..3 {
        node.restart().await;
        sleep(Duration::from_micros(random() % 40_000)).await;
        node.power_cut().await;
    }
    node.restart().await;
    let mut client = world.connect(ADDRESS).await;
    assert_eq!(ask(&mut client, "READ t 0").await?, "RECORD 1 b 2");
    assert_eq!(ask(&mut client, "READ t 2").await?, "RECORD 2 a new");
    assert_eq!(ask(&mut client, "PUB t c 3").await?, "OK 3");
    assert_eq!(node.read_file(OLD_SEGMENT).await, None);
    Ok(())
}

#[ringwise::simulation(seeds = 1)]
async fn damaged_or_missing_old_segments_are_refused(world: World) {
    let broker = Fallible::stopped(&world).await;
    let intact = old_segment(&["0 t a 1", "1 t b 2"]);
    for position in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[position] ^= 0x20;
        for damaged in [&flipped[..], &intact[..position]] {
            broker.node.write_file(OLD_SEGMENT, damaged).await;
            assert!(broker.refusal().await.contains("0.log\" is missing or damaged"));
            assert_eq!(broker.node.read_file(OLD_SEGMENT).await.unwrap(), damaged);
        }
    }
    broker.node.write_file(OLD_SEGMENT, intact.clone()).await;
    broker.node.write_file("data/0/2.log", intact).await;
    for _ in 0..2 {
        assert!(broker.refusal().await.contains("1.log"));
    }
}

#[ringwise::simulation(seeds = 1)]
async fn a_failed_write_ends_the_writes_but_not_the_reads(world: World) -> io::Result<()> {
    let node = world.node("broker", || broker(1));
    let mut client = world.connect(ADDRESS).await;
    assert_eq!(ask(&mut client, "PUB t a 1").await?, "OK 0");
    node.set_disk_full(true).await;
    assert!(ask(&mut client, &format!("PUB t a {}", "2".repeat(10_000))).await?.starts_with("ERR "));
    node.set_disk_full(false).await;
    assert!(ask(&mut client, "PUB t a 3").await?.starts_with("ERR "));
    assert_eq!(ask(&mut client, "READ t 0").await?, "RECORD 0 a 1");
    Ok(())
}

/// A kill keeps the page cache, which may hold bytes that a failed sync has lost. Only a later power cut reveals that.
#[ringwise::simulation(seeds = 40, faults = Faults { disk_fails: 15, ..Faults::none() })]
async fn failed_syncs_lose_no_acknowledged_record(world: World) -> io::Result<()> {
    let node = world.node("broker", async || {
        broker(1)
            .await
            .unwrap_or_else(|error| assert!(error.to_string().ends_with("(os error 5)"), "{error}"));
    });
    let model = Model::default();
    for round in 0..8 {
        let client = loop {
            match timeout(Duration::from_secs(1), world.connect(ADDRESS)).await {
                Ok(client) => break client,
                Err(_) => node.restart().await,
            }
        };
        check(client, &model).await?;
        let crash =
            async |node: &Node| if round % 2 == 0 { node.kill().await } else { node.power_cut().await };
        crash_under_load(&world, &node, round, &model, crash).await;
    }
    Ok(())
}

/// The test of power cuts would pass without reaching a compaction if its load were too light.
#[test]
fn the_load_of_the_tests_causes_compactions() {
    let compactions = Rc::new(Cell::new(0));
    let own = compactions.clone();
    world::run(world::seeds(20).faults(Faults::rough()), async move |world| {
        let node = world.node("broker", || broker(2));
        for round in 0..3 {
            crash_under_load(&world, &node, round, &Model::default(), Node::power_cut).await;
        }
        let has_compacted = node.read_file("data/0/00000000.wal").await.is_none();
        own.update(|count| count + u32::from(has_compacted));
    });
    assert!(compactions.get() > 0);
}

#[ringwise::simulation(seeds = 5, cores = 2)]
async fn concurrent_records_share_a_sync_and_a_stop_answers_them(world: World) -> io::Result<()> {
    let node = world.node("broker", || broker(1));
    let mut idle = world.connect(ADDRESS).await;
    node.set_disk_delay(Duration::from_millis(500)).await;
    let mut replies = Vec::new();
    for key in 0..20 {
        let mut client = world.connect(ADDRESS).await;
        replies.push(spawn(async move { ask(&mut client, &format!("PUB t {key} v")).await }));
    }
    sleep(Duration::from_millis(100)).await;
    let began = Instant::now();
    node.terminate().await;
    // A commit takes 0.5 s of virtual time, so twenty separate ones would not end in time.
    assert!(began.elapsed() < Duration::from_secs(5));
    assert_eq!(idle.next_chunk().await?, None);
    for reply in replies {
        assert!(reply.await??.starts_with("OK "));
    }
    Ok(())
}

#[test]
fn the_guide_quotes_this_example() {
    let sources = [
        include_str!("../main.rs"),
        include_str!("../server.rs"),
        include_str!("../log.rs"),
        include_str!("../tests.rs"),
    ];
    let unindent = |code: &str| code.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let sources = unindent(&sources.concat());
    let blocks: Vec<_> = include_str!("../../../guide/broker.md").split("```rust,ignore\n").skip(1).collect();
    assert!(!blocks.is_empty());
    for block in blocks {
        let (code, _) = block.split_once("```").unwrap();
        assert!(sources.contains(&unindent(code)), "the example does not contain this code:\n{code}");
    }
}
