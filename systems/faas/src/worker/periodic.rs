//! Submits the occurrences of an application's periodic tasks.
//!
//! Every worker submits every occurrence from its own start on, in order, and repeats a request until the service has accepted it. The
//! service keeps only the first submission, because all workers use the same task ID. The request also has an idempotency key, which the
//! service remembers even after the task's result has expired or was evicted.
//!
//! The requests go to the dispatch port, so they share the address, the token and the TLS settings of the worker's own connection.

use super::config::Config;
use super::relayed_request::write_head;
use super::schedule::Schedule;
use super::service_connection::ServiceConnection;
use crate::dispatch::protocol::{APP_OPENING, OPENING};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{ConnId, Context, Input, Instant};
use serde_json::Value;
use web::client::ResponseDecoder;

/// The wall clock is read at least this often, because it may be stepped.
const CLOCK_CHECK: Duration = Duration::from_secs(1);

/// The initial and the maximum pause after a failed submission.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A submission that has not been answered after this time is repeated on a new connection.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// A worker that could otherwise exit waits this long for the service to accept the occurrences that are due.
const EXIT_DELAY_MAX: Duration = Duration::from_secs(10);

const RESPONSE_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct Periodic {
    cursors: Vec<Cursor>,
    submission: Option<Submission>,
    /// `poll` has nothing to do before this time.
    due: Instant,
    /// The last reading of the wall clock, in milliseconds.
    clock_ms: u64,
    /// When the worker became ready to exit, on the wall clock in milliseconds and on the monotonic clock.
    exit: Option<(u64, Instant)>,
}

/// The progress of one schedule. Each has its own pause, so that a task that the service refuses does not delay the others.
#[derive(Debug)]
struct Cursor {
    schedule: Schedule,
    /// The first occurrence that the service has not accepted from this worker. It is `NEVER` after the last one.
    next_ms: u64,
    failures: u32,
    retry_at: Instant,
}

const NEVER: u64 = u64::MAX;

/// The submission of one cursor's next occurrence. It first registers the function, which the service may have evicted.
#[derive(Debug)]
struct Submission {
    cursor: usize,
    conn: ConnId,
    /// The number of bytes of the service's opening that have yet to be skipped.
    opening_left: usize,
    is_registered: bool,
    decoder: ResponseDecoder,
    deadline: Instant,
}

impl Periodic {
    pub(super) fn new(schedules: Vec<Schedule>, now_ms: u64) -> Self {
        let cursor = |schedule: Schedule| {
            let next_ms = schedule.next_after(now_ms).unwrap_or(NEVER);
            Cursor { schedule, next_ms, failures: 0, retry_at: Instant::ZERO }
        };
        Self {
            cursors: schedules.into_iter().map(cursor).collect(),
            submission: None,
            due: Instant::ZERO,
            clock_ms: now_ms,
            exit: None,
        }
    }

    pub(super) fn owns(&self, conn: ConnId) -> bool {
        self.submission.as_ref().is_some_and(|submission| submission.conn == conn)
    }

    /// Starts to submit an occurrence if one is due. Returns when to call this again.
    pub(super) fn poll(
        &mut self,
        service: &ServiceConnection,
        config: &Config,
        cx: &mut impl Context,
    ) -> Option<Instant> {
        if self.cursors.is_empty() {
            return None;
        }
        if let Some(Submission { deadline, .. }) = self.submission {
            match service.session() {
                Some(_) if deadline > cx.now() => return Some(deadline),
                Some(_) => self.fail("the service does not answer", config, cx),
                None => self.fail("the worker has lost the service", config, cx),
            }
        }
        service.session()?;
        if self.due <= cx.now()
            && let Some(cursor) = self.pick(config, cx)
        {
            let conn = service.dial_relay(cx);
            cx.write(conn, &APP_OPENING);
            return Some(self.begin(cursor, conn, OPENING, config, cx));
        }
        Some(self.due)
    }

    /// Returns the cursor with the oldest occurrence that can be submitted now. If there is none, sets `due`.
    fn pick(&mut self, config: &Config, cx: &impl Context) -> Option<usize> {
        let (now, now_ms) = (cx.now(), cx.wall_time().millis());
        if now_ms < core::mem::replace(&mut self.clock_ms, now_ms) {
            self.cursors.iter_mut().for_each(|cursor| cursor.rewind(now_ms));
        }
        self.cursors.iter_mut().for_each(|cursor| cursor.skip_late(now_ms, config));
        let due_of = |cursor: &Cursor| {
            let wait = Duration::from_millis(cursor.next_ms.saturating_sub(now_ms));
            cursor.retry_at.max(now + wait.min(CLOCK_CHECK))
        };
        let cursors = self.cursors.iter().enumerate();
        let (index, cursor) = cursors.min_by_key(|(_, cursor)| (due_of(cursor), cursor.next_ms))?;
        self.due = due_of(cursor);
        (self.due <= now).then_some(index)
    }

    /// Sends the first request of a submission, and returns the submission's deadline.
    fn begin(
        &mut self,
        cursor: usize,
        conn: ConnId,
        opening_left: usize,
        config: &Config,
        cx: &mut impl Context,
    ) -> Instant {
        post(conn, "/app/register_function", &self.cursors[cursor].schedule.registration, config, cx);
        let decoder = ResponseDecoder::new(RESPONSE_BYTES_MAX);
        let deadline = cx.now() + ANSWER_MAX;
        self.submission =
            Some(Submission { cursor, conn, opening_left, is_registered: false, decoder, deadline });
        deadline
    }

