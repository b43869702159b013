//! The REST API of a service that uses a shared store (Redis, Valkey or `dht`). It validates requests and formats responses with the same
//! functions as the API for the embedded store. The difference is that no request is forwarded to another core: the core that receives a
//! request queries the store itself.

mod changes;
mod schedules;
mod views;
mod waits;

use super::data::{self, Uploads};
use super::groups::GROUPS_MAX;
use super::responses::{self, refusal};
use super::routes::Endpoint;
use super::{Api, arguments, many_results, output, requests, validation};
use crate::config::{Config, Storage};
use crate::data::DataId;
use crate::dispatch::Dispatcher;
use crate::message::{Cx, Response};
use crate::shared_store::{
    Event, Listing, Operation, Pages, Reply, SharedStore, Ticket, Transferred, Unavailable,
};
use crate::uuid::Uuid;
use changes::Change;
use core::time::Duration;
use machine::{Blob, Context, Instant, Rng};
use schedules::Transaction;
use std::collections::BTreeMap;
use std::sync::Arc;
use waits::{Subject, Waits};
use web::{HttpEvent, Method, Request, RequestId};

/// The answer that a request expects from the store.
#[derive(Debug)]
enum Pending {
    Change(Change),
    Schedule(Transaction),
    Status(Uuid),
    Arguments(Uuid),
    Payload(Uuid),
    Listing(Pages),
    Group(String),
    Workers,
    Summary,
    /// The outcome of an upload or download, or the length of the data for a `HEAD` request.
    Data(DataId),
}

/// A response that is ready to be sent.
#[derive(Debug)]
enum Outgoing {
    Json(Response),
    Data(Blob),
}

/// The next step in handling a request.
enum Step {
    Run(Operation, Pending),
    Await(Ticket, Pending),
    Wait(Subject, Duration),
    ReadBody,
    CheckReadiness,
    Respond(Outgoing),
}

impl From<Response> for Step {
    fn from(response: Response) -> Self {
        Self::Respond(Outgoing::Json(response))
    }
}

impl From<Unavailable> for Response {
    fn from(Unavailable(problem): Unavailable) -> Self {
        let why = problem.sentence;
        refusal(503, &why)
    }
}

#[derive(Debug)]
pub(crate) struct SharedApi {
    config: Arc<Config>,
    pub store: SharedStore,
    ids: Rng,
    pending: BTreeMap<Ticket, (RequestId, Pending)>,
    waits: Waits,
    /// The requests for `/readyz` that wait for the store's answer.
    readiness_checks: Vec<RequestId>,
    outgoing: Vec<(RequestId, Outgoing)>,
}

impl SharedApi {
    /// Returns `None` if the service uses its embedded store.
    pub(crate) fn new(config: Arc<Config>, dispatcher: &mut Dispatcher, cx: &impl Context) -> Option<Self> {
        let Storage::Shared(shared) = &config.storage else { return None };
        let mut ids = cx.seed().stream("shared store");
        let mut store = SharedStore::new(shared, config.clone(), ids.next_u64());
        store.configure(config.clone(), dispatcher);
        Some(Self {
            config,
            store,
            ids,
            pending: BTreeMap::new(),
            waits: Waits::default(),
            readiness_checks: Vec::new(),
            outgoing: Vec::new(),
        })
    }

    pub(crate) fn reload(&mut self, config: Arc<Config>, dispatcher: &mut Dispatcher) {
        self.store.configure(config.clone(), dispatcher);
        self.config = config;
    }

    pub(super) fn on_shutdown(&mut self, answer_by: Instant, now: Instant) {
        self.store.on_shutdown(now);
        self.waits.on_shutdown(answer_by);
    }

    pub(super) fn waiting(&self) -> usize {
        self.waits.len()
    }

    pub(super) fn on_http(&mut self, event: HttpEvent<'_, Endpoint>, uploads: &mut Uploads, now: Instant) {
        let (request, step) = match event {
            HttpEvent::Request(request) => (request.id, self.on_request(&request, uploads, now)),
            HttpEvent::BodyPart(request, bytes) => return uploads.add(request, bytes),
            HttpEvent::BodyEnd(request) => (request, self.upload(request, uploads)),
            HttpEvent::Message(..) => unreachable!("no route has WebSockets"),
        };
        self.take_step(request, step.unwrap_or_else(Step::from), now);
    }

