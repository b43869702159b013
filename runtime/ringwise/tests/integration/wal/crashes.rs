//! Kills, power cuts and failing disks, at random moments of appends, truncations and recoveries.

use super::{read_from, small_segments};
use ringwise::sim::Faults;
use ringwise::task::{JoinSet, random};
use ringwise::time::{Duration, sleep, timeout};
use ringwise::wal::Wal;
use ringwise::world::World;
use ringwise::{LogPosition, sometimes};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::rc::Rc;

/// The records and positions that the log has reported. The model outlives the node.
#[derive(Default)]
struct Model {
    appended: RefCell<BTreeMap<LogPosition, Vec<u8>>>,
    durable: Cell<u64>,
    /// The log starts at or between these positions.
    start_min: Cell<u64>,
    start_max: Cell<u64>,
}

impl Model {
    /// The log must have a prefix of the appended records, which reaches up to the last sync.
    async fn check(&self, wal: &Wal) -> io::Result<()> {
        assert!((self.start_min.get()..=self.start_max.get()).contains(&wal.start().0));
        assert!(wal.end().0 >= self.durable.get(), "synced records are lost");
        let found = read_from(wal, wal.start()).await?;
        let mut appended = self.appended.borrow_mut();
        sometimes("an unsynced record survives", wal.end().0 > self.durable.get());
        sometimes("an unsynced record is lost", !appended.split_off(&wal.end()).is_empty());
        sometimes("the log is truncated", wal.start().0 > 20_000);
        assert!(found.iter().map(|(position, record)| (position, record)).eq(appended.range(wal.start()..)));
        self.durable.set(wal.end().0);
        self.start_min.set(wal.start().0);
        Ok(())
    }
}

async fn write(wal: Rc<Wal>, model: Rc<Model>) -> io::Result<()> {
    loop {
        // Records of equal length line up with the remains of a torn write.
        let record = vec![random() as u8; [0, 100, 100, 1500, 5000][random() as usize % 5]];
        let position = wal.append(&record)?;
        model.appended.borrow_mut().insert(position, record);
        let end = wal.end().0;
        match random() % 16 {
            0 => {
                model.start_max.update(|start| start.max(position.0));
                wal.truncate(position).await?;
                model.start_min.update(|start| start.max(position.0));
            }
            1 => {
                timeout(Duration::from_micros(random() % 500), wal.truncate(wal.start()))
                    .await
                    .unwrap_or(Ok(()))?;
                continue;
            }
            2..8 => continue,
            _ => wal.sync().await?,
        }
        model.durable.update(|durable| durable.max(end));
        sleep(Duration::from_micros(random() % 4000)).await;
    }
}

async fn serve(model: Rc<Model>) -> io::Result<()> {
    let wal = Rc::new(small_segments().open("data").await?);
    model.check(&wal).await?;
    let mut writers = JoinSet::new();
    for _ in 0..3 {
        writers.spawn(write(wal.clone(), model.clone()));
    }
    writers.join_next().await.unwrap()?
}

async fn crash_repeatedly(world: World) {
    let model = Rc::new(Model::default());
    let node = world.node("log", async move || {
        // The disk may fail, but the log must never look damaged.
        let error = serve(model.clone()).await.unwrap_err();
        assert!(error.to_string().contains("os error") && error.kind() != ErrorKind::NotFound, "{error}");
    });
    for _ in 0..15 {
        sleep(Duration::from_micros(random() % 120_000)).await;
        // A kill keeps the page cache, which may hold bytes that only a later power cut reveals as lost.
        if random().is_multiple_of(2) {
            node.kill().await
        } else {
            node.power_cut().await
        }
        node.restart().await;
    }
}

#[ringwise::simulation(seeds = 20, faults = Faults { slow_disk: 0, ..Faults::rough() })]
async fn crashes_lose_no_synced_record(world: World) {
    crash_repeatedly(world).await;
}

#[ringwise::simulation(seeds = 30, faults = Faults { disk_fails: 20, ..Faults::none() })]
async fn failed_syncs_lose_no_synced_record(world: World) {
    crash_repeatedly(world).await;
}
