//! Collects this core's effects until they are sent to the log, and tracks which effects are durable.
//!
//! Effects are sent to the log in numbered batches. With `sync` durability, the journal remembers the last batch that changed each key. A
//! reply therefore waits for the disk in only two cases: its command wrote data, or its command used a key whose last write is not durable
//! yet. `write` durability works in the same way, but a batch counts as durable once it is in the page cache, before it is *synced*.

use crate::config::Durability;
use crate::config::keyspace_events::{Class, KeyspaceEvents};
use crate::keyspace::changed_keys::ChangedKeys;
use crate::keyspace::directory::TopicKind;
use crate::keyspace::effect::buffers::EffectBuffers;
use crate::keyspace::effect::{self, Effect};
use crate::keyspace::events::Events;
use crate::keyspace::invalidations::Invalidations;
use crate::keyspace::saved_keys::SavedKeys;
use crate::keyspace::waiters::ReadyKeys;
use crate::values::ValueRef;
use core::fmt::NumBuffer;
use state::{Entry, Slot};

/// A long batch is stored in buffers of about this size. One growing buffer would be copied, and each of its sizes would take megabytes
/// of fresh pages from the allocator on every core.
const BUFFER_CAPACITY: usize = 64 * 1024;

/// Event counts of a core since start-up.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    pub hits: u64,
    pub misses: u64,
    pub expired: u64,
    /// The part of `expired` that no command has asked for.
    pub expired_actively: u64,
    pub expired_fields: u64,
    /// The keys of flushed databases, which are freed in steps.
    pub flushed: u64,
    pub evicted: u64,
    pub evicted_scripts: u64,
    pub requeued_jobs: u64,
    pub unprotected_jobs: u64,
}

impl Counters {
    fn add(&mut self, other: Self) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.expired += other.expired;
        self.expired_actively += other.expired_actively;
        self.flushed += other.flushed;
        self.expired_fields += other.expired_fields;
        self.evicted += other.evicted;
        self.evicted_scripts += other.evicted_scripts;
        self.requeued_jobs += other.requeued_jobs;
        self.unprotected_jobs += other.unprotected_jobs;
    }
}

#[derive(Debug, Default)]
pub struct Journal {
    is_logged: bool,
    /// Set while a copy of the data, such as a replica, follows the effects. They are then recorded even if they are not logged.
    pub is_followed: bool,
    effects: Vec<u8>,
    /// The effects of the current batch that precede `effects`.
    filled: EffectBuffers,
    /// The number of changes since start-up, whether or not they are logged.
    pub changes: u64,
    /// The number of the last batch that `take_batch` has returned.
    taken: u64,
    /// The number of the last durable batch.
    durable: u64,
    /// The number of the last batch that survives a power cut.
    synced: u64,
    /// With `sync` or `write` durability, a command that uses a key may reply only when the key's last change is durable. With any other
    /// durability, this is `None`.
    changed_keys: Option<ChangedKeys>,
    /// Like a cell of `changed_keys`, but it applies to every key. It is set by changes such as FLUSHALL.
    batch_of_all: u64,
    /// The next batch must be sent even if it is empty.
    is_barrier: bool,
    /// Set when a command uses data that is not yet durable, and cleared by [`take_must_wait`](Self::take_must_wait).
    must_wait: bool,
    /// While this is set, for example during CLIENT PAUSE, no key is evicted, and expired keys stay in their tables. Commands still treat
    /// those keys as missing.
    pub are_removals_suspended: bool,
    /// Set if only CLIENT PAUSE has suspended the removals, so that the log still accepts effects.
    pub is_only_paused: bool,
    /// The node is not the leader of its cluster.
    pub is_following: bool,
    /// Set while this node follows a leader or a Redis primary, which decides when data expires. The node then never removes an expired key
    /// or field by itself.
    pub keeps_expired: bool,
    /// The Raft term in which this core executes writes, or 0 if it does not lead a cluster.
    pub term: u64,
    /// The patterns of `--job-queues`.
    pub job_queues: Vec<String>,
    /// The position after which changes may still be [rolled back](super::undo).
    pub(super) undo: Option<Position>,
    pub(super) saved: SavedKeys,
    pub events: Events,
    /// The value of `notify-keyspace-events`.
    pub notifications: KeyspaceEvents,
    pub invalidations: Invalidations,
    pub(super) ready: ReadyKeys,
    pub counters: Counters,
}

