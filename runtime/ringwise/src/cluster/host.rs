//! The copies of one set on one core, and the tasks that drive them.
//!
//! An event only marks its copy as dirty. One task then drives all dirty copies at the end of the turn, so that they share one write to
//! each link and one sync of the log.

mod snapshots;

use super::disk::Record;
use super::error::spawn_vital;
use super::link::Responder;
use super::links::Links;
use super::log::{Log, Stored};
use super::map::{MAP_SET, Settled};
use super::message::{Answer, Head, Kind};
use super::placement::{PartitionCopy, Placement, Status};
use super::replica::{Replica, Shared};
use super::store::{State, Store};
use crate::sync::{Notify, mpsc, watch};
use crate::task::{current_core, spawn_blocking, yield_now};
use crate::time::sleep;
use consensus::Role;
use machine::CoreId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

/// The facts about a set that all cores of a node share.
pub(super) struct Settings {
    pub(super) name: String,
    pub(super) channel: u64,
    pub(super) directory: PathBuf,
    /// The core of each partition. It sends the node's requests for that partition, even if the node has no copy.
    pub(super) owners: Box<[CoreId]>,
    pub(super) records: watch::Receiver<Arc<Record>>,
    pub(super) reports: mpsc::Sender<Settled>,
}

pub(super) struct Host<T> {
    pub(super) settings: Arc<Settings>,
    pub(super) shared: Rc<Shared>,
    /// The placements of this core's partitions.
    pub(super) placements: RefCell<BTreeMap<u16, Placement>>,
    replicas: RefCell<BTreeMap<u16, Box<Replica<T>>>>,
    dirty: RefCell<BTreeSet<u16>>,
    has_dirty: Notify,
    /// It stays set after an error or a panic.
    is_driving: Cell<bool>,
    /// The copies with records that are not durable.
    unsynced: RefCell<BTreeSet<u16>>,
    has_unsynced: Notify,
    is_ticking: Cell<bool>,
    has_woken: Notify,
    snapshots: snapshots::Schedule,
    /// Notified whenever copies have been driven.
    pub(super) has_driven: Notify,
}

impl<T: State> Host<T> {
    /// Recovers the copies of this core. Returns `None` if it owns no partition.
    pub(super) async fn open(settings: Arc<Settings>, links: Rc<Links>) -> io::Result<Option<Rc<Self>>> {
        let count = settings.owners.iter().filter(|owner| **owner == current_core()).count();
        let log_bytes = links.config.log_bytes;
        let Some(tail_bytes) = (log_bytes as usize).checked_div(count) else { return Ok(None) };
        let log = Log::open(&settings.directory, current_core(), log_bytes).await?;
        let stored = log.recover().await?;
        let snapshots =
            snapshots::Schedule::new(&log, stored.values().map(|copy| copy.bytes).sum(), log_bytes);
        let host = Rc::new(Self {
            shared: Rc::new(Shared {
                set: settings.name.clone(),
                channel: settings.channel,
                links,
                log,
                tail_bytes,
            }),
            settings,
            placements: RefCell::default(),
            replicas: RefCell::default(),
            dirty: RefCell::default(),
            has_dirty: Notify::new(),
            is_driving: Cell::new(false),
            unsynced: RefCell::default(),
            has_unsynced: Notify::new(),
            is_ticking: Cell::new(false),
            has_woken: Notify::new(),
            snapshots,
            has_driven: Notify::new(),
        });
        let record = host.settings.records.borrow().clone();
        host.place(&record, stored).await?;
        Ok(Some(host))
    }

    pub(super) fn spawn_tasks(self: &Rc<Self>) {
        spawn_vital(self.clone().keep_driving());
        spawn_vital(self.clone().keep_syncing());
        spawn_vital(self.clone().keep_ticking());
        spawn_vital(self.clone().keep_placing());
        spawn_vital(self.clone().keep_compacting());
    }

    pub(super) fn inspect<R>(&self, partition: u16, read: impl FnOnce(&Replica<T>) -> R) -> Option<R> {
        self.replicas.borrow().get(&partition).map(|replica| read(replica))
    }

