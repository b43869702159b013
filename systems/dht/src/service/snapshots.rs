//! SAVE, BGSAVE and SHUTDOWN SAVE on the client's core. The [sequencer](crate::log::snapshots) takes the snapshots.

use crate::clients::Clients;
use crate::clients::session::Session;
use crate::config::Config;
use crate::log::SEQUENCER;
use crate::message::{DhtContext, Message, RequestOutcome, ToSequencer};
use crate::stats::info::SnapshotInfo;
use dht_data::commands::server_command::SnapshotRequest;
use dht_data::protocol::errors::{Result, StorageError};
use dht_data::protocol::reply::ReplyTo;
use machine::id::Key;
use machine::{Instant, Slab, WallTime};

/// The clients that wait for a snapshot, and the snapshot values that INFO shows.
#[derive(Debug, Default)]
pub(super) struct SnapshotRequests {
    waiters: Slab<Waiter>,
    pub(super) status: SaveStatus,
}

/// The progress and the results of snapshots or of dumps.
#[derive(Debug, Default)]
pub(super) struct SaveStatus {
    began_at: Option<Instant>,
    info: SnapshotInfo,
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    reply_to: ReplyTo,
    request: SnapshotRequest,
    /// The sequencer's answer, once it has arrived.
    outcome: Option<RequestOutcome>,
}

impl SaveStatus {
    /// Sets the time of the last save. At first, that is normally the start of the server.
    pub(super) fn set_last(&mut self, at: WallTime) {
        self.info.last_second = at.millis() / 1000;
    }

    pub(super) fn on_began(&mut self, now: Instant) {
        self.began_at.get_or_insert(now);
    }

    pub(super) fn info(&self, now: Instant) -> SnapshotInfo {
        SnapshotInfo { running_seconds: self.began_at.map(|at| now.since(at).as_secs()), ..self.info }
    }

    pub(super) fn is_running(&self) -> bool {
        self.began_at.is_some()
    }

    pub(super) fn on_ended(&mut self, has_failed: bool, took_ms: u64, now: WallTime) {
        self.began_at = None;
        self.info.has_last_failed = has_failed;
        self.info.last_took_ms = took_ms;
        if !has_failed {
            self.info.finished += 1;
            self.set_last(now);
        }
    }
}

impl SnapshotRequests {
    pub(super) fn request(
        &mut self,
        session: &mut Session,
        request: SnapshotRequest,
        config: &Config,
        cx: &mut impl DhtContext,
    ) -> Result {
        if !config.has_data {
            self.status.info.has_last_failed = true;
            cx.send_to_core(SEQUENCER, Message::ToSequencer(ToSequencer::NoDataDirectory));
            return Err(StorageError::NoDataDirectory.into());
        }
        session.held.at_barrier = true;
        let reply_to = session.reserve_reply();
        let waiter = self.waiters.insert(Waiter { reply_to, request, outcome: None });
        ask_sequencer(waiter, request, cx);
        Ok(())
    }

    pub(super) fn on_requested(
        &mut self,
        waiter: u64,
        outcome: RequestOutcome,
        clients: &mut Clients,
        cx: &mut impl DhtContext,
    ) {
        use SnapshotRequest::{BgRewriteAof, BgSave, Save, Shutdown};
        let key = Key::from_bits(waiter);
        let Some(waiter) = self.waiters.get_mut(key) else { return };
        waiter.outcome = Some(outcome);
        let status = match (waiter.request, outcome) {
            (Save, RequestOutcome::Started) | (Shutdown, _) => return,
            (BgSave { .. }, RequestOutcome::Started) => Ok("Background saving started"),
            (BgRewriteAof, RequestOutcome::Started) => Ok("Background append only file rewriting started"),
            (_, RequestOutcome::Scheduled) => Ok("Background saving scheduled"),
            (_, RequestOutcome::Busy) => Err(StorageError::SnapshotInProgress),
        };
        answer(waiter.reply_to, status.map_err(Into::into), clients, cx);
        self.waiters.remove(key);
    }

    pub(super) fn on_ended(
        &mut self,
        error: Option<StorageError>,
        took_ms: u64,
        clients: &mut Clients,
        config: &Config,
        cx: &mut impl DhtContext,
    ) {
        self.status.on_ended(error.is_some(), took_ms, cx.wall_time());
        for key in self.waiters.keys() {
            let Some(waiter) = self.waiters.get_mut(key) else { continue };
            let Waiter { reply_to, request, .. } = *waiter;
            match (waiter.outcome.take(), request, error) {
                (None, ..) => {}
                (Some(RequestOutcome::Started), SnapshotRequest::Shutdown, None) => {
                    self.waiters.remove(key);
                    clients.shutdown_requested_late(reply_to, cx);
                    config.hooks.terminate.inspect(|terminate| terminate());
                }
                (Some(RequestOutcome::Started), ..) => {
                    self.waiters.remove(key);
                    answer(reply_to, error.map_or(Ok("OK"), |error| Err(error.into())), clients, cx);
                }
                // This is a SHUTDOWN SAVE that arrived during another snapshot. That snapshot has ended, so ask again.
                (Some(RequestOutcome::Busy | RequestOutcome::Scheduled), ..) => {
                    ask_sequencer(key, request, cx)
                }
            }
        }
    }
}

fn answer(to: ReplyTo, status: Result<&str>, clients: &mut Clients, cx: &mut impl DhtContext) {
    clients.reply_late(to, |reply| status.map(|text| reply.resp().simple(text)), cx);
}

fn ask_sequencer(waiter: Key, request: SnapshotRequest, cx: &mut impl DhtContext) {
    let message = ToSequencer::RequestSnapshot {
        waiter: waiter.to_bits(),
        is_urgent: matches!(request, SnapshotRequest::Save | SnapshotRequest::Shutdown),
        is_scheduled: request == SnapshotRequest::BgSave { is_scheduled: true },
    };
    cx.send_to_core(SEQUENCER, Message::ToSequencer(message));
}
