//! Snapshots: the requests of clients for one, and on core 0 what [all cores](crate::persistence::snapshot) do together.

use super::Dht;
use crate::clients::owned_reply::OwnedReply;
use crate::clients::session::Session;
use crate::commands::table::index_of;
use crate::message::{DhtContext, Message, Work};
use crate::multi_core::combined_reply::Combine;
use crate::multi_core::transaction::{CoreShare, MultiCoreCommand, Plan};
use crate::persistence::snapshot::{
    COORDINATOR, Coordination, RequestOutcome, SnapshotMessage, SnapshotRequest, Waiter,
};
use crate::protocol::errors::ExecutionError;
use crate::protocol::reply::{Reply, ReplyTo};
use core::time::Duration;
use machine::{CoreId, Instant};

/// Why a shutdown is a failure.
pub(super) const LAST_SNAPSHOT_LOST: &str = "the last snapshot could not be written, or not within --drain-timeout: what has changed since the one before is lost";

const BGSAVE: usize = index_of("bgsave");

/// After a failure, only a client can start one for so long.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);
/// How often one begins again because all keys were removed meanwhile.
const RETRIES_MAX: u32 = 16;

impl Dht {
    /// SAVE and its like.
    pub(super) fn snapshot_for(
        &mut self,
        session: &mut Session,
        request: SnapshotRequest,
        cx: &mut impl DhtContext,
    ) {
        let (format, snapshots) = (session.format(), &mut self.keyspace.store.snapshots);
        let is_urgent = matches!(request, SnapshotRequest::Save | SnapshotRequest::Shutdown);
        if !self.config.has_data {
            let error = ExecutionError::NoDataDirectory;
            // The client's next request may be INFO, and be read before this core receives its own message.
            snapshots.info.has_last_failed = true;
            let ended = SnapshotMessage::Ended { error: Some(error), took_ms: 0, is_last: false };
            self.send_snapshot_to_all(ended, cx);
            return self.clients.reply(session, OwnedReply::from(error), format, cx);
        }
        let reply_to = session.reserve_reply(format);
        snapshots.waiters.push(Waiter { reply_to, request, has_begun: false });
        let is_scheduled = request == SnapshotRequest::BgSave { is_scheduled: true };
        let message = SnapshotMessage::Request { waiter: Some(reply_to), is_urgent, is_scheduled };
        self.send_snapshot(COORDINATOR, message, cx);
    }

    pub(super) fn on_snapshot_message(
        &mut self,
        from: CoreId,
        message: SnapshotMessage,
        cx: &mut impl DhtContext,
    ) {
        let snapshots = &mut self.keyspace.store.snapshots;
        match message {
            SnapshotMessage::Request { waiter, is_urgent, is_scheduled } => {
                let outcome = match &snapshots.coordination {
                    None => RequestOutcome::Started,
                    Some(_) if is_scheduled => RequestOutcome::Scheduled,
                    Some(_) => RequestOutcome::Busy,
                };
                snapshots.is_scheduled |= outcome == RequestOutcome::Scheduled;
                if let Some(waiter) = waiter {
                    self.send_snapshot(from, SnapshotMessage::Response { waiter, outcome }, cx);
                }
                if outcome == RequestOutcome::Started {
                    self.begin_snapshot(is_urgent, 0, cx.now(), cx);
                }
            }
            SnapshotMessage::Response { waiter, outcome } => self.request_answered(waiter, outcome, cx),
            SnapshotMessage::Written { number } => {
                if let Some(coordination) = snapshots.coordination(number) {
                    coordination.unwritten -= 1;
                    if coordination.unwritten == 0 {
                        self.send_snapshot_to_all(SnapshotMessage::Commit { number }, cx);
                    }
                }
            }
            SnapshotMessage::Commit { number } => self.keyspace.store.commit_core_snapshot(number, cx),
            SnapshotMessage::Committed { number } => {
                if let Some(coordination) = snapshots.coordination(number) {
                    coordination.uncommitted -= 1;
                    if coordination.uncommitted == 0 {
                        self.end_snapshot(None, cx);
                    }
                }
            }
            SnapshotMessage::Failed { number, error } => self.snapshot_failed(number, error, cx),
            SnapshotMessage::Abort { number } => self.keyspace.store.abort_core_snapshot(number, cx),
            SnapshotMessage::Ended { error, took_ms, is_last } => {
                snapshots.has_ended = is_last;
                if let (Some(error), Some(warn), COORDINATOR) = (error, self.config.warn, self.shard.core) {
                    warn(&format!("a snapshot failed: {}", error.text()));
                }
                if is_last && error.is_some() {
                    cx.fail(LAST_SNAPSHOT_LOST);
                }
                self.snapshot_ended(error, took_ms, cx);
            }
            SnapshotMessage::Drained { saves } => {
                snapshots.drained += 1;
                snapshots.is_nosave |= !saves;
                if snapshots.drained == self.shard.cores {
                    self.save_at_stop(cx);
                }
            }
        }
    }

