//! Follows the schedules of an application (see `crate::schedules`), and submits their occurrences.
//!
//! Workers do not coordinate. Each submits an occurrence unless the stored schedule shows that it is handled, and only then marks it as
//! handled, so a crash in between loses nothing. The service keeps only the first submission, because all workers use the same task ID. The
//! request also has an idempotency key, which the service remembers even after the task's result has expired or was evicted.
//!
//! The requests go to the dispatch port, one at a time, so they share the address, the token and the TLS settings of the worker's own
//! connection.

mod agenda;

use super::config::Config;
use super::relayed_request::write_head;
use super::schedule::{Schedules, TaskRequest};
use super::service_connection::ServiceConnection;
use crate::dispatch::protocol::{APP_OPENING, OPENING};
use crate::schedules::{Action, BODY_MAX, Command, PAGE_MAX, Records, occurrence_id, to_json};
use crate::uuid::Uuid;
use agenda::{Agenda, Occurrence};
use core::time::Duration;
use machine::{ConnId, Context, Input, Instant};
use serde_json::Value;
use web::client::{ClientResponse, ResponseDecoder};

/// How often the worker asks for changed schedules. It reads the wall clock, which may be stepped, at least as often.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// A request that has not been answered after this time is repeated on a new connection.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// A schedule has declared fields, edits, a name and some numbers.
const RESPONSE_BYTES_MAX: usize = PAGE_MAX * 3 * BODY_MAX;

#[derive(Debug)]
pub(super) struct Periodic {
    agenda: Agenda,
    link: Option<Link>,
    request: Option<Request>,
    /// The revision up to which the worker has read the stored schedules.
    revision: u64,
    read_at: Instant,
    read_failures: u32,
    /// `poll` has nothing to do before this time.
    due: Instant,
}

#[derive(Debug)]
struct Link {
    conn: ConnId,
    /// The number of bytes of the service's opening that have yet to be skipped.
    opening_left: usize,
    decoder: ResponseDecoder,
}

/// A request about the schedule `name`, which is empty for a page.
#[derive(Debug)]
struct Request {
    name: String,
    step: Step,
    method: &'static str,
    path: String,
    body: String,
}

/// An occurrence takes the steps from `Read` to `Advance`, in this order.
#[derive(Debug)]
enum Step {
    ReadPage,
    Declare,
    /// Reads or withdraws the schedule.
    Read,
    /// Registers the function, which the service may have evicted.
    Register {
        at_ms: u64,
        previous_ms: Option<u64>,
        request: TaskRequest,
    },
    /// Asks whether the previous occurrence still waits for a worker.
    CheckPrevious {
        at_ms: u64,
        function: Uuid,
        call: String,
    },
    Submit {
        at_ms: u64,
    },
    Advance {
        at_ms: u64,
    },
}

impl Periodic {
    pub(super) fn new(schedules: Schedules, now_ms: u64) -> Self {
        let (agenda, zero) = (Agenda::new(schedules, now_ms), Instant::ZERO);
        Self { agenda, link: None, request: None, revision: 0, read_at: zero, read_failures: 0, due: zero }
    }

    pub(super) fn owns(&self, conn: ConnId) -> bool {
        self.link.as_ref().is_some_and(|link| link.conn == conn)
    }

    /// Sends a request if one is due. Returns when to call this again. A stopping worker leaves the schedules to its successor.
    pub(super) fn poll(
        &mut self,
        service: &ServiceConnection,
        is_stopping: bool,
        config: &Config,
        cx: &mut impl Context,
    ) -> Option<Instant> {
        if service.session().is_none() {
            // The next service may have another store.
            (self.revision, self.read_at, self.due) = (0, Instant::ZERO, Instant::ZERO);
            self.request = None;
            self.disconnect(cx);
            return None;
        }
        if self.due > cx.now() {
            return Some(self.due);
        }
        if self.request.is_some() {
            self.fail("the service does not answer", config, cx);
        }
        if is_stopping {
            self.disconnect(cx);
            return None;
        }
        self.agenda.set_time(cx.wall_time().millis());
        if let Some(request) = self.next_request(cx) {
            if self.link.is_none() {
                let conn = service.dial_relay(cx);
                cx.write(conn, &APP_OPENING);
                self.link = Some(Link {
                    conn,
                    opening_left: OPENING,
                    decoder: ResponseDecoder::new(RESPONSE_BYTES_MAX),
                });
            }
            self.send(request, config, cx);
        }
        Some(self.due)
    }

