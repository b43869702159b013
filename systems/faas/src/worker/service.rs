//! The worker's `Service` implementation, which drives the pool of slots, the shutdown, and the connection to the `faas` server. The
//! comments below call that server "the service".

use super::config::Config;
use super::function_cache::{CachedFunction, FunctionCache};
use super::incoming_task::IncomingTask;
use super::periodic::Periodic;
use super::pool::SlotPool;
use super::service_connection::{ServiceConnection, WINDOW};
use super::slot::{AssignedTask, KillReason};
use super::zygote;
use crate::data;
use crate::dispatch::WorkerMode;
use crate::dispatch::protocol::{Ack, Extension, Frame, ReturnReason, Task, read_whole, too_old};
use core::time::Duration;
use machine::{
    Address, Blob, ChildEvent, ChildId, ConnId, Context, DisconnectReason, Input, Instant, ListenerId,
    Listening, Metrics, Opened, Service, TimerId, User,
};
use wire::Outcome;

/// The timer for the earliest deadline.
const TIMER: TimerId = TimerId(1);

/// Running tasks are killed this long before the shutdown deadline.
const STOP_BEFORE_END: Duration = Duration::from_millis(500);

/// After its last task has ended, a stopping worker tries for at most this long to deliver the results.
const DELIVERY_MAX: Duration = Duration::from_secs(80);

/// When the worker gives a task back to the service because it lacks some of the task's large data, its report lists at most this many data
/// IDs. If more are missing, the worker lists the rest when the service sends the task again.
const MISSING_MAX: usize = u16::MAX as usize;

/// A worker.
#[derive(Debug)]
pub struct Worker {
    pool: SlotPool,
    functions: FunctionCache,
    incoming: IncomingTask,
    /// Only the worker of an application has schedules.
    periodic: Option<Periodic>,
    relay_listener: Option<ListenerId>,
    timer_at: Option<Instant>,
    /// During shutdown, the time at which running tasks are killed.
    stop_at: Option<Instant>,
    /// During shutdown, the time at which the worker stops waiting for acknowledgements. It leaves time to log the undelivered results.
    give_up_at: Instant,
    is_done: bool,
}

impl Service for Worker {
    type Config = Config;
    type Message = ();

