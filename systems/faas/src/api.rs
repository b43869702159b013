//! The REST API: handles client requests and sends the responses.
//!
//! A request can arrive on any core. A request about a task is forwarded to the core that owns the task. A request
//! about the whole service, such as the list of workers, is broadcast to all cores.

mod access;
mod arguments;
mod broadcast_query;
mod data;
mod execute;
mod groups;
mod many_results;
mod output;
mod register_function;
mod requests;
pub(crate) mod responses;
mod routes;
pub(crate) mod schedules;
mod shared;
mod submissions;
mod task_requests;
pub mod validation;

use crate::config::Config;
use crate::data::DataId;
use crate::dispatch::Dispatcher;
use crate::message::{Cx, DispatchMessage, Message, OutputQuery, Requester, Response, TaskRequest, Verdict};
use crate::persistence::{AfterCommit, Store};
use crate::shared_store::SharedStore;
use crate::task_routes::Sender;
use crate::tasks::Waiters;
use crate::uuid::Uuid;
use broadcast_query::BroadcastQuery;
use machine::blob::BLOB_MIN;
use machine::{Blob, ConnId, Context, CoreId, Input, Instant, Peer};
use many_results::{QuestionId, Questions};
use responses::{DISK_FULL, refusal};
use routes::Endpoint;
pub(crate) use shared::SharedApi;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use web::{HttpEvent, HttpServer, Request, RequestId, ResponseBody};

/// The maximum number of responses that are forwarded to other cores at the end of one event. The rest stay queued. A limit is needed
/// because any number of clients may wait for the same task.
const REPLIES_MAX: usize = 1000;

/// A request that is waiting for *data* (a large argument or result) to be read from its file.
#[derive(Debug)]
enum Reader {
    Data(RequestId),
    Result(Uuid, Requester),
    Results(QuestionId),
}

#[derive(Debug)]
pub(crate) struct Api {
    config: Arc<Config>,
    /// The HTTP server. The service forwards connection events to it.
    pub http: HttpServer<Endpoint>,
    /// The connections on which workers send their own API requests or those of running tasks. The map may include closed connections.
    relays: BTreeMap<ConnId, Sender>,
    /// The unanswered requests with a read-only token whose responses may contain the errors of tasks.
    redacted: BTreeSet<RequestId>,
    /// Handles all requests if the service uses a shared store (Redis, Valkey or `dht`). `None` with the embedded store.
    pub shared: Option<SharedApi>,
    waiters: Waiters,
    /// Clients that are waiting for a task to print more output.
    followers: Waiters<(Requester, OutputQuery)>,
    /// The function registrations in progress on this core. Each has the requests that wait for it, and the number of
    /// cores that have not confirmed the function yet.
    registrations: BTreeMap<Uuid, (Vec<Requester>, u16)>,
    queries: BTreeMap<u64, BroadcastQuery>,
    group_queries: BTreeMap<u64, groups::GroupQuery>,
    last_query: u64,
    questions: Questions,
    submissions: submissions::Submissions,
    /// Responses that must be forwarded to the cores that received their requests.
    replies: VecDeque<(Requester, Response)>,
    uploads: data::Uploads,
    /// Requests that are waiting for data to be read from its file.
    readers: BTreeMap<DataId, Vec<Reader>>,
    /// During shutdown, the deadline for clients that are waiting for results.
    answer_by: Option<Instant>,
}

impl Api {
    pub(crate) fn new(config: Arc<Config>, shared: Option<SharedApi>) -> Self {
        Self {
            http: routes::http_server(&config),
            relays: BTreeMap::new(),
            redacted: BTreeSet::new(),
            shared,
            waiters: Waiters::default(),
            followers: Waiters::default(),
            registrations: BTreeMap::new(),
            queries: BTreeMap::new(),
            group_queries: BTreeMap::new(),
            last_query: 0,
            questions: Questions::default(),
            submissions: submissions::Submissions::default(),
            replies: VecDeque::new(),
            uploads: data::Uploads::default(),
            readers: BTreeMap::new(),
            answer_by: None,
            config,
        }
    }

