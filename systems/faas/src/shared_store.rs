//! The shared store: it keeps functions, tasks, results and large data in Redis, Valkey or `dht`, where any number of services can use
//! them.
//!
//! All state lives in the store, and every change is one run of the Lua script in `shared_store/lua`. Each core has its own connection to
//! the store. A core claims tasks under a single *lease*, which it must renew to keep them. The core's dispatcher assigns the claimed tasks
//! to workers and reports their progress as `LeaseEvent`s, as it does for tasks borrowed from another core. When a shared store is in use,
//! the core's embedded store (`persistence::Store`) holds no tasks and only caches functions and data.
//!
//! A core reports results, claims tasks and renews its lease in a single request, called an *exchange*. The store
//! publishes *notices* about changes, for example when a task becomes ready or ends.
//!
//! `runtime/decisions/faas-store.md` explains the design.

mod attempts;
mod changes;
mod exchange;
mod loading;
mod offers;
mod queries;
mod readiness;
mod records;
mod schedules;
mod script;
mod session;
mod transfers;
mod worker_list;

pub(crate) use changes::{Receipt, Submitted};
pub(crate) use queries::{Description, Listing, Output, Pages, Status, StoredTask};
pub(crate) use script::{Operation, Reply};
pub(crate) use session::{Ticket, Totals, Unavailable};
pub(crate) use transfers::Transferred;
pub(crate) use worker_list::WorkerList;

use crate::config::{self, Config};
use crate::counts_by_name::CountsByName;
use crate::data::DataId;
use crate::dispatch::Dispatcher;
use crate::message::Cx;
use crate::pickle::ErrorClass;
use crate::redis::{Problem, Redis};
use crate::tasks::{Attempt, Counts};
use crate::uuid::Uuid;
use attempts::Attempts;
use core::time::Duration;
use exchange::Exchange;
use loading::Loader;
use machine::{Blob, Context, CoreId, Instant};
use offers::Offers;
use readiness::Readiness;
use session::Session;
use std::collections::VecDeque;
use std::sync::Arc;
use transfers::Transfers;

/// How long unused large data stays in the cache.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// If a core has at most this many workers, it publishes their list whenever it reports on a task. The workers' task counts in the
/// published list are then always consistent with the stored results.
const SMALL_WORKER_LIST: usize = 4;

/// An event for the REST interface.
#[derive(Debug)]
pub(crate) enum Event {
    Answer(Ticket, Result<Reply, Unavailable>),
    Transferred(Ticket, Transferred),
    /// These tasks may have ended. A read that is sent after this event shows whether they have.
    Ended(Vec<Uuid>),
    /// These tasks have new output.
    Output(Vec<Uuid>),
    /// The store was flushed or the connection was lost, so any task may have changed without a notice.
    Unknown,
    /// The outcome of `check_readiness`. The reason may be shown to anyone.
    Readiness(Result<(), &'static str>),
}

#[derive(Debug)]
pub(crate) struct SharedStore {
    config: Arc<Config>,
    session: Session,
    transfers: Transfers,
    attempts: Attempts,
    loader: Loader,
    exchange: Exchange,
    /// Tasks that the store has revoked, from any core, during the current exchange. They are processed after the exchange's reply, because
    /// a revocation can arrive before the reply that assigns the same task to this core.
    revoked: Vec<Uuid>,
    /// The reason why the local worker is not running, as last published.
    missing_worker: Option<String>,
    /// The error of the latest exchange. A repeated error is logged once.
    error: Option<Problem>,
    readiness: Readiness,
    /// A callback that runs once, when the initial attempt to connect is over. It is `None` afterwards.
    on_first_attempt: Option<fn()>,
    is_shutting_down: bool,
    pub events: VecDeque<Event>,
}

impl SharedStore {
    pub(crate) fn new(store: &config::SharedStore, config: Arc<Config>, id: u64) -> Self {
        Self {
            session: Session::new(store, &config.limits, config.log_warning, id),
            transfers: Transfers::default(),
            attempts: Attempts::default(),
            loader: Loader::default(),
            exchange: Exchange::new(store.lease, &config),
            revoked: Vec::new(),
            missing_worker: None,
            error: None,
            readiness: Readiness::default(),
            on_first_attempt: Some(store.on_first_attempt),
            is_shutting_down: false,
            events: VecDeque::new(),
            config,
        }
    }

    /// Applies a configuration, and adjusts the limits of the dispatcher's embedded store, which serves only as a cache.
    pub(crate) fn configure(&mut self, config: Arc<Config>, dispatcher: &mut Dispatcher) {
        let mut cache = Config::clone(&config);
        cache.limits.result_ttl = CACHE_TTL;
        cache.limits.data_max = 0;
        cache.limits.data_bytes_max = config.limits.data_memory_max;
        dispatcher.store.reload(Arc::new(cache));
        dispatcher.has_shared_store = true;
        self.session.reload(&config.limits);
        self.config = config;
    }

