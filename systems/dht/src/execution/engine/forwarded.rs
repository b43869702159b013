//! Requests on one key that another core owns. With many cores, nearly every request takes this path.

use super::Engine;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::transaction::Transaction;
use dht_data::commands::request::{Decoded, Request};
use dht_data::commands::row::{ON_FIELD, WRITE};
use dht_data::keyspace::field_prefetch::prefetch_fields;
use dht_data::protocol::buffer::{Buffer, Mark};
use machine::CoreId;
use smallvec::SmallVec;
use state::Table;
use state::table::{EntryLocation, PREFETCH_MAX, Warming};

impl Engine {
    /// Forwards a single-key request to the core that owns the key, or queues the request if its slot is locked on this core. The caller
    /// must already have reserved a place for the reply in the client's queue of replies, unless the client has disconnected.
    #[inline]
    pub(crate) fn forward(&mut self, request: &Request<'_>) {
        if self.rearrangement.is_parking() {
            return self.submit(Transaction::for_command(request, self.shard.core, self.router(None)));
        }
        let owner = self.cluster.core_of(request.slot);
        if owner == self.shard.core {
            return self.wait_for_lock(owner, request);
        }
        self.stats.counters.forwarded_to_core += 1;
        request.encode(self.outbox.requests(owner));
    }

    /// Executes the requests that core `from` has forwarded. They are executed in groups, and the table entries for a group's keys are
    /// prefetched first.
    pub(super) fn execute_forwarded(&mut self, from: CoreId, requests: &Buffer) {
        let mut position = Mark::default();
        let mut words = Vec::with_capacity(4 * PREFETCH_MAX);
        let mut group: SmallVec<(Decoded<'_>, Option<EntryLocation>), PREFETCH_MAX> = SmallVec::new();
        let mut replies = core::mem::take(self.outbox.replies(from));
        while position != requests.end() {
            let mut keys: SmallVec<(&Table, EntryLocation), PREFETCH_MAX> = SmallVec::new();
            let mut warming = Warming::default();
            let mut has_fields = false;
            while group.len() < PREFETCH_MAX
                && let Some(decoded) = Decoded::next(requests, &mut position, &mut words)
            {
                let request = decoded.request(&words);
                let key = self.data.stores.locate(request.database, request.slot, request.words[1]);
                if let Some(key) = key {
                    keys.push(key);
                    warming.advance(&keys);
                }
                has_fields |= request.command.has(ON_FIELD);
                group.push((decoded, key.map(|(_, location)| location)));
            }
            warming.finish(&keys);
            if has_fields {
                prefetch_fields(group.iter().zip(&keys).filter_map(|((decoded, _), key)| {
                    let request = decoded.request(&words);
                    Some((*key, request.command.key_and_field(request.words)?))
                }));
            }
            drop(keys);
            self.count_for_inactive(from, group.len());
            for (decoded, location) in group.drain(..) {
                self.execute_for(from, &decoded.request(&words), location, &mut replies);
            }
            words.clear();
        }
        self.outbox.add_replies(from, replies);
    }

    /// Adds commands to this core's load if they come from a core that is not asked for its load.
    #[inline]
    pub(super) fn count_for_inactive(&mut self, home: CoreId, commands: usize) {
        if home.0 >= self.cluster.arrangement().active_cores {
            self.stats.work.commands += commands as u64;
        }
    }

    /// Executes a single-key request whose key this core owns, or queues it if its slot is locked. `home` is the client's core.
    #[inline]
    fn execute_for(
        &mut self,
        home: CoreId,
        request: &Request<'_>,
        location: Option<EntryLocation>,
        into: &mut Buffer,
    ) {
        let is_write = request.command.has(WRITE);
        if !self.scheduler.locks.allows(request.slot, request.command.may_change_keys()) {
            return self.wait_for_lock(home, request);
        }
        self.stats.work_for_core(request, home);
        let start = into.end();
        let header = Header { to: request.reply_to, kind: Kind::Reply, is_write };
        if replies::write(header, into, |into| self.execute(request, location, into)) {
            into.move_tail(start, self.log.held_replies(&self.data.journal, home));
        }
    }

    /// Queues a single-key request until the lock on its slot is released.
    #[cold]
    fn wait_for_lock(&mut self, home: CoreId, request: &Request<'_>) {
        self.advance(Transaction::for_command(request, home, self.router(None)));
    }
}