    /// Returns the first request of the work that is due. If there is none, sets `due`.
    fn next_request(&mut self, cx: &impl Context) -> Option<Request> {
        self.due = self.read_at;
        if self.read_at <= cx.now() {
            self.read_at = cx.now() + READ_INTERVAL;
            if core::mem::take(&mut self.agenda.is_incomplete) {
                self.revision = 0;
            }
            return Some(self.command(String::new(), Action::ReadPage { after: self.revision }));
        }
        let (due_ms, name) = self.agenda.first()?.clone();
        let wait = Duration::from_millis(due_ms.saturating_sub(cx.wall_time().millis()));
        self.due = self.due.min(cx.now() + wait.min(READ_INTERVAL));
        if !wait.is_zero() {
            return None;
        }
        let action = self.agenda.action(&name);
        Some(self.command(name, action))
    }

    fn command(&self, name: String, action: Action) -> Request {
        let step = match action {
            Action::ReadPage { .. } => Step::ReadPage,
            Action::Declare { .. } => Step::Declare,
            Action::Advance { at_ms, .. } => Step::Advance { at_ms },
            _ => Step::Read,
        };
        let body = to_json(&Command { app: self.agenda.app().to_owned(), name: name.clone(), action });
        Request::post(name, step, "/app/schedules", body)
    }

    /// One idempotency key serves all requests, because the service combines it with the task's ID.
    fn send(&mut self, request: Request, config: &Config, cx: &mut impl Context) {
        let Some(Link { conn, .. }) = self.link else { return };
        let Request { method, path, body, .. } = &request;
        cx.write(conn, &write_head(method, path, body.len() as u64, Some(b"periodic"), &config.token));
        cx.write(conn, body.as_bytes());
        (self.request, self.due) = (Some(request), cx.now() + ANSWER_MAX);
    }

    pub(super) fn on_bytes(&mut self, input: &mut Input<'_>, config: &Config, cx: &mut impl Context) {
        let response = match self.link.as_mut().map(|link| link.read(input)) {
            Some(Ok(Some(response))) => response,
            Some(Ok(None)) | None => return,
            Some(Err(why)) => return self.fail(why, config, cx),
        };
        let Some(Request { name, step, .. }) = self.request.take() else { return self.disconnect(cx) };
        self.agenda.set_time(cx.wall_time().millis());
        self.due = cx.now();
        match self.on_response(name.clone(), step, &response, config, cx.now()) {
            Ok(Some(next)) => self.send(next, config, cx),
            Ok(None) => {}
            Err(why) => self.report(&name, &why, config, cx),
        }
    }

    /// Returns the next request about the same schedule.
    fn on_response(
        &mut self,
        name: String,
        step: Step,
        response: &ClientResponse,
        config: &Config,
        now: Instant,
    ) -> Result<Option<Request>, String> {
        let submit =
            |name, at_ms, call| Request::post(name, Step::Submit { at_ms }, "/app/execute_function", call);
        Ok(match step {
            Step::ReadPage => {
                let page = self.take_records(response, false)?;
                self.read_failures = 0;
                if let Some(Records { next, has_more, .. }) = page {
                    self.revision = next;
                    self.agenda.has_read_all |= !has_more;
                    self.read_at = if has_more { now } else { self.read_at };
                }
                None
            }
            Step::Declare | Step::Read => {
                self.take_records(response, matches!(step, Step::Declare))?;
                self.begin_occurrence(name, config)
            }
            Step::Register { at_ms, previous_ms, request } => {
                let function = id_in(response, "function_id")?;
                let id_at = |at_ms| occurrence_id(self.agenda.app(), &name, at_ms);
                // An occurrence that may yet expire cannot stand for the next one. Its expiry bounds the backlog instead.
                let previous_ms = previous_ms.filter(|_| !request.can_expire());
                let call = request.call(function, id_at(at_ms));
                Some(match previous_ms {
                    Some(previous_ms) => {
                        let (path, step) = (
                            format!("/status/{}", id_at(previous_ms)),
                            Step::CheckPrevious { at_ms, function, call },
                        );
                        Request { name, step, method: "GET", path, body: String::new() }
                    }
                    None => submit(name, at_ms, call),
                })
            }
            Step::CheckPrevious { at_ms, function, .. } if is_waiting(response, function) => {
                Some(self.command(name, Action::Advance { at_ms, is_submitted: false }))
            }
            Step::CheckPrevious { at_ms, call, .. } => Some(submit(name, at_ms, call)),
            Step::Submit { at_ms } => {
                id_in(response, "task_id")?;
                Some(self.command(name, Action::Advance { at_ms, is_submitted: true }))
            }
            Step::Advance { at_ms } => {
                self.take_records(response, false)?;
                self.agenda.on_handled(&name, at_ms, false);
                None
            }
        })
    }