    pub(super) fn on_bytes(&mut self, input: &mut Input<'_>, config: &Config, cx: &mut impl Context) {
        let Some(submission) = &mut self.submission else { return };
        let id = match submission.read_id(input) {
            Ok(Some(id)) => id,
            Ok(None) => return,
            Err(why) => return self.fail(&why, config, cx),
        };
        let (conn, cursor) = (submission.conn, &mut self.cursors[submission.cursor]);
        if !submission.is_registered {
            submission.is_registered = true;
            return post(
                conn,
                "/app/execute_function",
                &cursor.schedule.call(id, cursor.next_ms),
                config,
                cx,
            );
        }
        cursor.next_ms = cursor.schedule.next_after(cursor.next_ms).unwrap_or(NEVER);
        cursor.failures = 0;
        self.submission = None;
        match self.pick(config, cx) {
            Some(next) => _ = self.begin(next, conn, 0, config, cx),
            None => cx.abort(conn),
        }
    }

    pub(super) fn on_close(&mut self, config: &Config, cx: &mut impl Context) {
        self.fail("the service has closed the connection", config, cx);
    }

    fn fail(&mut self, why: &str, config: &Config, cx: &mut impl Context) {
        let Some(submission) = self.submission.take() else { return };
        cx.abort(submission.conn);
        let cursor = &mut self.cursors[submission.cursor];
        cursor.retry_at = cx.now() + PAUSE.saturating_mul(1 << cursor.failures.min(10)).min(PAUSE_MAX);
        cursor.failures = cursor.failures.saturating_add(1);
        if cursor.failures.is_power_of_two() {
            let name = &cursor.schedule.name;
            (config.log_line)(&format!(
                "the periodic task {name:?} cannot be submitted: {why}; trying again"
            ));
        }
    }

    /// Must be called when the worker is ready to exit, which it must do by `stop_at`. If an occurrence that was due at the first call
    /// has not been accepted, returns until when the exit should wait for it.
    pub(super) fn delay_exit(
        &mut self,
        stop_at: Instant,
        config: &Config,
        cx: &mut impl Context,
    ) -> Option<Instant> {
        let (ready_ms, ready_at) = *self.exit.get_or_insert_with(|| (cx.wall_time().millis(), cx.now()));
        let until = stop_at.min(ready_at + EXIT_DELAY_MAX);
        for cursor in self.cursors.iter().filter(|cursor| cursor.next_ms <= ready_ms) {
            if until > cx.now() {
                return Some(until);
            }
            (config.log_line)(&format!(
                "the periodic task {:?} was due, but the service has not accepted it: it runs only if another worker submits it",
                cursor.schedule.name
            ));
        }
        if let Some(submission) = self.submission.take() {
            cx.abort(submission.conn);
        }
        None
    }
}

impl Cursor {
    /// Follows a clock that was set back. Otherwise a worker whose clock was wrong by hours would submit nothing for those hours. The
    /// service ignores the occurrences that it has already accepted.
    fn rewind(&mut self, now_ms: u64) {
        self.next_ms = self.next_ms.min(self.schedule.next_after(now_ms).unwrap_or(NEVER));
    }

    fn skip_late(&mut self, now_ms: u64, config: &Config) {
        if self.next_ms > now_ms {
            return;
        }
        let first_ms = self.schedule.skip_late(self.next_ms, now_ms).unwrap_or(NEVER);
        if first_ms != self.next_ms {
            let (name, minutes) = (&self.schedule.name, (now_ms - self.next_ms) / 60_000);
            (config.log_line)(&format!(
                "the periodic task {name:?} skips occurrences that are up to {minutes} minutes late"
            ));
            self.next_ms = first_ms;
        }
    }
}

impl Submission {
    /// Returns the ID of the function or the task, once the response is complete.
    fn read_id(&mut self, input: &mut Input<'_>) -> Result<Option<Uuid>, String> {
        let skipped = self.opening_left.min(input.bytes().len());
        input.consume(skipped);
        self.opening_left -= skipped;
        if !self.decoder.read(input).map_err(|_| "the service's response is not valid HTTP")? {
            return Ok(None);
        }
        let response =
            core::mem::replace(&mut self.decoder, ResponseDecoder::new(RESPONSE_BYTES_MAX)).response;
        let body: Value = response.json().unwrap_or_default();
        let id =
            body[if self.is_registered { "task_id" } else { "function_id" }].as_str().and_then(Uuid::parse);
        match id {
            Some(id) if response.status / 100 == 2 => Ok(Some(id)),
            _ => Err(format!("the service responds with status {} ({})", response.status, response.text())),
        }
    }
}

/// Sends a request. One idempotency key serves all of them, because the service combines it with the task's ID.
fn post(conn: ConnId, path: &str, body: &str, config: &Config, cx: &mut impl Context) {
    cx.write(conn, &write_head("POST", path, body.len() as u64, Some(b"periodic"), &config.token));
    cx.write(conn, body.as_bytes());
}