    fn on_request(
        &mut self,
        request: &Request<'_, Endpoint>,
        uploads: &mut Uploads,
        now: Instant,
    ) -> Result<Step, Response> {
        if request.to != Endpoint::Readiness {
            self.store.check()?;
        }
        let task_id = || validation::path_id(&request.parameters.get("id"), "task_id");
        let change = |(operation, change)| Step::Run(operation, Pending::Change(change));
        Ok(match request.to {
            Endpoint::Readiness => Step::CheckReadiness,
            Endpoint::RegisterFunction(_) => {
                change(changes::register(request, &self.config, &mut self.ids, now)?)
            }
            Endpoint::Execute(_) | Endpoint::ExecuteBatch(_) => {
                self.store.redis().check_eviction().map_err(|why| refusal(507, why))?;
                let submission = changes::submit(request, &self.config, &mut self.ids)?;
                self.store.expect_work();
                change(submission)
            }
            Endpoint::CancelTask => change(changes::cancel_one(task_id()?, &self.config)),
            Endpoint::CancelTasks(cancellation) => {
                change(changes::cancel_many(request, cancellation, &self.config)?)
            }
            Endpoint::RetryTask => change(changes::retry(task_id()?)),
            Endpoint::ForgetGroup => change(changes::forget_group(requests::group_name(request))),
            Endpoint::Schedules | Endpoint::Schedule => {
                Transaction::begin(super::schedules::command(request)?, 0)
            }
            Endpoint::TaskStatus => {
                task_id().map(|id| Step::Run(Operation::status(id), Pending::Status(id)))?
            }
            Endpoint::TaskArguments => {
                let id = task_id()?;
                Step::Run(Operation::payload_end(id, arguments::TAIL_BYTES), Pending::Arguments(id))
            }
            Endpoint::TaskPayload => {
                task_id().map(|id| Step::Run(Operation::unfinished_call(id), Pending::Payload(id)))?
            }
            Endpoint::TaskResult => {
                let wait = Duration::from_millis(requests::wait_ms(request, &self.config)?);
                Step::Wait(Subject::Result { id: task_id()?, is_raw: requests::is_raw(request) }, wait)
            }
            Endpoint::TaskOutput => {
                let query = output::query(request, &self.config)?;
                Step::Wait(Subject::Output(task_id()?, query), Duration::from_millis(query.wait_ms))
            }
            Endpoint::ManyResults => {
                let (tasks, wait_s, inline_max) =
                    validation::results(&request.body, many_results::TASKS_MAX)?;
                let wait_s = if tasks.is_empty() { 0.0 } else { wait_s.min(many_results::WAIT_MAX_S) };
                Step::Wait(Subject::Results { tasks, inline_max }, Duration::from_secs_f64(wait_s))
            }
            Endpoint::PutData => {
                // Pass 0 as the stored size. The shared store checks its total size itself, once it knows whether the
                // uploaded data is new.
                let has_body = uploads.begin(request, 0, &self.config.limits)?;
                if has_body { Step::ReadBody } else { self.upload(request.id, uploads)? }
            }
            Endpoint::GetData => match (data::data_id(request)?, request.head.method) {
                (id, Method::Head) => Step::Run(Operation::data_length(id), Pending::Data(id)),
                (id, _) => Step::Await(self.store.download(id), Pending::Data(id)),
            },
            Endpoint::Group => {
                let name = requests::group_name(request);
                let (offset, limit) = requests::group_page(request)?;
                Step::Run(Operation::group(&name, offset, limit), Pending::Group(name))
            }
            Endpoint::Tasks => next_page(Pages::new(Listing::Tasks(requests::task_filter(request)?))),
            Endpoint::Groups => next_page(Pages::new(Listing::Groups(GROUPS_MAX))),
            Endpoint::Functions => next_page(Pages::new(Listing::Functions)),
            Endpoint::Names => next_page(Pages::new(Listing::Names)),
            Endpoint::Workers => Step::Run(Operation::worker_lists(), Pending::Workers),
            Endpoint::Summary => Step::Run(Operation::worker_lists(), Pending::Summary),
        })
    }

    fn upload(&mut self, request: RequestId, uploads: &mut Uploads) -> Result<Step, Response> {
        let Some((id, bytes)) = uploads.finish(request).transpose()? else { return Ok(Step::ReadBody) };
        Ok(Step::Await(self.store.upload(id, bytes), Pending::Data(id)))
    }

    fn take_step(&mut self, request: RequestId, step: Step, now: Instant) {
        match step {
            Step::Run(operation, pending) => {
                drop(self.pending.insert(self.store.run(operation), (request, pending)))
            }
            Step::Await(ticket, pending) => drop(self.pending.insert(ticket, (request, pending))),
            Step::Wait(subject, duration) => self.waits.add(request, subject, now + duration),
            Step::ReadBody => {}
            Step::CheckReadiness => {
                self.readiness_checks.push(request);
                self.store.check_readiness();
            }
            Step::Respond(outgoing) => self.outgoing.push((request, outgoing)),
        }
    }

