//! Keeps the replies of one connection in request order.
//!
//! A request may be answered immediately, or later by another core. A reply is buffered while an earlier request is
//! unanswered. In the common case, when no request is pending, replies bypass the queue.

use crate::blob::Blob;
use std::collections::VecDeque;

/// A piece of an outgoing reply.
#[derive(Debug)]
pub enum Piece<'a> {
    /// Bytes that are copied.
    Bytes(&'a [u8]),
    /// A blob that is moved without copying.
    Blob(Blob),
}

/// Identifies a request whose reply will arrive later.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A queue that releases the replies of one connection in request order.
#[derive(Debug, Default)]
pub struct ReplyQueue {
    /// The ticket of the first slot.
    first: u64,
    slots: VecDeque<Slot>,
    /// The number of reply bytes that are buffered behind an unanswered request.
    buffered: usize,
}

#[derive(Debug, Default)]
struct Slot {
    answered: bool,
    parts: Parts,
}

/// The number of bytes of a reply that can be buffered without an allocation.
const HEAD_MAX: usize = 62;

/// A buffered reply. The first bytes are stored inline, and the remaining pieces on the heap.
#[derive(Debug)]
struct Parts {
    head: [u8; HEAD_MAX],
    head_len: u8,
    rest: Vec<Part>,
}

impl Default for Parts {
    fn default() -> Self {
        Self { head: [0; HEAD_MAX], head_len: 0, rest: Vec::new() }
    }
}

impl Parts {
    /// Removes all pieces and passes them to `out` in order. Returns their total length in bytes.
    #[inline]
    fn release(&mut self, out: &mut impl FnMut(Piece<'_>)) -> usize {
        let mut bytes = usize::from(core::mem::take(&mut self.head_len));
        if bytes > 0 {
            out(Piece::Bytes(&self.head[..bytes]));
        }
        if !self.rest.is_empty() {
            for part in self.rest.drain(..) {
                bytes += part.len();
                part.release(out);
            }
        }
        bytes
    }
}

#[derive(Debug)]
enum Part {
    Bytes(Vec<u8>),
    Blob(Blob),
}

impl Part {
    fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Blob(blob) => blob.len(),
        }
    }

    fn release(self, out: &mut impl FnMut(Piece<'_>)) {
        match self {
            Self::Bytes(bytes) => out(Piece::Bytes(&bytes)),
            Self::Blob(blob) => out(Piece::Blob(blob)),
        }
    }
}

impl ReplyQueue {
    /// Creates an empty queue.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty queue whose first ticket is `first`.
    pub(crate) fn beginning_at(first: u64) -> Self {
        Self { first, ..Self::default() }
    }

    /// The number of the next ticket.
    pub(crate) fn next_ticket(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    /// Returns whether all replies have been released, so that the next reply may be written directly.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns whether all replies before `ticket` have been released. If so, the pieces of this ticket's reply are
    /// passed on without being buffered.
    #[must_use]
    pub fn is_first(&self, ticket: Ticket) -> bool {
        ticket.0 == self.first
    }

    /// Returns the number of slots. A slot holds either an unanswered request, or replies that are buffered behind such a request.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns whether the queue has no slots.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the number of reply bytes that are buffered behind an unanswered request.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.buffered
    }

    /// Adds a reply that is already available. It is passed to `out` if the queue is empty, and buffered otherwise.
    pub fn reply_now(&mut self, piece: Piece<'_>, out: &mut impl FnMut(Piece<'_>)) {
        match self.slots.back_mut() {
            None => out(piece),
            // Consecutive complete replies share a slot, because they are released together.
            Some(last) if last.answered => self.buffered += buffer_piece(&mut last.parts, piece),
            Some(_) => {
                let mut slot = Slot { answered: true, parts: Parts::default() };
                self.buffered += buffer_piece(&mut slot.parts, piece);
                self.slots.push_back(slot);
            }
        }
    }

    /// Reserves a slot for a request that will be answered later.
    #[inline]
    pub fn reserve(&mut self) -> Ticket {
        self.slots.push_back(Slot::default());
        Ticket(self.first + self.slots.len() as u64 - 1)
    }

    /// Adds a piece to a reserved reply. The piece is passed to `out` if all earlier replies are complete, and buffered
    /// otherwise.
    pub fn part(&mut self, ticket: Ticket, piece: Piece<'_>, out: &mut impl FnMut(Piece<'_>)) {
        let Some(slot) = self.slot(ticket) else { return };
        if ticket.0 == self.first {
            out(piece);
        } else {
            self.buffered += buffer_piece(&mut self.slots[slot].parts, piece);
        }
    }

    /// Marks a reply as complete, and passes all replies that are no longer blocked to `out` in order.
    pub fn complete(&mut self, ticket: Ticket, out: &mut impl FnMut(Piece<'_>)) {
        let Some(slot) = self.slot(ticket) else { return };
        self.slots[slot].answered = true;
        // Release the complete replies at the front. Also release the buffered pieces of the first incomplete reply,
        // because no earlier reply blocks them.
        while let Some(front) = self.slots.front_mut() {
            self.buffered -= front.parts.release(out);
            if !front.answered {
                return;
            }
            self.slots.pop_front();
            self.first += 1;
        }
    }

    /// Calls [`part`](Self::part) and [`complete`](Self::complete) for a reply that consists of one piece.
    pub fn complete_with(&mut self, ticket: Ticket, piece: Piece<'_>, out: &mut impl FnMut(Piece<'_>)) {
        self.part(ticket, piece, out);
        self.complete(ticket, out);
    }

    /// Returns the index of the ticket's slot, or `None` if the ticket is unknown or already complete.
    #[inline]
    fn slot(&self, ticket: Ticket) -> Option<usize> {
        let index = usize::try_from(ticket.0.checked_sub(self.first)?).ok()?;
        self.slots.get(index).filter(|slot| !slot.answered)?;
        Some(index)
    }
}