/// A position within the current batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    bytes: usize,
    changes: u64,
    events: usize,
}

impl Journal {
    pub fn new(durability: Durability) -> Self {
        Self {
            is_logged: durability != Durability::Memory,
            changed_keys: (durability == Durability::Sync).then(ChangedKeys::default),
            ..Self::default()
        }
    }

    #[inline]
    pub fn is_logged(&self) -> bool {
        self.is_logged
    }

    #[inline(always)]
    fn is_enabled(&self) -> bool {
        self.is_logged | self.is_followed
    }

    /// Makes replies wait for the log from now on.
    pub fn hold_replies(&mut self) {
        if !self.holds_replies() {
            self.changed_keys = Some(ChangedKeys::default());
            if self.taken > 0 {
                // The earlier batches will not be acknowledged, so a new batch must stand for them.
                self.add_barrier(None);
            }
        }
    }

    /// Notes that a command has used a key, even if only to find it absent.
    #[inline]
    pub fn observe(&mut self, name: &[u8]) {
        if let Some(changed) = self.changed_keys.as_ref().filter(|_| !self.must_wait) {
            self.must_wait =
                self.batch_of_all > self.durable || changed.may_have_changed_after(name, self.durable);
        }
    }

    /// Notes that a command has looked up a function or a script. These are not keys, so their changes are tracked like FLUSHALL.
    #[inline]
    pub(super) fn observe_programs(&mut self) {
        self.must_wait |= self.batch_of_all > self.durable;
    }

    /// Notes that a command has used all keys.
    pub fn observe_all(&mut self) {
        self.must_wait |= self.holds_replies() && self.last_batch() > self.durable;
    }

    /// Makes later replies that use `key` wait for the effects that another core has already sent to the log. If `key` is `None`, this
    /// applies to all keys.
    ///
    /// The next batch of this core follows those effects in the log, so it is enough to wait for that batch.
    pub fn add_barrier(&mut self, key: Option<&[u8]>) {
        let Some(changed) = &mut self.changed_keys else { return };
        self.is_barrier = true;
        match key {
            Some(name) => changed.insert(name, self.taken + 1),
            None => self.batch_of_all = self.taken + 1,
        }
    }

    /// Makes the current reply wait for everything that other cores have already sent to the log.
    pub fn wait_for_other_cores(&mut self) {
        self.is_barrier = true;
        self.must_wait = true;
    }

    /// Returns whether the commands executed since the last call must delay their replies until [`last_batch`](Self::last_batch) is
    /// durable.
    #[inline]
    pub fn take_must_wait(&mut self) -> bool {
        core::mem::take(&mut self.must_wait)
    }

    /// Begins the effects on one key.
    #[inline]
    pub(super) fn begin_key(&mut self, database: u8, slot: Slot, name: &[u8]) {
        if let Some(changed) = &mut self.changed_keys {
            changed.insert(name, self.taken + 1);
            self.must_wait = true;
        }
        if self.is_enabled() {
            // An undo can truncate only the last buffer.
            if self.effects.len() >= BUFFER_CAPACITY / 4 * 3 && self.undo.is_none() {
                self.begin_buffer();
            }
            Effect::Key { database, slot, name }.write(&mut self.effects);
        }
    }

    /// Adds an effect on the key of the last `begin_key` call.
    #[inline(always)]
    pub(super) fn record(&mut self, effect: &Effect<'_>) {
        self.changes += 1;
        if self.is_enabled() {
            effect.write(&mut self.effects);
        }
    }

    /// Adds encoded effects on which no reply depends.
    pub fn record_encoded(&mut self, effects: &[u8]) {
        self.changes += 1;
        self.effects.extend_from_slice(effects);
    }

    /// Adds a whole value for the key of the last `begin_key` call.
    pub(super) fn record_value(&mut self, entry: &Entry<'_>) {
        if self.is_enabled() {
            effect::write_value(ValueRef::of(entry), entry.expiry, &mut self.effects);
        }
    }

    /// Adds an effect on whole databases, which changes `count` keys.
    pub(super) fn record_for_all(&mut self, count: usize, effect: &Effect<'_>) {
        self.record(effect);
        self.changes += count.saturating_sub(1) as u64;
        self.add_barrier(None);
        self.observe_all();
    }

