//! The service, which routes each runtime event to the component that handles it.
//!
//! A client, its task and the worker that runs the task may all be on different cores. `api` answers clients,
//! `persistence` stores tasks and functions, and `dispatch` serves workers.

use crate::api::{Api, SharedApi, schedules};
use crate::config::{Config, Workers};
use crate::data::DataId;
use crate::dispatch::Dispatcher;
use crate::functions::{Function, FunctionSettings};
use crate::message::{ArchivedMessage, Cx, Message, Requester, TaskRequest, unpack};
use crate::metrics;
use crate::redis::Redis;
use crate::summary::Summaries;
use crate::tasks::{Attempt, AttemptResult, Call, LeaseHolder, Submission};
use crate::uuid::Uuid;
use crate::worker_kinds::WorkerKind;
use core::time::Duration;
use machine::{
    Address, Blob, BlobEvent, ChildEvent, ChildId, ConnId, CoreId, DisconnectReason, Input, Instant,
    ListenerId, Listening, Metrics, Opened, Peer, PipeKind, Recovered, RuntimeRequests, Service,
    StorageEvent, Ticket, TimerId,
};
use rkyv::primitive::{ArchivedU32, ArchivedU128};
use std::collections::BTreeSet;
use std::sync::Arc;
use web::ResponseBody;

/// The timer for the earliest deadline.
const TIMER: TimerId = TimerId(1);

/// Clients that are still waiting for a result get a "pending" response this long before the shutdown deadline.
const ANSWER_BEFORE_END: Duration = Duration::from_millis(200);

/// One core of the service.
#[derive(Debug)]
pub struct Faas {
    core: CoreId,
    config: Arc<Config>,
    dispatcher: Dispatcher,
    api: Api,
    summaries: Summaries,
    worker_listener: Option<ListenerId>,
    timer_at: Option<Instant>,
    is_shutting_down: bool,
    /// During shutdown, when to log the tasks that are still running.
    report_at: Option<Instant>,
}

impl Service for Faas {
    type Config = Config;
    type Message = Message;

    fn start(config: &Config, cx: &mut impl Cx) -> Self {
        let config = Arc::new(config.clone());
        let mut dispatcher = Dispatcher::new(config.clone(), cx);
        let shared = SharedApi::new(config.clone(), &mut dispatcher, cx);
        Self {
            core: cx.core(),
            dispatcher,
            api: Api::new(config.clone(), shared),
            config,
            summaries: Summaries::default(),
            worker_listener: None,
            timer_at: None,
            is_shutting_down: false,
            report_at: None,
        }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.dispatcher.store.recover(stored);
    }

    fn on_ready(&mut self, cx: &mut impl Cx) {
        self.dispatcher.store.on_ready(cx);
        if self.config.role.has_http() {
            cx.listen(self.config.http.clone());
        }
        let at = match &self.config.workers {
            Workers::External(at) => at.clone(),
            Workers::Local(local) => Address::Unix(format!("{}-{}", local.socket_path, self.core.0).into()),
        };
        self.worker_listener =
            self.config.role.has_dispatcher().then(|| cx.runtime_requests().listen_for_nodes(at));
        self.after_event(cx);
    }