/// Appends a piece to a buffered reply and returns the piece's length in bytes.
#[inline]
fn buffer_piece(parts: &mut Parts, piece: Piece<'_>) -> usize {
    let Parts { head, head_len, rest: parts } = parts;
    if let Piece::Bytes(bytes) = piece
        && parts.is_empty()
        && let Some(room) = head[usize::from(*head_len)..].get_mut(..bytes.len())
    {
        room.copy_from_slice(bytes);
        *head_len += bytes.len() as u8;
        return bytes.len();
    }
    match (piece, parts.last_mut()) {
        (Piece::Bytes(bytes), Some(Part::Bytes(last))) => {
            last.extend_from_slice(bytes);
            bytes.len()
        }
        (Piece::Bytes(bytes), _) => {
            parts.push(Part::Bytes(bytes.to_vec()));
            bytes.len()
        }
        (Piece::Blob(blob), _) => {
            let len = blob.len();
            parts.push(Part::Blob(blob));
            len
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Seed;

    fn collect(into: &mut Vec<u8>) -> impl FnMut(Piece<'_>) {
        |piece| match piece {
            Piece::Bytes(bytes) => into.extend_from_slice(bytes),
            Piece::Blob(blob) => into.extend_from_slice(&blob),
        }
    }

    #[test]
    fn reply_waits_for_earlier_replies() {
        let mut sent = Vec::new();
        let mut queue = ReplyQueue::new();
        let mut collector = collect(&mut sent);
        let out = &mut collector;
        queue.reply_now(Piece::Bytes(b"1"), out);
        let two = queue.reserve();
        queue.reply_now(Piece::Bytes(b"3"), out);
        let four = queue.reserve();
        queue.part(four, Piece::Blob(Blob::from(b"4".to_vec())), out);
        assert_eq!(queue.buffered_bytes(), 2);
        queue.complete_with(two, Piece::Bytes(b"2"), out);
        queue.part(four, Piece::Bytes(b"4"), out);
        queue.complete(four, out);
        queue.complete(four, out);
        drop(collector);
        assert!(queue.is_idle());
        assert_eq!(queue.buffered_bytes(), 0);
        assert_eq!(sent, b"12344");
    }

    #[test]
    fn replies_completed_in_any_order_are_sent_in_request_order() {
        for seed in 0..500 {
            let mut stream = Seed::new(seed).stream("order");
            let mut sent = Vec::new();
            let mut expected = Vec::new();
            let mut queue = ReplyQueue::new();
            let mut waiting: Vec<(Ticket, String)> = Vec::new();
            for request in 0..40 {
                let answer = format!("<{request}>");
                expected.extend_from_slice(answer.as_bytes());
                if stream.below(2) == 0 {
                    queue.reply_now(Piece::Bytes(answer.as_bytes()), &mut collect(&mut sent));
                } else {
                    waiting.push((queue.reserve(), answer));
                }
                while !waiting.is_empty() && stream.below(3) == 0 {
                    let (ticket, answer) = waiting.swap_remove(stream.below(waiting.len() as u64) as usize);
                    queue.complete_with(ticket, Piece::Bytes(answer.as_bytes()), &mut collect(&mut sent));
                }
            }
            for (ticket, answer) in waiting {
                queue.complete_with(ticket, Piece::Bytes(answer.as_bytes()), &mut collect(&mut sent));
            }
            assert_eq!(sent, expected, "seed {seed}");
            assert!(queue.is_idle() && queue.buffered_bytes() == 0);
        }
    }
}
