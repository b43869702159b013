//! The reads and writes that wait at a leader.
//!
//! While an entry is uncommitted, further writes gather in one batch, which becomes the next entry. The reads of a turn share one round of
//! heartbeats, which confirms the leadership. Reads therefore write nothing to the log, and do not depend on clocks.

use super::encoding::write_bytes;
use super::link::Responder;
use super::message::Answer;
use consensus::{Group, ProposalId, ReadId};
use machine::Instant;
use std::collections::VecDeque;
use std::mem::take;

/// A batch of this size is proposed without waiting for the previous one.
pub(super) const BATCH_BYTES: usize = 256 << 10;
/// Further reads must be retried while the waiting ones have this size.
const READ_BYTES_MAX: usize = 16 << 20;

type Read = (Vec<u8>, Responder);

#[derive(Default)]
pub(super) struct Requests {
    batch: Vec<u8>,
    batched: Vec<Responder>,
    proposed: VecDeque<(ProposalId, Vec<Responder>)>,
    new_reads: Vec<Read>,
    started_reads: VecDeque<(ReadId, Vec<Read>)>,
    read_bytes: usize,
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.batched.is_empty() && self.proposed.is_empty() && self.read_bytes == 0
    }

    pub(super) fn add_write(&mut self, body: &[u8], responder: Responder, group: &mut Group, now: Instant) {
        write_bytes(&mut self.batch, body);
        self.batched.push(responder);
        if self.batch.len() >= BATCH_BYTES {
            self.propose(group, now);
        }
    }

    pub(super) fn add_read(&mut self, body: &[u8], responder: Responder) {
        if self.read_bytes >= READ_BYTES_MAX {
            return Answer::Busy.send(responder);
        }
        self.read_bytes += body.len();
        self.new_reads.push((body.to_vec(), responder));
    }

    /// Passes the gathered requests to the group. Returns whether there were any.
    pub(super) fn start(&mut self, group: &mut Group, now: Instant) -> bool {
        let has_batch = self.proposed.is_empty() && !self.batched.is_empty();
        if has_batch {
            self.propose(group, now);
        }
        let has_reads = !self.new_reads.is_empty();
        if has_reads {
            self.started_reads.push_back((group.read_index(now), take(&mut self.new_reads)));
        }
        has_batch || has_reads
    }

    fn propose(&mut self, group: &mut Group, now: Instant) {
        match group.propose(now, take(&mut self.batch)) {
            Ok(id) => self.proposed.push_back((id, take(&mut self.batched))),
            Err(_) => self.batched.drain(..).for_each(|responder| Answer::Busy.send(responder)),
        }
    }

    /// Returns the callers of an entry's writes, in order.
    pub(super) fn take_writers(&mut self, id: ProposalId) -> Vec<Responder> {
        let position = self.proposed.iter().position(|(proposed, _)| *proposed == id);
        position
            .and_then(|position| self.proposed.remove(position))
            .map(|(_, writers)| writers)
            .unwrap_or_default()
    }

    pub(super) fn finish_reads(&mut self, id: ReadId, read: impl Fn(&[u8]) -> Answer) {
        let reads = self.started_reads.pop_front_if(|(started, _)| *started == id).into_iter();
        for (body, responder) in reads.flat_map(|(_, reads)| reads) {
            self.read_bytes -= body.len();
            if responder.is_congested() { Answer::Busy } else { read(&body) }.send(responder);
        }
    }

    /// Ends all requests, because the leadership has ended. Dropping the responder of a proposed write reports that its outcome is unknown.
    pub(super) fn redirect(&mut self, leader: Option<u16>) {
        let Self { batched, new_reads, started_reads, .. } = take(self);
        let reads = started_reads.into_iter().flat_map(|(_, reads)| reads).chain(new_reads);
        for responder in reads.map(|(_, responder)| responder).chain(batched) {
            Answer::Redirect(leader).send(responder);
        }
    }
}
