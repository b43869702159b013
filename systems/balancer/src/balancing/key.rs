//! The key of a request: requests with the same key go to the same replica.
//!
//! That replica is the key's owner. If an overloaded owner passed requests to the next replica on a hash ring, that neighbour
//! would receive all of the overflow. Instead, a *random jump* rehashes the key and looks up the owner of the new key. This
//! spreads the overflow over all replicas (Chen, Coleman, Shrivastava 2019, arXiv 1908.08762).

use machine::Rng;
use state::hash::hash64;
use wire::http::decode;

/// The smallest request id. A request id is the six-digit form of a key, which the 512-slot hash ring (`--ring slots512`) uses.
pub(crate) const ID_FIRST: u32 = 100_000;
/// The number of six-digit request ids.
pub(crate) const IDS: u32 = 900_000;

const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The value that determines which replica owns a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// A uniformly distributed 64-bit hash.
    pub hash: u64,
    /// A six-digit request id, for the ring of 512 slots.
    pub id: u32,
}

impl Key {
    /// A random key.
    pub fn random(rng: &mut Rng) -> Self {
        Self::of_hash(rng.next_u64())
    }

    /// Returns the key of a path after percent-decoding, so that `/caf%C3%A9` and `/café` have the same key.
    #[must_use]
    pub(crate) fn of_path(path: &str) -> Self {
        Self::of_text(&decode(path).unwrap_or(path.as_bytes().into()))
    }

    /// Returns the key of arbitrary text, such as a header value or a client address.
    #[must_use]
    pub fn of_text(text: &[u8]) -> Self {
        Self::of_hash(hash64(text, 0))
    }

    /// The key of a request id.
    #[must_use]
    pub fn of_id(id: u32) -> Self {
        Self { hash: mix(u64::from(id)), id }
    }

    /// Returns the key of a request id if `text` is a six-digit number, and otherwise the key of the text.
    #[must_use]
    pub(crate) fn of_typed(text: &str) -> Self {
        match text.parse::<u32>() {
            Ok(id) if (ID_FIRST..ID_FIRST + IDS).contains(&id) => Self::of_id(id),
            Ok(_) | Err(_) => Self::of_text(text.as_bytes()),
        }
    }

    fn of_hash(hash: u64) -> Self {
        let id = ID_FIRST + ((u128::from(mix(hash)) * u128::from(IDS)) >> 64) as u32;
        Self { hash, id }
    }

    /// Returns the key after `jumps` random jumps. Zero jumps leave it unchanged.
    #[must_use]
    pub(crate) fn jump(self, jumps: u32) -> Self {
        if jumps == 0 {
            return self;
        }
        Self::of_hash(mix(self.hash ^ u64::from(jumps).wrapping_mul(GOLDEN)))
    }
}

/// The finalizer of SplitMix64. Each input bit flips about half of the output bits.
pub(super) fn mix(word: u64) -> u64 {
    let mut z = word.wrapping_add(GOLDEN);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn random_ids_cover_the_six_digit_range() {
        let mut rng = Seed::new(1).stream("keys");
        let ids: Vec<u32> = (0..200_000).map(|_| Key::random(&mut rng).id).collect();
        assert!(ids.iter().all(|id| (100_000..=999_999).contains(id)));
        assert!(ids.iter().any(|id| *id < 100_100) && ids.iter().any(|id| *id > 999_900));
    }

    #[test]
    fn six_digit_text_is_parsed_as_a_request_id() {
        assert_eq!(Key::of_typed("123456"), Key::of_id(123_456));
        assert_eq!(Key::of_typed("99999"), Key::of_text(b"99999"));
        assert_eq!(Key::of_typed("/home"), Key::of_text(b"/home"));
    }

    #[test]
    fn path_key_ignores_percent_encoding() {
        for path in ["/café", "/caf%C3%A9", "/caf%c3%a9", "/%63afé"] {
            assert_eq!(Key::of_path(path), Key::of_text("/café".as_bytes()), "{path}");
        }
        assert_eq!(Key::of_path("/100%"), Key::of_text(b"/100%"));
    }

    #[test]
    fn jump_changes_the_key_deterministically() {
        let key = Key::of_text(b"apples");
        assert_eq!(key.jump(0), key);
        assert_ne!(key.jump(1), key);
        assert_ne!(key.jump(1), key.jump(2));
        assert_eq!(key.jump(2), key.jump(2));
    }
}
