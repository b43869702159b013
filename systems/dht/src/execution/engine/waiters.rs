//! Executes [blocking commands](crate::execution::blocking), and executes them again when their keys are ready.

use super::Engine;
use crate::execution::blocking::{FirstAttempt, attempt, attempt_first, is_permitted};
use crate::execution::outbox::Shipment;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::transaction::Transaction;
use dht_data::acl::user::User;
use dht_data::commands::attempt::Attempt;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::{DENYOOM, WRITE};
use dht_data::commands::table::id_of;
use dht_data::keyspace::stores::Stores;
use dht_data::keyspace::waiters::{WaitToken, Waiter};
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::reply::Reply;
use state::Slot;
use std::sync::Arc;

const LIST_POPS: [usize; 2] = [id_of("blpop"), id_of("brpop")];

/// The result of retrying a blocked command after its key has become ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wake {
    Served,
    NotServed,
    /// A key that the waiter needs is locked or on another core, so a transaction will serve the waiter later.
    Deferred,
}

impl Engine {
    /// Whether a request is a BLPOP or BRPOP whose first list is on this core and has an element available. Such a request reads no other
    /// key, so it needs no transaction. The result is always false if `Replication::job_queues` is configured. A pop then needs every list
    /// of the request, to record that the client has received the elements that it popped earlier.
    pub(crate) fn can_pop_first_list(&mut self, request: &Request<'_>) -> bool {
        if !LIST_POPS.contains(&request.command.id.into())
            || self.data.has_job_queues()
            || !self.can_execute_on(&[request.slot])
        {
            return false;
        }
        let mut keyspace = self.data.keyspace();
        let is_ready =
            keyspace.has_free_element(keyspace.key(request.words[1]).in_database(request.database));
        // The look-up may have set the journal's flag that delays a reply until the log is durable. Clear the flag, because no reply
        // depends on this look-up.
        self.data.journal.take_must_wait();
        is_ready
    }

    /// Executes a blocking command for a client of this core. The command's keys must be on this core and not locked. Appends the reply
    /// unless the command blocks.
    pub(crate) fn execute_blocking(
        &mut self,
        request: &Request<'_>,
        user: &Arc<User>,
        into: &mut Buffer,
    ) -> FirstAttempt {
        self.surveys.record(request);
        let mut admission = Ok(());
        if request.command.has(WRITE) {
            admission = self.admit_write(request.command.has(DENYOOM).then_some(|| request.bytes()));
        }
        let client = (self.shard.core, user, None);
        let Self { data, settings, stats, .. } = self;
        let waiter =
            attempt_first(request, admission, client, data.keyspace(), settings.limits(), stats, into);
        let must_wait = self.end_direct_execution();
        waiter.map_or(FirstAttempt::Replied { must_wait }, FirstAttempt::Blocked)
    }

    /// Makes the first attempt of a transaction's blocking command. It is called on the last core that the transaction visits.
    pub(super) fn begin_wait(&mut self, transaction: &Transaction, token: &WaitToken, stores: &mut Stores) {
        let home = transaction.home;
        let user = transaction.user.as_ref().expect("a blocking command has its user");
        let mut buffer = core::mem::take(self.outbox.replies(home));
        let start = buffer.end();
        request::for_each(&transaction.requests, |request| {
            self.stats.work_for_core(request, home);
            let header =
                Header { to: request.reply_to, kind: Kind::EndWait, is_write: transaction.has(WRITE) };
            let waiter = replies::write(header, &mut buffer, |into| {
                let admission = transaction.check_admission();
                let client = (home, user, Some(token));
                let Self { data, settings, stats, .. } = self;
                let keyspace = data.keyspace_of(stores);
                attempt_first(request, admission, client, keyspace, settings.limits(), stats, into)
            });
            if let Some(waiter) = waiter {
                buffer.truncate(start);
                self.outbox.ship(home, Shipment::Blocked(request.reply_to.conn, waiter));
            }
        });
        self.send_replies(transaction, buffer, start);
    }

