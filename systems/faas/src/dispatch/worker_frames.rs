//! Frames that workers send: registrations, requests for tasks, reports, heartbeats.

use super::protocol::{
    self, APP_VERSION, AttemptEnd, Extension, FailureKind, Frame, Registration, Report, ReturnReason,
    Session, VERSION, next_frame, read_whole, too_old,
};
use super::worker_registry::{Worker, WorkerInfo};
use super::{Dispatcher, LeaseEvent};
use crate::apps;
use crate::config::FailureFormat;
use crate::data::{self, DataId, add_piece};
use crate::functions::{RETRY_REQUEST, split_classes};
use crate::live_output::OutputPiece;
use crate::message::Cx;
use crate::pickle::{self, ErrorClass};
use crate::task_routes::Sender;
use crate::tasks::{Attempt, AttemptResult, Outcome, TaskOutput};
use machine::{Address, Blob, ConnId, Context, Input, User};
use std::net::SocketAddr;
use web::Login;
use wire::Outcome as Read;

/// The maximum size of a worker's first frame, in bytes. The limit is small because the worker is not authenticated
/// until this frame has been read.
const REGISTRATION_MAX: usize = 64 * 1024;

impl Dispatcher {
    pub(crate) fn on_open(&mut self, conn: ConnId, from: &Address, cx: &mut impl Context) {
        let session = Session(self.sessions.next_u64());
        let from = if let Address::Ip(from) = from { Some(from.ip()) } else { None };
        self.workers.insert(conn, Worker::new(conn, from, session, cx.now()));
        let mut opening = Vec::new();
        protocol::write_opening(&mut opening);
        cx.write(conn, &opening);
    }

    /// Checks whether a worker has opened this new connection for HTTP requests. If so, removes the connection from the
    /// dispatcher, so that the REST interface can take it over, and returns the peer's address and the sender of the requests.
    pub(crate) fn release_relay(&mut self, conn: ConnId, input: &mut Input<'_>) -> Option<(Address, Sender)> {
        let sender = match *input.bytes().first_chunk()? {
            protocol::RELAY_OPENING => Sender::Task,
            protocol::APP_OPENING => Sender::Worker,
            _ => return None,
        };
        if self.workers.get(&conn)?.has_opened {
            return None;
        }
        input.consume(protocol::OPENING);
        let from = self.workers.remove(&conn)?.from;
        Some((
            from.map_or_else(|| Address::Unix("".into()), |ip| Address::Ip(SocketAddr::new(ip, 0))),
            sender,
        ))
    }

