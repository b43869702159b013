//! Decides when core 0 writes a dump, and answers the clients that wait for it. Only one dump is written at a time.

use super::writer::{Outcome, Writer};
use crate::execution::engine::Engine;
use crate::execution::outbox::{DumpEvent, DumpRequest, Shipment};
use crate::message::DhtContext;
use crate::node_config::dumps::{DumpPlan, DumpSettings, SaveIntervals};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::server_command::SnapshotRequest;
use dht_data::config::Config;
use dht_data::keyspace::export::ExportId;
use dht_data::protocol::errors::{Result, StorageError};
use dht_data::protocol::reply::ReplyTo;
use dht_data::rdb::write::file::newer_version_note;
use machine::{CoreId, Instant};

/// After a failure, no dump starts automatically for this long, plus `RETRY_FACTOR` times the duration of the attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const RETRY_FACTOR: u32 = 4;
/// The longest time for which the timer is set. An interval of `save` may be too long for the clock.
const TIMER_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug)]
pub(in crate::service) struct Scheduler {
    settings: DumpSettings,
    /// The intervals in effect. `settings` has those of the configuration.
    intervals: SaveIntervals,
    has_data: bool,
    warn: Option<fn(&str)>,
    last_warning: Option<String>,
    /// The unsaved changes of each core.
    unsaved: Vec<u64>,
    /// The last dump had this age at this time.
    age: (Duration, Instant),
    not_before: Instant,
    last_number: u64,
    current: Option<Current>,
    /// If another dump must follow the current one, the clients that wait for it.
    next: Option<Vec<Waiter>>,
    /// The choice of SHUTDOWN SAVE or SHUTDOWN NOSAVE.
    saves_at_stop: Option<bool>,
    is_stopping: bool,
}

#[derive(Debug)]
struct Current {
    writer: Writer,
    began_at: Instant,
    waiters: Vec<Waiter>,
    is_requested: bool,
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    core: CoreId,
    reply_to: ReplyTo,
    request: SnapshotRequest,
}

impl Waiter {
    fn answer(self, status: Result<&'static str>, engine: &mut Engine) {
        let event = match (self.request, status) {
            (SnapshotRequest::Shutdown, Ok(_)) => DumpEvent::ShutDown(self.reply_to),
            (_, status) => DumpEvent::Reply(self.reply_to, status),
        };
        engine.outbox.ship(self.core, Shipment::Dump(Box::new(event)));
    }
}

impl Scheduler {
    pub(in crate::service) fn new(settings: DumpSettings, config: &Config, cores: u16) -> Self {
        Self {
            intervals: settings.intervals.clone(),
            settings,
            has_data: config.has_data,
            warn: config.warn,
            last_warning: None,
            unsaved: vec![0; cores.into()],
            age: Default::default(),
            not_before: Instant::ZERO,
            last_number: 0,
            current: None,
            next: None,
            saves_at_stop: None,
            is_stopping: false,
        }
    }

    pub(in crate::service) fn on_ready(&mut self, cx: &impl DhtContext) {
        let now = cx.wall_time();
        let age_ms = now.millis().saturating_sub(self.settings.outdated_since.unwrap_or(now).millis());
        self.age = (Duration::from_millis(age_ms), cx.now());
    }

    /// Returns the writer of the dump in progress.
    pub(in crate::service) fn writer(&mut self) -> Option<&mut Writer> {
        self.current.as_mut().map(|current| &mut current.writer)
    }

    pub(in crate::service) fn on_request(
        &mut self,
        core: CoreId,
        request: DumpRequest,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        match request {
            DumpRequest::Command(reply_to, request) => {
                self.on_command(Waiter { core, reply_to, request }, engine)
            }
            DumpRequest::Rewrite if self.settings.is_append_only => _ = self.next.get_or_insert_default(),
            DumpRequest::AppendOnly if !self.settings.is_append_only => {
                self.settings.is_append_only = true;
                self.next.get_or_insert_default();
            }
            DumpRequest::Rewrite | DumpRequest::AppendOnly => {}
            DumpRequest::NoSave => self.saves_at_stop = Some(false),
            DumpRequest::Unsaved(changes) => self.unsaved[core.index()] = changes,
            DumpRequest::SetIntervals(intervals) => {
                engine.outbox.announce_dump(&DumpEvent::Intervals(intervals.clone()));
                self.intervals = intervals;
            }
        }
        self.begin_if_due(engine, cx);
    }

    fn on_command(&mut self, waiter: Waiter, engine: &mut Engine) {
        match (&self.current, waiter.request) {
            // Unlike in Redis, a backup job does not fail because one of the `save` intervals has just ended.
            (None, _)
            | (_, SnapshotRequest::Shutdown)
            | (Some(Current { is_requested: false, .. }), SnapshotRequest::Save) => {
                self.next.get_or_insert_default().push(waiter)
            }
            (_, SnapshotRequest::BgSave { is_scheduled: true }) => {
                self.next.get_or_insert_default();
                waiter.answer(Ok("Background saving scheduled"), engine);
            }
            _ => waiter.answer(Err(StorageError::SnapshotInProgress.into()), engine),
        }
    }