    pub(crate) fn shared_store(&mut self) -> Option<&mut SharedStore> {
        self.shared.as_mut().map(|shared| &mut shared.store)
    }

    pub(crate) fn reload(&mut self, config: Arc<Config>, dispatcher: &mut Dispatcher) {
        if let Some(shared) = &mut self.shared {
            shared.reload(config.clone(), dispatcher);
        }
        self.http.set_tokens(config.access.tokens.clone());
        self.config = config;
    }

    /// Stops accepting requests and finishes those in progress. Clients may wait for results until `answer_by`.
    pub(crate) fn on_shutdown(&mut self, answer_by: Instant, cx: &mut impl Context) {
        self.answer_by = Some(answer_by);
        self.end_questions(cx.now());
        if let Some(shared) = &mut self.shared {
            shared.on_shutdown(answer_by, cx.now());
        }
        self.http.drain(cx);
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiters.len() + self.questions.waiting() + self.shared.as_ref().map_or(0, SharedApi::waiting)
    }

    /// Whether this core has no unanswered requests and no responses left to forward.
    pub(crate) fn is_empty(&self) -> bool {
        self.http.is_empty() && self.replies.is_empty()
    }

    pub(crate) fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) {
        while let Some(event) = self.http.on_bytes(conn, input, cx) {
            if let HttpEvent::Request(request) = &event
                && let Err(Response { status, body }) = self.admit(request)
            {
                self.respond_here(request.id, status, body, cx);
                continue;
            }
            self.uploads.charge_unannounced(&event, cx);
            if let Some(shared) = &mut self.shared {
                shared.on_http(event, &mut self.uploads, cx.now());
                continue;
            }
            match event {
                HttpEvent::Request(request) => {
                    if let Err(response) = self.on_request(&request, dispatcher, cx) {
                        self.respond(Requester::new(request.id, cx), response, cx);
                    }
                }
                HttpEvent::BodyPart(id, bytes) => self.uploads.add(id, bytes),
                HttpEvent::BodyEnd(id) => self.on_data_end(id, &mut dispatcher.store, cx),
                HttpEvent::Message(..) => unreachable!("no route has WebSockets"),
            }
            self.follow_up(&mut dispatcher.store, cx);
        }
    }

    fn on_request(
        &mut self,
        request: &Request<'_, Endpoint>,
        dispatcher: &mut Dispatcher,
        cx: &mut impl Cx,
    ) -> Result<(), Response> {
        match request.to {
            Endpoint::Readiness => self.query_cores(request.id, broadcast_query::READINESS, cx),
            Endpoint::RegisterFunction(_) => self.register_function(request, &mut dispatcher.store, cx)?,
            Endpoint::Execute(_) => self.execute(request, &mut dispatcher.store, cx)?,
            Endpoint::ExecuteBatch(_) => self.execute_batch(request, &mut dispatcher.store, cx)?,
            Endpoint::TaskStatus => self.task_request(request, TaskRequest::Status, dispatcher, cx)?,
            Endpoint::TaskResult => {
                let wait_ms = requests::wait_ms(request, &self.config)?;
                self.task_request(request, TaskRequest::Result(wait_ms), dispatcher, cx)?;
            }
            Endpoint::TaskOutput => {
                let query = output::query(request, &self.config)?;
                self.task_request(request, TaskRequest::Output(query), dispatcher, cx)?;
            }
            Endpoint::TaskArguments => self.task_request(request, TaskRequest::Arguments, dispatcher, cx)?,
            Endpoint::TaskPayload => self.task_request(request, TaskRequest::Payload, dispatcher, cx)?,
            Endpoint::ManyResults => self.many_results(request, &dispatcher.store, cx)?,
            Endpoint::CancelTasks(cancellation) => {
                self.cancel_tasks(request, cancellation, &dispatcher.store, cx)?
            }
            Endpoint::CancelTask => self.task_request(request, TaskRequest::Cancel, dispatcher, cx)?,
            Endpoint::RetryTask => self.task_request(request, TaskRequest::Retry, dispatcher, cx)?,
            Endpoint::PutData => self.put_data(request, &mut dispatcher.store, cx)?,
            Endpoint::GetData => self.get_data(request, &mut dispatcher.store, cx)?,
            Endpoint::Tasks => self.list_tasks(request, cx)?,
            Endpoint::Workers => self.query_cores(request.id, broadcast_query::WORKERS, cx),
            Endpoint::Summary => self.query_cores(request.id, broadcast_query::SUMMARY, cx),
            Endpoint::Groups | Endpoint::Group | Endpoint::Names => self.query_groups(request, cx)?,
            Endpoint::ForgetGroup => self.forget_group(request, cx),
            Endpoint::Schedules | Endpoint::Schedule => {
                schedules::on_request(self, request, &mut dispatcher.store, cx)?
            }
            Endpoint::Functions => {
                self.respond_here(request.id, 200, responses::functions(&dispatcher.store.functions), cx);
            }
        }
        Ok(())
    }

    /// Runs the actions that were waiting for changes to become durable. If a change cannot be stored because the disk is full, the clients
    /// that wait for it get an error.
    pub(crate) fn follow_up(&mut self, store: &mut Store, cx: &mut impl Cx) {
        while let Some(next) = store.next_committed(cx.clocks()) {
            match next {
                AfterCommit::Respond(requester, response) => self.respond(requester, response, cx),
                AfterCommit::Wait(requester, id, wait_ms) => {
                    self.await_result(id, requester, wait_ms, store, cx);
                }
                AfterCommit::AttemptLogged(attempt, core) => {
                    let logged = DispatchMessage::Logged { task: attempt.task.0, attempt: attempt.number };
                    cx.send_to_core(core, Message::Dispatch(logged));
                }
                AfterCommit::ResultsStored(core) => {
                    cx.send_to_core(core, Message::Dispatch(DispatchMessage::ResultsStored));
                }
                AfterCommit::PartStored(id) => {
                    let verdict = if store.is_crowded() { Verdict::Crowded } else { Verdict::Accepted };
                    submissions::send_verdict(id, verdict, store)
                }
                AfterCommit::FunctionStored(id) => self.on_function_added(id, cx),
                AfterCommit::DataStored(id, core) => self.on_data_stored(id, core, cx),
                AfterCommit::Changed { core, query: number, count, ids } => {
                    cx.send_to_core(core, Message::QueryPart { number, count, text: ids });
                }
                AfterCommit::TaskEnded(id) => {
                    self.answer_questions_about(id);
                    self.followers.expire(id, cx.now());
                    for requester in self.waiters.take(id) {
                        self.respond_result(id, requester, store, cx);
                    }
                }
            }
        }
        while let Some(stalled) = store.log.next_stalled() {
            self.on_stalled(stalled, store, cx);
        }
        self.forget_uploads();
    }

    /// Answers the requests that were waiting for this data to be read from its file.
    pub(crate) fn on_data_loaded(&mut self, id: DataId, store: &mut Store, cx: &mut impl Cx) {
        for reader in self.readers.remove(&id).unwrap_or_default() {
            match reader {
                Reader::Data(request) => self.respond_data(id, request, store, cx),
                Reader::Result(task, requester) => self.respond_result(task, requester, store, cx),
                Reader::Results(question) => self.answer_again(question),
            }
        }
    }

    /// Handles an action whose change cannot become durable because the disk is full. The requests that wait for the action get 503.
    fn on_stalled(&mut self, stalled: AfterCommit, store: &mut Store, cx: &mut impl Cx) {
        match stalled {
            AfterCommit::ResultsStored(_) => {}
            AfterCommit::AttemptLogged(attempt, _) => store.stall_result(attempt.task),
            AfterCommit::Respond(requester, _) | AfterCommit::Wait(requester, ..) => {
                self.respond(requester, refusal(503, DISK_FULL), cx);
            }
            AfterCommit::PartStored(id) => {
                submissions::send_verdict(id, refusal(503, DISK_FULL).into(), store)
            }
            AfterCommit::FunctionStored(id) => {
                // The function will still be stored once the disk has space.
                let waiting = self.registrations.get_mut(&id).map(|(waiting, _)| core::mem::take(waiting));
                for requester in waiting.into_iter().flatten() {
                    self.respond(requester, refusal(503, DISK_FULL), cx);
                }
            }
            AfterCommit::Changed { core, query: number, count, .. } => {
                cx.send_to_core(core, Message::QueryPart { number, count, text: DISK_FULL.to_owned() });
            }
            AfterCommit::TaskEnded(id) => {
                self.answer_questions_about(id);
                for requester in self.waiters.take(id) {
                    self.respond(requester, refusal(503, DISK_FULL), cx);
                }
            }
            AfterCommit::DataStored(id, core) if core == cx.core() => self.on_data_stalled(id, store, cx),
            AfterCommit::DataStored(id, core) => cx.send_to_core(core, Message::DataStalled { id: id.0 }),
        }
    }

    /// Responds to clients whose wait for a result has timed out. During shutdown, also responds at once to clients whose task is not
    /// running.
    pub(crate) fn end_waits(&mut self, store: &mut Store, cx: &mut impl Cx) {
        self.poll_questions(store, cx);
        if let Some(latest) = self.answer_by {
            let runs = |id| store.tasks.is_dispatched(id) && !store.tasks.is_absent(id);
            self.waiters.wait_at_most(cx.now(), latest, runs);
        }
        while let Some((id, requester)) = self.waiters.take_due(cx.now()) {
            self.respond_result(id, requester, store, cx);
        }
        self.send_replies(cx);
    }

    /// Returns when `end_waits` must be called next.
    pub(crate) fn next_due(&mut self, now: Instant) -> Option<Instant> {
        if !self.replies.is_empty() {
            return Some(now);
        }
        [self.waiters.next_due(), self.questions_due(now)].into_iter().flatten().min()
    }

    /// Responds to a request. If it arrived on another core, the response is forwarded at the end of this event.
    fn respond(&mut self, to: Requester, response: Response, cx: &mut impl Cx) {
        if to.core == cx.core().0 {
            self.respond_here(to.id(), response.status, response.body, cx);
        } else {
            self.replies.push_back((to, response));
        }
    }

    fn send_replies(&mut self, cx: &mut impl Cx) {
        let count = self.replies.len().min(REPLIES_MAX);
        for (to, Response { status, body }) in self.replies.drain(..count) {
            let (body, blob) =
                if body.len() < BLOB_MIN { (body, None) } else { (Vec::new(), Some(Blob::from(body))) };
            let core = Peer::Core(CoreId(to.core));
            cx.send_with_blob(core, Message::Response { requester: to, status, body }, blob);
        }
    }

    fn respond_here(&mut self, id: RequestId, status: u16, body: Vec<u8>, cx: &mut impl Context) {
        if body.len() < BLOB_MIN {
            self.respond_with(id, status, ResponseBody::Bytes(&body), cx);
        } else {
            self.respond_with(id, status, ResponseBody::Blob(Blob::from(body)), cx);
        }
    }

    /// Responds to a request that came to this core.
    pub(crate) fn respond_with(
        &mut self,
        id: RequestId,
        status: u16,
        body: ResponseBody<'_>,
        cx: &mut impl Context,
    ) {
        if self.redacted.remove(&id) {
            return self.respond_here(id, status, access::without_error_details(&body), cx);
        }
        let retry = [("Retry-After", "1")];
        let fields: &[(&str, &str)] = if matches!(status, 429 | 503) { &retry } else { &[] };
        let media = match &body {
            ResponseBody::Bytes(bytes) => responses::media_type(bytes),
            ResponseBody::Blob(blob) => responses::media_type(blob),
        };
        self.http.respond(id, web::Response { status, media, fields, body }, cx);
    }
}
