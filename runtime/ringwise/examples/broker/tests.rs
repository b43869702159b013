//! Tests in the simulator. `tests/library/test_broker.py` kills real processes.

mod faults;

use crate::server::{Config, serve};
use ringwise::task::{random, spawn};
use ringwise::time::{Duration, sleep};
use ringwise::world::{Node, World};
use ringwise::{net::TcpStream, sim::Faults};
use std::{cell::RefCell, collections::BTreeMap, io, rc::Rc};

const TOPICS: u64 = 4;

/// Each value begins with a number that rises with every request. The model has the lowest allowed number for each topic and key.
type Model = Rc<RefCell<BTreeMap<(u64, u64), u64>>>;

/// The segments are tiny, so that a few records cause new segments and compactions.
fn broker(partitions: usize) -> impl Future<Output = io::Result<()>> {
    serve(Config {
        address: ([0; 4], 7000).into(),
        directory: "data".into(),
        partitions,
        segment_bytes: 1000,
    })
}

async fn ask(client: &mut TcpStream, request: &str) -> io::Result<String> {
    client.write_all(format!("{request}\n").as_bytes()).await?;
    let reply = client.next_line(1000).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    String::from_utf8(reply).map_err(io::Error::other)
}

/// Most records replace another one. The others stay, so that no later record can hide their loss.
async fn produce(mut client: TcpStream, topic: u64, round: u64, model: Model) -> io::Result<()> {
    for number in round << 32.. {
        let key = if random().is_multiple_of(8) { number } else { number % 2 };
        let padding = "x".repeat(random() as usize % 700);
        if ask(&mut client, &format!("PUB {topic} {key} {number} {padding}")).await?.starts_with("OK ") {
            model.borrow_mut().insert((topic, key), number);
        }
    }
    Ok(())
}

/// Crashes the broker twice: in the middle of concurrent requests, and then perhaps in its recovery.
async fn crash_under_load(world: &World, node: &Node, round: u64, model: &Model, crash: impl AsyncFn(&Node)) {
    let mut producers = Vec::new();
    for topic in 0..TOPICS {
        producers.push(spawn(produce(world.connect("broker:7000").await, topic, round, model.clone())));
    }
    for _ in 0..2 {
        sleep(Duration::from_micros(random() % 100_000)).await;
        crash(node).await;
        node.set_cores(1 << (random() % 3));
        node.restart().await;
    }
    producers.iter().for_each(|producer| producer.abort());
}

async fn check(mut client: TcpStream, model: &Model) -> io::Result<()> {
    let mut found = BTreeMap::new();
    for topic in 0..TOPICS {
        let mut offset = 0;
        while let Some(record) =
            ask(&mut client, &format!("READ {topic} {offset}")).await?.strip_prefix("RECORD ")
        {
            let numbers: Vec<u64> = record.split(' ').take(3).map(|word| word.parse().unwrap()).collect();
            offset = numbers[0] + 1;
            found.insert((topic, numbers[1]), numbers[2]);
        }
    }
    // A record that a reader has seen must stay too, even if it was never acknowledged.
    for (key, number) in model.replace(found.clone()) {
        assert!(found.get(&key) >= Some(&number), "record {number} of {key:?} is lost");
    }
    Ok(())
}

#[ringwise::simulation(seeds = 25, faults = Faults::rough())]
async fn power_cuts_lose_no_acknowledged_record(world: World) -> io::Result<()> {
    let node = world.node("broker", || broker(2));
    let model = Model::default();
    for round in 0..3 {
        crash_under_load(&world, &node, round, &model, Node::power_cut).await;
        check(world.connect("broker:7000").await, &model).await?;
    }
    Ok(())
}
