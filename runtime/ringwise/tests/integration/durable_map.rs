//! Compares `DurableMap` with a model, under power cuts, full disks and a changing number of cores.

use ringwise::prelude::*;
use ringwise::sim::{self, Faults, Simulation};
use ringwise::{DurableMap, NodeId, Recovered, Rng, ShardInfo, StorageEvent, StoreError};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Mutex};

const NODE: NodeId = NodeId(0);
const KEYS: usize = 32;
const WRITE: TimerId = TimerId(1);
const MIB: usize = 1024 * 1024;

/// For each key, the serial number of the write that stored its value, or `None` if the key is absent.
type Contents = [Option<u64>; KEYS];

struct Write {
    serial: u64,
    key: usize,
    value: Option<u64>,
}

/// The expected contents of the map. The test keeps this state outside the node, so that it survives power cuts.
#[derive(Default)]
struct Model {
    acknowledged: Contents,
    unacknowledged: BTreeMap<CoreId, VecDeque<Write>>,
    recovered: Contents,
    recovered_bytes: usize,
    serial: u64,
    is_writing: bool,
    aborted_snapshots: usize,
}

impl Model {
    fn acknowledge(&mut self, core: CoreId, serial: u64) {
        let writes = self.unacknowledged.entry(core).or_default();
        while let Some(write) = writes.pop_front_if(|write| write.serial <= serial) {
            self.acknowledged[write.key] = write.value;
        }
    }

    /// Checks that the node has recovered all acknowledged writes. If it has also recovered some of a core's unacknowledged writes, they
    /// must be the oldest ones, without a gap.
    fn check_recovery(&mut self) {
        let recovered = std::mem::take(&mut self.recovered);
        for writes in std::mem::take(&mut self.unacknowledged).values() {
            for next in writes {
                if writes.iter().any(|write| self.acknowledged[write.key] != recovered[write.key]) {
                    self.acknowledged[next.key] = next.value;
                }
            }
        }
        assert_eq!(recovered, self.acknowledged);
    }
}

/// Returns the bytes of key number `key`. Their length equals that number, so key 0 is empty.
fn key_bytes(key: usize) -> Vec<u8> {
    vec![b'k'; key]
}

/// Every seventh value is large, so that the log soon needs compaction.
fn value_bytes(serial: u64) -> Vec<u8> {
    serial.to_le_bytes().repeat(if serial.is_multiple_of(7) { 32 * 1024 } else { 100 })
}

#[derive(Clone)]
enum Mode {
    Model,
    /// Appends this record directly to the log, bypassing the map.
    Append(&'static [u8]),
    /// Inserts values at the size limit on every core.
    LargestEntry,
}

struct Writer {
    map: DurableMap<u64>,
    model: Arc<Mutex<Model>>,
    mode: Mode,
    rng: Rng,
}

impl Writer {
    fn write(&mut self, cx: &mut impl Context) {
        let mut model = self.model.lock().unwrap();
        let key = key_bytes(self.rng.below(KEYS as u64) as usize);
        if !model.is_writing || cx.core_for(&key) != cx.core() {
            return;
        }
        model.serial += 1;
        let serial = model.serial;
        let value = (self.map.get(&key).is_none() || self.rng.chance_per_mille(600)).then_some(serial);
        let result = match value {
            Some(serial) => self.map.insert(&key, &value_bytes(serial), cx),
            None => self.map.remove(&key, cx),
        };
        if result.is_ok() {
            model.unacknowledged.entry(cx.core()).or_default().push_back(Write {
                serial,
                key: key.len(),
                value,
            });
            self.map.wait(serial);
        }
    }
}

impl Service for Writer {
    type Config = (Arc<Mutex<Model>>, Mode);
    type Message = ();

    fn start(config: &Self::Config, cx: &mut impl Context<Message = ()>) -> Self {
        let (model, mode) = config.clone();
        model.lock().unwrap().recovered_bytes = 0;
        Self { map: DurableMap::new(cx.shard()), model, mode, rng: cx.seed().stream("writes") }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        let (Recovered::SnapshotPart(bytes) | Recovered::Record(bytes)) = stored;
        self.model.lock().unwrap().recovered_bytes += bytes.len();
        self.map.on_recover(stored);
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        self.map.on_ready(cx);
        let mut model = self.model.lock().unwrap();
        for (key, value) in self.map.range(Bound::Unbounded) {
            let serial = u64::from_le_bytes(*value.first_chunk().unwrap());
            assert!(value == value_bytes(serial), "value {serial} is damaged");
            assert_eq!(cx.core_for(key), cx.core());
            model.recovered[key.len()] = Some(serial);
        }
        if cx.core().0 + 1 == cx.shard().cores {
            model.check_recovery();
        }
        cx.set_timer(WRITE, Duration::ZERO);
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = ()>) {
        if self.map.on_timer(timer, cx) {
            return;
        }
        match self.mode {
            Mode::Model => {
                (0..4).for_each(|_| self.write(cx));
                cx.set_timer(WRITE, Duration::from_micros(self.rng.below(8000)));
            }
            Mode::Append(record) => _ = cx.append_record(record),
            Mode::LargestEntry => {
                let value = vec![0; 16 * MIB];
                assert_eq!(self.map.insert(b"k", &value, cx), Err(StoreError::TooLarge));
                assert_eq!(self.map.insert(b"", &value, cx), Ok(()));
            }
        }
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = ()>) {
        self.map.on_storage(event, cx);
        let mut model = self.model.lock().unwrap();
        model.aborted_snapshots += usize::from(event == StorageEvent::SnapshotAborted);
        while let Some(serial) = self.map.released() {
            model.acknowledge(cx.core(), serial);
        }
        let writes = model.unacknowledged.entry(cx.core()).or_default();
        for key in (0..KEYS).map(key_bytes).filter(|key| cx.core_for(key) == cx.core()) {
            assert_eq!(self.map.is_durable(&key), writes.iter().all(|write| write.key != key.len()));
        }
    }

