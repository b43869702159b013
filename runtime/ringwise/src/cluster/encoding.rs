//! Converts values to rkyv archives and back, and reads the fields of records and messages. All numbers are little-endian.

use machine::message::{ALIGN, Batch};
use machine::{FromArchived, Message};
use rkyv::Archive;
use std::cell::Cell;

/// The maximum size of a request with its key, and of a reply, in bytes: 4 MiB.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// A thread keeps a scratch buffer of at most this size.
const SCRATCH_BYTES_MAX: usize = 256 << 10;

thread_local! {
    static SCRATCH: Cell<Batch> = Cell::default();
}

/// A type that can be stored and sent to other nodes. Numbers, strings, collections and tuples implement this trait, and so do your types
/// that are marked `#[ringwise::message(owned)]`.
#[diagnostic::on_unimplemented(
    note = "mark `{Self}` and your types in it with `#[ringwise::message(owned)]`"
)]
pub trait Value: Message + Send + Sized + 'static {
    /// Returns `None` unless the bytes are an archive of this type. They need no alignment.
    #[doc(hidden)]
    fn decode(bytes: &[u8]) -> Option<Self>;
}

#[diagnostic::do_not_recommend]
impl<T: FromArchived + Message<Archived = <T as Archive>::Archived> + Send + 'static> Value for T {
    fn decode(bytes: &[u8]) -> Option<Self> {
        with_aligned(bytes, |bytes| T::access(bytes).ok().map(T::from_archived))
    }
}

fn with_scratch<R>(fill: impl FnOnce(&mut Batch), read: impl FnOnce(&[u8]) -> R) -> R {
    let mut batch = SCRATCH.take();
    fill(&mut batch);
    let result = read(batch.envelopes().next().expect("the batch has been filled").archive);
    if batch.capacity() <= SCRATCH_BYTES_MAX {
        batch.clear();
        SCRATCH.set(batch);
    }
    result
}

/// Passes the archive of a value to `read`.
pub(super) fn with_archive<R>(value: &impl Message, read: impl FnOnce(&[u8]) -> R) -> R {
    with_scratch(|batch| value.write(batch, false), read)
}

pub(super) fn encode(value: &impl Message) -> Vec<u8> {
    with_archive(value, <[u8]>::to_vec)
}

/// Passes the bytes to `read` at an address at which an archive can be read in place.
pub(super) fn with_aligned<R>(bytes: &[u8], read: impl FnOnce(&[u8]) -> R) -> R {
    if bytes.as_ptr().addr().is_multiple_of(ALIGN) {
        read(bytes)
    } else {
        with_scratch(|batch| batch.carry(bytes, false), read)
    }
}

/// Appends bytes after their length, for [`Fields::read_bytes`].
pub(super) fn write_bytes(output: &mut Vec<u8>, bytes: &[u8]) {
    let length = u32::try_from(bytes.len()).expect("an archive is smaller than 4 GiB");
    output.extend_from_slice(&length.to_le_bytes());
    output.extend_from_slice(bytes);
}

/// The unread bytes of a record or a message. Each method returns `None` if they end too early.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub(super) fn read_u16(&mut self) -> Option<u16> {
        self.read_array().map(u16::from_le_bytes)
    }

    pub(super) fn read_u32(&mut self) -> Option<u32> {
        self.read_array().map(u32::from_le_bytes)
    }

    pub(super) fn read_u64(&mut self) -> Option<u64> {
        self.read_array().map(u64::from_le_bytes)
    }

    pub(super) fn read_bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.read_u32()?;
        self.0.split_off(..length as usize)
    }
}
