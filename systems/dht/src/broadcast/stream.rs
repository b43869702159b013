//! One channel of the link to another shard. It carries numbered messages of any length in frames, and tracks their acknowledgements.

use core::time::Duration;
use machine::Instant;
use std::collections::VecDeque;
use std::sync::Arc;

/// A stream refuses messages while this many bytes are unacknowledged. A message that is queued for several shards is stored only once.
const BACKLOG_MAX: usize = 64 << 20;
/// Each message counts towards `BACKLOG_MAX` with its length plus this many bytes.
const OVERHEAD_BYTES: usize = 64;
/// The maximum payload of a frame, in bytes.
const FRAME_MAX: usize = 256 << 10;
/// While the link is down, a queued message is dropped after this long. That is enough time for a failover of either shard.
const RETENTION: Duration = Duration::from_secs(5);

// A frame consists of one of these type bytes, the sequence number of a message, and a payload.
const PART: u8 = 0;
const LAST_PART: u8 = 1;
const ACKNOWLEDGEMENT: u8 = 2;

type Header = [u8; 9];

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) number: u64,
    pub(super) queued_at: Instant,
    pub(super) bytes: Arc<[u8]>,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    unacknowledged: VecDeque<Message>,
    pub(super) backlog_bytes: usize,
    /// The first `sent` messages in `unacknowledged` have been sent completely. Of the message after them, `offset` bytes have been sent.
    sent: usize,
    offset: usize,
    /// The parts of the message that is arriving.
    incoming: Vec<u8>,
    /// The number of messages that were dropped without an acknowledgement.
    pub(super) dropped: u64,
}

impl Stream {
    /// Queues a message, or returns false if the backlog is full.
    pub(super) fn push(&mut self, message: Message) -> bool {
        if !self.has_room() {
            self.dropped += 1;
            return false;
        }
        self.backlog_bytes += message.bytes.len() + OVERHEAD_BYTES;
        self.unacknowledged.push_back(message);
        true
    }

    pub(super) fn has_room(&self) -> bool {
        self.backlog_bytes < BACKLOG_MAX
    }

    pub(super) fn oldest(&self) -> Option<&Message> {
        self.unacknowledged.front()
    }

    pub(super) fn next_frame(&mut self) -> Option<(Header, &[u8])> {
        let message = self.unacknowledged.get(self.sent)?;
        let rest = &message.bytes[self.offset..];
        if rest.len() > FRAME_MAX {
            self.offset += FRAME_MAX;
            return Some((header(PART, message.number), &rest[..FRAME_MAX]));
        }
        self.sent += 1;
        self.offset = 0;
        Some((header(LAST_PART, message.number), rest))
    }

    /// Handles a received frame. If the frame is the last part of a message, returns the sequence number and the whole message.
    pub(super) fn receive(&mut self, frame: &[u8]) -> Option<(u64, Vec<u8>)> {
        let ([kind, number @ ..], payload): (&Header, _) = frame.split_first_chunk()?;
        let number = u64::from_le_bytes(*number);
        if *kind == ACKNOWLEDGEMENT {
            self.remove(
                self.unacknowledged.partition_point(|message| message.number <= number).min(self.sent),
            );
            return None;
        }
        self.incoming.extend_from_slice(payload);
        (*kind == LAST_PART).then(|| (number, core::mem::take(&mut self.incoming)))
    }

    /// Handles the loss of the link. Messages that may have arrived are never sent again.
    pub(super) fn disconnect(&mut self) {
        self.dropped += self.sent as u64;
        self.remove(self.sent);
        self.offset = 0;
        self.incoming = Vec::new();
    }

    /// Drops the messages that have waited too long for a link, and returns the time at which the next one expires.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Instant> {
        let count = self.unacknowledged.partition_point(|message| message.queued_at + RETENTION <= now);
        self.dropped += count as u64;
        self.remove(count);
        self.oldest().map(|message| message.queued_at + RETENTION)
    }

    fn remove(&mut self, count: usize) {
        self.sent = self.sent.saturating_sub(count);
        for message in self.unacknowledged.drain(..count) {
            self.backlog_bytes -= message.bytes.len() + OVERHEAD_BYTES;
        }
    }
}

/// Returns the frame that acknowledges all messages up to `number`.
pub(super) fn acknowledgement(number: u64) -> Header {
    header(ACKNOWLEDGEMENT, number)
}

fn header(kind: u8, number: u64) -> Header {
    let mut header = [kind; 9];
    header[1..].copy_from_slice(&number.to_le_bytes());
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(number: u64, length: usize) -> Message {
        Message { number, queued_at: Instant::ZERO, bytes: vec![7; length].into() }
    }

    /// Passes on up to `frames` frames, and returns the number and the length of each completed message.
    fn transfer(from: &mut Stream, to: &mut Stream, frames: usize) -> Vec<(u64, usize)> {
        let pass =
            |_| from.next_frame().and_then(|(header, payload)| to.receive(&[&header, payload].concat()));
        (0..frames).filter_map(pass).map(|(number, bytes)| (number, bytes.len())).collect()
    }

    #[test]
    fn a_new_link_repeats_only_the_message_that_was_cut_off() {
        let [mut sender, mut receiver] = <[Stream; 2]>::default();
        sender.push(message(1, 10));
        sender.push(message(2, 2 * FRAME_MAX));
        assert_eq!(transfer(&mut sender, &mut receiver, 2), [(1, 10)]);
        sender.disconnect();
        receiver.disconnect();
        assert_eq!(transfer(&mut sender, &mut receiver, 9), [(2, 2 * FRAME_MAX)]);
        sender.receive(&acknowledgement(2));
        assert_eq!(sender.backlog_bytes, 0);
    }

    #[test]
    fn the_backlog_is_bounded_in_size_and_age() {
        let mut stream = Stream::default();
        let large = message(1, BACKLOG_MAX / 64);
        assert_eq!((0..100).filter(|_| stream.push(large.clone())).count(), 64);
        let expiry = stream.expire(Instant::ZERO).unwrap();
        assert_eq!((stream.expire(expiry), stream.backlog_bytes, stream.dropped), (None, 0, 100));
    }
}
