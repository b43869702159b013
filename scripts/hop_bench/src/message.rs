//! The messages: one or more 64-byte records in an rkyv archive, framed like the reactor's messages between cores.

use machine::message::{Batch, Message as _};
use rkyv::{Archive, Serialize};

/// A request, which is echoed as its reply.
#[derive(Clone, Copy, Archive, Serialize)]
pub(crate) struct Record {
    pub(crate) number: u64,
    /// The send time, in nanoseconds since the measurement began.
    pub(crate) sent: u64,
    pub(crate) key: [u8; 16],
    pub(crate) value: [u8; 32],
}

const _: () = assert!(size_of::<ArchivedRecord>() == 64);

/// A message between the two cores.
#[derive(Archive, Serialize)]
pub(crate) enum Message {
    One(Record),
    Many(Vec<Record>),
    Stop,
}

impl Record {
    pub(crate) const fn new(number: u64, sent: u64) -> Self {
        Self { number, sent, key: *b"key:000000012345", value: [7; 32] }
    }
}

impl Message {
    /// Builds `count` requests with consecutive numbers starting at `number`.
    pub(crate) fn asking(number: u64, count: usize, sent: u64) -> Self {
        match count {
            1 => Self::One(Record::new(number, sent)),
            count => Self::Many((0..count as u64).map(|more| Record::new(number + more, sent)).collect()),
        }
    }

    /// Serializes the message into a new batch.
    pub(crate) fn into_batch(self) -> Batch {
        let mut batch = Batch::new();
        self.write(&mut batch, false);
        batch
    }
}

impl ArchivedMessage {
    /// Builds the reply, which is a copy of the request.
    pub(crate) fn answer(&self) -> Message {
        let record = |record: &ArchivedRecord| Record {
            number: record.number.to_native(),
            sent: record.sent.to_native(),
            key: record.key,
            value: record.value,
        };
        match self {
            Self::One(one) => Message::One(record(one)),
            Self::Many(many) => Message::Many(many.iter().map(record).collect()),
            Self::Stop => Message::Stop,
        }
    }

    /// Returns the number of records in a reply, and the sequence number and send time of the first.
    pub(crate) fn answered(&self) -> Option<(usize, u64, u64)> {
        match self {
            Self::One(record) => Some((1, record.number.to_native(), record.sent.to_native())),
            Self::Many(records) => {
                records.first().map(|first| (records.len(), first.number.to_native(), first.sent.to_native()))
            }
            Self::Stop => None,
        }
    }
}

/// Reads the only message of a batch in place.
pub(crate) fn read(batch: &Batch) -> &ArchivedMessage {
    let envelope = batch.envelopes().next().expect("the batch is empty");
    // SAFETY: every batch was written by `into_batch` in this process and moved between threads unchanged. The reactor skips validation on
    // its own channels between cores for the same reason, so the comparison is fair.
    unsafe { rkyv::access_unchecked::<ArchivedMessage>(envelope.archive) }
}