    pub(crate) fn redis(&self) -> &Redis {
        &self.session.redis
    }

    pub(crate) fn redis_mut(&mut self) -> &mut Redis {
        &mut self.session.redis
    }

    /// Checks that the store can take a client's request.
    pub(crate) fn check(&self) -> Result<(), Unavailable> {
        self.session.check()
    }

    pub(crate) fn totals(&self) -> Totals {
        self.session.totals
    }

    /// Returns the task counters (accepted, completed and so on), counting only the changes that this core's requests caused.
    pub(crate) fn counts(&self) -> Counts {
        let [accepted, completed, failed, cancelled, dead, lost, retried, late, expired] =
            self.session.own_counters;
        Counts { accepted, completed, failed, cancelled, dead, lost, retried, late, expired }
    }

    /// Like `counts`, for each function name.
    pub(crate) fn counts_by_name(&self) -> &CountsByName {
        &self.session.by_name
    }

    pub(crate) fn run(&mut self, operation: Operation) -> Ticket {
        self.session.run(operation)
    }

    /// Records that the store may have ready tasks. After a submission, this lets the core claim tasks without waiting
    /// for the submission's reply, which saves one round trip when the service is otherwise idle.
    pub(crate) fn expect_work(&mut self) {
        self.exchange.backlogs.clear();
    }

    pub(crate) fn upload(&mut self, id: DataId, bytes: Blob) -> Ticket {
        self.transfers.upload(id, bytes, false, &mut self.session)
    }

    pub(crate) fn download(&mut self, id: DataId) -> Ticket {
        self.transfers.download(id, &mut self.session)
    }

    /// Stops claiming tasks, and withdraws this core's workers from the store.
    pub(crate) fn on_shutdown(&mut self, now: Instant) {
        self.is_shutting_down = true;
        self.exchange.start_over(now);
    }

    /// Whether this core holds no attempts and the store has confirmed all of the core's reports.
    pub(crate) fn is_settled(&self) -> bool {
        self.attempts.is_empty() && !self.exchange.is_in_flight()
    }

    /// Handles the replies and notices that have arrived.
    pub(crate) fn receive(&mut self, dispatcher: &mut Dispatcher, cx: &mut impl Cx) {
        let missing_worker = dispatcher.missing_worker();
        if dispatcher.workers_changed || missing_worker != self.missing_worker {
            self.missing_worker = missing_worker;
            self.exchange.start_over(cx.now());
        }
        while let Some(event) = self.session.next_event(cx.now()) {
            match event {
                session::Event::Connected => {
                    self.attempts.drop_stale_resumes(dispatcher, cx.now());
                    self.exchange.on_connected(cx.now());
                }
                session::Event::Disconnected | session::Event::Reset => {
                    self.exchange.start_over(cx.now());
                    self.events.push_back(Event::Unknown);
                }
                session::Event::Answer(ticket, answer) => self.on_answer(ticket, answer, dispatcher, cx),
                // Ignore a notice caused by this core's latest exchange or by one of its earlier requests. The tasks were already ready for
                // that exchange to claim, so no further exchange is needed.
                session::Event::Work(Some(cause)) if cause <= self.exchange.ticket => {}
                session::Event::Work(_) => self.expect_work(),
                session::Event::Ended(tasks) => self.events.push_back(Event::Ended(tasks)),
                session::Event::Output(tasks) => self.events.push_back(Event::Output(tasks)),
                session::Event::Revoked(tasks) => self.revoked.extend(tasks),
            }
        }
        dispatcher.set_store_connected(self.redis().is_connected(), cx.now());
    }

    /// Passes each claimed task to the dispatcher once its function, inputs and data have been fetched. Call this
    /// before the dispatcher assigns tasks.
    pub(crate) fn lend(&mut self, dispatcher: &mut Dispatcher, now: Instant) {
        let loading = self.loader.len();
        self.loader.proceed(&self.attempts, &mut self.transfers, &mut self.session, dispatcher);
        if self.loader.len() < loading {
            self.exchange.touch_worker_list(now);
        }
    }

