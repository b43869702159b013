//! Sends directives from core 0 to the holders. A directive is an instruction from the replica, for example to apply the effects of a log
//! entry. An entry is divided once, and each core gets only its part, so one write does not wake every core of a follower.
//!
//! Core 0 is busy with the leader's link and the disk, so it *delegates* large batches of directives to the other holders in turn. It sends
//! nothing more until that core has distributed the batch. Messages are delivered in causal order, so the directives keep their order, and
//! they precede any transaction that core 0 lets begin later.
//!
//! An entry that moves a value between cores cannot be divided. Core 0 delegates it to a transaction on all stores, so that no read finds
//! the value under both keys or under neither. An export of the [feed](super::feed) begins in the same way, and thus between two entries.
//!
//! A log entry also carries a time, which advances the clock of each core that receives the entry. The remaining cores are sent the latest
//! time separately, just before the next directive that goes to all cores. Every core therefore has the latest time before it starts to
//! lead or gets a new lease for reads.

use crate::cluster::Cluster;
use crate::execution::feed::{Event, Feed};
use crate::execution::outbox::{DirectiveMessage, Outbox, Shipment};
use crate::execution::transaction::{Order, Purpose, Transaction};
use crate::log::SEQUENCER;
use crate::replication::directive::{Directive, Directives as Queue};
use dht_data::keyspace::effect::parts::{Obstacle, Part, divide};
use machine::{CoreId, WallTime};
use std::collections::VecDeque;

/// Core 0 divides up to this many bytes of effects itself, which takes about as long as waking another core.
pub(super) const UNDELEGATED_BYTES_MAX: usize = 16 * 1024;
/// The most directives in a batch. Each entry that cannot be divided returns the rest of its batch to the queue.
const BATCH_DIRECTIVES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Directives {
    /// The directives that wait until no transaction uses this core's stores, each with this core's part if its effects were divided.
    pub(super) waiting: VecDeque<(Directive, Option<Part>)>,
    /// How many of the first `waiting` directives have been reported to the feed.
    reported: usize,
    /// On core 0, the directives that were taken from the replica, and are sent next.
    unsent: VecDeque<Directive>,
    /// On core 0, whether another core has yet to report that it is done with its directives.
    is_delegated: bool,
    last_delegate: u16,
    /// On core 0, whether `unsent` begins with an entry that cannot be divided.
    is_blocked: bool,
    /// On core 0, the number of transactions that were started for entries.
    pub(super) crossings: u64,
    /// On core 0, the transactions that may begin strict order only after the pending directives have been sent. Directives are not sent
    /// during strict order, so a steady flow of reads could otherwise delay the directives forever.
    pub(super) deferred: VecDeque<Box<Transaction>>,
    /// How many of the first `deferred` transactions wait only for `unsent`, and not for the replica's queue.
    due: usize,
    /// On core 0, the time of the latest log entry that may have been sent to only some of the cores.
    unsent_time: Option<WallTime>,
}

impl Directives {
    /// Returns the next directive, if it can be carried out. `is_unlocked` is true if no transaction holds or awaits a lock.
    pub(super) fn pop(&mut self, is_unlocked: bool) -> Option<(Directive, Option<Part>)> {
        let next = self.waiting.pop_front_if(|(directive, _)| {
            // Directives normally wait until no transaction holds or awaits a lock, which may never happen on a busy leader. `Lead` and
            // `Pause` do not use the stores, so they need not wait.
            matches!(directive, Directive::Lead { .. } | Directive::Pause { .. }) || is_unlocked
        });
        next.inspect(|_| self.reported -= 1)
    }

    /// Passes the entries that have arrived to the feed. This cannot wait until they are applied, because another core may begin to lead
    /// before then. It must be called before [`pop`](Self::pop).
    pub(super) fn report_to(&mut self, feed: &mut Feed) {
        let start = core::mem::replace(&mut self.reported, self.waiting.len());
        for (directive, _) in self.waiting.range(start..) {
            match directive {
                Directive::Apply { effects, .. } if feed.has_readers() && !effects.is_empty() => {
                    feed.on_applied(Event::Record(effects.clone()))
                }
                Directive::Clear => feed.on_applied(Event::Lost),
                _ => {}
            }
        }
    }

    /// On core 0, whether a transaction must be deferred before it begins strict order.
    pub(super) fn is_busy(&self, queue: &Queue) -> bool {
        self.is_delegated || !queue.is_empty() || !self.unsent.is_empty() || !self.deferred.is_empty()
    }

    /// On core 0, sends the replica's directives to the holders. Returns the transactions that must begin strict order next.
    pub(super) fn send(
        &mut self,
        queue: &mut Queue,
        bytes_max: usize,
        cluster: &Cluster,
        outbox: &mut Outbox,
    ) -> VecDeque<Box<Transaction>> {
        while !self.is_delegated && self.is_busy(queue) {
            if core::mem::take(&mut self.is_blocked) {
                return [self.delegate_entry(cluster)].into();
            } else if !self.unsent.is_empty() {
                self.send_batch(bytes_max, cluster, outbox);
            } else if self.due > 0 {
                return self.deferred.drain(..core::mem::take(&mut self.due)).collect();
            } else {
                // New directives stay in the replica's queue until now, because only that queue slows the leader down.
                while let Some(directive) = queue.pop() {
                    self.enqueue(directive);
                }
                self.due = self.deferred.len();
            }
        }
        VecDeque::new()
    }

