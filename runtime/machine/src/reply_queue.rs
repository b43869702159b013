//! Replies keep request order, whoever answers first. A connection's requests may be answered here and now, or
//! by another core later; what is answered behind an unanswered one waits for it. The common case, everything
//! answered here, passes straight through without a place in any queue.

use crate::blob::Blob;
use std::collections::VecDeque;

/// A part of an answer on its way out.
#[derive(Debug)]
pub enum Piece<'a> {
    /// To be copied.
    Bytes(&'a [u8]),
    /// To be moved.
    Blob(Blob),
}

/// The place of a request whose answer is to come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The order of one connection's replies.
#[derive(Debug, Default)]
pub struct ReplyQueue {
    /// The ticket of the front place.
    first: u64,
    places: VecDeque<Place>,
    /// Bytes that wait behind an unanswered request.
    held: usize,
}

#[derive(Debug, Default)]
struct Place {
    answered: bool,
    parts: Parts,
}

/// The bytes of a reply that can wait without an allocation.
const HEAD_MAX: usize = 62;

/// A reply that waits: its first bytes, then all other pieces.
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
    /// Passes all pieces to `out` in order and forgets them. Returns their length in bytes.
    #[inline]
    fn release(&mut self, out: &mut impl FnMut(Piece<'_>)) -> usize {
        let mut bytes = usize::from(core::mem::take(&mut self.head_len));
        if bytes > 0 {
            out(Piece::Bytes(&self.head[..bytes]));
        }
        if !self.rest.is_empty() {
            for part in self.rest.drain(..) {
                bytes += part.len();
                part.let_go(out);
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

    fn let_go(self, out: &mut impl FnMut(Piece<'_>)) {
        match self {
            Self::Bytes(bytes) => out(Piece::Bytes(&bytes)),
            Self::Blob(blob) => out(Piece::Blob(blob)),
        }
    }
}

impl ReplyQueue {
    /// Nothing asked.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Nothing asked, with tickets from this number on.
    pub(crate) fn beginning_at(first: u64) -> Self {
        Self { first, ..Self::default() }
    }

    /// The number of the next ticket.
    pub(crate) fn next_ticket(&self) -> u64 {
        self.first + self.places.len() as u64
    }

    /// Whether every request is answered and gone: then an answer may be written directly.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.places.is_empty()
    }

    /// How many places wait: unanswered requests, and answers behind them.
    #[must_use]
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether none waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Bytes of answers that wait behind an unanswered request.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.held
    }

    /// A request that is answered at once: let go when nothing is before it, else kept in its place.
    pub fn reply_now(&mut self, piece: Piece<'_>, out: &mut impl FnMut(Piece<'_>)) {
        match self.places.back_mut() {
            None => out(piece),
            // Answers of one run share a place: what is let go together needs no order of its own.
            Some(last) if last.answered => self.held += keep(&mut last.parts, piece),
            Some(_) => {
                let mut place = Place { answered: true, parts: Parts::default() };
                self.held += keep(&mut place.parts, piece);
                self.places.push_back(place);
            }
        }
    }

    /// A request that somebody else answers later.
    #[inline]
    pub fn reserve(&mut self) -> Ticket {
        self.places.push_back(Place::default());
        Ticket(self.first + self.places.len() as u64 - 1)
    }

    /// A part of the answer to a waiting request. It is let go at once when nothing is before it.
    pub fn part(&mut self, ticket: Ticket, piece: Piece<'_>, out: &mut impl FnMut(Piece<'_>)) {
        let Some(place) = self.place(ticket) else { return };
        if ticket.0 == self.first {
            out(piece);
        } else {
            self.held += keep(&mut self.places[place].parts, piece);
        }
    }

    /// The answer is whole. It and all that waited only for it are let go in order.
    pub fn complete(&mut self, ticket: Ticket, out: &mut impl FnMut(Piece<'_>)) {
        let Some(place) = self.place(ticket) else { return };
        self.places[place].answered = true;
        // The first unanswered reply is not complete, but the parts that it has are next in order.
        while let Some(front) = self.places.front_mut() {
            self.held -= front.parts.release(out);
            if !front.answered {
                return;
            }
            self.places.pop_front();
            self.first += 1;
        }
    }

    /// [`part`](Self::part) and [`complete`](Self::complete) for an answer of one piece.
    pub fn complete_with(&mut self, ticket: Ticket, piece: Piece<'_>, out: &mut impl FnMut(Piece<'_>)) {
        self.part(ticket, piece, out);
        self.complete(ticket, out);
    }

    /// The index of the ticket's place; none when it was answered already or never given.
    #[inline]
    fn place(&self, ticket: Ticket) -> Option<usize> {
        let index = usize::try_from(ticket.0.checked_sub(self.first)?).ok()?;
        self.places.get(index).filter(|place| !place.answered)?;
        Some(index)
    }
}

/// Keeps a piece behind those that wait; gives its bytes.
#[inline]
fn keep(parts: &mut Parts, piece: Piece<'_>) -> usize {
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
    fn an_answer_waits_for_those_before_it() {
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
    fn any_order_of_answers_gives_the_order_of_requests() {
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
