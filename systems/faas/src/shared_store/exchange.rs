//! An *exchange* is one request to the shared store (such as Redis). It reports results and other events of task attempts, claims new
//! tasks, and renews this core's lease on its tasks.
//!
//! Only one exchange is in flight at a time. Reports accumulate in the meantime, so batches grow with the load. Exchanges are numbered, and
//! each request includes the number of the last exchange whose reply this core has processed. If that number differs from the one that the
//! store has recorded, the core compares the attempts that it holds with those that the store has recorded for it. That one mechanism
//! covers lost replies, missed notices (the store's pub/sub messages), an expired lease, and a store that has lost writes.

use super::attempts::Attempts;
use super::offers::{Backlog, Offer, Offers};
use super::script::{Operation, Reply, micros};
use super::session::{Session, Ticket};
use super::worker_list::{WorkerList, encode_kinds};
use crate::config::{Config, Workers};
use crate::dispatch::Reserve;
use crate::pickle::ErrorClass;
use crate::tasks::{EXPIRED, RESUME_GRACE, REVOKED};
use crate::worker_kinds::WorkerKind;
use core::time::Duration;
use machine::Instant;
use serde::Serialize;
use std::collections::BTreeMap;

/// A core without tasks runs an exchange this often. These exchanges keep the core's workers listed in the store, and pick up background
/// work that a dead service has left undone.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// The number of times that a lease is renewed within its duration.
const RENEWALS: u32 = 3;

/// When the task counts of workers change, the list of workers is published again within this time.
const WORKER_LIST_INTERVAL: Duration = Duration::from_millis(100);

