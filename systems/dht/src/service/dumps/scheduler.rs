//! Decides when core 0 writes a dump, and answers the clients that wait for it. Only one dump is written at a time.

use super::appender::{Appender, Status};
use super::rewrites::{Rewrites, Urgency, has_grown};
use super::writer::{Outcome, Writer, incompleteness};
use crate::config::Config;
use crate::config::dumps::{DumpPlan, DumpSettings};
use crate::execution::engine::Engine;
use crate::execution::outbox::{DumpEvent, DumpRequest, Shipment};
use crate::message::DhtContext;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::commands::server_command::SnapshotRequest;
use dht_data::keyspace::effect::translation::Requirement;
use dht_data::keyspace::export::ExportId;
use dht_data::protocol::errors::{Result, StorageError};
use dht_data::protocol::reply::ReplyTo;
use dht_data::rdb::write::file::newer_version_note;
use machine::{CoreId, Instant, Parcel, WallTime};

/// After a failure, no dump starts automatically for this long, plus `RETRY_FACTOR` times the duration of the attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const RETRY_FACTOR: u32 = 4;
/// While the node has only a part of its data, a rewrite that is due checks again at this interval.
const INCOMPLETE_PAUSE: Duration = Duration::from_secs(1);
/// The longest time for which the timer is set. An interval of `save` may be too long for the clock.
const TIMER_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug)]
pub(in crate::service) struct Scheduler {
    settings: DumpSettings,
    warn: Option<fn(&str)>,
    last_warning: Option<String>,
    /// The unsaved changes of each core.
    unsaved: Vec<u64>,
    /// The last dump had this age at this time.
    age: (Duration, Instant),
    not_before: Instant,
    last_number: u64,
    current: Option<Current>,
    /// If a dump with an RDB file must follow the current one, the clients that wait for it.
    next: Option<Vec<Waiter>>,
    pub(in crate::service) rewrites: Rewrites,
    pub(in crate::service) appender: Appender,
    /// The highest requirement of the appended commands that has been logged.
    requirement: Requirement,
    stop_cause: StopCause,
    is_stopping: bool,
}

#[derive(Clone, Copy, Debug)]
enum StopCause {
    Signal,
    /// The command SHUTDOWN, with the choice of SAVE or NOSAVE.
    Command {
        saves: Option<bool>,
    },
}