    /// On core 0: nothing changes any more. The last snapshot takes the place of one in progress, which would miss something.
    fn save_at_stop(&mut self, cx: &mut impl DhtContext) {
        let snapshots = &self.keyspace.store.snapshots;
        match &snapshots.coordination {
            _ if snapshots.is_nosave => {
                let ended = SnapshotMessage::Ended { error: None, took_ms: 0, is_last: true };
                self.send_snapshot_to_all(ended, cx);
            }
            Some(Coordination { number, .. }) => self.snapshot_failed(*number, None, cx),
            None => self.begin_snapshot(true, 0, cx.now(), cx),
        }
    }

    /// On core 0: every core has set the moment, or could not.
    pub(super) fn snapshot_point_set(
        &mut self,
        number: u64,
        error: Option<ExecutionError>,
        cx: &mut impl DhtContext,
    ) {
        let Some(coordination) = self.keyspace.store.snapshots.coordination(number) else { return };
        coordination.has_point = true;
        if let Some(failure) = error.map(Some).or(coordination.failure) {
            self.snapshot_failed(number, failure, cx);
        }
    }

    /// On core 0: the next snapshot. A command of all cores sets its moment.
    fn begin_snapshot(&mut self, is_urgent: bool, retries: u32, began_at: Instant, cx: &mut impl DhtContext) {
        let (snapshots, cores) = (&mut self.keyspace.store.snapshots, self.shard.cores);
        snapshots.last_number += 1;
        let (number, is_last) = (snapshots.last_number, snapshots.drained == cores);
        let is_urgent = is_urgent || is_last;
        snapshots.coordination = Some(Coordination {
            number,
            is_urgent,
            is_last,
            began_at,
            unwritten: cores,
            uncommitted: cores,
            retries,
            has_point: false,
            failure: None,
        });
        let plan = Plan::AllKeys(Work::SnapshotPoint { number, is_urgent });
        let shares = self.shard.all_cores().map(CoreShare::new).collect();
        let command = MultiCoreCommand::new(plan, shares, self.combined(Combine::Ok), BGSAVE as u8);
        let key = self.commands.insert(command);
        if let Some(reply) = self.advance(key, cx) {
            self.snapshot_point_set(number, reply.error(), cx);
        }
    }

    /// On core 0: some core failed. Without an error the snapshot begins again.
    fn snapshot_failed(&mut self, number: u64, error: Option<ExecutionError>, cx: &mut impl DhtContext) {
        let Some(coordination) = self.keyspace.store.snapshots.coordination(number) else { return };
        if !coordination.has_point {
            // Some core has yet to begin, and would not learn that it is over.
            coordination.failure.get_or_insert(error);
            return;
        }
        let Coordination { is_urgent, retries, began_at, .. } = *coordination;
        self.send_snapshot_to_all(SnapshotMessage::Abort { number }, cx);
        match error {
            None if retries + 1 < RETRIES_MAX => self.begin_snapshot(is_urgent, retries + 1, began_at, cx),
            None => self.end_snapshot(Some(ExecutionError::SnapshotOutrun), cx),
            Some(error) => self.end_snapshot(Some(error), cx),
        }
    }

    /// On core 0: the snapshot is over.
    fn end_snapshot(&mut self, error: Option<ExecutionError>, cx: &mut impl DhtContext) {
        let Some(coordination) = self.keyspace.store.snapshots.coordination.take() else { return };
        let took_ms = cx.now().since(coordination.began_at).as_millis() as u64;
        let is_last = coordination.is_last;
        self.send_snapshot_to_all(SnapshotMessage::Ended { error, took_ms, is_last }, cx);
        if core::mem::take(&mut self.keyspace.store.snapshots.is_scheduled) {
            self.begin_snapshot(false, 0, cx.now(), cx);
        }
    }