    pub(super) fn led_partitions(&self) -> Vec<usize> {
        let replicas = self.replicas.borrow();
        let led = replicas.values().filter(|replica| replica.group.role() == Role::Leader);
        led.map(|replica| replica.partition.into()).collect()
    }

    /// Changes a copy if this node still has it, and schedules its effects.
    fn change<R>(&self, partition: u16, id: u16, change: impl FnOnce(&mut Replica<T>) -> R) -> Option<R> {
        let result =
            change(self.replicas.borrow_mut().get_mut(&partition).filter(|replica| replica.id == id)?);
        self.mark_dirty(partition);
        Some(result)
    }

    /// Wakes a quiet copy. If the leader's core hangs although its link is up, only that copy's timeout notices it.
    pub(super) fn wake(&self, partition: u16) {
        if let Some(replica) =
            self.replicas.borrow_mut().get_mut(&partition).filter(|replica| replica.is_quiet())
        {
            replica.wake();
            self.mark_dirty(partition);
        }
    }

    fn mark_dirty(&self, partition: u16) {
        let mut dirty = self.dirty.borrow_mut();
        if dirty.is_empty() {
            self.has_dirty.notify_one();
        }
        dirty.insert(partition);
    }

    pub(super) fn on_message(
        self: &Rc<Self>,
        node: u16,
        head: Head,
        body: &[u8],
        responder: Option<Responder>,
    ) {
        let Head { kind, partition, to, .. } = head;
        match (kind, responder) {
            (Kind::Raft, _) => _ = self.change(partition, to, |replica| replica.on_raft(node, head, body)),
            (Kind::Quiet, _) => _ = self.change(partition, to, |replica| replica.on_quiet(node, head, body)),
            (Kind::Chunk, Some(responder)) => self.on_chunk(head, body, responder),
            (Kind::Write | Kind::Read, Some(responder)) => {
                match self.replicas.borrow_mut().get_mut(&partition) {
                    Some(replica) => {
                        replica.on_request(kind, body, responder);
                        self.mark_dirty(partition);
                    }
                    None => Answer::Redirect(None).send(responder),
                }
            }
            (Kind::Chunk | Kind::Write | Kind::Read, None) => {}
        }
    }

    pub(super) fn on_link(&self, node: u16, is_up: bool) {
        for (partition, replica) in self.replicas.borrow_mut().iter_mut() {
            if replica.on_link(node, is_up) {
                self.mark_dirty(*partition);
            }
        }
    }

    async fn keep_placing(self: Rc<Self>) -> io::Result<()> {
        let mut records = self.settings.records.clone();
        loop {
            let record = records.borrow_and_update().clone();
            self.place(&record, BTreeMap::new()).await?;
            let Ok(()) = records.changed().await else { return Ok(()) };
        }
    }

    /// Starts the copies that the map gives to this node's disk, and drops the others. The next compaction removes their records.
    async fn place(&self, record: &Record, mut stored: BTreeMap<u16, Stored<Store<T>>>) -> io::Result<()> {
        let placements = match record.map.set(&self.settings.name) {
            Some(set) => &set.partitions[..],
            None if record.map.cluster != 0 => &[record.map.own_placement()],
            None => &[placement_of_founders(&record.founders)],
        };
        for ((partition, placement), owner) in (0..).zip(placements).zip(&self.settings.owners) {
            let is_known = self.placements.borrow().get(&partition) == Some(placement);
            if *owner == current_core() && (!is_known || self.settings.name == MAP_SET) {
                self.place_partition(partition, placement, record, stored.remove(&partition))?;
                self.drive_now(partition)?;
                // A copy that starts applies its whole log.
                yield_now().await;
            }
        }
        Ok(())
    }