#[derive(Debug)]
struct Current {
    writer: Writer,
    began_at: Instant,
    waiters: Vec<Waiter>,
    is_requested: bool,
    writes_rdb_file: bool,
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
            appender: Appender::new(settings.directory.clone()),
            requirement: Requirement::default(),
            settings,
            warn: config.hooks.warn,
            last_warning: None,
            unsaved: vec![0; cores.into()],
            age: Default::default(),
            not_before: Instant::ZERO,
            last_number: 0,
            current: None,
            next: None,
            rewrites: Rewrites::default(),
            stop_cause: StopCause::Signal,
            is_stopping: false,
        }
    }

    pub(in crate::service) fn on_ready(&mut self, cx: &impl DhtContext) {
        let now = cx.wall_time();
        let age_of = |time: WallTime| Duration::from_millis(now.millis().saturating_sub(time.millis()));
        self.age = (age_of(self.settings.outdated_since.unwrap_or(now)), cx.now());
        // Current files count as just rewritten. They stay until the first write, so a server that only reads leaves those of Redis alone.
        if self.settings.has_current_append_only_files {
            self.rewrites.on_ended(cx.now(), Duration::ZERO, None);
        } else {
            self.request_rewrite(Urgency::Routine, cx);
        }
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
            DumpRequest::Rewrite => self.request_rewrite(Urgency::Requested, cx),
            DumpRequest::AppendOnly => {
                engine.outbox.announce_dump(&DumpEvent::AppendOnly);
                if !core::mem::replace(&mut self.settings.is_append_only, true) {
                    self.request_rewrite(Urgency::Backup, cx);
                }
            }
            DumpRequest::Shutdown { is_nosave } => {
                self.stop_cause = StopCause::Command { saves: is_nosave.then_some(false) }
            }
            DumpRequest::Unsaved(changes) => self.unsaved[core.index()] = changes,
            // After a dump, the appender finds out whether the files are outdated.
            DumpRequest::FirstChange if self.last_number > 0 => {}
            DumpRequest::FirstChange => self.request_rewrite(Urgency::Routine, cx),
            DumpRequest::SetIntervals(intervals) => {
                engine.outbox.announce_dump(&DumpEvent::Intervals(intervals.clone()));
                self.settings.intervals = intervals;
            }
        }
        self.begin_if_due(engine, cx);
    }

    /// Handles the result of the [`Appender`]'s work.
    pub(in crate::service) fn on_appended(
        &mut self,
        result: Parcel,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        match self.appender.on_work_done(result) {
            Some(Status::Current(sizes, requirement)) => {
                if let Some(note) = requirement.note().filter(|_| requirement > self.requirement) {
                    self.requirement = requirement;
                    self.warn.inspect(|warn| warn(&format!("in the append-only files, {note}")));
                }
                if self.current.is_none() && has_grown(sizes, engine.settings.current()) {
                    self.request_rewrite(Urgency::Routine, cx);
                }
            }
            Some(Status::Outdated(cause)) => {
                if let Some((warn, cause)) = self.warn.zip(cause) {
                    warn(&format!(
                        "the append-only files are outdated until they have been rewritten: {cause}"
                    ));
                }
                // Another append follows the end of a dump.
                if self.current.is_none() {
                    self.request_rewrite(Urgency::Routine, cx);
                }
            }
            None => {}
        }
        self.begin_if_due(engine, cx);
    }

    /// Gives the append-only files every earlier write, because a backup job is about to copy them.
    pub(in crate::service) fn prepare_backup(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        self.request_rewrite(Urgency::Backup, cx);
        self.begin_if_due(engine, cx);
    }

    fn request_rewrite(&mut self, urgency: Urgency, cx: &impl DhtContext) {
        if self.settings.is_append_only {
            self.rewrites.request(urgency, cx.now());
        }
    }

    fn on_command(&mut self, waiter: Waiter, engine: &mut Engine) {
        match (&self.current, waiter.request) {
            // Unlike in Redis, a backup job does not fail because a rewrite is running, or one of the `save` intervals has just ended.
            (None | Some(Current { writes_rdb_file: false, .. }), _)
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
        let save = self.next.as_ref().map(|_| Duration::ZERO).or_else(|| self.time_until_due(cx.now()));
        let pause = if incompleteness(engine).is_some() { INCOMPLETE_PAUSE } else { Duration::ZERO };
        let rewrite = self.rewrites.time_until_due(cx.now()).map(|wait| wait.max(pause));
        match save.into_iter().chain(rewrite).min() {
            Some(Duration::ZERO) => {
                // If a dump of both kinds has failed, the rewrite is repeated alone, because the RDB file may have been the cause.
                let retries_rewrite =
                    rewrite == Some(Duration::ZERO) && self.rewrites.has_last_failed() && self.next.is_none();
                let keeps_rdb_file = save != Some(Duration::ZERO) || retries_rewrite;
                let is_automatic_rewrite = keeps_rdb_file && self.rewrites.is_routine();
                self.begin(
                    DumpPlan { keeps_rdb_file, is_automatic_rewrite, ..DumpPlan::default() },
                    engine,
                    cx,
                );
            }
            Some(wait) => cx.set_timer(Timer::DumpDue.id(), wait.min(TIMER_MAX)),
            None => {}
        }
    }

    fn time_until_due(&self, now: Instant) -> Option<Duration> {
        let interval = Duration::from_secs(self.settings.intervals.seconds_for(self.unsaved.iter().sum())?);
        let (age, at) = self.age;
        Some(interval.saturating_sub(age + now.since(at)).max(self.not_before.max(now).since(now)))
    }

    fn begin(&mut self, plan: DumpPlan, engine: &mut Engine, cx: &mut impl DhtContext) {
        self.last_number += 1;
        let is_append_only = self.settings.is_append_only;
        let writes_rdb_file = !plan.keeps_rdb_file;
        let waiters = self.next.take_if(|_| writes_rdb_file).unwrap_or_default();
        let precedes_stop = waiters.iter().any(|waiter| waiter.request == SnapshotRequest::Shutdown);
        let plan = DumpPlan { is_append_only, precedes_stop, ..plan };
        engine.outbox.announce_dump(&DumpEvent::Began { writes_rdb_file });
        // The SAVE of a replica succeeds even if it leaves the append-only files to the primary, so it does not count as a rewrite.
        if is_append_only && !(writes_rdb_file && engine.following.follows_primary()) {
            self.rewrites.on_began();
        }
        let id = ExportId::of_dump(cx.core(), self.last_number);
        let writer = Writer::begin(id, self.settings.directory.clone(), plan, engine);
        let is_requested = !waiters.is_empty();
        self.current = Some(Current { writer, began_at: cx.now(), waiters, is_requested, writes_rdb_file });
    }

    /// Must be called once all cores have drained. A dump in progress lacks the latest writes, so the last dump replaces it.
    pub(in crate::service) fn stop(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        if core::mem::replace(&mut self.is_stopping, true) {
            return;
        }
        if self.last_plan(engine).is_some() {
            self.settings.directory.expect_last_dump();
        }
        match self.writer() {
            Some(writer) => writer.fail("the server is shutting down"),
            None => self.begin_last(engine, cx),
        }
    }

    fn begin_last(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        if let Some(plan) = self.last_plan(engine) {
            self.begin(plan, engine, cx);
        }
    }

    /// Returns `None` if the stop needs no dump. Like Redis, a node that is still loading its data writes none.
    fn last_plan(&self, engine: &Engine) -> Option<DumpPlan> {
        let choice = match self.stop_cause {
            StopCause::Signal => self.settings.directory.saves_at_signal(),
            StopCause::Command { saves } => saves,
        };
        let saves = choice.unwrap_or(!self.settings.intervals.is_empty());
        ((saves || self.settings.is_append_only) && incompleteness(engine).is_none()).then_some(DumpPlan {
            is_last: true,
            keeps_rdb_file: !saves,
            ..DumpPlan::default()
        })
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
        let Some(Current { writer, began_at, waiters, writes_rdb_file, .. }) = self.current.take() else {
            return;
        };
        let took = cx.now().since(began_at);
        let ended = DumpEvent::Ended { has_failed: outcome.is_err(), took_ms: took.as_millis() as u64 };
        engine.outbox.announce_dump(&ended);
        for waiter in waiters {
            // Other clients have gone on writing, so a last dump must follow.
            if waiter.request == SnapshotRequest::Shutdown && outcome.is_ok() {
                self.stop_cause = StopCause::Command { saves: Some(true) };
            }
            let error = |cause| format!("ERR the dump failed, and the previous one is kept: {cause}").into();
            waiter.answer(outcome.as_ref().map(|_| "OK").map_err(error), engine);
        }
        if self.is_stopping && !writer.is_last() {
            return self.begin_last(engine, cx);
        }
        let retry_at = outcome.is_err().then(|| cx.now() + RETRY_PAUSE + took * RETRY_FACTOR);
        self.rewrites.on_ended(cx.now(), took, retry_at);
        if self.settings.is_append_only && !self.is_stopping {
            self.appender.on_dump_ended(cx.now());
        }
        match retry_at {
            _ if !writes_rdb_file => {}
            Some(at) => self.not_before = at,
            None => {
                self.unsaved.fill(0);
                self.age = (Duration::ZERO, cx.now());
            }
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
