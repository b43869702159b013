//! The encoding of messages between cores and nodes. Each message is an rkyv archive in an envelope. Envelopes are sent
//! in batches, and the receiver reads the archives in place.
//!
//! A message is serialized directly into the batch that is sent to the other core. An archive can be read in place only
//! if it is aligned to 16 bytes, so the batch's memory is aligned to 16 bytes, and every header and archive is padded
//! to a multiple of 16.
//!
//! An envelope is a header of 16 bytes, the archive, and zeros up to the next multiple of 16:
//!
//! | bytes | content |
//! |---|---|
//! | 0..4 | length of the archive, little-endian |
//! | 4..8 | flags: 1 = a blob travels with this message |
//! | 8..16 | reserved, zero |
//!
//! The length excludes the header and the padding. The length must be exact, because rkyv locates an archive's root
//! object by counting back from the archive's end.

use rkyv::api::{access_with_context, serialize_using};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::{Failure, Strategy};
use rkyv::ser::Serializer;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::{AlignedVec, with_arena};
use rkyv::validation::Validator;
use rkyv::validation::archive::ArchiveValidator;
use rkyv::{Archive, Deserialize, Portable, Serialize};
use std::fmt;

/// The alignment of a batch and of each archive in it, in bytes.
pub const ALIGN: usize = 16;

/// The size of an envelope's header, in bytes.
pub const HEADER: usize = 16;

const FLAG_BLOB: u32 = 1;

/// The serializer for messages. It does not support shared pointers such as `Rc`, which avoids the cost of tracking
/// them.
pub type MessageSerializer<'a> =
    Strategy<Serializer<&'a mut AlignedVec<ALIGN>, ArenaHandle<'a>, ()>, Failure>;

/// The validator for received messages.
pub type MessageValidator<'a> = Strategy<Validator<ArchiveValidator<'a>, ()>, Failure>;

/// An error in parsing a batch or a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseError {
    /// The bytes end within an envelope.
    Cut,
    /// A header has unknown flags or nonzero reserved bytes.
    Header,
    /// The archive is not valid for its type.
    Archive,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ParseError::Cut => "a batch of messages ends within a message",
            ParseError::Header => "a message's header has unknown flags",
            ParseError::Archive => "a message's archive is malformed",
        })
    }
}

impl std::error::Error for ParseError {}

/// A message between cores. Any rkyv type without shared pointers implements this trait.
pub trait Message {
    /// The archived form, which the receiver reads in place. It is `Portable`, so trusted bytes may be read with
    /// `rkyv::access_unchecked`.
    type Archived: Portable + 'static;

    /// Appends the message to a batch. `blob` indicates whether a blob is attached.
    fn write(&self, into: &mut Batch, blob: bool);

    /// Validates an archive and returns a reference into it. The bytes must be aligned to [`ALIGN`], like the archive
    /// of an [`Envelope`]. Misaligned bytes cause an error, not a panic.
    fn access(archive: &[u8]) -> Result<&Self::Archived, ParseError>;
}

impl<T> Message for T
where
    T: Archive + for<'a> Serialize<MessageSerializer<'a>>,
    T::Archived: Portable + for<'a> CheckBytes<MessageValidator<'a>> + 'static,
{
    type Archived = T::Archived;

    #[inline]
    fn write(&self, into: &mut Batch, blob: bool) {
        const { assert!(align_of::<T::Archived>() <= ALIGN, "archives are aligned to 16 bytes") };
        into.append(blob, |bytes| {
            let written = with_arena(|arena| {
                let mut serializer = Serializer::new(bytes, arena.acquire(), ());
                serialize_using::<_, Failure>(self, &mut serializer).map(|_| ())
            });
            assert!(written.is_ok(), "a message of {} could not be archived", std::any::type_name::<T>());
        });
    }

    #[inline]
    fn access(archive: &[u8]) -> Result<&T::Archived, ParseError> {
        let mut validator = Validator::new(ArchiveValidator::new(archive), ());
        access_with_context::<T::Archived, _, Failure>(archive, &mut validator)
            .map_err(|_| ParseError::Archive)
    }
}

/// The archived form of a message, which the receiver reads in place.
pub type Archived<M> = <M as Message>::Archived;

/// Copies a received message, or a part of one, into an owned value.
///
/// Numbers, strings, collections and ids implement this trait, as do types marked `#[ringwise::message(owned)]` and
/// other types that derive `rkyv::Deserialize`.
#[diagnostic::on_unimplemented(
    note = "mark `{Self}` and your types in it with `#[ringwise::message(owned)]`"
)]
pub trait FromArchived: Archive + Sized {
    /// Returns the value that was sent.
    ///
    /// # Panics
    /// Panics if a hand-written implementation of `rkyv::Deserialize` fails.
    fn from_archived(archived: &Self::Archived) -> Self;
}

