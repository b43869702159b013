//! The format in which the input and output files of jobs are stored and transferred.
//!
//! A *file set* is a tree of files, directories and symbolic links, cut into *chunks* that are named by their SHA-256.
//! Data chunks hold the contents of the files. Small files share a chunk, so the number of chunks depends on the set's
//! size and not on its number of files. Index chunks hold the names, the modes and the positions of the contents. A
//! [`Manifest`] lists the chunks of a set.
//!
//! [`Packer`] turns files into chunks. [`Reader`] turns chunks into calls of a [`Sink`], such as [`Unpacker`]. Both the packer and the
//! reader handle one chunk per call, so their memory use does not depend on the size of a file. Both compute hashes and may use the disk,
//! so a service must run them on the thread pool, as blocking work.

mod index;
mod pack;
mod read;
mod tar;
#[cfg(test)]
mod tests;
mod unpack;

pub use index::{EntryKind, FileEntry, relative_path};
pub use pack::{Chunk, Packer};
pub use read::{Reader, Sink};
pub use unpack::Unpacker;

pub(crate) use index::is_within;
pub(crate) use tar::Download;
pub(crate) use unpack::OnClash;

use core::fmt;
use machine::BlobKey;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest as _, Sha256};

/// The maximum size of a chunk, in bytes.
pub(crate) const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The maximum number of chunks in a set, which allows up to 256 GiB. It bounds the size of a manifest.
pub(crate) const SET_CHUNKS_MAX: usize = 256 << 10;

/// A SHA-256 digest, which names a chunk or a file set. Its text form has 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest(pub(crate) BlobKey);

impl Digest {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(BlobKey(Sha256::digest(bytes).into()))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        BlobKey::parse(text).map(Self)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(data_encoding::HEXLOWER.encode_mut_str(&self.0.0, &mut [0; 64]))
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let invalid =
            || serde::de::Error::custom("expected the 64 hexadecimal digits of an uploaded file set");
        Self::parse(&String::deserialize(deserializer)?).ok_or_else(invalid)
    }
}

/// The chunks of a file set, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub(crate) index: Vec<Digest>,
    pub(crate) data: Vec<Digest>,
}

impl Manifest {
    /// Returns the set's ID, which depends only on the names, modes and contents of its files.
    #[must_use]
    pub fn id(&self) -> Digest {
        let mut hasher = Sha256::new_with_prefix((self.index.len() as u64).to_le_bytes());
        self.chunks().for_each(|chunk| hasher.update(chunk.0.0));
        Digest(BlobKey(hasher.finalize().into()))
    }

    pub(crate) fn push(&mut self, chunk: Digest, is_index: bool) {
        if is_index { &mut self.index } else { &mut self.data }.push(chunk);
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = Digest> {
        self.index.iter().chain(&self.data).copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.index.len() + self.data.len()
    }
}
