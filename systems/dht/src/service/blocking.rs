//! Starts blocking commands on the client's core, and cleans up after them.

use super::submission::{NO_CLIENT, end_reply, submit, tell_owner};
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::blocking::FirstAttempt;
use crate::execution::engine::Engine;
use crate::execution::outbox::Shipment;
use crate::execution::transaction::Transaction;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::WRITE;
use dht_data::commands::table::id_of;
use dht_data::keyspace::events::Cores;
use dht_data::keyspace::waiters::{WaitToken, Waiter};
use state::Slot;
use std::collections::BTreeSet;
use std::sync::Arc;

const END_WAIT: usize = id_of("end-wait");
const RETRY_WAIT: usize = id_of("retry-wait");
/// Redis checks for pending entries that have become idle at the same interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the command's waiter if it has blocked at once. The caller must then begin the waiter's errand, and call `Clients::on_blocked`.
pub(super) fn start(
    session: &mut Session,
    request: Request<'_>,
    slots: &[Slot],
    clients: &mut Clients,
    engine: &mut Engine,
) -> Option<Arc<Waiter>> {
    if !engine.can_execute_on(slots) && !engine.can_pop_first_list(&request) {
        let token = WaitToken::default();
        let router = engine.router(session.port.store());
        let mut transaction = Transaction::for_wait(&request, token.clone(), router);
        transaction.user = Some(session.info.user.clone());
        submit(session, transaction, engine);
        clients.begin_wait(session, token);
        return None;
    }
    let start = clients.writer.buffer.end();
    match engine.execute_blocking(&request, &session.info.user, &mut clients.writer.buffer) {
        FirstAttempt::Replied { must_wait } => {
            end_reply(session, must_wait, request.command.has(WRITE), start, clients, engine);
            None
        }
        FirstAttempt::Blocked(waiter) => {
            clients.begin_wait(session, waiter.token.clone());
            Some(waiter)
        }
    }
}

/// The blocked commands of this core's clients that are retried at intervals.
#[derive(Debug, Default)]
pub(super) struct Polls {
    waiters: Vec<Arc<Waiter>>,
}

impl Polls {
    pub(super) fn add(&mut self, waiter: Arc<Waiter>, cx: &mut impl DhtContext) {
        if self.waiters.is_empty() {
            cx.set_timer(Timer::Polls.id(), POLL_INTERVAL);
        }
        self.waiters.push(waiter);
    }

    pub(super) fn on_timer(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        self.waiters.retain(|waiter| !waiter.token.is_taken());
        let mut keys = BTreeSet::new();
        for waiter in self.waiters.iter().filter(|_| !engine.rearrangement.is_in_progress()) {
            request::for_each(&waiter.request, |request| {
                let awaited = request.words[waiter.condition.keys.clone()].iter();
                keys.extend(awaited.map(|key| (waiter.database, key.to_vec())));
            });
        }
        keys.into_iter()
            .for_each(|(database, key)| tell_owner(RETRY_WAIT, NO_CLIENT, database, &key, engine));
        if !self.waiters.is_empty() {
            cx.set_timer(Timer::Polls.id(), POLL_INTERVAL);
        }
    }
}

/// Notifies the cores that own the keys of a wait that has ended, so that those cores remove the waiter from their queues.
pub(super) fn announce_ended_wait(waiter: &Arc<Waiter>, engine: &mut Engine) {
    let mut owners = Cores::new();
    request::for_each(&waiter.request, |request| {
        let keys = &request.words[waiter.condition.keys.clone()];
        owners.extend(keys.iter().map(|key| engine.cluster.core_of(Slot::of(key))));
    });
    owners.sort_unstable();
    owners.dedup();
    for owner in owners {
        engine.outbox.ship(owner, Shipment::WaitEnded(waiter.clone()));
    }
}

/// Removes a waiter from the queues of this core's keys after its wait has ended. A transaction may currently hold one of the keys, so
/// the removal is submitted as an internal command, which can wait for the key.
pub(super) fn remove_waiter(waiter: &Waiter, engine: &mut Engine) {
    request::for_each(&waiter.request, |request| {
        for key in &request.words[waiter.condition.keys.clone()] {
            if engine.cluster.is_own(Slot::of(key)) {
                tell_owner(END_WAIT, NO_CLIENT, waiter.database, key, engine);
            }
        }
    });
}