    fn start(config: &Config, cx: &mut impl Context<Message = ()>) -> Self {
        let service = ServiceConnection::new(config, cx.seed().stream("home"));
        Self {
            pool: SlotPool::new(config.clone(), service, cx.seed().stream("secrets")),
            functions: FunctionCache::default(),
            incoming: IncomingTask::default(),
            periodic: config
                .app
                .as_ref()
                .map(|app| Periodic::new(app.schedules.clone(), cx.wall_time().millis())),
            relay_listener: None,
            timer_at: None,
            stop_at: None,
            give_up_at: Instant::ZERO,
            is_done: false,
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        cx.listen(Address::Unix(zygote::socket(&self.pool.config).into()));
    }

    fn on_listen(&mut self, listener: ListenerId, event: Listening, cx: &mut impl Context<Message = ()>) {
        match event {
            Listening::Bound(_) if self.relay_listener != Some(listener) => {
                let path = zygote::relay_socket(&self.pool.config);
                self.relay_listener = Some(cx.listen(Address::Unix(path.into())));
            }
            Listening::Bound(_) => self.pool.zygote.start(&self.pool.config, cx),
            Listening::Failed(why) => (self.pool.config.log_line)(&format!("slots cannot connect: {why}")),
        }
        self.after_event(cx);
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = ()>) {
        match opened {
            Opened::Accepted { listener, .. } if self.relay_listener == Some(listener) => {
                self.pool.relay.on_open(conn, cx)
            }
            Opened::Accepted { .. } => self.pool.on_open(conn),
            Opened::Dialled => {}
            Opened::Pipe(child, kind) => self.pool.zygote.on_pipe(child, kind, conn, &self.pool.config, cx),
        }
        self.after_event(cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        if self.pool.service.conn() == Some(conn) {
            self.on_service_bytes(conn, input, cx);
        } else if let Some(periodic) = self.periodic.as_mut().filter(|it| it.owns(conn)) {
            periodic.on_bytes(input, &self.pool.config, cx);
        } else {
            self.pool.on_bytes(conn, input, cx);
        }
        self.after_event(cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        if self.pool.service.conn() == Some(conn) {
            self.pool.service.on_writable(cx);
        } else {
            self.pool.on_writable(conn, cx);
        }
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        if self.pool.service.conn() == Some(conn) {
            self.lose_service("the service closed the connection or cannot be reached", cx);
        } else if let Some(periodic) = self.periodic.as_mut().filter(|it| it.owns(conn)) {
            periodic.on_close(&self.pool.config, cx);
        } else {
            self.pool.on_close(conn, cx);
        }
        self.after_event(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        if reason == DisconnectReason::Untrusted && self.pool.service.conn() == Some(conn) {
            self.lose_service("TLS with the service failed", cx);
            return self.after_event(cx);
        }
        self.on_read_closed(conn, cx);
    }

    fn on_timer(&mut self, _: TimerId, cx: &mut impl Context<Message = ()>) {
        self.timer_at = None;
        self.after_event(cx);
    }

    fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &mut impl Context<Message = ()>) {
        self.pool.on_child(child, event, cx.now());
        self.after_event(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = ()>) {
        let span = by.since(cx.now());
        let margin = STOP_BEFORE_END.min(span / 2);
        self.stop_at = Some(cx.now() + (span - margin));
        self.give_up_at = cx.now() + (span - margin / 4);
        self.pool.on_shutdown(cx.now());
        let heartbeat = self.pool.heartbeat();
        self.pool.service.send_heartbeat(heartbeat, cx);
        if heartbeat.running > 0 {
            (self.pool.config.log_line)(&format!("tasks to finish before stopping: {}", heartbeat.running));
        }
        self.after_event(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        self.pool.metrics(into);
        let unacked = self.pool.service.kept.len();
        into.gauge("worker_kept", "task reports that the service has not acknowledged yet", unacked as i64);
        into.gauge(
            "worker_data_bytes",
            "bytes of large arguments kept as files",
            self.pool.data.bytes() as i64,
        );
    }
}

impl Worker {
    /// Runs after each event. Performs the work that is due, and sets the timer for the next deadline.
    fn after_event(&mut self, cx: &mut impl Context<Message = ()>) {
        if self.is_done {
            return;
        }
        let pool = self.pool.poll(cx);
        let service = self.poll_service(cx);
        let (service_connection, is_stopping) = (&self.pool.service, self.stop_at.is_some());
        let periodic = self
            .periodic
            .as_mut()
            .and_then(|it| it.poll(service_connection, is_stopping, &self.pool.config, cx));
        let stop = self.stop_at.and_then(|at| self.finish(at, cx));
        if let Some(due) = [pool, service, periodic, stop].into_iter().flatten().min()
            && self.timer_at.is_none_or(|at| due < at)
        {
            self.timer_at = Some(due);
            cx.set_timer_at(TIMER, due);
        }
    }

    /// Connects to the service, keeps the connection alive, and requests tasks. Returns when to call this again.
    fn poll_service(&mut self, cx: &mut impl Context<Message = ()>) -> Option<Instant> {
        let (heartbeat, is_shutting_down) = (self.pool.heartbeat(), self.stop_at.is_some());
        let is_busy = heartbeat.running + heartbeat.waiting > 0;
        let is_due = self.pool.service.due(is_busy) <= cx.now();
        if self.pool.service.conn().is_none() {
            // Do not connect until Python is ready to run tasks.
            let python = self.pool.zygote.python()?;
            if is_due {
                self.pool.service.connect(&self.pool.config, python, cx);
            }
        } else if self.pool.service.session().is_none() && is_due {
            self.lose_service("the service does not answer", cx);
        } else if !self.pool.service.keep_alive(heartbeat, cx) {
            self.lose_service("the service has stopped responding", cx);
        } else if self.pool.config.mode == WorkerMode::Pull && !is_shutting_down {
            let room = self.pool.capacity(WINDOW.into()).saturating_sub(self.pool.held());
            self.pool.service.request_tasks(room, cx);
        }
        Some(self.pool.service.due(is_busy))
    }

    /// Shuts down when all tasks have ended and their reports are acknowledged. Returns when to call this again.
    fn finish(&mut self, stop_at: Instant, cx: &mut impl Context<Message = ()>) -> Option<Instant> {
        self.pool.return_waiting(ReturnReason::ShuttingDown, cx);
        if self.pool.held() == 0 {
            self.give_up_at = self.give_up_at.min(cx.now() + DELIVERY_MAX);
        }
        if stop_at <= cx.now() {
            self.pool.kill_busy(KillReason::Stopped, cx);
        }
        // If the worker is disconnected, it keeps trying to reconnect and deliver its reports until `stop_at`.
        let is_unreachable = stop_at <= cx.now() && self.pool.service.session().is_none();
        let is_settled = self.pool.held() == 0 && (self.pool.service.kept.len() == 0 || is_unreachable);
        if is_settled || self.give_up_at <= cx.now() {
            if !self.pool.stop_applications(cx) && stop_at > cx.now() {
                return Some(self.pool.poll(cx).map_or(stop_at, |due| due.min(stop_at)));
            }
            if let Some(until) = self.periodic.as_ref().and_then(|it| it.delay_exit(stop_at, cx.now())) {
                return Some(until);
            }
            if let Some(conn) = self.pool.service.conn() {
                cx.close(conn);
            }
            for task in self.pool.service.kept.finished_tasks() {
                (self.pool.config.log_warning)(&format!(
                    "task {task} has ended, but may run again, because no service has stored its result in time"
                ));
            }
            self.is_done = true;
            cx.shutdown_complete();
            return None;
        }
        Some(if stop_at > cx.now() { stop_at.min(self.give_up_at) } else { self.give_up_at })
    }

    /// Disconnects from the service. Tasks keep running.
    fn lose_service(&mut self, why: &str, cx: &mut impl Context<Message = ()>) {
        if let Some(conn) = self.pool.service.conn() {
            cx.abort(conn);
        }
        let address = self.pool.service.address().clone();
        let failures = self.pool.service.on_lost(cx.now());
        self.pool.data.on_service_lost();
        self.pool.relay.on_service_lost(cx);
        self.pool.rewind_output();
        self.incoming = IncomingTask::default();
        // To avoid flooding the log, log only the 1st, 2nd, 4th, 8th (and so on) consecutive failure of an address.
        if failures.is_power_of_two() {
            (self.pool.config.log_line)(&format!("{why} ({address}); trying again"));
        }
    }

    fn on_service_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while self.pool.service.conn() == Some(conn) {
            match self.pool.service.next_frame(input, cx.now()) {
                Outcome::Done { value, .. } => self.on_frame(conn, value, cx),
                Outcome::Partial { need } => return input.require(need),
                Outcome::Fault(why) => return self.lose_service(&why, cx),
            }
        }
    }

    fn on_frame(&mut self, conn: ConnId, frame: Frame<'_>, cx: &mut impl Context<Message = ()>) {
        match frame {
            Frame::NewTask(tasks) => tasks.for_each(|task| self.on_task(&task, cx)),
            Frame::Ack(Ack::Reports(reports)) => {
                reports.for_each(|attempt| drop(self.pool.service.kept.remove(attempt)));
            }
            Frame::Ack(Ack::Welcome { .. })
                if self.pool.config.token.is_empty() && cx.user(conn) == User::Other =>
            {
                let why = "the service at that address belongs to another user, so the worker needs a token (--auth-file)";
                self.lose_service(why, cx);
            }
            Frame::Ack(Ack::Welcome { version, .. }) if version < self.pool.service.version() => {
                self.lose_service(&too_old("service", version), cx);
            }
            Frame::Ack(Ack::Welcome { heartbeat, session, .. }) => {
                self.pool.service.on_welcome(heartbeat, session, cx.now());
                self.on_registered(cx);
            }
            Frame::Ack(Ack::Refused(why)) => {
                self.lose_service(&format!("the service refuses this worker: {why}"), cx);
            }
            Frame::Cancel(task, attempt) => self.pool.cancel(task, attempt, cx),
            Frame::NoTask => {}
            Frame::Extension(frame) => self.on_extension(frame, cx),
            Frame::Heartbeat(_) => self.pool.service.barrier.on_reply(),
            Frame::Data(piece) => self.pool.data.add_piece(&piece),
            Frame::Part(part) => {
                let whole = self.pool.service.parts.add(part);
                match whole.as_ref().map(|whole| whole.as_deref().map(read_whole)) {
                    Ok(None) => {}
                    Ok(Some(Ok(frame))) => self.on_frame(conn, frame, cx),
                    Ok(Some(Err(why))) => self.lose_service(&why, cx),
                    Err(why) => self.lose_service(why, cx),
                }
            }
            Frame::Registration(_) | Frame::RequestTask { .. } | Frame::ResultReady { .. } => {
                self.lose_service("the peer is a worker, not the service", cx);
            }
        }
    }

    fn on_extension(&mut self, frame: Extension<'_>, cx: &mut impl Context<Message = ()>) {
        match frame {
            Extension::Resumed { attempt, is_granted } => self.pool.on_resumed(attempt, is_granted, cx),
            Extension::Environment(variables) => {
                self.incoming.env =
                    variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
            }
            Extension::Inputs { attempt, first, inputs } => {
                if !self.incoming.add_inputs(attempt, first, &inputs) {
                    self.lose_service("the service sent a task's inputs out of order", cx);
                }
            }
            Extension::Held(_)
            | Extension::Output { .. }
            | Extension::Blocked(_)
            | Extension::Join { .. } => {
                self.lose_service("the peer is a worker, not the service", cx);
            }
        }
    }

    fn on_registered(&mut self, cx: &mut impl Context<Message = ()>) {
        // The service resends each function on a new connection, so the old cache is not needed.
        self.functions = FunctionCache::default();
        let Config { slots, log_line, .. } = self.pool.config;
        let service = self.pool.service.address();
        let python = self.pool.zygote.python().map_or("", |python| &python.python);
        log_line(&format!("registered at {service} with {slots} slots of Python {python}"));
        let held = self.pool.service.join(self.pool.open_attempts(), cx);
        if self.stop_at.is_some() {
            self.pool.service.send_heartbeat(self.pool.heartbeat(), cx);
        }
        if held > 0 {
            log_line(&format!("tasks to resume from the previous connection: {held}"));
        }
    }

    fn on_task(&mut self, task: &Task<'_>, cx: &mut impl Context<Message = ()>) {
        // Only a service that has accepted the registration assigns tasks.
        let Some(session) = self.pool.service.session() else { return };
        self.pool.service.on_task();
        if let Some(code) = task.code {
            let env = core::mem::take(&mut self.incoming.env);
            self.functions.insert(task.function, CachedFunction { code: Blob::from(code.to_vec()), env });
        }
        let (code, env) =
            self.functions.get(task.function).map(|function| (function.code, function.env)).unzip();
        let has_code = code.is_some();
        let task = AssignedTask {
            id: task.id,
            attempt: task.attempt,
            session,
            function: task.function,
            code: code.unwrap_or_else(|| Blob::from(Vec::new())),
            payload: Blob::from(task.payload.to_vec()),
            data: data::ids(task.data),
            inputs: self.incoming.take_inputs((task.id, task.attempt)),
            env: env.unwrap_or_default(),
            reads_data: task.reads_data,
            retried: task.retried,
            timeout: task.timeout,
            received: cx.now(),
            sequence: 0,
            is_cancelled: false,
        };
        let missing = task.all_data().filter(|id| !self.pool.data.mark_used(*id));
        let missing: Vec<_> = missing.map(|id| id.0).take(MISSING_MAX).collect();
        if self.stop_at.is_some() {
            self.pool.return_task(&task, ReturnReason::ShuttingDown, cx);
        } else if self.pool.service.barrier.is_closed() {
            self.pool.return_task(&task, ReturnReason::NoRoom, cx);
        } else if !has_code {
            self.pool.return_task(&task, ReturnReason::NeedsFunction, cx);
        } else if !missing.is_empty() {
            self.pool.return_without_data(&task, &missing, cx);
        } else {
            let has_data = task.all_data().next().is_some();
            self.pool.add(task);
            if has_data {
                self.pool.trim_data();
            }
        }
    }
}
