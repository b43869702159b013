//! Keeps the [dump](crate::config::dumps) of a server in Redis's place current. This file has the part of every core: it passes
//! requests to the [`Scheduler`] on core 0, counts unsaved changes, and slows its clients down if they outrun the dump.

mod appender;
mod rewrites;
mod scheduler;
mod writer;

use super::snapshots::SaveStatus;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::config::Config;
use crate::config::dumps::{DumpSettings, SaveIntervals};
use crate::execution::engine::Engine;
use crate::execution::outbox::{DumpEvent, DumpRequest};
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use crate::stats::info::SnapshotInfo;
use crate::timer::Timer;
pub(super) use appender::APPEND_WORK;
use core::time::Duration;
use dht_data::commands::server_command::SnapshotRequest;
use dht_data::config::parameters;
use dht_data::protocol::errors::Result;
use machine::{CoreId, Instant};
pub(super) use scheduler::Scheduler;
pub(super) use writer::{DUMP_WORK, Writer};

/// A core reports its unsaved changes at most this often. An idle core sends nothing.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Dumps {
    settings: DumpSettings,
    /// The status of `dump.rdb`. A dump that replaces only the append-only files does not change it.
    status: SaveStatus,
    is_dumping: bool,
    /// The core's change counter when the latest dump began, and when the last successful dump began.
    changes_at_start: u64,
    changes_saved: u64,
    /// On core 0, whether the log had unsaved changes at start-up. They count as one change.
    is_outdated: bool,
    /// The change counter at the last report, or `None` while the timer for the next report runs.
    reported: Option<u64>,
    has_changed: bool,
    /// Whether this core holds too many old values for the dump, and the number of cores that do.
    is_congested: bool,
    congested_cores: u16,
}

impl Dumps {
    pub(super) fn new(settings: DumpSettings, core: CoreId) -> Self {
        Self {
            is_outdated: core == SEQUENCER && settings.outdated_since.is_some(),
            settings,
            status: SaveStatus::default(),
            is_dumping: false,
            changes_at_start: 0,
            changes_saved: 0,
            reported: None,
            has_changed: false,
            is_congested: false,
            congested_cores: 0,
        }
    }

    pub(super) fn on_ready(&mut self, engine: &mut Engine, cx: &impl DhtContext) {
        self.status.set_last(self.settings.outdated_since.unwrap_or(cx.wall_time()));
        self.report(engine);
    }

    pub(super) fn info(&self, now: Instant) -> SnapshotInfo {
        self.status.info(now)
    }

    pub(super) fn unsaved(&self, engine: &Engine) -> u64 {
        engine.data.changes() - self.changes_saved + u64::from(self.is_outdated)
    }

    /// Returns the parameters of CONFIG GET that concern dumps.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.settings.parameters.iter().cloned().chain([("save", self.settings.intervals.to_string())])
    }

    /// Executes SAVE, BGSAVE or SHUTDOWN SAVE.
    pub(super) fn request(session: &mut Session, request: SnapshotRequest, engine: &mut Engine) {
        session.held.at_barrier = true;
        engine.outbox.request_dump(DumpRequest::Command(session.reserve_reply(), request));
    }

    /// Removes `save` from the names and values of a CONFIG SET, and returns its value.
    pub(super) fn take_intervals(words: &mut Vec<&[u8]>) -> Result<Option<SaveIntervals>> {
        let is_save = |[name, _]: &[&[u8]; 2]| name.eq_ignore_ascii_case(b"save");
        let Some(pair) = words.as_chunks().0.iter().position(is_save) else { return Ok(None) };
        let intervals = SaveIntervals::parse(&String::from_utf8_lossy(words[2 * pair + 1]));
        words.drain(2 * pair..2 * pair + 2);
        intervals.map(Some).ok_or_else(|| parameters::failed("save", "Invalid save parameters"))
    }

    pub(super) fn set_intervals(&mut self, intervals: SaveIntervals, engine: &mut Engine) {
        self.settings.intervals = intervals.clone();
        engine.outbox.request_dump(DumpRequest::SetIntervals(intervals));
    }

    pub(super) fn is_append_only(&self) -> bool {
        self.settings.is_append_only
    }

    pub(super) fn begin_append_only(&mut self, engine: &mut Engine) {
        self.settings.is_append_only = true;
        engine.outbox.request_dump(DumpRequest::AppendOnly);
    }

    pub(super) fn on_event(
        &mut self,
        event: DumpEvent,
        clients: &mut Clients,
        engine: &mut Engine,
        config: &Config,
        cx: &mut impl DhtContext,
    ) {
        match event {
            DumpEvent::Began { writes_rdb_file } => {
                self.is_dumping = true;
                if writes_rdb_file {
                    self.status.on_began(cx.now());
                    self.changes_at_start = engine.data.changes();
                }
            }
            DumpEvent::Ended { .. } if !self.status.is_running() => self.is_dumping = false,
            DumpEvent::Ended { has_failed, took_ms } => {
                self.is_dumping = false;
                self.status.on_ended(has_failed, took_ms, cx.wall_time());
                if !has_failed {
                    self.changes_saved = self.changes_at_start;
                    self.is_outdated = false;
                    self.report(engine);
                }
            }
            DumpEvent::Reply(to, status) => {
                clients.reply_late(to, |reply| status.map(|text| reply.resp().simple(text)), cx)
            }
            DumpEvent::ShutDown(by) => {
                clients.shutdown_requested_late(by, cx);
                config.hooks.terminate.inspect(|terminate| terminate());
            }
            DumpEvent::Intervals(intervals) => self.settings.intervals = intervals,
            DumpEvent::AppendOnly => self.settings.is_append_only = true,
            DumpEvent::Congested(is_congested) => {
                self.congested_cores =
                    if is_congested { self.congested_cores + 1 } else { self.congested_cores - 1 };
                clients.set_dump_congested(self.holds_clients(), cx);
            }
        }
    }

    pub(super) fn holds_clients(&self) -> bool {
        self.congested_cores > 0
    }

    #[inline]
    pub(super) fn end_turn(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        if self.reported.take_if(|reported| *reported != engine.data.changes()).is_some() {
            cx.set_timer(Timer::UnsavedChanges.id(), REPORT_INTERVAL);
            if !core::mem::replace(&mut self.has_changed, true) {
                engine.outbox.request_dump(DumpRequest::FirstChange);
            }
        }
        if self.is_dumping || self.is_congested {
            // Stores that are lent do not count. A long script may have them, and clients must be able to kill it.
            let mut exports = engine.data.stores.iter().flat_map(|store| &store.exports);
            let is_congested = exports.any(|export| export.output.is_congested());
            if core::mem::replace(&mut self.is_congested, is_congested) != is_congested {
                engine.outbox.announce_dump(&DumpEvent::Congested(is_congested));
            }
        }
    }

    pub(super) fn report(&mut self, engine: &mut Engine) {
        self.reported = Some(engine.data.changes());
        let unsaved = self.unsaved(engine);
        engine.outbox.request_dump(DumpRequest::Unsaved(unsaved));
    }
}