    fn enqueue(&mut self, directive: Directive) {
        match directive {
            Directive::Apply { time, .. } => self.unsent_time = self.unsent_time.max(Some(time)),
            _ => self.unsent.extend(self.unsent_time.take().map(clock_directive)),
        }
        self.unsent.push_back(directive);
    }

    /// Returns the transaction that applies the first unsent entry.
    fn delegate_entry(&mut self, cluster: &Cluster) -> Box<Transaction> {
        let entry = Box::new(self.unsent.pop_front().expect("an entry blocks the batch"));
        self.crossings += u64::from(matches!(*entry, Directive::Apply { .. }));
        let mut transaction = Transaction::for_stores(Purpose::Apply { entry, is_early: false }, cluster);
        transaction.order = Order::Strict;
        self.is_delegated = true;
        transaction
    }

    /// Distributes the next batch, or delegates it if it has more than `bytes_max` bytes.
    fn send_batch(&mut self, bytes_max: usize, cluster: &Cluster, outbox: &mut Outbox) {
        let mut batch: VecDeque<_> =
            self.unsent.drain(..self.unsent.len().min(BATCH_DIRECTIVES_MAX)).collect();
        let others = cluster.arrangement().data_cores - 1;
        if others > 0 && batch.iter().map(Directive::bytes).sum::<usize>() > bytes_max {
            self.is_delegated = true;
            self.last_delegate = self.last_delegate % others + 1;
            outbox.ship(CoreId(self.last_delegate), Shipment::Directive(DirectiveMessage::Distribute(batch)));
        } else {
            self.distribute(&mut batch, cluster, outbox);
            self.put_back(batch);
        }
    }

    /// On core 0, ends a delegation. `rest` is empty, or begins with an entry that cannot be divided.
    pub(super) fn on_done(&mut self, rest: VecDeque<Directive>) {
        assert!(core::mem::take(&mut self.is_delegated), "only a delegate reports that it is done");
        self.put_back(rest);
    }

    fn put_back(&mut self, rest: VecDeque<Directive>) {
        self.is_blocked = !rest.is_empty();
        rest.into_iter().rev().for_each(|directive| self.unsent.push_front(directive));
    }

    /// Removes the directives from `batch`, and passes them to the holders that they concern. It stops at an entry that cannot be
    /// divided.
    pub(super) fn distribute(
        &mut self,
        batch: &mut VecDeque<Directive>,
        cluster: &Cluster,
        outbox: &mut Outbox,
    ) {
        let holders = usize::from(cluster.arrangement().data_cores);
        while let Some(directive) = batch.pop_front() {
            if let Directive::BeginExport(_) = directive {
                return batch.push_front(directive);
            }
            let mut parts = Vec::new();
            if let Directive::Apply { effects, .. } = &directive
                && holders > 1
                && !effects.is_empty()
            {
                parts.resize(holders, Part::new());
                match divide(effects, 0..effects.len(), |slot| cluster.core_of(slot).index(), &mut parts) {
                    Ok(()) => {}
                    Err(Obstacle::Crossing(_)) => return batch.push_front(directive),
                    // Every core then finds the invalid effect, and stops.
                    Err(Obstacle::Invalid) => parts.clear(),
                }
            }
            let mut parts = parts.into_iter();
            for core in cluster.arrangement().holders() {
                match parts.next() {
                    // Core 0 counts every entry as a change.
                    Some(part) if part.is_empty() && core != SEQUENCER => {}
                    part if core == cluster.own_core() => self.waiting.push_back((directive.clone(), part)),
                    part => {
                        outbox.ship(core, Shipment::Directive(DirectiveMessage::Run(directive.clone(), part)))
                    }
                }
            }
        }
    }
}

/// Returns the directive that only advances the clocks of all holders.
fn clock_directive(time: WallTime) -> Directive {
    Directive::Apply { effects: Default::default(), time }
}

/// Passes a directive about the role or the lease on to the cores without stores. Core 0 does this when it carries the directive out,
/// because those cores depend on core 0 for the users and the settings that earlier directives have changed.
pub(super) fn relay(directive: &Directive, cluster: &Cluster, outbox: &mut Outbox) {
    let end = match directive {
        Directive::Fresh { cores, .. } => *cores,
        Directive::Lead { .. } | Directive::Pause { .. } => cluster.arrangement().cores,
        _ => return,
    };
    for core in cluster.arrangement().cores_without_stores().take_while(|core| core.0 < end) {
        outbox.ship(core, Shipment::Directive(DirectiveMessage::Run(directive.clone(), None)));
    }
}
