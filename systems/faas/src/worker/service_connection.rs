//! A worker's connection to the `faas` service. When the connection closes, or the service is silent for too long, the worker tries its
//! next address. The worker backs off exponentially after each round in which all addresses have failed.

use super::config::Config;
use super::kept_reports::{KeptReport, KeptReports, ResultData};
use super::return_barrier::ReturnBarrier;
use super::zygote::PythonInfo;
use crate::dispatch::protocol::{
    self, APP_VERSION, Extension, Frame, FrameParts, FrameSender, Heartbeat, ITEMS_MAX, Registration, Report,
    Session, VERSION, next_frame,
};
use crate::live_output::WINDOW_BYTES;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Address, ConnId, Context, Dial, Input, Instant, Progress, Rng};
use wire::Outcome;

/// The timeout for connecting and receiving the reply to the registration.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// A worker with several addresses waits only this long for a silent service, so that it can resume its tasks at the next service before
/// those tasks are restarted on another worker.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// A busy worker sends a heartbeat at least this often. If the service's machine has rebooted, the worker finds out only when it next sends
/// something.
const BUSY_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The initial and maximum reconnect backoff.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// An idle worker multiplies its heartbeat interval by this factor.
const IDLE_FACTOR: u32 = 3;

/// The service is considered lost after this many heartbeat intervals without a reply.
const MISSED_MAX: u32 = 3;

/// While run times are short, a worker may hold up to this many tasks in addition to one for each slot. The service also limits the total
/// expected run time of these extra tasks.
pub(super) const WINDOW: u16 = 256;

/// The worker stops requesting tasks while its unacknowledged reports exceed this many bytes.
const UNACKED_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// There is no connection. The worker connects at the given time.
    Disconnected(Instant),
    /// The registration has been sent, and the service must reply by this time.
    Registering(ConnId, Instant),
    Registered(ConnId, Session),
}

#[derive(Debug)]
pub(super) struct ServiceConnection {
    stage: Stage,
    /// The addresses of the services. The first is the current one, or the next one to try.
    addresses: Vec<Address>,
    labels: Vec<Box<str>>,
    /// The protocol version that the worker offers, and that the service must confirm.
    version: u16,
    has_opened: bool,
    /// The state of multi-part transfers to and from the service.
    sender: FrameSender,
    pub(super) parts: FrameParts,
    failures: u32,
    heartbeat_interval: Duration,
    last_received: Instant,
    /// The connection's progress in both directions at the last check.
    progress: Progress,
    last_heartbeat: Instant,
    /// The number of tasks that were requested but not received.
    requested: u32,
    /// The number of tasks that wait for other tasks, as last sent on this connection.
    blocked: u32,
    pub(super) kept: KeptReports,
    pub(super) barrier: ReturnBarrier,
    worker: Uuid,
    rng: Rng,
}

impl ServiceConnection {
    pub(super) fn new(config: &Config, mut rng: Rng) -> Self {
        Self {
            stage: Stage::Disconnected(Instant::ZERO),
            addresses: config.services.clone(),
            labels: config.labels.clone(),
            version: if config.app.is_some() { APP_VERSION } else { VERSION },
            has_opened: false,
            sender: FrameSender::default(),
            parts: FrameParts::default(),
            failures: 0,
            heartbeat_interval: Duration::from_secs(1),
            last_received: Instant::ZERO,
            progress: Progress::NONE,
            last_heartbeat: Instant::ZERO,
            requested: 0,
            blocked: 0,
            kept: KeptReports::default(),
            barrier: ReturnBarrier::default(),
            worker: Uuid::random(&mut rng),
            rng,
        }
    }

    /// Returns the address of the current connection, or of the next one if there is none.
    pub(super) fn address(&self) -> &Address {
        &self.addresses[0]
    }

    fn can_fail_over(&self) -> bool {
        self.addresses.len() > 1
    }

    /// Returns the connection, whether or not the worker has registered yet.
    pub(super) fn conn(&self) -> Option<ConnId> {
        match self.stage {
            Stage::Disconnected(_) => None,
            Stage::Registering(conn, _) | Stage::Registered(conn, _) => Some(conn),
        }
    }

    /// Returns the *session*, the number that the service has given to the current registration, or `None` if the worker is not registered.
    pub(super) fn session(&self) -> Option<Session> {
        match self.stage {
            Stage::Registered(_, session) => Some(session),
            Stage::Disconnected(_) | Stage::Registering(..) => None,
        }
    }

