//! The encoding of an entry within its segment. A record consists of a header (at least five bytes), an optional deadline, the key and the
//! value. Records account for most of the memory, so they have no alignment or padding and do not store the hash.
//!
//! ```text
//! flags, lengths   2 bytes   a key of at most 31 bytes and a value of at most 255
//!                  4 bytes   longer ones, up to RECORD_MAX in total, and all entries with a type tag
//! used             3 bytes   see the usage module
//! deadline         8 bytes   microseconds, only when there is one
//! key, value                 a large entry has its index in the value length field, and no value. Its key is empty if the
//!                            entry's own allocation holds the key
//! ```

use super::usage::Usage;
use machine::WallTime;

/// The deadline of an entry that never expires.
pub(super) const NEVER: u64 = u64::MAX;

/// The maximum size of a record. Longer records would waste more memory at the ends of chunks than an allocation of their own does.
pub(super) const RECORD_MAX: usize = 192;

const EXPIRES: u8 = 0x80;
const OUTSIDE: u8 = 0x40;
const LONG: u8 = 0x20;
/// The mask for the remaining bits of the first byte. They hold the key's length in a record of the short form (2 bytes of flags and
/// lengths), and the type tag in a record of the long form (4 bytes).
const LENGTH: u8 = 0x1f;
const SHORT_KEY_MAX: usize = 31;
const SHORT_VALUE_MAX: usize = 255;
const USED_BYTES: usize = 3;
const DEADLINE_BYTES: usize = 8;
const HEAD_MAX: usize = 4 + USED_BYTES + DEADLINE_BYTES;

/// A view of an encoded record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    /// The bytes from the start of the record. The slice can extend past the end of the record.
    bytes: &'a [u8],
    flags: u8,
    key_len: usize,
    value_len: usize,
}

impl<'a> Record<'a> {
    /// Decodes the record at the start of `bytes`.
    #[inline]
    pub(super) fn at(bytes: &'a [u8]) -> Self {
        let flags = bytes[0];
        let (key_len, value_len) = if flags & LONG == 0 {
            (usize::from(flags & LENGTH), usize::from(bytes[1]))
        } else {
            (usize::from(bytes[1]), usize::from(u16::from_le_bytes([bytes[2], bytes[3]])))
        };
        Self { bytes, flags, key_len, value_len }
    }

    /// The type tag of the value.
    #[inline]
    pub(super) const fn tag(self) -> u8 {
        if self.flags & LONG == 0 { 0 } else { self.flags & LENGTH }
    }

    const fn used_at(self) -> usize {
        if self.flags & LONG == 0 { 2 } else { 4 }
    }

    pub(super) const fn key_at(self) -> usize {
        self.used_at() + USED_BYTES + if self.expires() { DEADLINE_BYTES } else { 0 }
    }

    pub(super) const fn expires(self) -> bool {
        self.flags & EXPIRES != 0
    }

    /// Returns the index of the large entry, if the value is stored outside the record.
    pub(super) const fn outside(self) -> Option<usize> {
        if self.flags & OUTSIDE == 0 { None } else { Some(self.value_len) }
    }

    /// Returns the size of the record in bytes.
    pub(super) const fn size(self) -> usize {
        self.value_range().1
    }

    /// Returns the start and end of the value, relative to the start of the record.
    pub(super) const fn value_range(self) -> (usize, usize) {
        let start = self.key_at() + self.key_len;
        (start, start + if self.outside().is_some() { 0 } else { self.value_len })
    }

    /// Returns the key, which is empty if a large entry holds it.
    #[inline]
    pub(super) fn key(self) -> &'a [u8] {
        &self.bytes[self.key_at()..][..self.key_len]
    }

    /// Returns the value. Must not be called for a large entry.
    #[inline]
    pub(super) fn value(self) -> &'a [u8] {
        let (start, end) = self.value_range();
        &self.bytes[start..end]
    }

    #[inline]
    pub(super) fn used(self) -> Usage {
        let at = self.used_at();
        Usage::from_bytes([self.bytes[at], self.bytes[at + 1], self.bytes[at + 2]])
    }

    #[inline]
    pub(super) fn deadline(self) -> u64 {
        if !self.expires() {
            return NEVER;
        }
        let mut bytes = [0; DEADLINE_BYTES];
        bytes.copy_from_slice(&self.bytes[self.used_at() + USED_BYTES..][..DEADLINE_BYTES]);
        u64::from_le_bytes(bytes)
    }

    #[inline]
    pub(super) fn expiry(self) -> Option<WallTime> {
        self.expires().then(|| WallTime::from_micros(self.deadline()))
    }

    /// Returns whether the deadline is at or before `now`.
    #[inline]
    pub(super) fn is_expired(self, now: WallTime) -> bool {
        self.expires() && self.deadline() <= now.micros()
    }
}

/// Compares two keys. Most keys have 8 to 16 bytes, and those are compared as two overlapping words
/// to avoid a call to `memcmp`.
#[inline]
pub(super) fn keys_equal(one: &[u8], other: &[u8]) -> bool {
    match (one.first_chunk::<8>(), other.first_chunk::<8>(), one.last_chunk::<8>(), other.last_chunk::<8>()) {
        (Some(first), Some(second), Some(third), Some(fourth))
            if one.len() <= 16 && one.len() == other.len() =>
        {
            (u64::from_le_bytes(*first) ^ u64::from_le_bytes(*second))
                | (u64::from_le_bytes(*third) ^ u64::from_le_bytes(*fourth))
                == 0
        }
        _ => one == other,
    }
}

/// Updates the usage field of the record at the start of `bytes`.
#[inline]
pub(super) fn set_used(bytes: &mut [u8], used: Usage) {
    let at = Record::at(bytes).used_at();
    bytes[at..at + USED_BYTES].copy_from_slice(&used.to_bytes());
}