    /// Core 0 has answered the request of a client of this core.
    fn request_answered(&mut self, waiter: ReplyTo, outcome: RequestOutcome, cx: &mut impl DhtContext) {
        use SnapshotRequest::{BgRewriteAof, BgSave, Save, Shutdown};
        let snapshots = &mut self.keyspace.store.snapshots;
        let waiters = &mut snapshots.waiters;
        let Some(index) = waiters.iter().position(|known| known.reply_to == waiter) else { return };
        let request = waiters[index].request;
        let reply = match (request, outcome) {
            (Save | Shutdown, RequestOutcome::Started) => {
                waiters[index].has_begun = true;
                return;
            }
            // It asks again when the one in progress is over.
            (Shutdown, RequestOutcome::Busy | RequestOutcome::Scheduled) => return,
            (BgSave { .. } | BgRewriteAof, RequestOutcome::Started) => {
                // A client that polls INFO must see the snapshot in progress before this core's part has begun.
                snapshots.began_at.get_or_insert(cx.now());
                success(request)
            }
            (_, RequestOutcome::Scheduled) => OwnedReply::Status("Background saving scheduled"),
            (_, RequestOutcome::Busy) => ExecutionError::SnapshotInProgress.into(),
        };
        waiters.remove(index);
        self.clients.reply_late(waiter, reply, cx);
    }

    /// The snapshot is over everywhere.
    fn snapshot_ended(&mut self, error: Option<ExecutionError>, took_ms: u64, cx: &mut impl DhtContext) {
        let snapshots = &mut self.keyspace.store.snapshots;
        (snapshots.is_requested, snapshots.began_at) = (false, None);
        (snapshots.info.has_last_failed, snapshots.info.last_took_ms) = (error.is_some(), took_ms);
        if error.is_none() {
            snapshots.info.finished += 1;
            snapshots.info.last_second = cx.wall_time().millis() / 1000;
        } else {
            snapshots.not_before = cx.now() + FAILURE_PAUSE;
        }
        let waiters = core::mem::take(&mut snapshots.waiters);
        let (begun, waiting): (Vec<Waiter>, Vec<Waiter>) =
            waiters.into_iter().partition(|waiter| waiter.has_begun);
        snapshots.waiters.clone_from(&waiting);
        for waiter in waiting.iter().filter(|waiter| waiter.request == SnapshotRequest::Shutdown) {
            let waiter = Some(waiter.reply_to);
            let again = SnapshotMessage::Request { waiter, is_urgent: true, is_scheduled: false };
            self.send_snapshot(COORDINATOR, again, cx);
        }
        for Waiter { reply_to, request, .. } in begun {
            match (request, error) {
                (SnapshotRequest::Shutdown, None) => {
                    if self.clients.shutdown_requested_late(reply_to, cx)
                        && let Some(terminate) = self.config.terminate
                    {
                        terminate();
                    }
                }
                (_, None) => drop(self.clients.reply_late(reply_to, success(request), cx)),
                (_, Some(error)) => drop(self.clients.reply_late(reply_to, OwnedReply::from(error), cx)),
            }
        }
    }

    pub(super) fn send_snapshot(&mut self, to: CoreId, message: SnapshotMessage, cx: &mut impl DhtContext) {
        self.messages.send(to, &Message::Snapshot(message), None, cx);
    }

    fn send_snapshot_to_all(&mut self, message: SnapshotMessage, cx: &mut impl DhtContext) {
        self.shard.all_cores().for_each(|core| self.send_snapshot(core, message, cx));
    }
}

/// The reply to a request that was fulfilled.
fn success(request: SnapshotRequest) -> OwnedReply {
    match request {
        SnapshotRequest::Save | SnapshotRequest::Shutdown => Reply::Ok.into(),
        SnapshotRequest::BgSave { .. } => OwnedReply::Status("Background saving started"),
        SnapshotRequest::BgRewriteAof => OwnedReply::Status("Background append only file rewriting started"),
    }
}
