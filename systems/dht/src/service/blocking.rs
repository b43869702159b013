//! Starts blocking commands on the client's core, and cleans up after them.

use super::DhtCore;
use crate::clients::session::Session;
use crate::execution::blocking::FirstAttempt;
use crate::execution::outbox::Shipment;
use crate::execution::transaction::Transaction;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::WRITE;
use dht_data::commands::table::id_of;
use dht_data::keyspace::events::Cores;
use dht_data::keyspace::waiters::{Errand, WaitToken, Waiter};
use dht_data::protocol::reply::{ReplyFormat, ReplyTo};
use machine::{ConnId, Ticket};
use state::Slot;
use std::collections::BTreeSet;
use std::sync::Arc;

const END_WAIT: usize = id_of("end-wait");
const RETRY_WAIT: usize = id_of("retry-wait");
const NOBODY: ReplyTo =
    ReplyTo { conn: ConnId::from_bits(u64::MAX), ticket: Ticket(0), format: ReplyFormat::Silent };
/// Redis checks for pending entries that have become idle at the same interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl DhtCore {
    pub(super) fn start_blocking(
        &mut self,
        session: &mut Session,
        request: Request<'_>,
        slots: &[Slot],
        cx: &mut impl DhtContext,
    ) {
        if !self.engine.can_execute_on(slots) && !self.engine.can_pop_first_list(&request) {
            let token = WaitToken::default();
            let router = self.engine.router(session.port.store());
            let mut transaction = Transaction::for_wait(&request, token.clone(), router);
            transaction.user = Some(session.info.user.clone());
            self.submit(session, transaction);
            return self.clients.begin_wait(session, token);
        }
        let start = self.clients.writer.buffer.end();
        match self.engine.execute_blocking(&request, &session.info.user, &mut self.clients.writer.buffer) {
            FirstAttempt::Replied { must_wait } => {
                self.end_reply(session, must_wait, request.command.has(WRITE), start)
            }
            FirstAttempt::Blocked(waiter) => {
                self.clients.begin_wait(session, waiter.token.clone());
                self.begin_errand(session.conn, &waiter, cx);
                self.clients.on_blocked(session, waiter, cx);
            }
        }
    }

    pub(super) fn begin_errand(&mut self, client: ConnId, waiter: &Arc<Waiter>, cx: &mut impl DhtContext) {
        match waiter.condition.errand {
            None => {}
            Some(Errand::Transfer(_)) => self.begin_key_transfer(client, waiter.clone(), cx),
            Some(Errand::Poll) => {
                if self.polled_waiters.is_empty() {
                    cx.set_timer(Timer::Polls.id(), POLL_INTERVAL);
                }
                self.polled_waiters.push(waiter.clone());
            }
        }
    }

    pub(super) fn poll_waiters(&mut self, cx: &mut impl DhtContext) {
        self.polled_waiters.retain(|waiter| !waiter.token.is_taken());
        let mut keys = BTreeSet::new();
        for waiter in self.polled_waiters.iter().filter(|_| !self.engine.is_rearranging()) {
            request::for_each(&waiter.request, |request| {
                keys.extend(
                    request.words[waiter.condition.keys.clone()]
                        .iter()
                        .map(|key| (waiter.database, key.to_vec())),
                );
            });
        }
        keys.into_iter().for_each(|(database, key)| self.tell_owner(RETRY_WAIT, NOBODY, database, &key));
        if !self.polled_waiters.is_empty() {
            cx.set_timer(Timer::Polls.id(), POLL_INTERVAL);
        }
    }

    /// For each wait that has ended, notifies the cores that own the awaited keys, so that those cores remove the waiter from their queues.
    #[inline]
    pub(super) fn remove_ended_waiters(&mut self, cx: &mut impl DhtContext) {
        // During a change of the arrangement, the owners may change before they get the notice.
        while !self.engine.is_rearranging()
            && let Some(waiter) = self.clients.take_ended_wait()
        {
            let mut owners = Cores::new();
            request::for_each(&waiter.request, |request| {
                let keys = &request.words[waiter.condition.keys.clone()];
                owners.extend(keys.iter().map(|key| self.engine.cluster.core_of(Slot::of(key))));
            });
            owners.sort_unstable();
            owners.dedup();
            for owner in owners {
                self.engine.outbox.ship(owner, Shipment::WaitEnded(waiter.clone()));
            }
            self.deliver_own_shipments(cx);
        }
    }

    /// Removes a waiter from the queues of this core's keys after its wait has ended. A transaction may currently hold one of the keys, so
    /// the removal is submitted as an internal command, which can wait for the key.
    pub(super) fn remove_waiter(&mut self, waiter: &Waiter) {
        request::for_each(&waiter.request, |request| {
            for key in &request.words[waiter.condition.keys.clone()] {
                if self.engine.cluster.is_own(Slot::of(key)) {
                    self.tell_owner(END_WAIT, NOBODY, waiter.database, key);
                }
            }
        });
    }
}