    /// Publishes an event if `notify-keyspace-events` selects its class.
    #[inline]
    pub(super) fn notify(&mut self, class: Class, event: &str, database: u8, key: &[u8]) {
        if self.notifications.contains(class) {
            self.publish_notification(event.as_bytes(), database, key);
        }
    }

    #[inline(never)]
    fn publish_notification(&mut self, event: &[u8], database: u8, key: &[u8]) {
        let kinds =
            [(Class::KEYSPACE, b"__keyspace@", key, event), (Class::KEYEVENT, b"__keyevent@", event, key)];
        for (kind, prefix, suffix, message) in kinds {
            if self.notifications.contains(kind) && !self.events.is_full() {
                let channel =
                    [prefix, database.format_into(&mut NumBuffer::new()).as_bytes(), b"__:", suffix].concat();
                self.events.publish(TopicKind::Channel, &channel, message);
            }
        }
    }

    /// Whether a change has made a key ready whose waiters have not been served yet.
    #[inline]
    pub fn has_ready_keys(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether replies and events wait for the log.
    pub fn holds_replies(&self) -> bool {
        self.changed_keys.is_some()
    }

    pub fn is_undoable(&self) -> bool {
        self.undo.is_some()
    }

    pub(super) fn begin_undo(&mut self) {
        let start =
            Position { bytes: self.effects.len(), changes: self.changes, events: self.events.count() };
        assert!(self.undo.replace(start).is_none(), "an undo is not nested");
    }

    /// Discards the effects and events after a position.
    pub(super) fn rewind(&mut self, to: Position) {
        self.effects.truncate(to.bytes);
        self.changes = to.changes;
        self.events.rewind(to.events);
        // `changed_keys` may still refer to this batch, so the batch must be sent even if it is now empty.
        self.is_barrier |= self.holds_replies();
    }

    /// Returns an empty journal for commands that another thread executes while it holds all stores.
    pub fn fork(&self) -> Self {
        Self {
            is_logged: self.is_logged,
            is_followed: self.is_followed,
            are_removals_suspended: self.are_removals_suspended,
            is_only_paused: self.is_only_paused,
            keeps_expired: self.keeps_expired,
            events: self.events.fork(),
            notifications: self.notifications,
            invalidations: self.invalidations.fork(),
            ..Self::default()
        }
    }

    /// Adds the effects of a [forked](Self::fork) journal to the current batch.
    pub fn merge(&mut self, mut fork: Self) {
        self.filled.push(core::mem::replace(&mut self.effects, fork.effects));
        self.filled.append(fork.filled);
        self.changes += fork.changes;
        self.events.merge(fork.events);
        self.invalidations.merge(fork.invalidations);
        self.ready.append(&mut fork.ready);
        self.counters.add(fork.counters);
        self.add_barrier(None);
    }

    /// Returns the effects that were recorded since [`bytes`](Self::bytes) returned `start`. None may concern a key.
    pub(super) fn effects_since(&self, start: usize) -> &[u8] {
        &self.effects[start - self.filled.len()..]
    }

    /// The length of the current batch.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.filled.len() + self.effects.len()
    }

    #[inline]
    pub fn has_batch(&self) -> bool {
        self.bytes() > 0 || self.is_barrier
    }

    /// The number of the batch that contains the latest effect. That batch may not have been sent yet.
    pub fn last_batch(&self) -> u64 {
        self.taken + u64::from(self.has_batch())
    }

    #[inline(never)]
    fn begin_buffer(&mut self) {
        self.filled.push(core::mem::replace(&mut self.effects, Vec::with_capacity(BUFFER_CAPACITY)));
    }

    /// Ends the current batch, and returns its number and its effects.
    pub fn take_batch(&mut self) -> (u64, EffectBuffers) {
        self.taken += 1;
        self.is_barrier = false;
        let length = self.bytes();
        let next = Vec::with_capacity(if length >= BUFFER_CAPACITY / 8 { BUFFER_CAPACITY } else { length });
        self.filled.push(core::mem::replace(&mut self.effects, next));
        (self.taken, core::mem::take(&mut self.filled))
    }

    #[inline]
    pub fn is_durable(&self, batch: u64) -> bool {
        batch <= self.durable
    }

    pub fn set_durable(&mut self, batch: u64) {
        self.durable = self.durable.max(batch);
    }

    pub fn is_synced(&self, batch: u64) -> bool {
        batch <= self.synced
    }

    pub fn set_synced(&mut self, batch: u64) {
        self.synced = batch;
    }
}
