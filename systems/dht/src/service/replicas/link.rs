//! The connection of one replica: the phases of its synchronization, its acknowledgements and its limits.

use super::abilities::Identity;
use super::stream::Stream;
use crate::clients::Clients;
use crate::message::DhtContext;
use crate::service::rdb_transfer::{RdbTransfer, end_export};
use crate::stats::replicas::{ReplicaState, ReplicaStatus};
use core::time::Duration;
use dht_data::commands::server_command::Acknowledged;
use dht_data::config::output_limits::OutputLimit;
use dht_data::keyspace::effect::translation::Requirement;
use dht_data::keyspace::export::ExportId;
use machine::{ConnId, Instant, Piece};

pub(super) const LAGS: &str = "its lag exceeds the `replica` limit of client-output-buffer-limit";
const SILENT: &str = "it has not responded within repl-timeout";

#[derive(Debug)]
pub(super) struct Link {
    pub(super) conn: ConnId,
    pub(super) identity: Identity,
    pub(super) phase: Phase,
    /// The commands that the replica supports. Until it is online, this is the requirement of its snapshot.
    pub(super) supports: Requirement,
    /// The offset up to which the replica has been sent the stream, or its snapshot covers it.
    pub(super) sent: u64,
    pub(super) acknowledged: Acknowledged,
    active_at: Instant,
    silent_seconds: u64,
    /// The bytes that the replica had accepted at the last check.
    taken: u64,
    over_soft_limit_since: Option<Instant>,
}

#[derive(Debug)]
pub(super) enum Phase {
    /// The export has yet to begin, or the writes in it have yet to be committed. `header` has the first bytes of the file.
    Preparing {
        transfer: RdbTransfer,
        header: Vec<Vec<u8>>,
    },
    Sending {
        transfer: RdbTransfer,
        is_pulling: bool,
    },
    /// The replica looks for the snapshot's mark at the end of its input, so nothing may follow until it has acknowledged the snapshot.
    Loading,
    Online,
}

impl Link {
    pub(super) fn new(conn: ConnId, identity: Identity, phase: Phase, now: Instant) -> Self {
        Self {
            conn,
            identity,
            phase,
            supports: Requirement::default(),
            sent: 0,
            acknowledged: Acknowledged::default(),
            active_at: now,
            silent_seconds: 0,
            taken: 0,
            over_soft_limit_since: None,
        }
    }

    pub(super) fn export(&self) -> Option<ExportId> {
        match &self.phase {
            Phase::Preparing { transfer, .. } | Phase::Sending { transfer, .. } => Some(transfer.id),
            Phase::Loading | Phase::Online => None,
        }
    }

    pub(super) fn is_online(&self) -> bool {
        matches!(self.phase, Phase::Online)
    }

    /// Returns the offset from which the backlog must be kept for this replica.
    pub(super) fn unsent_from(&self) -> Option<u64> {
        (!matches!(self.phase, Phase::Preparing { .. })).then_some(self.sent)
    }

    /// Answers PSYNC, once the snapshot is committed.
    pub(super) fn on_point(&mut self, stream: &mut Stream, clients: &mut Clients, cx: &mut impl DhtContext) {
        let Phase::Preparing { transfer, header } = core::mem::replace(&mut self.phase, Phase::Loading)
        else {
            unreachable!("an export has one point")
        };
        self.phase = Phase::Sending { transfer, is_pulling: false };
        self.sent = stream.join();
        let reply = format!("+FULLRESYNC {} {}\r\n", stream.id, self.sent);
        clients.send_raw(self.conn, [Piece::Bytes(reply.as_bytes())], cx);
        self.send_snapshot(header, clients, cx);
    }

    pub(super) fn send_snapshot(
        &mut self,
        parts: Vec<Vec<u8>>,
        clients: &mut Clients,
        cx: &mut impl DhtContext,
    ) {
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        clients.send_raw(self.conn, parts.map(|part| Piece::Blob(part.into())), cx);
        if let Phase::Sending { transfer, .. } = &self.phase
            && transfer.is_complete()
        {
            end_export(transfer.id, cx);
            self.phase = Phase::Loading;
        }
    }

    /// Continues the snapshot or the stream, as far as the connection has room.
    pub(super) fn send(&mut self, stream: &Stream, clients: &mut Clients, cx: &mut impl DhtContext) {
        match &mut self.phase {
            Phase::Sending { transfer, is_pulling } if !*is_pulling && clients.has_room(self.conn, cx) => {
                *is_pulling = true;
                transfer.pull(cx);
            }
            Phase::Online => {
                while self.sent < stream.end() && clients.has_room(self.conn, cx) {
                    let bytes = stream.bytes_after(self.sent);
                    self.sent += bytes.len() as u64;
                    clients.send_raw(self.conn, [Piece::Bytes(bytes)], cx);
                }
            }
            Phase::Preparing { .. } | Phase::Sending { .. } | Phase::Loading => {}
        }
    }

    /// Must be called every second. Returns the reason if the link must be closed.
    pub(super) fn check(
        &mut self,
        stream: &Stream,
        limit: OutputLimit,
        timeout: Duration,
        clients: &mut Clients,
        cx: &mut impl DhtContext,
    ) -> Option<&'static str> {
        let now = cx.now();
        let taken = core::mem::replace(&mut self.taken, cx.progress(self.conn).taken);
        let is_excused = match self.phase {
            Phase::Preparing { .. } => {
                // An empty line keeps the replica from timing out.
                clients.send_raw(self.conn, [Piece::Bytes(b"\n")], cx);
                true
            }
            Phase::Sending { is_pulling: true, .. } => true,
            Phase::Sending { .. } | Phase::Loading => taken != self.taken,
            Phase::Online => false,
        };
        let heard_at = clients.get(self.conn)?.last_request_at;
        self.active_at = if is_excused { now } else { self.active_at.max(heard_at) };
        self.silent_seconds = now.since(self.active_at).as_secs();
        let is_over = limit.soft > 0 && self.lag(stream) > limit.soft;
        self.over_soft_limit_since = is_over.then(|| self.over_soft_limit_since.unwrap_or(now));
        if self
            .over_soft_limit_since
            .is_some_and(|since| now.since(since).as_secs() > limit.soft_seconds.into())
        {
            return Some(LAGS);
        }
        (now.since(self.active_at) > timeout).then_some(SILENT)
    }

    /// The bytes of the stream that wait for this replica.
    pub(super) fn lag(&self, stream: &Stream) -> u64 {
        self.unsent_from().map_or(0, |offset| stream.end() - offset)
    }

    pub(super) fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            host: self.identity.host.clone(),
            port: self.identity.port,
            state: match self.phase {
                Phase::Preparing { .. } => ReplicaState::Waiting,
                Phase::Sending { .. } | Phase::Loading => ReplicaState::Snapshot,
                Phase::Online => ReplicaState::Online,
            },
            offset: self.acknowledged.applied,
            silent_seconds: self.silent_seconds,
        }
    }
}
