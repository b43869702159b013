//! Reassembles and hashes a large argument or result (*data*) as it arrives from a client, a worker or the log.

use super::DataId;
use machine::Blob;
use sha2::{Digest as _, Sha256};

/// Partially received data.
#[derive(Debug)]
pub(crate) struct IncomingData {
    id: DataId,
    bytes: Vec<u8>,
    hash: Sha256,
}

impl IncomingData {
    pub(crate) fn new(id: DataId) -> Self {
        // Allocate as bytes arrive, rather than trusting the announced length.
        Self { id, bytes: Vec::new(), hash: Sha256::new() }
    }

    pub(crate) fn id(&self) -> DataId {
        self.id
    }

    /// Returns the number of bytes received so far.
    pub(crate) fn length(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the data if its hash matches the announced ID.
    pub(crate) fn finish(self) -> Option<Blob> {
        let is_match = self.hash.finalize()[..] == self.id.0;
        is_match.then(|| Blob::from(self.bytes))
    }
}

/// Adds the piece at `offset`, and returns the data once all `length` bytes have arrived. Pieces must arrive in order.
/// An out-of-order piece is dropped, and so is data whose hash does not match.
pub(crate) fn add_piece(
    incoming: &mut Option<IncomingData>,
    id: DataId,
    (length, offset): (u64, u64),
    bytes: &[u8],
) -> Option<Blob> {
    if offset == 0 {
        *incoming = Some(IncomingData::new(id));
    }
    let data = incoming.as_mut().filter(|data| data.id == id && data.length() as u64 == offset)?;
    data.add(bytes);
    if data.length() as u64 != length {
        return None;
    }
    incoming.take()?.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// SHA-256 of `abc` (FIPS 180-2, appendix B.1).
    const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn reassembles_only_ordered_pieces_with_the_right_hash() {
        let id = DataId::parse(ABC).expect("the hash should be valid");
        let check = |pieces: &[(u64, &str)], is_whole: bool| {
            let mut incoming = None;
            let found = pieces
                .iter()
                .map(|(offset, bytes)| add_piece(&mut incoming, id, (3, *offset), bytes.as_bytes()));
            let expected = is_whole.then(|| Blob::from(b"abc".to_vec()));
            assert_eq!(found.last().flatten(), expected, "{pieces:?}");
        };
        check(&[(0, "abc")], true);
        check(&[(0, "a"), (1, "bc")], true);
        check(&[(0, "a"), (0, "ab"), (2, "c")], true);
        check(&[(0, "abd")], false);
        check(&[(0, "a"), (2, "c")], false);
        check(&[(1, "bc")], false);
        check(&[(0, "ab")], false);
    }
}
