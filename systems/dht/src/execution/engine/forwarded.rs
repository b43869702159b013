//! Requests whose keys another core owns. With many cores, nearly every request takes this path: alone, or in a
//! [run] with the rest of its pipeline.

use super::Engine;
use crate::execution::outbox::{Shipment, Shipments};
use crate::execution::publishing::Deferred;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::run::{self, Run, Span};
use crate::execution::transaction::Transaction;
use dht_data::commands::request::{self, Decoded, Request};
use dht_data::commands::row::{ON_FIELD, WRITE};
use dht_data::config::keyspace_events::KeyspaceEvents;
use dht_data::keyspace::field_prefetch::prefetch_fields;
use dht_data::protocol::buffer::{Buffer, Mark};
use machine::CoreId;
use smallvec::SmallVec;
use state::table::{EntryLocation, PREFETCH_MAX, Warming};
use state::{Slot, Table};

/// A request whose key has been prefetched.
struct Prepared<'r> {
    decoded: Decoded<'r>,
    location: Option<EntryLocation>,
    /// The position of the next request.
    end: Mark,
}

impl Engine {
    /// Forwards a single-key request to the core that owns the key, or queues the request if its slot is locked on this core. The caller
    /// must already have reserved a place for the reply in the client's queue of replies, unless the client has disconnected.
    ///
    /// Only requests on the same key keep their order.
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

    /// Moves an encoded request to the core that owns all its keys. Returns false if the request must wait on this core instead.
    #[inline]
    pub(crate) fn try_forward(&mut self, owner: CoreId, request: &mut Buffer) -> bool {
        let is_possible = owner != self.shard.core && !self.rearrangement.is_parking();
        if is_possible {
            self.stats.counters.forwarded_to_core += 1;
            request.move_tail(Mark::default(), self.outbox.requests(owner));
        }
        is_possible
    }

    /// Executes the independent requests that core `from` has forwarded, and queues those whose slots are locked.
    pub(super) fn execute_forwarded(&mut self, from: CoreId, requests: &Buffer) {
        let mut position = Mark::default();
        let mut words = Vec::new();
        let mut replies = core::mem::take(self.outbox.replies(from));
        loop {
            position = self.execute_in_place(from, requests, position, &mut replies);
            let Some(locked) = Decoded::next(requests, &mut position, &mut words) else { break };
            self.wait_for_lock(from, &locked.request(&words));
            words.clear();
        }
        self.outbox.add_replies(from, replies);
    }

    /// Starts a run of a client of this core. `follows_request` is true if an earlier request of the client is still unanswered.
    pub(crate) fn begin_run(&mut self, mut run: Box<Run>, hops: usize, follows_request: bool) {
        self.generations.join(&mut run.generation);
        if run::is_too_long(hops, self.cluster.arrangement().data_cores) && !self.holds_notifications() {
            let transaction = self.borrow_for(run, Span::Rest);
            self.submit(transaction);
        } else {
            self.pass_on(run, follows_request);
        }
    }

    /// Executes the requests at the front of a run that has arrived on this core.
    pub(super) fn continue_run(&mut self, mut run: Box<Run>) {
        self.adopt_time(run.now);
        let changes = self.data.journal.changes;
        let Run { home, requests, position, replies, .. } = &mut *run;
        *position = self.execute_in_place(*home, requests, *position, replies);
        let has_written = self.data.journal.changes != changes;
        let is_stuck = run.next_slot().is_some_and(|slot| self.cluster.is_own(slot));
        if is_stuck && !(has_written && self.holds_notifications()) {
            let transaction = self.borrow_for(run, Span::Next);
            self.submit(transaction);
        } else {
            self.pass_on(run, has_written);
        }
    }

    /// Sends a run to the owner of its next key, or ends it. `has_written` is true if the client may just have changed data on this core.
    pub(super) fn pass_on(&mut self, mut run: Box<Run>, has_written: bool) {
        let must_wait = has_written && self.holds_notifications();
        match run.next_slot() {
            None => {
                self.send_replies_of(&mut run);
                let to = request::first_reply_to(&run.requests).expect("a run has a request");
                let into = if must_wait {
                    self.log.held_replies(&self.data.journal, run.home)
                } else {
                    self.outbox.replies(run.home)
                };
                replies::write(Header { to, kind: Kind::Unblock, is_write: false }, into, |_| ());
            }
            Some(_) if must_wait => {
                // Each further hop could wait for another sync, so one core executes the rest.
                let transaction = self.borrow_for(run, Span::Rest);
                self.continue_after_events(Deferred::Retry(transaction));
            }
            Some(slot) => {
                let owner = self.cluster.core_of(slot);
                self.stats.counters.forwarded_to_core += u64::from(owner != self.shard.core);
                run.now = self.data.clock.reading();
                self.outbox.ship(owner, Shipment::Run(run));
            }
        }
    }

    /// Whether keyspace notifications may be waiting for the log on this core, so that those of a later write on another core could
    /// overtake them.
    #[inline]
    pub(crate) fn holds_notifications(&self) -> bool {
        self.publisher.holds_events(&self.data)
            && self.data.journal.notifications != KeyspaceEvents::default()
            && self.cluster.arrangement().data_cores > 1
    }