    /// Serves the waiters of this core's ready keys outside a transaction.
    #[inline]
    pub(super) fn serve_own_waiters(&mut self) {
        if self.data.journal.has_ready_keys() {
            self.serve_from_own_stores();
        }
    }

    #[inline(never)]
    fn serve_from_own_stores(&mut self) {
        let mut stores = core::mem::take(&mut self.data.stores);
        self.serve_waiters(&mut stores, None);
        self.data.stores = stores;
        // Start these transactions now, so that they lock their keys before the next command can take an element.
        for wake in core::mem::take(&mut self.scheduler.wakes) {
            self.advance(wake);
        }
    }

    /// Serves the waiters of all ready keys. If this happens within a transaction, `holder` is that transaction. Afterwards, the caller
    /// must start the transactions in `Scheduler::wakes`.
    pub(super) fn serve_waiters(&mut self, stores: &mut Stores, holder: Option<&Transaction>) {
        while let Some((database, name)) = self.data.keyspace_of(stores).take_ready_key() {
            let key = self.data.keyspace_of(stores).key(&name).in_database(database);
            let (mut position, mut served) = (0, 0);
            while let Some(waiter) = self.data.keyspace_of(stores).next_waiter(key, &mut position) {
                let mut outcome = Wake::NotServed;
                request::for_each(&waiter.request, |request| {
                    outcome = self.wake(&waiter, request, &name, stores, holder)
                });
                served += usize::from(outcome == Wake::Served);
                if outcome == Wake::Deferred {
                    break;
                }
            }
            self.data.keyspace_of(stores).remove_ended_waiters(key, served);
            // Clear the journal's flag that delays replies, because no reply depends on the keys that were only examined.
            self.data.journal.take_must_wait();
        }
    }

    /// Executes the request of a waiter again, because the key `name` is ready.
    fn wake(
        &mut self,
        waiter: &Waiter,
        request: &Request<'_>,
        name: &[u8],
        stores: &mut Stores,
        holder: Option<&Transaction>,
    ) -> Wake {
        if !is_permitted(waiter, request, stores) {
            return Wake::NotServed;
        }
        let is_usable = |key: &[u8]| {
            let slot = Slot::of(key);
            (self.cluster.is_own(slot) && self.scheduler.locks.is_unheld(slot))
                || holder.is_some_and(|holder| holder.holds(key, &self.cluster))
        };
        let destination = waiter.condition.destination.map(|index| request.words[index]);
        let mut keyspace = self.data.keyspace_of(stores);
        if !is_usable(name) || !destination.is_none_or(is_usable) {
            if keyspace.begin_waking(keyspace.key(name).in_database(waiter.database)) {
                let mut wake = Transaction::for_wake(waiter.database, name, destination, &self.cluster);
                self.generations.join(&mut wake.generation);
                self.scheduler.wakes.push(wake);
            }
            return Wake::Deferred;
        }
        let mut is_claimed = false;
        let wake = Attempt::Wake { token: &waiter.token, is_usable: &is_usable, is_claimed: &mut is_claimed };
        let header =
            Header { to: request.reply_to, kind: Kind::EndWait, is_write: request.command.has(WRITE) };
        let mut buffer = core::mem::take(self.outbox.replies(waiter.home));
        let start = buffer.end();
        let result = replies::write(header, &mut buffer, |into| {
            Reply::write(into, header.to.format, |reply| {
                if let (Some(error), true) = (self.log.refusal(), header.is_write) {
                    return Err(error.into());
                }
                self.following.check(request.command.flags)?;
                attempt(request, self.settings.limits(), &mut keyspace, reply, wake)
            })
        });
        let is_served = is_claimed || (result.is_err() && waiter.token.take());
        if !is_served {
            buffer.truncate(start);
        } else if self.end_execution() {
            buffer.move_tail(start, self.log.held_replies(&self.data.journal, waiter.home));
        }
        self.outbox.add_replies(waiter.home, buffer);
        result.err().filter(|_| is_served).inspect(|error| self.stats.failed(request.command, error));
        if is_served { Wake::Served } else { Wake::NotServed }
    }
}