    /// Passes the records in a response to the agenda. Returns `None` if the service stores no schedules.
    fn take_records(
        &mut self,
        response: &ClientResponse,
        is_declaration: bool,
    ) -> Result<Option<Records>, String> {
        if response.status == 404 {
            self.agenda.set_stored(false);
            return Ok(None);
        }
        let mut page: Records = response.json().map_err(|_| refusal(response))?;
        self.agenda.set_stored(true);
        for (name, record) in page.records.drain(..) {
            self.agenda.on_record(&name, record, is_declaration);
        }
        Ok(Some(page))
    }

    fn begin_occurrence(&mut self, name: String, config: &Config) -> Option<Request> {
        self.agenda.requeue(&name);
        let Occurrence { at_ms, previous_ms, request } = self.agenda.occurrence(&name)?;
        match request {
            Ok(request) => {
                let body = request.registration.clone();
                Some(Request::post(
                    name,
                    Step::Register { at_ms, previous_ms, request },
                    "/app/register_function",
                    body,
                ))
            }
            Err(why) => {
                if self.agenda.on_handled(&name, at_ms, true).is_power_of_two() {
                    (config.log_warning)(&format!(
                        "the periodic task {name:?} is left to other workers: {why}"
                    ));
                }
                None
            }
        }
    }

    /// If the worker should wait for a response before it exits, returns until when. It must exit by `stop_at`.
    pub(super) fn delay_exit(&self, stop_at: Instant, now: Instant) -> Option<Instant> {
        let is_recording = matches!(self.request.as_ref()?.step, Step::Submit { .. } | Step::Advance { .. });
        Some(stop_at.min(self.due)).filter(|until| is_recording && *until > now)
    }

    pub(super) fn on_close(&mut self, config: &Config, cx: &mut impl Context) {
        self.fail("the service has closed the connection", config, cx);
    }

    fn fail(&mut self, why: &str, config: &Config, cx: &mut impl Context) {
        match self.request.take() {
            Some(Request { name, .. }) => self.report(&name, why, config, cx),
            None => self.disconnect(cx),
        }
    }

    /// Logs the 2nd, 4th, 8th (and so on) consecutive failure. A single one is normal when the service restarts.
    fn report(&mut self, name: &str, why: &str, config: &Config, cx: &mut impl Context) {
        self.disconnect(cx);
        self.due = cx.now();
        let (failures, what) = if name.is_empty() {
            self.read_failures = self.read_failures.saturating_add(1);
            self.read_at = cx.now() + READ_INTERVAL;
            (self.read_failures, "the schedules cannot be read".to_owned())
        } else {
            (self.agenda.on_failure(name), format!("the periodic task {name:?} cannot be submitted"))
        };
        if failures > 1 && failures.is_power_of_two() {
            (config.log_line)(&format!("{what}: {why}; trying again"));
        }
    }

    fn disconnect(&mut self, cx: &mut impl Context) {
        if let Some(link) = self.link.take() {
            cx.abort(link.conn);
        }
    }
}

impl Request {
    fn post(name: String, step: Step, path: &str, body: String) -> Self {
        Self { name, step, method: "POST", path: path.to_owned(), body }
    }
}

impl Link {
    /// Returns the response once it is complete.
    fn read(&mut self, input: &mut Input<'_>) -> Result<Option<ClientResponse>, &'static str> {
        let skipped = self.opening_left.min(input.bytes().len());
        input.consume(skipped);
        self.opening_left -= skipped;
        let is_complete = self.decoder.read(input).map_err(|_| "the service's response is not valid HTTP")?;
        Ok(is_complete.then(|| {
            core::mem::replace(&mut self.decoder, ResponseDecoder::new(RESPONSE_BYTES_MAX)).response
        }))
    }
}

fn id_in(response: &ClientResponse, field: &str) -> Result<Uuid, String> {
    let body: Value = response.json().unwrap_or_default();
    body[field]
        .as_str()
        .and_then(Uuid::parse)
        .filter(|_| response.status / 100 == 2)
        .ok_or_else(|| refusal(response))
}

fn refusal(response: &ClientResponse) -> String {
    format!("the service responds with status {} ({})", response.status, response.text())
}

/// Whether the previous occurrence is ready but has never started, so that it also stands for this one. A task of another function does not,
/// because a deployment may have left it in a queue that no worker serves.
fn is_waiting(status: &ClientResponse, function: Uuid) -> bool {
    let task: Value = status.json().unwrap_or_default();
    task["state"] == "queued" && task["attempts"] == 0 && task["function_id"] == function.to_string()
}
