//! The messages on the channel of a set. Each begins with a [`Head`]. Their format has the version of the link.

use super::encoding::{Fields, write_bytes};
use super::link::Responder;
use consensus::SnapshotPosition;
use rkyv::{Archive, Deserialize, Serialize};

/// The head fills a multiple of 16 bytes, so that the archive after it stays aligned.
pub(super) const HEAD_BYTES: usize = 16;
const STAMP_BYTES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A message of `consensus`.
    Raft,
    /// The leader stops its heartbeats. The body is the index of its last entry.
    Quiet,
    /// A call with a [`Chunk`].
    Chunk,
    /// A call with a [`Request`]. Its reply is an [`Answer`].
    Write,
    Read,
}

const KINDS: [Kind; 5] = [Kind::Raft, Kind::Quiet, Kind::Chunk, Kind::Write, Kind::Read];

/// `from` and `to` are the IDs of two copies, and `term` is the sender's. A request has none of the three.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) kind: Kind,
    pub(super) partition: u16,
    pub(super) from: u16,
    pub(super) to: u16,
    pub(super) term: u64,
}

/// Identifies a write across its attempts. [`Sessions`](super::sessions::Sessions) explains the fields.
#[derive(Clone, Copy, Default)]
pub(super) struct Stamp {
    pub(super) session: u64,
    pub(super) number: u64,
    pub(super) oldest_pending: u64,
    pub(super) sent_after: u64,
}

/// A read or a write. An entry of a partition's log is a sequence of writes in this same format, each after its length.
pub(super) struct Request<'a> {
    pub(super) stamp: Stamp,
    pub(super) key: &'a [u8],
    pub(super) archive: &'a [u8],
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The archive of the reply.
    Done(Vec<u8>),
    /// The program's code has panicked, or its reply is too large.
    Failed,
    /// This attempt has had no effect. The next one should go to this node, if any.
    Redirect(Option<u16>),
    /// This attempt has had no effect, and it is not known whether an earlier one had. The number is the current index of the log.
    Expired(u64),
    /// This attempt has had no effect, because the leader cannot take it now.
    Busy,
}

/// One step of a snapshot that a leader sends.
#[derive(Archive, Serialize, Deserialize)]
pub(super) struct Chunk {
    pub(super) transfer: u64,
    pub(super) is_first: bool,
    pub(super) bytes: Vec<u8>,
    /// Only the last chunk has the position.
    pub(super) position: Option<SnapshotPosition>,
}

impl Head {
    pub(super) fn to_bytes(self) -> [u8; HEAD_BYTES] {
        let numbers = [self.kind as u16, self.partition, self.from, self.to];
        numbers
            .into_iter()
            .rfold(u128::from(self.term), |all, number| all << 16 | u128::from(number))
            .to_le_bytes()
    }

    /// Returns the head and the body of a message.
    pub(super) fn read(message: &[u8]) -> Option<(Self, &[u8])> {
        let mut fields = Fields(message);
        let kind = *KINDS.get(usize::from(fields.read_u16()?))?;
        let (partition, from, to) = (fields.read_u16()?, fields.read_u16()?, fields.read_u16()?);
        Some((Self { kind, partition, from, to, term: fields.read_u64()? }, fields.0))
    }
}

impl Stamp {
    /// Overwrites the stamp in the result of [`Request::message`].
    pub(super) fn write_into(self, message: &mut [u8]) {
        let numbers = [self.session, self.number, self.oldest_pending, self.sent_after].map(u64::to_le_bytes);
        message[HEAD_BYTES..][..STAMP_BYTES].copy_from_slice(numbers.as_flattened());
    }
}

impl<'a> Request<'a> {
    /// Returns a whole message, with an empty stamp.
    pub(super) fn message(kind: Kind, partition: u16, key: &[u8], archive: &[u8]) -> Vec<u8> {
        let mut message =
            Vec::with_capacity(HEAD_BYTES + STAMP_BYTES + size_of::<u32>() + key.len() + archive.len());
        message.extend_from_slice(&Head { kind, partition, from: 0, to: 0, term: 0 }.to_bytes());
        message.extend_from_slice(&[0; STAMP_BYTES]);
        write_bytes(&mut message, key);
        message.extend_from_slice(archive);
        message
    }

    pub(super) fn read(body: &'a [u8]) -> Option<Self> {
        let mut fields = Fields(body);
        let stamp = Stamp {
            session: fields.read_u64()?,
            number: fields.read_u64()?,
            oldest_pending: fields.read_u64()?,
            sent_after: fields.read_u64()?,
        };
        Some(Self { stamp, key: fields.read_bytes()?, archive: fields.0 })
    }
}

/// The variant is the last byte, so that the caller can keep the buffer of a reply.
impl Answer {
    pub(super) fn send(&self, responder: Responder) {
        match self {
            Self::Done(reply) => responder.reply(&[reply, &[0]]),
            Self::Failed => responder.reply(&[&[1]]),
            Self::Redirect(None) => responder.reply(&[&[2]]),
            Self::Redirect(Some(node)) => responder.reply(&[&node.to_le_bytes(), &[2]]),
            Self::Expired(index) => responder.reply(&[&index.to_le_bytes(), &[3]]),
            Self::Busy => responder.reply(&[&[4]]),
        }
    }

    pub(super) fn read(mut reply: Vec<u8>) -> Option<Self> {
        match reply.pop()? {
            0 => Some(Self::Done(reply)),
            1 => Some(Self::Failed),
            2 => Some(Self::Redirect(Fields(&reply).read_u16())),
            3 => Fields(&reply).read_u64().map(Self::Expired),
            4 => Some(Self::Busy),
            _ => None,
        }
    }
}