/// Updates the deadline of the record at the start of `bytes`, which must already have one.
#[inline]
pub(super) fn set_deadline(bytes: &mut [u8], deadline: u64) {
    let at = Record::at(bytes).used_at() + USED_BYTES;
    bytes[at..at + DEADLINE_BYTES].copy_from_slice(&deadline.to_le_bytes());
}

/// Updates the large-entry index of the record at the start of `bytes`, which must refer to a large entry.
pub(super) fn set_outside(bytes: &mut [u8], place: usize) {
    bytes[2] = place as u8;
}

/// A record that is ready to be written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Draft<'a> {
    head: [u8; HEAD_MAX],
    head_len: usize,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> Draft<'a> {
    /// Creates the record for an entry that is stored inline (see [`fits`]).
    pub(super) fn inside(tag: u8, key: &'a [u8], value: &'a [u8], deadline: u64, used: Usage) -> Self {
        let flags = if tag == 0 { 0 } else { LONG | tag };
        let (head, head_len) = head(flags, key.len(), value.len(), deadline, used);
        Self { head, head_len, key, value }
    }

    /// Creates the record for the large entry at index `place`.
    pub(super) fn outside(tag: u8, key: &'a [u8], place: usize, deadline: u64, used: Usage) -> Self {
        // Always use the long form, so that the index can be updated in place.
        let (head, head_len) = head(OUTSIDE | LONG | tag, key.len(), place, deadline, used);
        Self { head, head_len, key, value: &[] }
    }

    pub(super) const fn size(&self) -> usize {
        self.head_len + self.key.len() + self.value.len()
    }

    /// Writes the record to the start of `bytes`.
    pub(super) fn write(&self, bytes: &mut [u8]) {
        let (head, rest) = bytes.split_at_mut(self.head_len);
        let (key, rest) = rest.split_at_mut(self.key.len());
        head.copy_from_slice(&self.head[..self.head_len]);
        key.copy_from_slice(self.key);
        rest[..self.value.len()].copy_from_slice(self.value);
    }
}

/// Returns whether a key and a value of these lengths are stored inline, in the record itself. The result depends only on the lengths, so
/// adding or removing a deadline never changes how an entry is stored.
pub(super) const fn fits(key_len: usize, value_len: usize) -> bool {
    key_len.saturating_add(value_len) <= RECORD_MAX - HEAD_MAX
}

fn head(flags: u8, key_len: usize, value_len: usize, deadline: u64, used: Usage) -> ([u8; HEAD_MAX], usize) {
    let mut head = [0; HEAD_MAX];
    let short = flags & LONG == 0 && key_len <= SHORT_KEY_MAX && value_len <= SHORT_VALUE_MAX;
    let expires = if deadline == NEVER { 0 } else { EXPIRES };
    let mut at = if short {
        head[0] = flags | expires | key_len as u8;
        head[1] = value_len as u8;
        2
    } else {
        head[0] = flags | expires | LONG;
        head[1] = key_len as u8;
        head[2..4].copy_from_slice(&(value_len as u16).to_le_bytes());
        4
    };
    head[at..at + USED_BYTES].copy_from_slice(&used.to_bytes());
    at += USED_BYTES;
    if expires != 0 {
        head[at..at + DEADLINE_BYTES].copy_from_slice(&deadline.to_le_bytes());
        at += DEADLINE_BYTES;
    }
    (head, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_every_length_round_trip() {
        let used = Usage::from_bytes([1, 2, 3]);
        let text = [b'x'; 300];
        for key_len in [0, 1, 31, 32, 100, 240, 241] {
            for value_len in [0, 1, 200, 240, 255, 256, 300] {
                for (tag, deadline) in [(0, 0), (1, 77), (31, NEVER - 1), (0, NEVER)] {
                    let (key, value) = (&text[..key_len], &text[..value_len]);
                    let draft = Draft::inside(tag, key, value, deadline, used);
                    let size = draft.size();
                    assert!(!fits(key_len, value_len) || size <= RECORD_MAX);
                    let mut bytes = vec![0xff; size + 4];
                    draft.write(&mut bytes);
                    assert_eq!(bytes[size..], [0xff; 4]);
                    let record = Record::at(&bytes);
                    assert_eq!((record.key(), record.value()), (key, value));
                    assert_eq!((record.size(), record.deadline(), record.outside()), (size, deadline, None));
                    assert_eq!((record.used(), record.tag()), (used, tag));
                }
            }
        }
    }

    #[test]
    fn a_large_entry_record_holds_its_index() {
        for place in 0..64 {
            let draft = Draft::outside(3, b"key", place, 5, Usage::default());
            let mut bytes = vec![0; draft.size()];
            draft.write(&mut bytes);
            assert_eq!(Record::at(&bytes).outside(), Some(place));
            set_outside(&mut bytes, 63 - place);
            set_deadline(&mut bytes, 6);
            let record = Record::at(&bytes);
            assert_eq!((record.outside(), record.deadline()), (Some(63 - place), 6));
            assert_eq!((record.size(), record.tag(), record.key()), (bytes.len(), 3, &b"key"[..]));
        }
    }

    #[test]
    fn key_comparison_checks_every_byte() {
        let text: Vec<u8> = (0..40).collect();
        for len in 0..=text.len() {
            let mut other = text[..len].to_vec();
            assert!(keys_equal(&text[..len], &other));
            for at in 0..len {
                other[at] ^= 0x10;
                assert!(!keys_equal(&text[..len], &other), "{len} bytes, differing at {at}");
                other[at] ^= 0x10;
            }
        }
    }
}
