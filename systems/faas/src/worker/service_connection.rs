//! The connection to the service, which reconnects with exponential backoff. A service that is silent for too long is
//! treated as lost.

use super::config::Config;
use super::zygote::PythonInfo;
use crate::dispatch::protocol::{
    self, Frame, FrameParts, FrameSender, Heartbeat, Registration, Report, ReportFrame, Session,
    VERSION_WITH_PARTS, next_frame,
};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::blob::BLOB_MIN;
use machine::{Blob, ConnId, Context, Dial, Input, Instant, Progress, Rng};
use std::collections::BTreeMap;
use wire::Outcome;

/// The timeout for connecting and receiving the reply to the registration.
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The initial and maximum reconnect backoff.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// An idle worker multiplies its heartbeat interval by this factor.
const IDLE_FACTOR: u32 = 3;

/// The service is considered lost after this many heartbeat intervals without a reply.
const MISSED_MAX: u32 = 3;

/// The number of extra tasks that a worker queues while tasks are quick.
pub(super) const WINDOW: u16 = 64;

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
    /// The length of each unacknowledged report, by task and attempt. Reports are valid only in their own session, so
    /// this is cleared when the session ends.
    unacked_reports: BTreeMap<(Uuid, u32), usize>,
    unacked_bytes: usize,
    worker: Uuid,
    rng: Rng,
}

impl ServiceConnection {
    pub(super) fn new(mut rng: Rng) -> Self {
        Self {
            stage: Stage::Disconnected(Instant::ZERO),
            has_opened: false,
            sender: FrameSender::default(),
            parts: FrameParts::default(),
            failures: 0,
            heartbeat_interval: Duration::from_secs(1),
            last_received: Instant::ZERO,
            progress: Progress::NONE,
            last_heartbeat: Instant::ZERO,
            requested: 0,
            unacked_reports: BTreeMap::new(),
            unacked_bytes: 0,
            worker: Uuid::random(&mut rng),
            rng,
        }
    }

    /// Returns the connection, whether or not the worker has registered yet.
    pub(super) fn conn(&self) -> Option<ConnId> {
        match self.stage {
            Stage::Disconnected(_) => None,
            Stage::Registering(conn, _) | Stage::Registered(conn, _) => Some(conn),
        }
    }

    /// The session, while the worker is registered.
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
            Stage::Registered(..) => {
                let factor = if is_busy { 1 } else { IDLE_FACTOR };
                self.last_heartbeat + self.heartbeat_interval * factor
            }
        }
    }

    pub(super) fn connect(&mut self, config: &Config, python: &PythonInfo, cx: &mut impl Context) {
        let by = cx.now() + CONNECT_MAX;
        let conn = cx.dial(Dial { to: config.service.clone(), from: None, tls: None, by });
        let mut bytes = Vec::new();
        protocol::write_opening(&mut bytes);
        let registration = Registration {
            version: VERSION_WITH_PARTS,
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
        (self.sender, self.parts) = (FrameSender::default(), FrameParts::default());
    }

    pub(super) fn next_frame<'a>(
        &mut self,
        input: &mut Input<'a>,
        now: Instant,
    ) -> Outcome<Frame<'a>, String> {
        (self.last_received, self.progress.unread) = (now, 0);
        next_frame(input, &mut self.has_opened)
    }

    pub(super) fn on_welcome(
        &mut self,
        heartbeat_interval: Duration,
        (session, version): (Session, u16),
        now: Instant,
    ) {
        let Some(conn) = self.conn() else { return };
        if version >= VERSION_WITH_PARTS {
            self.sender.allow_parts();
        }
        self.stage = Stage::Registered(conn, session);
        self.heartbeat_interval = heartbeat_interval.max(Duration::from_millis(10));
        (self.failures, self.requested, self.last_received, self.last_heartbeat) = (0, 0, now, now);
    }

    /// Schedules a reconnect, and returns the number of consecutive failures.
    pub(super) fn on_lost(&mut self, now: Instant) -> u32 {
        self.unacked_reports.clear();
        self.unacked_bytes = 0;
        let pause = PAUSE.saturating_mul(1 << self.failures.min(10)).min(PAUSE_MAX);
        // Add jitter, so that workers that lost the service together do not all reconnect at once.
        let pause = pause / 2 + Duration::from_nanos(self.rng.below(machine::time::nanos(pause / 2).max(1)));
        self.stage = Stage::Disconnected(now + pause);
        self.failures = self.failures.saturating_add(1);
        self.failures
    }

    /// Sends a heartbeat if one is due. Returns `false` if the service has been silent for too long.
    pub(super) fn keep_alive(&mut self, heartbeat: Heartbeat, cx: &mut impl Context) -> bool {
        let Stage::Registered(conn, _) = self.stage else { return true };
        let due = self.due(heartbeat.running + heartbeat.waiting > 0);
        if due > cx.now() {
            return true;
        }
        // Silence counts against the service only if a heartbeat has been sent since its last frame arrived.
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
    }

    /// Requests enough tasks to fill `room`. Small requests are deferred and combined, because one request per task
    /// would double the number of frames that the service reads.
    pub(super) fn request_tasks(&mut self, room: usize, cx: &mut impl Context) {
        let Stage::Registered(conn, _) = self.stage else { return };
        let more = u32::try_from(room).unwrap_or(u32::MAX).saturating_sub(self.requested);
        let is_full = self.unacked_bytes > UNACKED_BYTES_MAX;
        if !is_full && more > 0 && (more >= self.requested / 4 || self.requested < 4) {
            let mut bytes = Vec::new();
            protocol::write_request(&mut bytes, more);
            cx.write(conn, &bytes);
            self.requested += more;
        }
    }

    pub(super) fn on_task(&mut self) {
        self.requested = self.requested.saturating_sub(1);
    }

    /// Reports on a task that was received in this session.
    pub(super) fn report(&mut self, report: &Report<'_>, cx: &mut impl Context) {
        let Stage::Registered(conn, session) = self.stage else { return };
        let known = Report { traceback: "", data: &[], ..*report };
        let report = if self.takes_data() { report } else { &known };
        let mut bytes = Vec::new();
        let mut frame = ReportFrame::begin(&mut bytes, session);
        frame.push(report);
        frame.end();
        self.unacked_bytes += bytes.len();
        self.unacked_bytes -=
            self.unacked_reports.insert((report.task, report.attempt), bytes.len()).unwrap_or(0);
        if bytes.len() < BLOB_MIN && report.data.is_empty() {
            cx.write(conn, &bytes);
        } else {
            // Queue the report behind the data that it refers to.
            self.sender.send(conn, &mut bytes, cx);
        }
    }

    /// Whether the service accepts large data and tracebacks. Older versions do not.
    pub(super) fn takes_data(&self) -> bool {
        self.sender.takes_data()
    }

    /// Sends data that the next report refers to.
    pub(super) fn send_data(&mut self, id: [u8; 32], bytes: Blob, cx: &mut impl Context) {
        if let Stage::Registered(conn, _) = self.stage {
            self.sender.send_data(conn, id, bytes, cx);
        }
    }

    /// Resumes sending once the connection is writable again.
    pub(super) fn on_writable(&mut self, cx: &mut impl Context) {
        if let Stage::Registered(conn, _) = self.stage {
            self.sender.proceed(conn, cx);
        }
    }

    pub(super) fn on_report_ack(&mut self, task: Uuid, attempt: u32) {
        self.unacked_bytes -= self.unacked_reports.remove(&(task, attempt)).unwrap_or(0);
    }

    pub(super) fn unacked_reports(&self) -> usize {
        self.unacked_reports.len()
    }
}