    /// Returns the next deadline: for reconnecting, for the registration to time out, or for the next heartbeat.
    pub(super) fn due(&self, is_busy: bool) -> Instant {
        match self.stage {
            Stage::Disconnected(at) | Stage::Registering(_, at) => at,
            Stage::Registered(..) if is_busy => {
                self.last_heartbeat + self.heartbeat_interval.min(BUSY_INTERVAL_MAX)
            }
            Stage::Registered(..) => self.last_heartbeat + self.heartbeat_interval * IDLE_FACTOR,
        }
    }

    pub(super) fn connect(&mut self, config: &Config, python: &PythonInfo, cx: &mut impl Context) {
        let by = cx.now() + if self.can_fail_over() { FAILOVER_TIMEOUT } else { CONNECT_MAX };
        let conn = cx.dial(Dial { to: self.address().clone(), from: None, tls: None, by });
        let mut bytes = Vec::new();
        protocol::write_opening(&mut bytes);
        let registration = Registration {
            version: self.version,
            worker: self.worker,
            mode: config.mode,
            slots: config.slots,
            window: WINDOW,
            pid: config.pid,
            python: &python.python,
            dill: &python.dill,
            token: &config.token,
            restrictions: python.restrictions,
            remarks: &python.remarks,
        };
        protocol::write_registration(&mut bytes, &registration);
        cx.write(conn, &bytes);
        self.stage = Stage::Registering(conn, by);
        self.has_opened = false;
    }

