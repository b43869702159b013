//! Executes blocking commands, and serves their [waiters](dht_data::keyspace::waiters).
//!
//! A waiter is a blocked command. When another command makes the awaited key ready, for example by pushing an element, the waiters are
//! served right after that command, before any other command can see the key. The exception is a waiter that needs a key of another core,
//! such as the destination of BLMOVE. A transaction then fetches that key, and the later waiters in the queue keep waiting so that they do
//! not overtake the first one.

use super::Engine;
use crate::execution::outbox::Shipment;
use crate::execution::ownership::check_served;
use crate::execution::replies::{self, Header, Kind};
use crate::execution::tracked_requests::execute_tracked;
use crate::execution::transaction::Transaction;
use crate::message::LogState;
use dht_data::acl::user::User;
use dht_data::commands::attempt::{Attempt, Blocked};
use dht_data::commands::permissions;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::{DENYOOM, Handler, WRITE};
use dht_data::commands::table::id_of;
use dht_data::config::Limits;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::stores::Stores;
use dht_data::keyspace::waiters::{WaitToken, Waiter};
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::Reply;
use machine::CoreId;
use smallvec::SmallVec;
use state::Slot;
use std::sync::Arc;

const LIST_POPS: [usize; 2] = [id_of("blpop"), id_of("brpop")];