    fn place_partition(
        &self,
        partition: u16,
        placement: &Placement,
        record: &Record,
        stored: Option<Stored<Store<T>>>,
    ) -> io::Result<()> {
        let node = self.shared.links.config.node;
        let founders = (self.settings.name == MAP_SET).then_some(&record.founders[..]);
        let has_disk = record.map.node(node).is_some_and(|node| node.disk == record.disk);
        let own = placement.running().find(|copy| copy.node == node && has_disk).map(|copy| copy.id);
        let id = founders.map_or(own, |_| Some(node));
        let mut replicas = self.replicas.borrow_mut();
        if replicas.get(&partition).map(|replica| replica.id) != id {
            replicas.remove(&partition).into_iter().for_each(|replica| discard(replica.store));
            if let Some(id) = id {
                let replica =
                    Replica::start(self.shared.clone(), (partition, id), placement, founders, stored)?;
                replicas.insert(partition, Box::new(replica));
            }
        }
        if let Some(replica) = replicas.get_mut(&partition) {
            replica.set_placement(placement, record.map.cluster != 0);
        }
        self.placements.borrow_mut().insert(partition, placement.clone());
        Ok(())
    }

    async fn keep_driving(self: Rc<Self>) -> io::Result<()> {
        loop {
            self.has_dirty.notified().await;
            if !self.dirty.borrow().is_empty() {
                yield_now().await;
                self.drive_dirty()?;
            }
        }
    }

    fn drive_dirty(&self) -> io::Result<()> {
        // The process ends only after this turn. Until then, no task may take a snapshot of a copy that has lost effects.
        if self.is_driving.replace(true) {
            return Err(io::Error::other(format!("a copy of the set {} has failed", self.settings.name)));
        }
        let (mut replicas, mut unsynced) = (self.replicas.borrow_mut(), self.unsynced.borrow_mut());
        let durable = self.shared.log.wal.durable();
        for partition in self.dirty.take() {
            let Some(replica) = replicas.get_mut(&partition) else { continue };
            let logged = replica.logged;
            replica.drive()?;
            if replica.logged > logged.max(durable) {
                unsynced.insert(partition);
            }
            if !replica.is_quiet() && !self.is_ticking.replace(true) {
                self.has_woken.notify_one();
            }
        }
        if !unsynced.is_empty() {
            self.has_unsynced.notify_one();
        }
        self.snapshots.check(&self.shared.log);
        self.has_driven.notify_one();
        self.is_driving.set(false);
        Ok(())
    }

    async fn keep_syncing(self: Rc<Self>) -> io::Result<()> {
        loop {
            self.has_unsynced.notified().await;
            let (end, waiting) = (self.shared.log.wal.end(), self.unsynced.take());
            if waiting.is_empty() {
                continue;
            }
            self.shared.log.wal.sync_to(end).await?;
            for partition in &waiting {
                self.replicas
                    .borrow_mut()
                    .get_mut(partition)
                    .into_iter()
                    .for_each(|replica| replica.on_logged(end));
            }
            self.dirty.borrow_mut().extend(waiting);
            self.drive_dirty()?;
        }
    }

    /// The task sleeps without a timer while all copies are quiet.
    async fn keep_ticking(self: Rc<Self>) -> io::Result<()> {
        loop {
            if !self.is_ticking.get() {
                self.has_woken.notified().await;
            }
            sleep(self.shared.links.config.tick()).await;
            self.is_ticking.set(false);
            for (partition, replica) in
                self.replicas.borrow_mut().iter_mut().filter(|(_, replica)| !replica.is_quiet())
            {
                if replica.tick() {
                    let (set, placement) = (self.settings.name.clone(), replica.placement.clone());
                    // A report that finds no room is repeated later.
                    let _ = self.settings.reports.try_send(Settled { set, partition: *partition, placement });
                }
                self.start_transfer(replica);
                self.dirty.borrow_mut().insert(*partition);
            }
            self.drive_dirty()?;
        }
    }

    /// Carries out a copy's effects at once, because a snapshot must not begin or end between them.
    fn drive_now(&self, partition: u16) -> io::Result<()> {
        self.dirty.borrow_mut().insert(partition);
        self.drive_dirty()
    }
}

fn placement_of_founders(founders: &[u16]) -> Placement {
    let copies = founders
        .iter()
        .map(|node| PartitionCopy { id: *node, node: *node, status: Status::Voting })
        .collect();
    Placement { copies, ..Placement::default() }
}

/// Frees a state on the thread pool, because a large one would stall the core.
fn discard<T: State>(store: Store<T>) {
    drop(spawn_blocking(|| drop(store)));
}
