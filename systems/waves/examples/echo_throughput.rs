//! Measures how many wave messages per second one thread handles. It runs the Echo algorithm on a network of 10,000 units and
//! 30,000 links. Messages between cores are serialized and read back in the same way as in the runtime.
//!
//! Run it with `cargo run --release -p waves --example echo_throughput -- [waves] [cores]`. If `cores` is more than
//! one, the cores take turns on a single thread. The result then shows the cost of messages between cores, not the gain
//! from parallelism.

use machine::message::{Batch, Message as _};
use machine::{CoreId, Instant, NodeId, Seed, ShardInfo};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use waves::{
    Algorithm, ArchivedMessage, CoreState, Family, Message, Network, Partition, Placement, Purpose,
    RunningWaves, UnitId, UnitState, WaveEvent, WaveId, WaveInfo, WaveLimits, plain_units,
};

const UNITS: u32 = 10_000;

struct Core {
    partition: Arc<Partition>,
    waves: RunningWaves,
    units: Vec<UnitState>,
}

/// The messages in transit between cores.
#[derive(Default)]
struct Channels {
    queue: VecDeque<(usize, Batch)>,
    /// Empty batches, kept to reuse their memory.
    spare: Vec<Batch>,
    /// The number of units that the most recent wave had reached when it ended. A wave ends when the unit that started it has the result.
    decided_on: u32,
}

fn main() {
    let mut words =
        std::env::args().skip(1).map(|word| word.parse::<u64>().expect("the arguments must be numbers"));
    let (waves, cores) = (words.next().unwrap_or(100), words.next().unwrap_or(1) as u16);
    let links = Family::ErdosRenyi { links: 3.0 }.links(UNITS, Seed::new(1));
    let network = Network::new(plain_units(UNITS as usize, 4), &links).expect("invalid network");
    let mut all: Vec<Core> = (0..cores)
        .map(|core| {
            let shard = ShardInfo { node: NodeId(0), core: CoreId(core), cores };
            let partition = Arc::new(Partition::new(&network, shard, &Placement::hash_ring(shard)));
            let unit = UnitState { load: 1, cpu: 4, born_at: Instant::ZERO, is_alive: true };
            let units = vec![unit; partition.units().len()];
            Core { partition, waves: RunningWaves::new(WaveLimits::default(), cores), units }
        })
        .collect();
    #[allow(clippy::disallowed_methods, reason = "an example measures; no service sees this")]
    let started = std::time::Instant::now();
    let messages: u64 = (1..=waves).map(|number| run_echo(&mut all, number as u32)).sum();
    #[allow(clippy::disallowed_methods, reason = "an example measures; no service sees this")]
    let took = started.elapsed();
    let expected = waves * 2 * network.links().len() as u64;
    assert_eq!(messages, expected, "an echo should send two messages per link");
    println!(
        "{waves} echoes over {UNITS} units and {} links on {cores} core(s): {messages} messages in {:.3} s, {:.2} million/s",
        network.links().len(),
        took.as_secs_f64(),
        messages as f64 / took.as_secs_f64() / 1e6
    );
}

/// Runs one wave. Returns the number of its messages.
fn run_echo(all: &mut [Core], number: u32) -> u64 {
    let initiator = UnitId(number % UNITS);
    let wave = WaveId { initiator, number };
    let info = WaveInfo { algorithm: Algorithm::Echo, purpose: Purpose::Count, started_at: Instant::ZERO };
    let core = all[0].partition.location(initiator).expect("the unit exists").core;
    let mut channels = Channels::default();
    run(&mut all[core.index()], &mut channels, |waves, state| {
        assert!(waves.start(wave, info, initiator, state), "the wave did not start");
    });
    while let Some((core, mut batch)) = channels.queue.pop_front() {
        for message in batch.heard::<Message>() {
            let Ok((ArchivedMessage::Wave(messages), _)) = message else {
                panic!("only waves are sent here")
            };
            run(&mut all[core], &mut channels, |waves, state| {
                for (message, words) in messages.iter() {
                    waves.receive(&message, words, state);
                }
            });
        }
        batch.clear();
        channels.spare.push(batch);
    }
    assert_eq!(channels.decided_on, UNITS, "the echo did not cover all units");
    all.iter_mut().map(|core| core.waves.finish(wave, Instant::ZERO).sent).sum()
}

/// Runs an event on a core and queues the messages that it sends.
fn run(core: &mut Core, channels: &mut Channels, event: impl FnOnce(&mut RunningWaves, CoreState<'_>)) {
    let Core { partition, waves, units } = core;
    let cut = &BTreeSet::new();
    event(waves, CoreState { now: Instant::ZERO, partition, cut, units, is_watched: false });
    waves.take_messages(|to, messages| {
        let mut batch = channels.spare.pop().unwrap_or_default();
        Message::Wave(messages).write(&mut batch, false);
        channels.queue.push_back((to.index(), batch));
    });
    for event in waves.take_events() {
        if let WaveEvent::Decided(_, _, decision) = event {
            channels.decided_on = decision.units;
        }
    }
}