    fn metrics(&self, into: &mut Metrics) {
        self.map.metrics(into);
    }
}

fn simulate(runs: sim::Runs, mode: &Mode, mut test: impl FnMut(&mut Simulation<Writer>, &Mutex<Model>)) {
    let model = Arc::<Mutex<Model>>::default();
    runs.run::<Writer>((model.clone(), mode.clone()), |sim| {
        test(sim, &model);
        *model.lock().unwrap() = Model::default();
    });
}

fn power_cycle(sim: &mut Simulation<Writer>, cores: u16) {
    sim.power_cut(NODE);
    sim.set_cores(NODE, cores);
    sim.restart(NODE);
}

#[test]
fn recovery_matches_the_model_under_faults_and_changing_core_counts() {
    let faults = Faults { full_max: Duration::from_millis(100), ..Faults::disastrous() };
    simulate(sim::seeds(12).faults(faults), &Mode::Model, |sim, model| {
        let mut cores = 1;
        for _ in 0..40 {
            model.lock().unwrap().is_writing = sim.workload().chance_per_mille(850);
            let span_max = *sim.workload().pick(&[3_000, 20_000, 100_000, 1_500_000]).unwrap();
            let span = sim.workload().below(span_max);
            sim.run_for(Duration::from_micros(span));
            cores = sim.workload().between(1, 4) as u16;
            power_cycle(sim, cores);
        }
        // Every core writes a snapshot after a restart, even if it is idle. The logs that were written with other numbers of cores are then
        // removed, so the next recovery reads only the live data.
        model.lock().unwrap().is_writing = false;
        sim.stop_faults();
        sim.run_until(|sim| sim.metrics(NODE).number("store_snapshots_total") == i64::from(cores));
        power_cycle(sim, cores);
        let live = sim.metrics(NODE).number("store_bytes") as usize;
        assert!((live..live + 500).contains(&model.lock().unwrap().recovered_bytes));
    });
}

#[test]
fn compaction_bounds_the_log_and_resumes_after_a_full_disk() {
    simulate(sim::seeds(2), &Mode::Model, |sim, model| {
        model.lock().unwrap().is_writing = true;
        sim.run_for(Duration::from_millis(100));
        power_cycle(sim, 1);
        sim.fill_disk(NODE);
        sim.run_until(|_| model.lock().unwrap().aborted_snapshots > 0);
        sim.free_disk(NODE);
        // These writes append about 80 MB.
        sim.run_until(|_| model.lock().unwrap().serial > 3000);
        assert!((3..30).contains(&sim.metrics(NODE).number("store_snapshots_total")));
        power_cycle(sim, 1);
        assert!(model.lock().unwrap().recovered_bytes < 12 * MIB);
    });
}

#[test]
fn unreadable_records_fail_the_program() {
    let cases: [(&[u8], _); 3] = [
        // In release 0.1.1, the key-value example stored its commands as plain text, like this record.
        (b"set name ann", "that `DurableMap` did not write"),
        (b"\xffmap\x01\x01\x09", "that `DurableMap` did not write"),
        (b"\xffmap\x02", "run a newer release"),
    ];
    for (record, expected) in cases {
        simulate(sim::seeds(1), &Mode::Append(record), |sim, _| {
            sim.allow_failures();
            sim.run_for(Duration::from_secs(1));
            power_cycle(sim, 1);
            sim.run_until(|sim| sim.failures().iter().any(|(_, why)| why.contains(expected)));
        });
    }
}

#[test]
fn version_1_records_are_readable() {
    let mut map = DurableMap::<()>::new(ShardInfo { node: NODE, core: CoreId(0), cores: 1 });
    map.on_recover(Recovered::Record(b"\xffmap\x01\x01\x01\0\0\0a\0\0\0\0"));
    map.on_recover(Recovered::SnapshotPart(b"\xffmap\x01\x03\0\0\x01\0"));
    map.on_recover(Recovered::SnapshotPart(b"\xffmap\x01\x01\x01\0\0\0b\0\0\0\0\x01\x01\0\0\0c\x01\0\0\0x"));
    map.on_recover(Recovered::Record(b"\xffmap\x01\x02\x01\0\0\0b"));
    assert_eq!(map.range(Bound::Unbounded).collect::<Vec<_>>(), [(&b"c"[..], &b"x"[..])]);
    map.wait(());
    assert_eq!(map.released(), Some(()));
}

#[test]
fn unwritten_map_does_not_use_the_disk_and_a_failed_disk_fails_the_program() {
    let faults = Faults { disk_fails: 1000, ..Faults::none() };
    simulate(sim::seeds(1).faults(faults), &Mode::Model, |sim, model| {
        sim.run_for(Duration::from_secs(2));
        sim.allow_failures();
        model.lock().unwrap().is_writing = true;
        sim.run_until(|sim| sim.failures().iter().any(|(_, why)| why.contains("the disk failed")));
    });
}

#[test]
fn entries_over_the_size_limit_are_refused() {
    simulate(sim::seeds(1), &Mode::LargestEntry, |sim, _| {
        sim.run_until(|sim| sim.metrics(NODE).number("store_keys") == 1);
    });
}

#[test]
#[should_panic(expected = "send the request to `cx.core_for(key)`")]
fn key_of_another_core_panics() {
    simulate(sim::seeds(1).cores(2), &Mode::LargestEntry, |sim, _| sim.run_for(Duration::from_secs(1)));
}