    fn on_event(&mut self, event: Event, dispatcher: &Dispatcher, cx: &impl Context) {
        match event {
            Event::Answer(ticket, answer) => {
                if let Some((request, pending)) = self.pending.remove(&ticket) {
                    let step = answer.map(|reply| self.on_reply(pending, reply, dispatcher, cx));
                    self.take_step(request, step.unwrap_or_else(|why| Response::from(why).into()), cx.now());
                } else if let Some((request, response)) = self.waits.on_answer(ticket, answer, &self.config) {
                    self.take_step(request, response.into(), cx.now());
                }
            }
            Event::Transferred(ticket, outcome) => {
                if let Some((request, Pending::Data(id))) = self.pending.remove(&ticket) {
                    self.take_step(request, self.on_transferred(id, outcome), cx.now());
                }
            }
            Event::Ended(tasks) => self.waits.wake(&tasks, |_| true),
            Event::Output(tasks) => self.waits.wake(&tasks, |subject| matches!(subject, Subject::Output(..))),
            Event::Unknown => self.waits.wake_all(),
            Event::Readiness(outcome) => {
                let outcome =
                    outcome.and(dispatcher.missing_worker().map_or(Ok(()), |_| Err(responses::NO_WORKER)));
                let respond = |request| (request, Outgoing::Json(responses::readiness(outcome)));
                self.outgoing.extend(self.readiness_checks.drain(..).map(respond));
            }
        }
    }

    fn on_reply(
        &self,
        pending: Pending,
        mut reply: Reply,
        dispatcher: &Dispatcher,
        cx: &impl Context,
    ) -> Step {
        let config = &*self.config;
        match pending {
            Pending::Change(change) => match change.finish(reply, config) {
                changes::Finished::Respond(response) => response.into(),
                changes::Finished::AwaitResult(id, wait) => {
                    Step::Wait(Subject::Result { id, is_raw: false }, wait)
                }
            },
            Pending::Schedule(transaction) => transaction.on_reply(reply, cx.wall_time().millis()),
            Pending::Status(id) => views::status(id, reply, dispatcher.missing_worker(), config).into(),
            Pending::Arguments(id) => views::arguments(id, reply, config).into(),
            Pending::Payload(id) if reply.number() == 0 => {
                responses::unknown_task(&config.compatibility, id).into()
            }
            Pending::Payload(_) => arguments::payload(reply.call().as_ref()).into(),
            Pending::Listing(mut pages) => {
                if pages.add(reply) {
                    views::listing(pages, config).into()
                } else {
                    next_page(pages)
                }
            }
            Pending::Group(name) => views::group(&name, reply, config).into(),
            Pending::Workers => views::workers(&reply.into()).into(),
            Pending::Summary => {
                views::summary(&reply.into(), self.store.totals(), config, cx.shard().cores).into()
            }
            // A response to HEAD uses only the length of its body. The zeroed buffer is never accessed, so even a large
            // one costs almost no physical memory.
            Pending::Data(id) => match reply.optional_number() {
                Some(length) => Step::Respond(Outgoing::Data(vec![0; length as usize].into())),
                None => data::unknown(id).into(),
            },
        }
    }

    fn on_transferred(&self, id: DataId, outcome: Transferred) -> Step {
        match outcome {
            Transferred::Uploaded { is_new: true } => Response { status: 201, body: data::stored(id) }.into(),
            Transferred::Uploaded { is_new: false } => responses::ok(data::stored(id)).into(),
            Transferred::NoRoom => data::no_room(&self.config.limits).into(),
            Transferred::Downloaded(bytes) => Step::Respond(Outgoing::Data(bytes)),
            Transferred::Missing => data::unknown(id).into(),
            Transferred::Failed(why) => Response::from(why).into(),
        }
    }
}

fn next_page(pages: Pages) -> Step {
    Step::Run(pages.next_page(), Pending::Listing(pages))
}

impl Api {
    /// Runs at the end of each event. If there is a shared store, sends the queued requests to it, and sends the finished responses to the
    /// clients. Returns when to call this again.
    pub(crate) fn poll_shared_store(
        &mut self,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) -> Option<Instant> {
        let shared = self.shared.as_mut()?;
        let worker_list =
            |dispatcher: &Dispatcher| views::worker_list(dispatcher, self.config.mode, cx.core());
        let exchange = shared.store.exchange(dispatcher, worker_list, cx.now());
        while let Some(event) = shared.store.events.pop_front() {
            shared.on_event(event, dispatcher, cx);
        }
        let waits = shared.waits.poll(&mut shared.store, cx.now());
        let connection = shared.store.flush(cx);
        for (request, outgoing) in core::mem::take(&mut shared.outgoing) {
            match outgoing {
                Outgoing::Json(Response { status, body }) => self.respond_here(request, status, body, cx),
                Outgoing::Data(bytes) => self.http.respond(request, data::response(bytes), cx),
            }
        }
        [exchange, waits, connection].into_iter().flatten().min()
    }
}