#[diagnostic::do_not_recommend]
impl<T: Archive<Archived: Deserialize<T, Strategy<(), Failure>>>> FromArchived for T {
    #[inline]
    fn from_archived(archived: &T::Archived) -> T {
        let value = archived.deserialize(Strategy::wrap(&mut ()));
        value.unwrap_or_else(|_| {
            panic!("a message of {} could not be deserialized", std::any::type_name::<T>())
        })
    }
}

/// One serialized message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The rkyv archive, whose root object is at its end. It is aligned to [`ALIGN`] if it came from a [`Batch`].
    pub archive: &'a [u8],
    /// Whether a blob is attached.
    pub blob: bool,
}

/// A sequence of envelopes, aligned for reading in place.
///
/// Only this type's methods write the headers and the padding, so both are always valid. The batch has no size limit of
/// its own: the sender stops filling it when a turn ends or the queue to the receiver is full.
#[derive(Debug, Default)]
pub struct Batch {
    bytes: AlignedVec<ALIGN>,
    count: usize,
}

impl Batch {
    /// Creates an empty batch without allocating.
    pub fn new() -> Self {
        Batch::default()
    }

    /// Creates an empty batch with a capacity of `bytes` bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        Batch { bytes: AlignedVec::with_capacity(bytes), count: 0 }
    }

    /// Returns the number of messages.
    #[inline]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the size in bytes, including headers and padding.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether the batch has no messages.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the allocated capacity in bytes.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Removes all messages and keeps the allocation.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.count = 0;
    }

    /// The envelopes as bytes, aligned to [`ALIGN`].
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Appends a copy of an already serialized archive, such as one received from another node. The archive is not
    /// validated until [`Message::access`] is called.
    #[inline]
    pub fn carry(&mut self, archive: &[u8], blob: bool) {
        self.append(blob, |bytes| bytes.extend_from_slice(archive));
    }

    /// Iterates over the serialized messages in order.
    #[inline]
    pub fn envelopes(&self) -> impl Iterator<Item = Envelope<'_>> {
        envelopes(&self.bytes).map_while(Result::ok)
    }

    /// Validates each message and yields it with a flag that indicates whether a blob is attached.
    #[inline]
    pub fn heard<M: Message>(&self) -> impl Iterator<Item = Result<(&M::Archived, bool), ParseError>> {
        self.envelopes().map(|envelope| Ok((M::access(envelope.archive)?, envelope.blob)))
    }

    #[inline]
    fn append(&mut self, blob: bool, write: impl FnOnce(&mut AlignedVec<ALIGN>)) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; HEADER]);
        write(&mut self.bytes);
        let length = self.bytes.len() - start - HEADER;
        assert!(
            length <= i32::MAX as usize,
            "a message of {length} bytes exceeds the archive format's limit of 2 GiB"
        );
        let flags = if blob { FLAG_BLOB } else { 0 };
        self.bytes[start..start + 4].copy_from_slice(&(length as u32).to_le_bytes());
        self.bytes[start + 4..start + 8].copy_from_slice(&flags.to_le_bytes());
        let padding = [0; ALIGN];
        self.bytes.extend_from_slice(&padding[..length.next_multiple_of(ALIGN) - length]);
        self.count += 1;
    }
}

/// Iterates over the envelopes in `bytes`, which may be untrusted. The iterator ends after the first error.
#[inline]
pub fn envelopes(bytes: &[u8]) -> Envelopes<'_> {
    Envelopes { rest: bytes }
}

/// The iterator that [`envelopes`] returns.
#[derive(Debug, Clone)]
pub struct Envelopes<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Envelopes<'a> {
    type Item = Result<Envelope<'a>, ParseError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let outcome = split_envelope(self.rest);
        self.rest = match outcome {
            Ok((_, rest)) => rest,
            Err(_) => &[],
        };
        Some(outcome.map(|(envelope, _)| envelope))
    }
}

#[inline]
fn split_envelope(bytes: &[u8]) -> Result<(Envelope<'_>, &[u8]), ParseError> {
    let (header, rest) = bytes.split_first_chunk::<HEADER>().ok_or(ParseError::Cut)?;
    let [l0, l1, l2, l3, f0, f1, f2, f3, reserved @ ..] = *header;
    let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    let flags = u32::from_le_bytes([f0, f1, f2, f3]);
    if flags & !FLAG_BLOB != 0 || reserved != [0; 8] {
        return Err(ParseError::Header);
    }
    let (padded, rest) = rest.split_at_checked(length.next_multiple_of(ALIGN)).ok_or(ParseError::Cut)?;
    Ok((Envelope { archive: &padded[..length], blob: flags == FLAG_BLOB }, rest))
}