    pub(super) fn next_frame<'a>(
        &mut self,
        input: &mut Input<'a>,
        now: Instant,
    ) -> Outcome<Frame<'a>, String> {
        (self.last_received, self.progress.unread) = (now, 0);
        next_frame(input, &mut self.has_opened)
    }

    pub(super) fn version(&self) -> u16 {
        self.version
    }

    pub(super) fn on_welcome(&mut self, heartbeat_interval: Duration, session: Session, now: Instant) {
        let Some(conn) = self.conn() else { return };
        self.stage = Stage::Registered(conn, session);
        self.barrier = ReturnBarrier::default();
        self.heartbeat_interval = heartbeat_interval.max(Duration::from_millis(10));
        if self.can_fail_over() {
            self.heartbeat_interval = self.heartbeat_interval.min(FAILOVER_TIMEOUT / MISSED_MAX);
        }
        (self.failures, self.requested, self.last_received, self.last_heartbeat) = (0, 0, now, now);
    }

    /// Completes the registration. Asks the service to resume the unfinished attempts in `open`, and the attempts whose reports have not
    /// been acknowledged. Returns the total number of these attempts.
    pub(super) fn join(&self, open: Vec<(Uuid, u32)>, cx: &mut impl Context) -> usize {
        let Some(conn) = self.conn() else { return 0 };
        let held: Vec<_> = open.into_iter().chain(self.kept.attempts()).collect();
        for attempts in held.chunks(ITEMS_MAX) {
            cx.write(conn, &Extension::Held(attempts.to_vec()).to_bytes());
        }
        let labels = self.labels.iter().map(|label| &**label).collect();
        cx.write(conn, &Extension::Join { labels }.to_bytes());
        held.len()
    }

    /// Schedules a connection to the next address. Returns how often the lost address has failed in a row.
    pub(super) fn on_lost(&mut self, now: Instant) -> u32 {
        self.kept.on_session_end();
        self.blocked = 0;
        self.sender = FrameSender::default();
        self.parts = FrameParts::default();
        self.progress = Progress::NONE;
        self.addresses.rotate_left(1);
        let count = self.addresses.len() as u32;
        let rounds = self.failures / count;
        self.failures = self.failures.saturating_add(1);
        let doublings = if self.failures.is_multiple_of(count) { rounds.min(10) } else { 0 };
        let pause = PAUSE.saturating_mul(1 << doublings).min(PAUSE_MAX);
        // Add jitter, so that workers that lost the service together do not all reconnect at once.
        let pause = pause / 2 + Duration::from_nanos(self.rng.below(machine::time::nanos(pause / 2).max(1)));
        self.stage = Stage::Disconnected(now + pause);
        rounds.saturating_add(1)
    }

    /// Sends a heartbeat if one is due. Returns `false` if the service has been silent for too long.
    pub(super) fn keep_alive(&mut self, heartbeat: Heartbeat, cx: &mut impl Context) -> bool {
        let Stage::Registered(conn, _) = self.stage else { return true };
        let due = self.due(heartbeat.running + heartbeat.waiting > 0);
        if due > cx.now() {
            if self.barrier.needs_heartbeat() {
                self.send_heartbeat(heartbeat, cx);
            }
            return true;
        }
        // The service's silence indicates a failure only if the worker has sent a heartbeat since it last received a frame.
        let is_unanswered = self.last_heartbeat > self.last_received;
        if is_unanswered && cx.now() - self.last_received > self.heartbeat_interval * MISSED_MAX {
            // If this worker was itself stalled, it may not have read the replies yet.
            let is_late = due + self.heartbeat_interval <= cx.now();
            // A partially received frame also shows that the service is alive. Progress in sending a large result
            // counts too, because the service cannot answer a heartbeat that is queued behind the result.
            let (before, progress) = (self.progress, cx.progress(conn));
            let is_taking = !progress.is_delivered && progress.taken > before.taken;
            if !is_late && !is_taking && progress.unread <= before.unread {
                return false;
            }
            (self.last_received, self.progress) = (cx.now(), progress);
        }
        self.send_heartbeat(heartbeat, cx);
        true
    }

    /// Sends a heartbeat now, if the worker is registered.
    pub(super) fn send_heartbeat(&mut self, heartbeat: Heartbeat, cx: &mut impl Context) {
        let Stage::Registered(conn, _) = self.stage else { return };
        let mut bytes = Vec::new();
        protocol::write_heartbeat(&mut bytes, heartbeat);
        cx.write(conn, &bytes);
        self.last_heartbeat = cx.now();
        self.barrier.on_heartbeat();
    }

    /// Requests enough tasks to fill `room`. If only a few tasks are needed, the request is deferred until more are needed, because one
    /// request per task would double the number of frames that the service reads.
    pub(super) fn request_tasks(&mut self, room: usize, cx: &mut impl Context) {
        let Stage::Registered(conn, _) = self.stage else { return };
        let more = u32::try_from(room).unwrap_or(u32::MAX).saturating_sub(self.requested);
        let is_full = self.kept.frame_bytes() > UNACKED_BYTES_MAX;
        if !is_full
            && !self.barrier.is_closed()
            && more > 0
            && (more >= self.requested / 4 || self.requested < 4)
        {
            let mut bytes = Vec::new();
            protocol::write_request(&mut bytes, more);
            cx.write(conn, &bytes);
            self.requested += more;
        }
    }

    pub(super) fn on_task(&mut self) {
        self.requested = self.requested.saturating_sub(1);
    }

    /// Reports on a task of `session`. If that session has ended, the report waits until the attempt is resumed.
    pub(super) fn report(
        &mut self,
        session: Session,
        report: &Report<'_>,
        data: ResultData,
        cx: &mut impl Context,
    ) {
        let kept = KeptReport::new(session, report, data);
        let attempt = (report.task, report.attempt);
        if self.session() == Some(session) {
            self.send_report(attempt, kept, cx);
        } else {
            self.kept.insert(attempt, kept);
        }
    }

    /// Sends a report of the current session, and keeps it until it is acknowledged.
    pub(super) fn send_report(
        &mut self,
        attempt: (Uuid, u32),
        mut report: KeptReport,
        cx: &mut impl Context,
    ) {
        if let Stage::Registered(conn, _) = self.stage {
            report.send(conn, &mut self.sender, cx);
        }
        self.kept.insert(attempt, report);
    }

    /// Opens another connection to the current service, for the HTTP requests of tasks.
    pub(super) fn dial_relay(&self, cx: &mut impl Context) -> ConnId {
        cx.dial(Dial { to: self.address().clone(), from: None, tls: None, by: cx.now() + CONNECT_MAX })
    }

    /// Sends the number of tasks that are blocked waiting for other tasks, if that number has changed.
    pub(super) fn send_blocked(&mut self, count: u32, cx: &mut impl Context) {
        if let Stage::Registered(conn, _) = self.stage
            && self.blocked != count
        {
            self.blocked = count;
            cx.write(conn, &Extension::Blocked(count).to_bytes());
        }
    }

    /// Whether the worker is registered, and the connection has room for live output.
    pub(super) fn takes_output(&self, cx: &impl Context) -> bool {
        matches!(self.stage, Stage::Registered(conn, _) if cx.writable_bytes(conn) > 0)
    }

    pub(super) fn send_output(&self, attempt: (Uuid, u32), offset: u64, text: &str, cx: &mut impl Context) {
        if let Stage::Registered(conn, _) = self.stage
            && !text.is_empty()
        {
            let skipped = text.ceil_char_boundary(text.len().saturating_sub(WINDOW_BYTES));
            let offset = offset.saturating_add(skipped as u64);
            cx.write(conn, &Extension::Output { attempt, offset, text: &text[skipped..] }.to_bytes());
        }
    }

    /// Resumes sending once the connection is writable again.
    pub(super) fn on_writable(&mut self, cx: &mut impl Context) {
        if let Stage::Registered(conn, _) = self.stage {
            self.sender.proceed(conn, cx);
        }
    }
}
