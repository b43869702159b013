//! SAVE, BGSAVE and SHUTDOWN on the client's core. The [sequencer](crate::log::snapshots) takes the snapshots.

use super::DhtCore;
use super::shutdown::Shutdown;
use crate::clients::session::Session;
use crate::log::SEQUENCER;
use crate::message::{DhtContext, Message, RequestOutcome, ToSequencer};
use crate::stats::info::SnapshotInfo;
use dht_data::commands::server_command::SnapshotRequest;
use dht_data::protocol::errors::{Result, StorageError};
use dht_data::protocol::reply::ReplyTo;
use machine::id::Key;
use machine::{Instant, Slab};

/// The clients that wait for a snapshot, and the snapshot values that INFO shows.
#[derive(Debug, Default)]
pub(super) struct SnapshotRequests {
    waiters: Slab<Waiter>,
    pub(super) began_at: Option<Instant>,
    pub(super) info: SnapshotInfo,
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    reply_to: ReplyTo,
    request: SnapshotRequest,
    /// The sequencer's answer, once it has arrived.
    outcome: Option<RequestOutcome>,
}

impl DhtCore {
    pub(super) fn request_snapshot(
        &mut self,
        session: &mut Session,
        request: SnapshotRequest,
        cx: &mut impl DhtContext,
    ) -> Result {
        if !self.config.has_data {
            self.snapshots.info.has_last_failed = true;
            cx.send_to_core(SEQUENCER, Message::ToSequencer(ToSequencer::NoDataDirectory));
            return Err(StorageError::NoDataDirectory.into());
        }
        session.is_at_barrier = true;
        let waiter = self.snapshots.waiters.insert(Waiter {
            reply_to: session.reserve_reply(),
            request,
            outcome: None,
        });
        self.ask_sequencer(waiter, request, cx);
        Ok(())
    }

    fn ask_sequencer(&mut self, waiter: Key, request: SnapshotRequest, cx: &mut impl DhtContext) {
        let message = ToSequencer::RequestSnapshot {
            waiter: waiter.to_bits(),
            is_urgent: matches!(request, SnapshotRequest::Save | SnapshotRequest::Shutdown),
            is_scheduled: request == SnapshotRequest::BgSave { is_scheduled: true },
        };
        cx.send_to_core(SEQUENCER, Message::ToSequencer(message));
    }

    /// Executes SHUTDOWN. The client gets no reply, because its connection ends with the process.
    pub(super) fn request_shutdown(
        &mut self,
        session: &mut Session,
        saves: Option<bool>,
        cx: &mut impl DhtContext,
    ) -> Result {
        let terminate = self.config.terminate.ok_or("ERR SHUTDOWN is disabled on this server")?;
        if saves == Some(true) {
            return self.request_snapshot(session, SnapshotRequest::Shutdown, cx);
        }
        if let Shutdown::Running { saves: saves_at_stop } = &mut self.shutdown {
            *saves_at_stop = saves.is_none();
        }
        let by = session.reserve_reply();
        self.clients.shutdown_requested(session, by);
        terminate();
        Ok(())
    }

    pub(super) fn on_snapshot_requested(
        &mut self,
        waiter: u64,
        outcome: RequestOutcome,
        cx: &mut impl DhtContext,
    ) {
        use SnapshotRequest::{BgRewriteAof, BgSave, Save, Shutdown};
        let key = Key::from_bits(waiter);
        let Some(waiter) = self.snapshots.waiters.get_mut(key) else { return };
        waiter.outcome = Some(outcome);
        let status = match (waiter.request, outcome) {
            (Save, RequestOutcome::Started) | (Shutdown, _) => return,
            (BgSave { .. }, RequestOutcome::Started) => Ok("Background saving started"),
            (BgRewriteAof, RequestOutcome::Started) => Ok("Background append only file rewriting started"),
            (_, RequestOutcome::Scheduled) => Ok("Background saving scheduled"),
            (_, RequestOutcome::Busy) => Err(StorageError::SnapshotInProgress),
        };
        self.answer_waiter(key, status, cx);
    }

    pub(super) fn on_snapshot_ended(
        &mut self,
        error: Option<StorageError>,
        took_ms: u64,
        cx: &mut impl DhtContext,
    ) {
        let SnapshotRequests { began_at, info, .. } = &mut self.snapshots;
        *began_at = None;
        info.has_last_failed = error.is_some();
        info.last_took_ms = took_ms;
        if error.is_none() {
            info.finished += 1;
            info.last_second = cx.wall_time().millis() / 1000;
        }
        for key in self.snapshots.waiters.keys() {
            let Some(waiter) = self.snapshots.waiters.get_mut(key) else { continue };
            let Waiter { reply_to, request, .. } = *waiter;
            match (waiter.outcome.take(), request, error) {
                (None, ..) => {}
                (Some(RequestOutcome::Started), SnapshotRequest::Shutdown, None) => {
                    self.snapshots.waiters.remove(key);
                    self.clients.shutdown_requested_late(reply_to, cx);
                    self.config.terminate.inspect(|terminate| terminate());
                }
                (Some(RequestOutcome::Started), ..) => {
                    self.answer_waiter(key, error.map_or(Ok("OK"), Err), cx)
                }
                // This is a SHUTDOWN SAVE that arrived during another snapshot. That snapshot has ended, so ask again.
                (Some(RequestOutcome::Busy | RequestOutcome::Scheduled), ..) => {
                    self.ask_sequencer(key, request, cx)
                }
            }
        }
    }

    fn answer_waiter(
        &mut self,
        key: Key,
        status: core::result::Result<&str, StorageError>,
        cx: &mut impl DhtContext,
    ) {
        let Some(waiter) = self.snapshots.waiters.remove(key) else { return };
        self.clients.reply_late(
            waiter.reply_to,
            |reply| Ok(status.map(|text| reply.resp().simple(text))?),
            cx,
        );
    }
}
