//! The bytes of a proposal. The Raft library, the messages and the log records of a node share one copy of them.

use bytes::Bytes;
use rkyv::api::high::{HighSerializer, to_bytes_in};
use rkyv::rancor::{Error, Fallible};
use rkyv::ser::allocator::ArenaHandle;
use rkyv::ser::{Allocator, Positional, Writer};
use rkyv::vec::{ArchivedVec, VecResolver};
use rkyv::{Archive, Deserialize, Place, Serialize};

/// Shared bytes that have the same archive as a `Vec<u8>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Payload(pub(crate) Bytes);

impl Archive for Payload {
    type Archived = ArchivedVec<u8>;
    type Resolver = VecResolver;

    fn resolve(&self, resolver: VecResolver, out: Place<Self::Archived>) {
        ArchivedVec::resolve_from_slice(&self.0, resolver, out);
    }
}

impl<S: Fallible + Allocator + Writer + ?Sized> Serialize<S> for Payload {
    fn serialize(&self, serializer: &mut S) -> Result<VecResolver, S::Error> {
        ArchivedVec::serialize_from_slice(&self.0, serializer)
    }
}

impl<D: Fallible + ?Sized> Deserialize<Payload, D> for ArchivedVec<u8> {
    fn deserialize(&self, _: &mut D) -> Result<Payload, D::Error> {
        Ok(Payload(Bytes::copy_from_slice(self)))
    }
}

/// Calls `write` with slices whose concatenation is `head` and then the archive of `value`.
///
/// rkyv writes the contents of vectors before the structures that refer to them, so an archive begins with its `payloads`. They are passed
/// on without a copy.
pub(crate) fn archive_in_parts<'p, R>(
    head: &[&'p [u8]],
    value: &impl for<'a> Serialize<HighSerializer<PartsWriter<'p>, ArenaHandle<'a>, Error>>,
    payloads: impl Iterator<Item = &'p [u8]>,
    write: impl FnOnce(&[&[u8]]) -> R,
) -> R {
    let parts = head.iter().copied().chain(payloads).collect();
    let writer = PartsWriter { parts, written: head.len(), rest: Vec::with_capacity(256), position: 0 };
    let writer = to_bytes_in(value, writer).expect("serializing to memory does not fail");
    let mut parts: Vec<&[u8]> = writer.parts;
    parts.truncate(writer.written);
    parts.push(&writer.rest);
    write(&parts)
}

/// A writer whose output is the first `written` of `parts`, followed by `rest`.
pub(crate) struct PartsWriter<'p> {
    parts: Vec<&'p [u8]>,
    written: usize,
    rest: Vec<u8>,
    position: usize,
}

impl Positional for PartsWriter<'_> {
    fn pos(&self) -> usize {
        self.position
    }
}

impl Writer<Error> for PartsWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.position += bytes.len();
        if self.rest.is_empty()
            && self.parts.get(self.written).is_some_and(|next| core::ptr::eq(*next, bytes))
        {
            self.written += 1;
        } else {
            self.rest.extend_from_slice(bytes);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_equal_the_archive_of_vectors_and_refer_to_the_payloads() {
        let vectors = vec![(1_u64, vec![1_u8; 7]), (2, vec![2; 5000])];
        let shared: Vec<_> =
            vectors.iter().map(|(index, bytes)| (*index, Payload(bytes.clone().into()))).collect();
        let payloads = || shared.iter().map(|(_, payload)| &payload.0[..]);
        let expected = [&b"head"[..], &rkyv::to_bytes::<Error>(&vectors).unwrap()].concat();
        archive_in_parts(&[b"head"], &shared, payloads(), |parts| {
            assert_eq!(parts.concat(), expected);
            assert!(payloads().zip(&parts[1..3]).all(|(payload, part)| core::ptr::eq(payload, *part)));
        });
        let misordered = archive_in_parts(&[b"head"], &shared, payloads().rev(), |parts| parts.concat());
        assert_eq!(misordered, expected);
    }
}