    fn on_listen(&mut self, listener: ListenerId, event: Listening, cx: &mut impl Cx) {
        if self.worker_listener != Some(listener) {
            return;
        }
        match (event, &self.config.workers) {
            (Listening::Bound(_), _) => self.dispatcher.on_listening(cx),
            (Listening::Failed(why), Workers::Local(local)) => cx.fail(&format!(
                "cannot create the workers' socket {}: {why}; set TMPDIR to a writable directory with a short path",
                local.socket_path
            )),
            // The program has already bound this address, and has reported any error.
            (Listening::Failed(_), Workers::External(_)) => {}
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Cx) {
        match opened {
            Opened::Accepted { listener, from, .. } if self.worker_listener == Some(listener) => {
                self.dispatcher.on_open(conn, &from, cx);
            }
            Opened::Accepted { from, .. } => self.api.http.on_open_from(conn, &from, cx),
            Opened::Pipe(child, PipeKind::Error) => self.dispatcher.on_pipe(child, conn),
            Opened::Pipe(..) | Opened::Dialled => {}
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Cx) {
        if let Some((from, sender)) = self.dispatcher.release_relay(conn, input) {
            self.api.on_relay_open(conn, &from, sender, cx);
        }
        if self.api.http.owns(conn) {
            self.api.on_bytes(conn, input, &mut self.dispatcher, cx);
        } else if let Some(redis) = self.redis_of(conn) {
            redis.on_bytes(conn, input, cx);
        } else if !self.dispatcher.on_output(conn, input) {
            self.dispatcher.on_bytes(conn, input, cx);
        }
        self.after_event(cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Cx) {
        if !self.api.http.on_writable(conn, cx) {
            self.dispatcher.on_writable(conn, cx);
            self.after_event(cx);
        }
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Cx) {
        if self.api.http.owns(conn) {
            self.api.http.on_read_closed(conn, cx);
        } else if let Some(redis) = self.redis_of(conn) {
            redis.on_read_closed(conn, cx);
        } else {
            cx.close(conn);
            self.dispatcher.on_close(conn, cx);
        }
        self.after_event(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Cx) {
        if self.api.http.owns(conn) {
            self.api.http.on_close(conn, reason, cx);
        } else if let Some(redis) = self.redis_of(conn) {
            redis.on_close(conn, reason, cx);
        } else {
            self.dispatcher.on_close(conn, cx);
        }
        self.after_event(cx);
    }

    fn on_message(&mut self, from: Peer, message: &ArchivedMessage, cx: &mut impl Cx) {
        self.receive(from, message, None, cx);
    }

    fn on_message_with_blob(&mut self, from: Peer, message: &ArchivedMessage, blob: Blob, cx: &mut impl Cx) {
        self.receive(from, message, Some(blob), cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Cx) {
        if !self.api.http.on_timer(timer, cx) {
            self.timer_at = None;
        }
        self.after_event(cx);
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Cx) {
        self.dispatcher.store.on_storage(event, cx);
        self.after_event(cx);
    }

    fn on_blob_store(&mut self, event: BlobEvent, cx: &mut impl Cx) {
        self.dispatcher.store.on_blob_store(event, cx);
        self.after_event(cx);
    }

    fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &mut impl Cx) {
        self.dispatcher.on_child(child, event, cx);
        self.after_event(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Cx) {
        self.api.http.on_metrics(ticket, cores, cx);
    }

    fn on_reload(&mut self, config: &Config, cx: &mut impl Cx) {
        self.config = Arc::new(self.config.reloaded(config));
        self.dispatcher.reload(self.config.clone());
        self.api.reload(self.config.clone(), &mut self.dispatcher);
        self.after_event(cx);
    }

    fn delays_shutdown(config: &Config) -> bool {
        config.stopping_workers_timeout.is_some()
    }

    fn on_termination_signal(&mut self, cx: &mut impl Cx) {
        self.dispatcher
            .stopping
            .on_termination_signal(self.config.stopping_workers_timeout.unwrap_or_default(), cx.now());
        self.after_event(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Cx) {
        self.is_shutting_down = true;
        self.dispatcher.on_shutdown(by);
        let before_end = machine::time::nanos(ANSWER_BEFORE_END);
        let answer_by = Instant::from_nanos(by.nanos().saturating_sub(before_end));
        self.report_at = Some(answer_by);
        self.api.on_shutdown(answer_by, cx);
        self.after_event(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        metrics::write(self.core, &self.api, &self.dispatcher, into);
        self.api.http.metrics(into);
    }
}

impl Faas {
    /// Returns this core's Redis client if `conn` is one of its connections.
    fn redis_of(&mut self, conn: ConnId) -> Option<&mut Redis> {
        let redis = self.api.shared_store()?.redis_mut();
        redis.owns(conn).then_some(redis)
    }

    fn receive(&mut self, from: Peer, message: &ArchivedMessage, blob: Option<Blob>, cx: &mut impl Cx) {
        let Peer::Core(from) = from else { unreachable!("the service runs on one node") };
        let uuid = |id: &ArchivedU128| Uuid(id.to_native());
        let attempt = |task: &ArchivedU128, number: &ArchivedU32| Attempt {
            task: uuid(task),
            number: number.to_native(),
        };
        let Self { dispatcher, api, .. } = self;
        match message {
            ArchivedMessage::TaskRequest { requester, request, task } => {
                let (requester, request) = (Requester::from(requester), TaskRequest::from(request));
                api.on_task_request(requester, request, uuid(task), dispatcher, cx);
            }
            ArchivedMessage::Retry { requester, task, unchecked } => {
                let unchecked = unchecked.iter().map(uuid).collect();
                api.on_retry(requester.into(), uuid(task), unchecked, &mut dispatcher.store, cx);
            }
            ArchivedMessage::Execute { requester, id, call, wait_ms, key } => {
                let id = id.as_ref().map(|id| Uuid(id.to_native()));
                let single = Submission { id, call: Call::unpack(call, blob) };
                api.on_execute(requester.into(), single, key, wait_ms.to_native(), &mut dispatcher.store, cx);
            }
            ArchivedMessage::ExecuteBatch { requester, key, body } => {
                let body = unpack(body, blob);
                api.on_execute_batch(requester.into(), &body, key, &mut dispatcher.store, cx);
            }
            ArchivedMessage::Submission { number, message } => {
                api.on_submission_message(
                    (from, number.to_native()),
                    message,
                    blob,
                    &mut dispatcher.store,
                    cx,
                );
            }
            ArchivedMessage::ScheduleCommand { requester, command } => {
                schedules::on_command(api, requester.into(), command, &mut dispatcher.store, cx);
            }
            ArchivedMessage::Pipeline(message) => {
                dispatcher.store.on_pipeline_message(from, message, blob, cx)
            }
            ArchivedMessage::Permit { name, task, message } => {
                dispatcher.store.on_permit_message(name.to_native(), uuid(task), message, cx);
            }
            ArchivedMessage::Response { requester, status, body } => {
                let body = blob.map_or(ResponseBody::Bytes(body), ResponseBody::Blob);
                api.respond_with(Requester::from(requester).id(), status.to_native(), body, cx);
            }
            ArchivedMessage::AddFunction { id, name, qualified_name, python, settings, code } => {
                let settings =
                    FunctionSettings::from_bytes(settings).expect("another core encoded the settings");
                let function = Function::new(name, python, unpack(code, blob), settings, cx.now());
                let function = Function { qualified_name: qualified_name.as_str().into(), ..function };
                dispatcher.store.functions.add(uuid(id), function);
                cx.send_to_core(from, Message::FunctionAdded { id: id.to_native() });
            }
            ArchivedMessage::FunctionAdded { id } => api.on_function_added(uuid(id), cx),
            ArchivedMessage::RetireFunctions { functions, used } => {
                let (functions, used) = (functions.iter().map(uuid).collect(), used.to_native());
                dispatcher.store.retire_functions(from, &functions, Instant::from_nanos(used), cx);
            }
            ArchivedMessage::FunctionsNeeded { functions } => {
                dispatcher.store.on_functions_needed(functions.iter().map(|id| id.to_native()), cx);
            }
            ArchivedMessage::RemoveFunctions { removed, kept } => {
                dispatcher.store.remove_functions(removed.iter().map(uuid), cx);
                dispatcher.store.keep_functions(from, kept.iter().map(uuid), cx.now());
            }
            ArchivedMessage::RegisterAgain { requester, id } => {
                api.on_register_again(requester.into(), uuid(id), &mut dispatcher.store);
            }
            ArchivedMessage::Room { tasks, kinds } => {
                let kinds = kinds.iter().map(WorkerKind::from).collect();
                dispatcher.on_room(from, tasks.to_native(), kinds);
            }
            ArchivedMessage::Dispatch(message) => dispatcher.on_message(from, message, cx),
            ArchivedMessage::StopDelay(delay) => dispatcher.stopping.on_delay(from, delay.into()),
            ArchivedMessage::LendTask { .. } => dispatcher.on_lent_task(from, message, blob),
            ArchivedMessage::ReturnTask { task, attempt: number } => {
                dispatcher.on_returned_task(from, attempt(task, number), cx);
            }
            ArchivedMessage::AttemptResult { .. } => {
                let Some(result) = AttemptResult::unpack(message, blob) else { return };
                dispatcher.store.complete(&result, LeaseHolder::Core(from), cx);
            }
            ArchivedMessage::AttemptLost { task, attempt: number, reason } => {
                dispatcher.store.lose_attempt(attempt(task, number), LeaseHolder::Core(from), reason, cx);
            }
            ArchivedMessage::CancelAttempt { task, attempt: number } => {
                dispatcher.cancel_attempt(attempt(task, number), cx);
            }
            ArchivedMessage::Results { number, bytes_max, inline_max, tasks } => {
                let tasks = tasks.iter().map(uuid).collect();
                let question = (tasks, bytes_max.to_native(), inline_max.as_ref().map(|max| max.to_native()));
                api.on_results(from, number.to_native(), question, &mut dispatcher.store, cx);
            }
            ArchivedMessage::ResultsPart { number, is_stalled, results } => {
                let part = (*is_stalled, unpack(results, blob));
                api.on_results_part(from, number.to_native(), part, cx);
            }
            ArchivedMessage::ResultsEnd { number, is_used } => {
                api.on_results_end(from, number.to_native(), *is_used, &mut dispatcher.store);
            }
            ArchivedMessage::CancelTasks { number, cancellation, tasks } => {
                let query = (from, number.to_native());
                api.on_cancel_tasks(query, tasks.iter().map(uuid), cancellation.into(), dispatcher, cx);
            }
            ArchivedMessage::AddData { id } => dispatcher.store.on_data(from, DataId(*id), blob, cx),
            ArchivedMessage::DataAdded { id } => {
                dispatcher.store.data.awaited.remove(&DataId(*id));
                api.on_data_added(DataId(*id), cx);
            }
            ArchivedMessage::DataStalled { id } => {
                api.on_data_stalled(DataId(*id), &mut dispatcher.store, cx)
            }
            ArchivedMessage::UseData { id, need } => {
                dispatcher.store.on_data_use(from, DataId(*id), *need, cx);
            }
            ArchivedMessage::ExpireData { id } => dispatcher.store.expire_data(DataId(*id), cx),
            ArchivedMessage::RemoveData { id, has_file } => {
                dispatcher.store.on_data_removed(DataId(*id), *has_file, cx)
            }
            ArchivedMessage::FileReleased { id } => dispatcher.store.on_file_released(DataId(*id), cx),
            ArchivedMessage::DataInFile { id, length } => {
                dispatcher.store.data.set_in_file(DataId(*id), length.to_native() as usize, cx.now());
            }
            ArchivedMessage::DataLost { id } => dispatcher.store.data.remove(&DataId(*id)),
            ArchivedMessage::LoadData { id } => dispatcher.store.on_load_data(from, DataId(*id), cx),
            ArchivedMessage::DataLoaded { id, error } => {
                let loaded = error.as_deref().map_or_else(
                    || Ok(blob.unwrap_or_else(|| Blob::from(Vec::new()))),
                    |why| Err(why.into()),
                );
                dispatcher.store.on_data_loaded(DataId(*id), loaded);
                api.on_data_loaded(DataId(*id), &mut dispatcher.store, cx);
            }
            ArchivedMessage::ResultStalled { task } => dispatcher.store.stall_result(uuid(task)),
            ArchivedMessage::Workers { kinds } => {
                let kinds = kinds.iter().map(WorkerKind::from).collect();
                dispatcher.store.worker_kinds.set(from, kinds, cx.now());
                dispatcher.store.recheck_permits();
            }
            ArchivedMessage::Query { number, topic } => {
                api.on_query(from, (number.to_native(), *topic), dispatcher, cx)
            }
            ArchivedMessage::ListTasks { number, filter } => {
                api.on_list_tasks((from, number.to_native()), filter, &dispatcher.store, cx);
            }
            ArchivedMessage::QueryGroups { number, name, members_max } => {
                let query = (from, number.to_native());
                Api::on_query_groups(
                    query,
                    name.as_deref(),
                    members_max.to_native(),
                    &dispatcher.store.tasks,
                    cx,
                );
            }
            ArchivedMessage::QueryNames { number } => {
                Api::on_query_names((from, number.to_native()), &dispatcher.store, cx);
            }
            ArchivedMessage::SummaryPart { unserved, evicted } => {
                let unserved = unserved.iter().map(|entry| (entry.0.as_str(), entry.1.to_native()));
                self.summaries.on_part(unserved, evicted.to_native(), cx.now());
            }
            ArchivedMessage::GroupParts { number, parts } => {
                api.on_group_parts(number.to_native(), parts, cx)
            }
            ArchivedMessage::ForgetGroup { number, name } => {
                dispatcher.store.forget_group((from, number.to_native()), name, cx);
            }
            ArchivedMessage::QueryPart { number, count, text } => {
                api.on_query_part(number.to_native(), count.to_native(), text, &dispatcher.store, cx);
            }
        }
        self.after_event(cx);
    }

    /// Runs after each event. Performs follow-up work and anything that is due, then sets the timer for the next
    /// deadline.
    fn after_event(&mut self, cx: &mut impl Cx) {
        let Self { dispatcher, api, .. } = self;
        if let Some(store) = api.shared_store() {
            store.receive(dispatcher, cx);
        }
        if core::mem::take(&mut dispatcher.workers_changed) {
            let kinds: BTreeSet<WorkerKind> =
                dispatcher.workers().map(|(worker, _)| worker.kind().clone()).collect();
            cx.send_to_all_cores(Message::Workers { kinds: kinds.into_iter().collect() });
        }
        api.follow_up(&mut dispatcher.store, cx);
        dispatcher.complete_held(cx);
        dispatcher.store.end_pauses(cx.now());
        dispatcher.store.end_passes();
        if let Some(store) = api.shared_store() {
            store.lend(dispatcher, cx.now());
        }
        let stop = dispatcher.poll_stop(cx);
        dispatcher.assign_tasks(cx);
        let recheck = dispatcher.store.recheck_at();
        let leases = dispatcher.poll_leases(cx);
        api.follow_up(&mut dispatcher.store, cx);
        let followers = api.poll_followers(dispatcher, cx);
        api.end_waits(&mut dispatcher.store, cx);
        let shared = api.poll_shared_store(dispatcher, cx);
        // Keep this after every call that can mark an attempt as lost. A lost attempt is retried after a backoff, and the timer must fire
        // when that backoff ends.
        let pause = dispatcher.store.tasks.next_pause_end();
        let expiry = dispatcher.store.expire_results(cx);
        let inputs = dispatcher.store.poll_pipelines(cx);
        let permits = dispatcher.store.poll_permits(cx.now());
        // This sends the messages that the steps above have queued in the store.
        let data = dispatcher.store.poll_data(cx);
        let start = dispatcher.start_local_worker(cx);
        let snapshot = dispatcher.store.continue_snapshot(cx);
        let summary = self.summaries.poll(&mut dispatcher.store, cx);
        let waits = api.next_due(cx.now());
        if self.report_at.take_if(|at| *at <= cx.now()).is_some() {
            dispatcher.report_unfinished();
        }
        let due = [
            pause, recheck, leases, shared, data, expiry, inputs, permits, start, snapshot, followers, waits,
            summary,
        ];
        let due = due.into_iter().flatten().chain(self.report_at).chain(stop).min();
        if due != self.timer_at
            && (due.is_none() || self.timer_at.is_none_or(|at| Some(at) > due || at <= cx.now()))
        {
            self.timer_at = due;
            cx.set_timer_at(TIMER, due);
        }
        if self.is_shutting_down {
            self.finish(cx);
        }
    }

    /// Once no work is in progress, stops this core's local worker and then completes the shutdown.
    fn finish(&mut self, cx: &mut impl Cx) {
        let is_busy = self.dispatcher.store.tasks.expects_results()
            || self.dispatcher.is_busy()
            || self.api.shared_store().is_some_and(|store| !store.is_settled());
        if is_busy || self.dispatcher.store.log.waiting() > 0 || !self.api.is_empty() {
            return;
        }
        if !self.dispatcher.stop_local_worker(cx) {
            cx.shutdown_complete();
        }
    }
}