    /// Collects the dispatcher's lease events, and begins an exchange if one is due. Otherwise returns the time at which the next exchange
    /// is due, or `None` if an exchange is in flight or the store is disconnected.
    pub(crate) fn exchange(
        &mut self,
        dispatcher: &mut Dispatcher,
        worker_list: impl FnOnce(&Dispatcher) -> WorkerList,
        now: Instant,
    ) -> Option<Instant> {
        for event in core::mem::take(&mut dispatcher.shared_events) {
            self.attempts.report(event, dispatcher, now);
            self.exchange.touch_worker_list(now);
        }
        if self.exchange.is_in_flight() || !self.redis().is_connected() {
            return None;
        }
        self.attempts.verify(self.revoked.drain(..));
        let in_transit = self.loader.len() + self.attempts.uploads();
        // The reserve is the number of tasks that workers may hold beyond their free slots. Resize it only between exchanges. Otherwise the
        // workers might no longer have room for the tasks that an exchange has claimed.
        let reserve = self.exchange.reserve;
        dispatcher.set_reserve(reserve);
        let offers = if self.is_shutting_down {
            Offers::default()
        } else {
            Offers::new(dispatcher, reserve, in_transit, now)
        };
        let due = self.exchange.due(&self.attempts, &offers, &self.session);
        if due > now {
            return Some(due);
        }
        let is_small = dispatcher.workers().nth(SMALL_WORKER_LIST).is_none();
        let has_worker_list = self.exchange.worker_list_due.is_some_and(|at| at <= now || is_small);
        let worker_list = has_worker_list
            .then(|| if self.is_shutting_down { WorkerList::default() } else { worker_list(dispatcher) });
        self.exchange.begin(&mut self.attempts, (&offers, worker_list), &mut self.session, &self.config, now);
        dispatcher.returns.on_exchange();
        // Wake the waiting clients without waiting for the reply. The store runs requests in order, so the clients' reads will see the
        // results that this exchange commits.
        self.events.push_back(Event::Ended(self.attempts.ending()));
        None
    }

    /// Sends the requests that were queued while the current runtime event was handled. Returns when the connection needs attention next.
    pub(crate) fn flush(&mut self, cx: &mut impl Context) -> Option<Instant> {
        if self.redis().has_tried()
            && let Some(report) = self.on_first_attempt.take()
        {
            report();
        }
        self.session.flush(cx)
    }

    fn on_answer(
        &mut self,
        ticket: Ticket,
        answer: Result<Reply, Unavailable>,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) {
        if ticket == self.exchange.ticket {
            match answer {
                Ok(reply) => self.on_exchanged(reply, dispatcher, cx),
                Err(Unavailable(error)) => self.on_exchange_failed(error, cx),
            }
        } else if self.readiness.probe == Some(ticket) {
            self.on_probed(answer.err());
        } else if self.transfers.awaits(ticket) {
            for (ticket, outcome) in self.transfers.on_answer(ticket, answer, &mut self.session) {
                self.on_transferred(ticket, outcome, dispatcher, cx);
            }
        } else if self.loader.awaits(ticket) {
            if answer.is_err() {
                self.exchange.pause(cx.now());
            }
            self.loader.on_answer((ticket, answer), &mut self.attempts, dispatcher, cx.now());
        } else {
            self.events.push_back(Event::Answer(ticket, answer));
        }
    }

    fn on_transferred(
        &mut self,
        ticket: Ticket,
        outcome: Transferred,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) {
        let has_failed = matches!(outcome, Transferred::Failed(_));
        if let Some(next) = self.attempts.end_upload(ticket) {
            self.attempts.upload(next, &mut self.transfers, &mut self.session, dispatcher);
        } else if self.loader.awaits(ticket) {
            self.loader.on_download(ticket, outcome, dispatcher, cx);
        } else {
            return self.events.push_back(Event::Transferred(ticket, outcome));
        }
        if has_failed {
            self.exchange.pause(cx.now());
        }
    }

    fn on_exchanged(&mut self, mut reply: Reply, dispatcher: &mut Dispatcher, cx: &mut impl Cx) {
        self.error = None;
        let has_diverged = reply.text() == "diverged";
        for result in self.attempts.confirm_batch(reply.list(), dispatcher, cx) {
            self.attempts.upload((result, 0), &mut self.transfers, &mut self.session, dispatcher);
        }
        let mut reply = reply.list();
        let attempts = reply.ids().into_iter().zip(reply.list().each(Reply::number));
        let attempts = attempts.map(|(task, number)| Attempt { task, number: number as u32 });
        if has_diverged {
            self.attempts.reconcile(attempts.collect());
            self.exchange.on_reply(Reply::default(), false, cx.now());
            return self.exchange.start_over(cx.now());
        }
        let calls = reply.list();
        self.exchange.on_reply(reply.list(), !calls.is_empty(), cx.now());
        let running: Vec<u64> = reply.list().each(Reply::number).collect();
        let calls = calls.each(Reply::bytes).zip(reply.list().each(Reply::number));
        for (position, (attempt, (call, retried))) in (1..).zip(attempts.zip(calls)) {
            self.loader.add(attempt, retried as u16, &call.into(), &mut self.attempts, dispatcher);
            if running.binary_search(&position).is_ok() {
                self.attempts.mark_running(attempt);
            }
        }
        if let Some((route, why)) = worker_list::explain_route(reply.list()) {
            self.run(Operation::new("refuse").text(route).failure(ErrorClass::Runtime, &why, &self.config));
        }
    }

    fn on_exchange_failed(&mut self, error: Problem, cx: &impl Context) {
        self.exchange.on_failure(cx.now());
        // The connection logs its own failures.
        if self.redis().is_connected() && cx.core() == CoreId(0) && self.error.as_ref() != Some(&error) {
            (self.config.log_warning)(&error.sentence);
        }
        self.error = Some(error);
    }
}