    pub(crate) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Cx) {
        loop {
            let Some(worker) = self.workers.get_mut(&conn) else { return input.consume(input.bytes().len()) };
            (worker.last_seen, worker.unread_bytes) = (cx.now(), 0);
            let is_registered = worker.info.is_some() || worker.joining.is_some();
            let why = match next_frame(input, &mut worker.has_opened) {
                Read::Done { value, .. } => match self.on_frame(conn, value, cx) {
                    Ok(()) => continue,
                    Err(why) => why,
                },
                Read::Partial { need } if is_registered || need <= REGISTRATION_MAX => {
                    return input.require(need);
                }
                Read::Partial { .. } => format!("a registration may have at most {REGISTRATION_MAX} bytes"),
                Read::Fault(why) => why,
            };
            return self.refuse(conn, &why, cx);
        }
    }

    /// Disconnects a worker that violates the protocol, after sending it the reason.
    fn refuse(&mut self, conn: ConnId, why: &str, cx: &mut impl Cx) {
        let mut frame = Vec::new();
        protocol::write_refusal(&mut frame, why);
        cx.write(conn, &frame);
        cx.close(conn);
        self.lose_worker(conn, why, cx);
    }

    fn on_frame(&mut self, conn: ConnId, frame: Frame<'_>, cx: &mut impl Cx) -> Result<(), String> {
        let Some(worker) = self.workers.get_mut(&conn) else { return Ok(()) };
        let is_registered = worker.info.is_some() || worker.joining.is_some();
        match frame {
            Frame::Registration(registration) if !is_registered => {
                return self.register(conn, &registration, cx);
            }
            Frame::Registration(_) => return Err("a worker may register only once".to_owned()),
            _ if !is_registered => return Err("a worker's first frame must be its registration".to_owned()),
            Frame::RequestTask { more } => {
                worker.requested = worker.requested.saturating_add(more);
                (worker.is_leaving, worker.is_full) = (false, false);
                self.requests.push(conn);
            }
            Frame::ResultReady { session, reports } => {
                let is_current = session == worker.session;
                for report in reports {
                    if is_current {
                        self.on_report(conn, &report, cx);
                    } else {
                        self.store.tasks.count_late_result();
                    }
                    if let Some(worker) = self.workers.get_mut(&conn) {
                        worker.unacked.on_report(Attempt { task: report.task, number: report.attempt });
                    }
                }
            }
            Frame::Heartbeat(heartbeat) => {
                let is_busy = worker.active_tasks() > 0;
                worker.is_leaving = heartbeat.is_leaving || (worker.is_leaving && is_busy);
                worker.is_stopping = heartbeat.is_leaving;
                worker.is_full &= is_busy;
                self.scratch.clear();
                protocol::write_heartbeat(&mut self.scratch, heartbeat);
                cx.write(conn, &self.scratch);
            }
            Frame::Part(part) => {
                if let Some(whole) = worker.parts.add(part)? {
                    return self.on_frame(conn, read_whole(&whole)?, cx);
                }
            }
            // Oversized data is dropped. The report that refers to it then fails the task with an explanation.
            Frame::Data(piece) if piece.length > self.config.limits.data_length_max() as u64 => {}
            Frame::Data(piece) => {
                worker.unacked.data_bytes += piece.bytes.len();
                let (id, place) = (DataId(piece.id), (piece.length, piece.offset));
                if let Some(bytes) = add_piece(&mut worker.incoming_data, id, place, piece.bytes) {
                    self.store.add_data(id, bytes, cx);
                }
            }
            Frame::Extension(frame) => return self.on_extension(conn, frame, cx),
            Frame::NewTask(_) | Frame::NoTask | Frame::Ack(_) | Frame::Cancel(..) => {
                return Err("only the service may send this kind of frame".to_owned());
            }
        }
        Ok(())
    }

    fn on_extension(&mut self, conn: ConnId, frame: Extension<'_>, cx: &mut impl Cx) -> Result<(), String> {
        let Some(worker) = self.workers.get_mut(&conn) else { return Ok(()) };
        match frame {
            Extension::Held(_) | Extension::Join { .. } if worker.joining.is_none() => {
                return Err("a worker may register only once".to_owned());
            }
            Extension::Held(attempts) => worker.add_held(&attempts)?,
            Extension::Join { labels } => self.join(conn, &labels, cx),
            Extension::Blocked(count) => {
                worker.is_full &= count <= worker.blocked;
                worker.blocked = count;
            }
            Extension::Output { attempt: (task, number), offset, text } => {
                let piece = OutputPiece { attempt: Attempt { task, number }, offset, text: text.to_owned() };
                if let Some(owner) = worker.owner_of(piece.attempt) {
                    self.notify_owner(owner, conn, LeaseEvent::Output(piece), cx);
                }
            }
            Extension::Resumed { .. } | Extension::Environment(_) | Extension::Inputs { .. } => {
                return Err("only the service may send this kind of frame".to_owned());
            }
        }
        Ok(())
    }

    fn register(
        &mut self,
        conn: ConnId,
        registration: &Registration<'_>,
        cx: &mut impl Context,
    ) -> Result<(), String> {
        let is_turning_away = self.turn_away_at().is_some_and(|at| at <= cx.now());
        let config = &self.config;
        let Some(worker) = self.workers.get_mut(&conn) else { return Ok(()) };
        let field =
            (!registration.token.is_empty()).then(|| format!("Bearer {}", registration.token).into_bytes());
        let login = self.logins.check(&config.access.tokens, field.as_deref(), worker.from, cx.now());
        if login == Login::LockedOut {
            return Err("too many wrong tokens came from its address: try again in a minute".to_owned());
        }
        if login != Login::Full && !config.access.tokens.is_empty() {
            return Err("its token is not in the service's --auth-file; give the worker a valid one in its own --auth-file".to_owned());
        }
        let is_open = config.access.allows_other_users || !config.access.tokens.is_empty();
        if !is_open && cx.user(conn) == User::Other {
            return Err("the worker belongs to another user, so it needs a token: see --auth-file".to_owned());
        }
        let version = registration.version;
        if version != VERSION && version != APP_VERSION {
            return Err(too_old("worker", version));
        }
        if version == APP_VERSION && config.access.tokens.is_empty() {
            return Err(apps::NEEDS_TOKENS.to_owned());
        }
        if is_turning_away {
            return Err("the service cannot reach its store".to_owned());
        }
        worker.joining = Some(WorkerInfo::from(registration));
        let mut frame = Vec::new();
        protocol::write_welcome(&mut frame, config.limits.heartbeat_timeout / 3, worker.session, version);
        cx.write(conn, &frame);
        self.local_worker.on_registered();
        Ok(())
    }

    fn on_report(&mut self, conn: ConnId, report: &Report<'_>, cx: &mut impl Cx) {
        let data = data::ids(report.data);
        let is_complete =
            data.iter().all(|id| self.store.data.has(id) || self.store.data.awaited.contains_key(id));
        if let AttemptEnd::Completed(_) = report.end
            && !is_complete
        {
            return self.fail_incomplete(conn, report, cx);
        }
        let attempt = Attempt { task: report.task, number: report.attempt };
        let Some(worker) = self.workers.get_mut(&conn) else { return };
        let Some(lease) = worker.end_lease(attempt) else { return self.store.tasks.count_late_result() };
        worker.done += 1;
        let mut classes = Box::<str>::default();
        let (outcome, value, error) = match report.end {
            AttemptEnd::Completed(value) => (Outcome::Completed, value.to_vec(), ""),
            AttemptEnd::Failed { kind, message, exception } => {
                worker.failed += 1;
                worker.cancelled += u64::from(kind == protocol::FailureKind::Cancelled);
                let (names, exception) = split_classes(exception, kind == FailureKind::TimedOut);
                let function = lease.function.and_then(|id| self.store.functions.get(id));
                let is_needed = if names.starts_with(RETRY_REQUEST) {
                    // A sandboxed task must not be able to exceed the retries that its caller has allowed.
                    worker.is_app()
                } else {
                    function.is_none_or(|function| !function.settings.retry_filter.is_empty())
                };
                if is_needed {
                    classes = names.into();
                }
                // The exception of a requested retry is never a result, and may hold the next payload.
                let is_text = self.config.compatibility.failure_format == FailureFormat::Text
                    && !classes.starts_with(RETRY_REQUEST);
                let value =
                    if is_text || exception.is_empty() { pickle::text(message) } else { exception.to_vec() };
                (Outcome::Failed, value, message)
            }
            AttemptEnd::Returned { reason, message } => {
                // The report lists the large data (such as arguments) that the worker lacks. Remove that data from `known_data`, so that it
                // is sent again. Do so for every return reason, and not only for `NeedsData`: a worker that could not store the data
                // because its disk is full reports `SlotLost`.
                for id in &*data {
                    worker.known_data.remove(id);
                }
                match reason {
                    ReturnReason::SlotLost => {
                        return self.notify_owner(
                            lease.owner,
                            conn,
                            LeaseEvent::Lost(attempt, message.to_owned()),
                            cx,
                        );
                    }
                    ReturnReason::NeedsFunction => {
                        worker.known_functions.retain(|id| Some(*id) != lease.function)
                    }
                    ReturnReason::NeedsData => {}
                    ReturnReason::NoRoom => worker.is_full = true,
                    ReturnReason::ShuttingDown => worker.is_leaving = true,
                }
                self.notify_owner(lease.owner, conn, LeaseEvent::Returned(attempt), cx);
                if let Some(function) = lease.function {
                    self.await_requeue(lease.owner, function, cx);
                    self.return_unsent(conn, function, cx);
                }
                return;
            }
        };
        if worker.can_resume {
            worker.unacked.add(attempt, value.len() + report.printed.len() + report.traceback.len());
        }
        if let Some(function) = lease.function {
            self.store.functions.record_run(function, report.run_us);
            self.last_run_us = self.store.functions.run_us(function);
        }
        let (queued_us, run_us) = (report.queued_us, report.run_us);
        let output = TaskOutput {
            output: String::from_utf8_lossy(report.printed).into(),
            traceback: report.traceback.into(),
            error: error.into(),
        };
        let value = Blob::from(value);
        let mut result = AttemptResult { attempt, outcome, value, queued_us, run_us, output, data, classes };
        self.store.detach_value(&mut result, cx);
        self.complete_with_data(result, lease.owner, conn, cx);
    }

    /// Fails a task whose result refers to data that was dropped or lost.
    fn fail_incomplete(&mut self, conn: ConnId, report: &Report<'_>, cx: &mut impl Cx) {
        let limits = &self.config.limits;
        let length_max = limits.data_length_max();
        let option = if length_max == limits.data_max { "--data-max" } else { "half of --data-bytes-max" };
        let sentence =
            format!("a part of the result has more than {length_max} bytes ({option}), or was lost");
        let (message, exception) =
            (&*format!("ValueError: {sentence}"), &*pickle::exception(ErrorClass::Value, &sentence));
        let end = AttemptEnd::Failed { kind: FailureKind::Result, message, exception };
        self.on_report(conn, &Report { end, data: &[], ..*report }, cx);
    }
}