    /// Prefetches the next key of each run among the first `count` shipments.
    pub(super) fn prefetch_runs(&self, shipments: &Shipments, count: usize) {
        let mut keys: SmallVec<(&Table, EntryLocation), PREFETCH_MAX> = SmallVec::new();
        let mut warming = Warming::default();
        for shipment in shipments.range(..count) {
            if let Shipment::Run(run) = shipment
                && let Some((database, slot, name)) = request::key_at(&run.requests, run.position)
                && self.cluster.is_own(slot)
                && let Some(key) = self.data.stores.locate(database, slot, name)
            {
                keys.push(key);
                warming.advance(&keys);
            }
        }
        warming.finish(&keys);
    }

    fn borrow_for(&mut self, mut run: Box<Run>, span: Span) -> Box<Transaction> {
        // The transaction may wait long, or be refused.
        self.send_replies_of(&mut run);
        let mut transaction = Transaction::for_run(run, span, self.router(None));
        self.stops().shorten_route(&mut transaction);
        transaction
    }

    fn send_replies_of(&mut self, run: &mut Run) {
        if !run.replies.is_empty() {
            run.replies.move_tail(Mark::default(), self.outbox.replies(run.home));
        }
    }

    /// Executes requests from `position` on, for as long as their keys are on this core and not locked. Returns the position of the first
    /// request that is left. The requests are executed in groups, and the table entries for a group's keys are prefetched first.
    fn execute_in_place(
        &mut self,
        home: CoreId,
        requests: &Buffer,
        mut position: Mark,
        into: &mut Buffer,
    ) -> Mark {
        let mut words = Vec::with_capacity(4 * PREFETCH_MAX);
        let mut group: SmallVec<Prepared<'_>, PREFETCH_MAX> = SmallVec::new();
        loop {
            self.prepare_group(requests, position, &mut words, &mut group);
            let is_last = group.len() < PREFETCH_MAX;
            for Prepared { decoded, location, end } in group.drain(..) {
                let request = decoded.request(&words);
                // The previous request may have paused this core, or have started a transaction that serves waiters.
                if !self.scheduler.locks.is_idle() && !self.has_free_keys(&request) {
                    return position;
                }
                self.execute_for(home, &request, location, into);
                position = end;
            }
            if is_last {
                return position;
            }
            words.clear();
        }
    }

    /// Decodes the next requests that this core can execute, and prefetches their keys.
    #[inline]
    fn prepare_group<'r>(
        &self,
        requests: &'r Buffer,
        mut end: Mark,
        words: &mut Vec<&'r [u8]>,
        group: &mut SmallVec<Prepared<'r>, PREFETCH_MAX>,
    ) {
        let mut keys: SmallVec<(&Table, EntryLocation), PREFETCH_MAX> = SmallVec::new();
        let mut warming = Warming::default();
        let mut has_fields = false;
        while group.len() < PREFETCH_MAX
            && request::slot_at(requests, end).is_some_and(|slot| self.cluster.is_own(slot))
            && let Some(decoded) = Decoded::next(requests, &mut end, words)
            && let request = decoded.request(words)
            && self.has_free_keys(&request)
        {
            let locate = || self.data.stores.locate(request.database, request.slot, request.words[1]);
            let key = request.command.has_one_key.then(locate).flatten();
            if let Some(key) = key {
                keys.push(key);
                warming.advance(&keys);
            }
            has_fields |= request.command.has(ON_FIELD);
            group.push(Prepared { decoded, location: key.map(|(_, location)| location), end });
        }
        warming.finish(&keys);
        if has_fields {
            let located = group.iter().filter(|prepared| prepared.location.is_some());
            prefetch_fields(located.zip(&keys).filter_map(|(prepared, key)| {
                let request = prepared.decoded.request(words);
                Some((*key, request.command.key_and_field(request.words)?))
            }));
        }
    }

    /// Whether all keys of a request are on this core and not locked.
    #[inline]
    fn has_free_keys(&self, request: &Request<'_>) -> bool {
        let is_free = |slot| self.can_execute(&Request { slot, ..*request });
        let other_slots = || request.command.keys_of(request.words).skip(1).map(Slot::of);
        is_free(request.slot)
            && (request.command.has_one_key
                || other_slots().all(|slot| is_free(slot) && self.slots().serves(slot)))
    }

    /// Adds commands to this core's load if they come from a core that is not asked for its load.
    #[inline]
    pub(super) fn count_for_inactive(&mut self, home: CoreId, commands: usize) {
        if home.0 >= self.cluster.arrangement().active_cores {
            self.stats.work.commands += commands as u64;
        }
    }

    /// Executes a request whose keys are free. `home` is the client's core.
    #[inline]
    fn execute_for(
        &mut self,
        home: CoreId,
        request: &Request<'_>,
        location: Option<EntryLocation>,
        into: &mut Buffer,
    ) {
        self.count_for_inactive(home, 1);
        self.stats.work_for_core(request, home);
        let start = into.end();
        let header = Header { to: request.reply_to, kind: Kind::Reply, is_write: request.command.has(WRITE) };
        if replies::write(header, into, |into| self.execute(request, location, into)) {
            into.move_tail(start, self.log.held_replies(&self.data.journal, home));
        }
    }

    /// Queues a request until the locks on its slots are released.
    #[cold]
    fn wait_for_lock(&mut self, home: CoreId, request: &Request<'_>) {
        self.advance(Transaction::for_command(request, home, self.router(None)));
    }
}
