//! Snapshots. This module compacts a node's own log into one record, and sends the service's state to followers that
//! are far behind.

use crate::group::{Effect, Group};
use crate::members::{MemberId, node_id};
use crate::message::{Body, Message, Meta};
use crate::record::Record;
use crate::store::Offer;
use machine::Instant;
use raft::{SnapshotStatus, eraftpb};

impl Group {
    /// Returns one record that replaces all records that the group has logged so far, and drops old entries from
    /// memory.
    ///
    /// Call this method only after handling all effects. The service must also store its own state as of the index
    /// [`applied`](Self::applied). Write the returned record and that state with `Context::write_snapshot`, and commit
    /// the snapshot at the position of the last logged record.
    #[must_use]
    pub fn keep(&mut self) -> Vec<u8> {
        let meta = self.applied_meta().expect("the term of the last applied entry is retained");
        let (applied, tail) = (meta.index, self.config.tail);
        let identity = self.membership.as_ref().map(|membership| membership.identity().clone());
        let needed_after = self.parts.oldest_index().unwrap_or(applied);
        let store = self.raft().mut_store();
        let record = Record::Base { identity, hard: store.hard, meta, entries: store.after(applied) };
        store.trim(applied.saturating_sub(tail).min(needed_after));
        record.write()
    }

    /// Provides the current serialized state in response to `SnapshotWanted`. The group keeps the bytes in memory until
    /// they have been sent to the lagging followers.
    pub fn offer_snapshot(&mut self, now: Instant, bytes: Vec<u8>) {
        self.catch_up(now);
        if let Some(meta) = self.applied_meta().filter(|meta| meta.index > 0) {
            self.raft().mut_store().offer = Some(Offer { meta, bytes: bytes.into() });
        }
    }

    /// Returns the index, term and members of the last applied entry.
    pub(crate) fn applied_meta(&mut self) -> Option<Meta> {
        let index = self.applied();
        let term = self.raft().store().term_of(index)?;
        let eraftpb::ConfState { mut voters, mut learners, .. } =
            self.raft().raft.prs().conf().to_conf_state();
        voters.sort_unstable();
        learners.sort_unstable();
        Some(Meta { index, term, voters, learners })
    }

    pub(crate) fn take_part(
        &mut self,
        from: MemberId,
        term: u64,
        meta: Meta,
        offset: u64,
        total: u64,
        bytes: &[u8],
    ) {
        let index = meta.index;
        let Some((next, is_complete)) = self.parts.take((from, term), &meta, offset, total, bytes) else {
            return;
        };
        self.send(from, Body::PartArrived { index, next });
        if is_complete {
            let mut snapshot = eraftpb::Snapshot::default();
            snapshot.set_metadata(meta.to_raft());
            let mut message = eraftpb::Message { from, to: self.id, term, ..Default::default() };
            message.set_msg_type(eraftpb::MessageType::MsgSnapshot);
            message.set_snapshot(snapshot);
            let _ = self.raft().step(message);
        }
    }

    pub(crate) fn part_arrived(&mut self, from: MemberId, index: u64, next: u64) {
        let deadline = self.time.now + 2 * self.config.election;
        if self.parts.arrived(from, index, next, deadline) {
            self.raft().report_snapshot(from, SnapshotStatus::Finish);
        }
        self.send_parts(from);
    }

    pub(crate) fn send_parts(&mut self, to: MemberId) {
        for part in self.parts.next(to, self.config.part_max.max(1)) {
            self.send(to, part);
        }
    }

    fn send(&mut self, member: MemberId, body: Body) {
        let Some(to) = node_id(member) else { return };
        let message = Message { term: self.term().max(1), route: self.route_to(member), body };
        self.effects.push_back(Effect::Send { to, message });
    }
}