    /// Begins a dump if one is requested or due. Otherwise sets the timer for the time at which one will be due.
    pub(in crate::service) fn begin_if_due(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        if self.current.is_some() || self.is_stopping {
            return;
        }
        match self.next.as_ref().map(|_| Duration::ZERO).or_else(|| self.time_until_due(cx.now())) {
            Some(Duration::ZERO) => self.begin(DumpPlan::default(), engine, cx),
            Some(wait) => cx.set_timer(Timer::DumpDue.id(), wait.min(TIMER_MAX)),
            None => {}
        }
    }

    fn time_until_due(&self, now: Instant) -> Option<Duration> {
        let interval = Duration::from_secs(self.intervals.seconds_for(self.unsaved.iter().sum())?);
        let (age, at) = self.age;
        Some(interval.saturating_sub(age + now.since(at)).max(self.not_before.max(now).since(now)))
    }

    fn begin(&mut self, plan: DumpPlan, engine: &mut Engine, cx: &mut impl DhtContext) {
        self.last_number += 1;
        let is_append_only = self.settings.is_append_only;
        let plan = DumpPlan { is_append_only, ..plan };
        engine.outbox.announce_dump(&DumpEvent::Began { is_append_only });
        let id = ExportId::of_dump(cx.core(), self.last_number);
        let writer = Writer::begin(id, self.settings.directory.clone(), plan, engine, cx);
        let waiters = self.next.take().unwrap_or_default();
        self.current =
            Some(Current { writer, began_at: cx.now(), is_requested: !waiters.is_empty(), waiters });
    }

    /// Must be called once all cores have drained. A dump in progress lacks the latest writes, so the last dump replaces it.
    pub(in crate::service) fn stop(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        if !core::mem::replace(&mut self.is_stopping, true) {
            match self.writer() {
                Some(writer) => writer.fail("the server is shutting down"),
                None => self.begin_last(engine, cx),
            }
        }
    }

    fn begin_last(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        // Operators of Redis run `CONFIG SET save ""` so that the stop keeps a file which they have restored.
        let is_persistent =
            !self.intervals.is_empty() || (self.has_data && self.settings.intervals.is_empty());
        let saves = self.saves_at_stop.unwrap_or(is_persistent);
        if saves || self.settings.is_append_only {
            self.begin(DumpPlan { is_last: true, keeps_rdb_file: !saves, ..DumpPlan::default() }, engine, cx);
        }
    }

    /// Continues the dump in progress after the events of a turn.
    #[inline]
    pub(in crate::service) fn end_turn(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        let Some(Current { writer, waiters, .. }) = &mut self.current else { return };
        if writer.has_begun() {
            // The dump has none of the writes that follow this reply.
            waiters
                .extract_if(.., |waiter| matches!(waiter.request, SnapshotRequest::BgSave { .. }))
                .for_each(|waiter| waiter.answer(Ok("Background saving started"), engine));
        }
        if let Some(outcome) = writer.advance(cx) {
            self.end(&outcome, engine, cx);
        }
    }

    fn end(&mut self, outcome: &Outcome, engine: &mut Engine, cx: &mut impl DhtContext) {
        let Some(Current { writer, began_at, waiters, .. }) = self.current.take() else { return };
        let took = cx.now().since(began_at);
        let ended = DumpEvent::Ended { has_failed: outcome.is_err(), took_ms: took.as_millis() as u64 };
        engine.outbox.announce_dump(&ended);
        for waiter in waiters {
            // Other clients have gone on writing, so a last dump must follow.
            if waiter.request == SnapshotRequest::Shutdown && outcome.is_ok() {
                self.saves_at_stop = Some(true);
            }
            let error = |cause| format!("ERR the dump failed, and the previous one is kept: {cause}").into();
            waiter.answer(outcome.as_ref().map(|_| "OK").map_err(error), engine);
        }
        if self.is_stopping && !writer.is_last() {
            return self.begin_last(engine, cx);
        }
        if outcome.is_ok() {
            self.unsaved.fill(0);
            self.age = (Duration::ZERO, cx.now());
        } else {
            self.not_before = cx.now() + RETRY_PAUSE + took * RETRY_FACTOR;
        }
        self.log(outcome);
        self.begin_if_due(engine, cx);
    }

    /// Logs a problem, unless the previous dump had the same one.
    fn log(&mut self, outcome: &Outcome) {
        let warning = match outcome {
            Ok(version) => {
                newer_version_note(*version).map(|note| format!("the dump has RDB version {version}: {note}"))
            }
            Err(cause) => Some(format!("a dump failed, and the previous one is kept: {cause}")),
        };
        if let Some((warn, text)) = self.warn.zip(warning.as_ref())
            && (self.is_stopping || warning != self.last_warning)
        {
            warn(text);
        }
        self.last_warning = warning;
    }
}
