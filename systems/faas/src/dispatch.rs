//! Dispatch: gives tasks to the workers that are connected to this core, and receives their results.
//!
//! Each worker has *room* for some number of tasks. In pull mode the worker requests tasks. In push and local mode the
//! core tracks the worker's room itself. A core whose workers have room announces this to the other cores. A core that
//! has more tasks than its own workers can take then lends tasks to the announcing core.

mod acknowledgements;
mod assignment;
mod leases;
mod lending;
mod local_worker;
mod offers;
mod owners;
pub mod protocol;
mod reserve;
mod resuming;
mod returns;
mod sending;
mod slow_tasks;
mod starts;
mod stopping;
mod urgent_tasks;
mod worker_frames;
mod worker_registry;

pub(crate) use owners::LeaseEvent;
pub(crate) use protocol::{PAYLOAD_MAX, WorkerMode};
pub(crate) use reserve::Reserve;
pub(crate) use worker_registry::{Worker, WorkerInfo};

use crate::config::Config;
use crate::message::Cx;
use crate::persistence::Store;
use acknowledgements::Confirmations;
use leases::HeldResult;
use lending::Lending;
use local_worker::LocalWorker;
use machine::{ConnId, Context, Instant, Rng};
use offers::Offers;
use resuming::{Disconnected, Resuming};
use returns::Returns;
use slow_tasks::SlowTasks;
use std::collections::BTreeMap;
use std::sync::Arc;
use stopping::Stopping;
use urgent_tasks::UrgentTasks;
use web::Logins;

#[derive(Debug)]
pub(crate) struct Dispatcher {
    config: Arc<Config>,
    /// Functions, and the tasks that this core owns.
    pub store: Store,
    workers: BTreeMap<ConnId, Worker>,
    logins: Logins,
    lending: Lending,
    urgent: UrgentTasks,
    offers: Offers,
    pub returns: Returns,
    resuming: Resuming,
    disconnected: Vec<Disconnected>,
    pub stopping: Stopping,
    confirmations: Confirmations,
    /// Whether all tasks are in a shared store, such as Redis, instead of being owned by the cores.
    pub has_shared_store: bool,
    /// The events about assigned tasks, such as results and lost workers, that have yet to be sent to the shared store.
    pub shared_events: Vec<LeaseEvent>,
    local_worker: LocalWorker,
    sessions: Rng,
    /// The mean run time of the function that most recently returned a result.
    last_run_us: Option<u64>,
    /// Set when a worker registers or is lost. The service clears the flag.
    pub workers_changed: bool,
    /// Workers that requested tasks in this event.
    requests: Vec<ConnId>,
    /// When to look for silent workers.
    check_at: Option<Instant>,
    slow_tasks: SlowTasks,
    /// When to look for prefetched tasks that have started.
    starts_at: Option<Instant>,
    /// Results that are held back until their large values, which are stored separately, are durable.
    held_results: Vec<HeldResult>,
    scratch: Vec<u8>,
    /// The deadline of the shutdown, once it has begun.
    shutdown_by: Option<Instant>,
}

impl Dispatcher {
    pub(crate) fn new(config: Arc<Config>, cx: &impl Context) -> Self {
        Self {
            store: Store::new(config.clone(), cx),
            config,
            workers: BTreeMap::new(),
            logins: Logins::default(),
            urgent: UrgentTasks::default(),
            lending: Lending::new(cx.shard().cores),
            offers: Offers::default(),
            returns: Returns::default(),
            resuming: Resuming::default(),
            disconnected: Vec::new(),
            stopping: Stopping::default(),
            confirmations: Confirmations::default(),
            has_shared_store: false,
            shared_events: Vec::new(),
            local_worker: LocalWorker::default(),
            sessions: cx.seed().stream("sessions"),
            last_run_us: None,
            workers_changed: false,
            requests: Vec::new(),
            check_at: None,
            slow_tasks: SlowTasks::default(),
            starts_at: None,
            held_results: Vec::new(),
            scratch: Vec::new(),
            shutdown_by: None,
        }
    }

    pub(crate) fn reload(&mut self, config: Arc<Config>) {
        self.store.reload(config.clone());
        self.config = config;
    }

    pub(crate) fn set_reserve(&mut self, reserve: Reserve) {
        self.workers.values_mut().for_each(|worker| worker.reserve = reserve);
    }

    /// Runs after each event, before tasks are assigned. Returns when to call this again.
    pub(crate) fn poll_stop(&mut self, cx: &mut impl Cx) -> Option<Instant> {
        if self.shutdown_by.is_some() {
            return None;
        }
        self.stopping.poll(&mut self.workers, self.config.log_line, cx)
    }

    /// Stops assigning tasks to workers.
    pub(crate) fn on_shutdown(&mut self, by: Instant) {
        self.shutdown_by = Some(by);
    }

    /// Logs the tasks that are still running when the shutdown runs out of time.
    pub(crate) fn report_unfinished(&self) {
        let Store { functions, failure_log, .. } = &self.store;
        for (id, function) in self.workers.values().flat_map(Worker::running) {
            let name = function.map_or("", |function| functions.name(function));
            failure_log.interrupted(id, name, "it did not finish within the service's --drain-timeout");
        }
    }

    /// The workers that have registered.
    pub(crate) fn workers(&self) -> impl Iterator<Item = (&Worker, &WorkerInfo)> {
        self.workers.values().filter_map(|worker| Some((worker, worker.info.as_ref()?)))
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.workers.values().any(Worker::is_busy)
    }
}