/// The pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The table `request` in `lua/exchange.lua`. Durations are in microseconds.
#[derive(Serialize)]
struct Request {
    number: u64,
    acknowledged: u64,
    lease: u64,
    idle_lease: u64,
    /// The time until this core may reclaim the tasks of expired leases. After an outage, the other cores and services need
    /// time to reconnect and renew their leases.
    patience: u64,
    is_store_full: bool,
    kinds: String,
    offers: Vec<Offer>,
    short: BTreeMap<String, bool>,
    run_times: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub(super) struct Exchange {
    lease: Duration,
    renewal_interval: Duration,
    number: u64,
    /// The number of the last exchange whose reply was processed, or 0 to force a comparison of attempts.
    acknowledged: u64,
    /// The ticket of the latest exchange.
    pub ticket: Ticket,
    /// While an exchange is in flight, the kinds of workers for which it claims tasks.
    in_flight: Option<Vec<WorkerKind>>,
    /// The known state of the store's queue for each kind of worker. If a kind has no entry, tasks may be ready for it.
    pub backlogs: BTreeMap<WorkerKind, Backlog>,
    pub reserve: Reserve,
    connected_at: Instant,
    sent_at: Instant,
    paused_until: Instant,
    /// The deadline for publishing the list of workers, or `None` if the list has not changed.
    pub worker_list_due: Option<Instant>,
}

impl Exchange {
    pub(super) fn new(lease: Duration, config: &Config) -> Self {
        let renewal_interval = IDLE_INTERVAL.min(lease / RENEWALS);
        let lease = match config.workers {
            Workers::Local(_) => lease,
            // Remote workers outlive this service, and need time to resume their tasks with another one.
            Workers::External(_) => lease.max(renewal_interval + RESUME_GRACE),
        };
        Self {
            lease,
            renewal_interval,
            number: 0,
            acknowledged: 0,
            ticket: Ticket::default(),
            in_flight: None,
            backlogs: BTreeMap::new(),
            reserve: Reserve::default(),
            connected_at: Instant::ZERO,
            sent_at: Instant::ZERO,
            paused_until: Instant::ZERO,
            worker_list_due: None,
        }
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(super) fn on_connected(&mut self, now: Instant) {
        self.acknowledged = 0;
        self.connected_at = now;
        self.paused_until = now;
        self.start_over(now);
    }

    /// Forgets what this core knows about the store, and schedules an exchange.
    pub(super) fn start_over(&mut self, now: Instant) {
        self.backlogs.clear();
        self.worker_list_due = Some(now);
    }

    pub(super) fn pause(&mut self, now: Instant) {
        self.paused_until = now + RETRY_PAUSE;
    }

    /// Records that the task counts of workers have changed.
    pub(super) fn touch_worker_list(&mut self, now: Instant) {
        self.worker_list_due.get_or_insert(now + WORKER_LIST_INTERVAL);
    }

    /// Returns when the next exchange should begin.
    pub(super) fn due(&self, attempts: &Attempts, offers: &Offers<'_>, session: &Session) -> Instant {
        if attempts.has_reports() || session.is_full || offers.are_promising(&self.backlogs) {
            return self.paused_until;
        }
        let renewal = self.sent_at + if attempts.is_empty() { IDLE_INTERVAL } else { self.renewal_interval };
        [self.worker_list_due, session.work_due]
            .into_iter()
            .flatten()
            .fold(renewal, Instant::min)
            .max(self.paused_until)
    }

    pub(super) fn begin(
        &mut self,
        attempts: &mut Attempts,
        (offers, worker_list): (&Offers<'_>, Option<WorkerList>),
        session: &mut Session,
        config: &Config,
        now: Instant,
    ) {
        let may_claim = attempts.begin_batch();
        let run_times = if worker_list.is_some() { &offers.run_times[..] } else { &[] };
        self.number += 1;
        let request = Request {
            number: self.number,
            acknowledged: self.acknowledged,
            lease: micros(self.lease),
            idle_lease: micros(IDLE_INTERVAL * RENEWALS),
            patience: (self.connected_at + self.lease).nanos().saturating_sub(now.nanos()) / 1000,
            is_store_full: core::mem::take(&mut session.is_full),
            kinds: encode_kinds(offers.by_kind.keys().copied()),
            offers: offers
                .by_kind
                .values()
                .map(|offer| if may_claim { *offer } else { Offer::default() })
                .collect(),
            short: offers.short().map(|(id, _)| (id.to_string(), true)).collect(),
            run_times: run_times.iter().map(|(id, run_us)| (id.to_string(), *run_us)).collect(),
        };
        if worker_list.is_some() {
            self.worker_list_due = None;
        }
        let operation = Operation::new("exchange").joined(serde_json::to_string(&request));
        let operation =
            operation.joined(worker_list.and_then(|worker_list| serde_json::to_string(&worker_list).ok()));
        let operation = [REVOKED, EXPIRED]
            .into_iter()
            .fold(operation, |operation, why| operation.failure(ErrorClass::Cancelled, why, config));
        self.ticket = session.run(attempts.write_batch(operation, config));
        self.sent_at = now;
        session.work_due = None;
        // Mark the backlogs as empty now. A notice of new tasks can arrive before the reply, and marking them when the
        // reply arrives would erase the effect of that notice.
        self.backlogs = offers.by_kind.keys().map(|kind| ((*kind).clone(), Backlog::Empty)).collect();
        self.in_flight = Some(self.backlogs.keys().cloned().collect());
    }

    /// Ends the exchange in flight. For each kind of worker, `has_more` holds a flag that is set if the store still has ready tasks.
    pub(super) fn on_reply(&mut self, mut has_more: Reply, has_claimed: bool, now: Instant) {
        self.reserve.record_rtt(now.nanos().saturating_sub(self.sent_at.nanos()) / 1000);
        self.acknowledged = self.number;
        for kind in self.in_flight.take().into_iter().flatten().filter(|_| has_more.number() == 1) {
            if self.backlogs.remove(&kind).is_some() && !has_claimed {
                self.backlogs.insert(kind, Backlog::NeedsSlot);
            }
        }
    }

    pub(super) fn on_failure(&mut self, now: Instant) {
        self.in_flight = None;
        self.start_over(now);
        self.pause(now);
    }
}