/// The result of the first attempt of a blocking command.
#[derive(Debug)]
pub(crate) enum FirstAttempt {
    Replied { must_wait: bool },
    Blocked(Arc<Waiter>),
}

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
            || self.has_job_queues()
            || !self.can_execute_on(&[request.slot])
        {
            return false;
        }
        let mut keyspace = Keyspace::new(&mut self.stores, &mut self.journal, self.now);
        let is_ready =
            keyspace.has_free_element(keyspace.key(request.words[1]).in_database(request.database));
        // The look-up may have set the journal's flag that delays a reply until the log is durable. Clear the flag, because no reply
        // depends on this look-up.
        self.journal.take_must_wait();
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
            if request.is_pipelined {
                self.pipelined_writes.record_keys(request);
            }
            admission = self.admit_write(request.command.has(DENYOOM).then_some(|| request.bytes()));
        }
        let mut stores = core::mem::take(&mut self.stores);
        let waiter = self.attempt_first(request, admission, (self.shard.core, user, None), &mut stores, into);
        self.stores = stores;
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
                self.attempt_first(
                    request,
                    transaction.check_admission(),
                    (home, user, Some(token)),
                    stores,
                    into,
                )
            });
            if let Some(waiter) = waiter {
                buffer.truncate(start);
                self.outbox.ship(home, Shipment::Blocked(request.reply_to.conn, waiter));
            }
        });
        self.send_replies(transaction, buffer, start);
    }

    /// Executes a blocking command for the first time. If the command blocks, returns its new waiter.
    fn attempt_first(
        &mut self,
        request: &Request<'_>,
        admission: Result,
        (home, user, token): (CoreId, &Arc<User>, Option<&WaitToken>),
        stores: &mut Stores,
        into: &mut Buffer,
    ) -> Option<Arc<Waiter>> {
        let mut keyspace = Keyspace::new(stores, &mut self.journal, self.now);
        let mut blocked = None;
        let result = Reply::write(into, request.reply_to.format, |reply| {
            admission?;
            check_served(request, &keyspace)?;
            attempt(request, &self.limits, &mut keyspace, reply, Attempt::First(&mut blocked))
        });
        result.err().inspect(|error| self.stats.failed(request.command, error));
        let Blocked { condition, last_words } = blocked?;
        let kept = &request.words[..request.words.len() - last_words.len()];
        let words: SmallVec<[&[u8]; 8]> =
            kept.iter().copied().chain(last_words.iter().map(Vec::as_slice)).collect();
        let mut encoded = Buffer::default();
        encoded.bytes.reserve_exact(64 + request.bytes());
        Request { words: &words, blob: None, ..*request }.encode(&mut encoded);
        let token = token.cloned().unwrap_or_default();
        let waiter = Arc::new(Waiter {
            user: user.clone(),
            request: encoded,
            database: request.database,
            home,
            condition,
            token,
        });
        for name in &words[waiter.condition.keys.clone()] {
            keyspace.add_waiter(keyspace.key(name), waiter.clone());
        }
        Some(waiter)
    }

    /// Serves the waiters of this core's ready keys outside a transaction.
    #[inline]
    pub(super) fn serve_own_waiters(&mut self) {
        if self.journal.has_ready_keys() {
            self.serve_from_own_stores();
        }
    }

    #[inline(never)]
    fn serve_from_own_stores(&mut self) {
        let mut stores = core::mem::take(&mut self.stores);
        self.serve_waiters(&mut stores, None);
        self.stores = stores;
        // Start these transactions now, so that they lock their keys before the next command can take an element.
        for wake in core::mem::take(&mut self.wakes) {
            self.advance(wake);
        }
    }

    /// Serves the waiters of all ready keys. If this happens within a transaction, `holder` is that transaction. Afterwards, the caller
    /// must start the transactions in `self.wakes`.
    pub(super) fn serve_waiters(&mut self, stores: &mut Stores, holder: Option<&Transaction>) {
        while let Some((database, name)) = Keyspace::new(stores, &mut self.journal, self.now).take_ready_key()
        {
            let key = Keyspace::new(stores, &mut self.journal, self.now).key(&name).in_database(database);
            let (mut position, mut served) = (0, 0);
            while let Some(waiter) =
                Keyspace::new(stores, &mut self.journal, self.now).next_waiter(key, &mut position)
            {
                let mut outcome = Wake::NotServed;
                request::for_each(&waiter.request, |request| {
                    outcome = self.wake(&waiter, request, &name, stores, holder)
                });
                served += usize::from(outcome == Wake::Served);
                if outcome == Wake::Deferred {
                    break;
                }
            }
            Keyspace::new(stores, &mut self.journal, self.now).remove_ended_waiters(key, served);
            // Clear the journal's flag that delays replies, because no reply depends on the keys that were only examined.
            self.journal.take_must_wait();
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
        // The user's ACL rules may have changed since the command blocked. The client's core cancels a blocked command that the new rules
        // forbid, but that core may not have received the rules yet. The permission is therefore checked here too.
        let user = stores[0].users.table.get(&*waiter.user.name).filter(|user| user.id == waiter.user.id);
        let is_allowed = |user| {
            Arc::ptr_eq(user, &waiter.user)
                || permissions::check(user, request.command, request.words).is_ok()
        };
        if !user.is_some_and(is_allowed) {
            return Wake::NotServed;
        }
        let is_usable = |key: &[u8]| {
            let slot = Slot::of(key);
            (self.cluster.is_own(slot) && self.locks.is_unheld(slot))
                || holder.is_some_and(|holder| holder.holds(key, &self.cluster))
        };
        let destination = waiter.condition.destination.map(|index| request.words[index]);
        let mut keyspace = Keyspace::new(stores, &mut self.journal, self.now);
        if !is_usable(name) || !destination.is_none_or(is_usable) {
            if keyspace.begin_waking(keyspace.key(name).in_database(waiter.database)) {
                self.wakes.push(Transaction::for_wake(waiter.database, name, destination, &self.cluster));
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
                if let (LogState::Refusing(error), true) = (self.log_state, header.is_write) {
                    return Err(error.into());
                }
                self.following.check(request.command.flags)?;
                attempt(request, &self.limits, &mut keyspace, reply, wake)
            })
        });
        let is_served = is_claimed || (result.is_err() && waiter.token.take());
        if !is_served {
            buffer.truncate(start);
        } else if self.end_execution() {
            self.hold_entries(waiter.home, &mut buffer, start);
        }
        self.outbox.add_replies(waiter.home, buffer);
        result.err().filter(|_| is_served).inspect(|error| self.stats.failed(request.command, error));
        if is_served { Wake::Served } else { Wake::NotServed }
    }
}

fn attempt(
    request: &Request<'_>,
    limits: &Limits,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    mut attempt: Attempt<'_>,
) -> Result {
    let Handler::Blocking(execute) = request.command.handler else {
        unreachable!("only blocking commands wait")
    };
    keyspace.database = request.database;
    keyspace.client = request.reply_to.conn.to_bits();
    // With CLIENT TRACKING, a woken XREAD may register keys here that belong to other cores. That is harmless, because the cores that own
    // those keys have tracked them since the first attempt.
    execute_tracked(request, keyspace, |keyspace| {
        execute(&request.args(limits, None), keyspace, reply, &mut attempt)
    })
}
