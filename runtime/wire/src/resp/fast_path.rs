//! A fast parser for *plain* requests: a three-letter command, a short key and at most one short value, all received
//! completely. Nearly all requests have this form. They are parsed at fixed offsets with a few comparisons, which is
//! cheap enough to parse a batch of requests in advance, before any of them is executed.
//!
//! Any other input is left to the [`Reader`](super::Reader). A test checks that both parsers agree on plain requests.

use super::number::short_number;
use super::request::Limits;

/// A request such as `GET key` or `SET key value`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Plain<'a> {
    /// The command name, with letters in lowercase.
    pub name: [u8; 3],
    /// The first argument.
    pub key: &'a [u8],
    /// The second argument, if there is one.
    pub value: Option<&'a [u8]>,
    /// The length of the request in the input, in bytes.
    pub used: usize,
}

/// The offset of the first argument's length.
const LENGTH_AT: usize = 14;
const TWO: u64 = u64::from_le_bytes(*b"*2\r\n$3\r\n");
const THREE: u64 = u64::from_le_bytes(*b"*3\r\n$3\r\n");

impl<'a> Plain<'a> {
    /// Parses a plain request at the start of `bytes`. Returns `None` if the request is not plain or is incomplete.
    // This function must be inlined. Otherwise, it returns its result through memory, and the CPU stalls when the
    // caller loads the fields that have just been stored.
    #[inline(always)]
    #[must_use]
    pub fn read(bytes: &'a [u8], limits: &Limits) -> Option<Self> {
        let head: &[u8; LENGTH_AT] = bytes.first_chunk()?;
        let words = match u64::from_le_bytes(*head.first_chunk()?) {
            TWO => 2,
            THREE => 3,
            _ => return None,
        };
        // As in `Reader`, the line ending after the command name (bytes 11 and 12) is skipped without being checked.
        if head[13] != b'$' || words > limits.arguments_max || limits.bulk_max < 3 {
            return None;
        }
        let name = [head[8] | 0x20, head[9] | 0x20, head[10] | 0x20];
        let (key, mut used) = argument(bytes, LENGTH_AT, limits)?;
        let mut value = None;
        if words == 3 {
            if bytes.get(used) != Some(&b'$') {
                return None;
            }
            let (second, end) = argument(bytes, used + 1, limits)?;
            (value, used) = (Some(second), end);
        }
        (used <= limits.request_max).then_some(Self { name, key, value, used })
    }
}

/// Splits the request at the front of `bytes` into `words`, and returns the word count and the request's length in bytes.
///
/// Returns `None` unless the request is complete, is an array of at least one word, fits into `words`, and has no word
/// of 1,000 bytes or more. The [`Reader`](super::Reader) handles all other input. Input from unauthenticated clients
/// must also go to the `Reader`, because this function does not check the stricter limits for those clients.
#[inline]
#[must_use]
pub fn split_short<'a>(bytes: &'a [u8], limits: &Limits, words: &mut [&'a [u8]]) -> Option<(usize, usize)> {
    if bytes.first() != Some(&b'*') {
        return None;
    }
    let (count, mut used) = short_number(bytes, 1)?;
    for word in words.get_mut(..count)? {
        if bytes.get(used) != Some(&b'$') {
            return None;
        }
        (*word, used) = argument(bytes, used + 1, limits)?;
    }
    (count > 0 && count <= limits.arguments_max && used <= limits.request_max).then_some((count, used))
}

/// Parses one argument. `at` is the offset of the length that follows the `$`. Returns the argument and the offset of
/// the next argument.
#[inline]
fn argument<'a>(bytes: &'a [u8], at: usize, limits: &Limits) -> Option<(&'a [u8], usize)> {
    let (length, start) = short_number(bytes, at)?;
    let next = start + length + 2;
    if length > limits.bulk_max || next > bytes.len() {
        return None;
    }
    Some((&bytes[start..start + length], next))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;
    use crate::resp::Reader;

    /// Checks that both parsers agree on every prefix of each request and on every single-byte change.
    #[test]
    fn the_fast_path_agrees_with_the_reader() {
        let texts: [&[u8]; 5] = [
            b"*2\r\n$3\r\nGET\r\n$5\r\napple\r\n*1\r\n",
            b"*3\r\n$3\r\nset\r\n$1\r\na\r\n$12\r\nabcdefghijkl\r\n",
            b"*3\r\n$3\r\nSeT\r\n$0\r\n\r\n$0\r\n\r\n*",
            b"*2\r\n$3\r\nGET\r\n$05\r\napple\r\n",
            b"*3\r\n$3\r\nGET\r\n$-1\r\n$1\r\na\r\n",
        ];
        let mut plain = 0;
        for text in texts {
            for end in 0..=text.len() {
                plain += check(&text[..end]);
            }
            for at in 0..text.len() {
                for byte in 0..=u8::MAX {
                    let mut other = text.to_vec();
                    other[at] = byte;
                    plain += check(&other);
                }
            }
        }
        assert!(plain > 5_000, "too few inputs took the fast path: {plain}");
    }

    /// Compares the parsers on `bytes`. Returns 1 if the request is plain, and 0 otherwise.
    fn check(bytes: &[u8]) -> usize {
        for limits in [Limits::default(), Limits { bulk_max: 4, request_max: 30, ..Limits::default() }] {
            let mut words = [&[][..]; 4];
            if let Some((count, length)) = split_short(bytes, &limits, &mut words) {
                let Outcome::Done { value, used } = Reader::new(limits).next(bytes) else {
                    panic!("the reader does not accept {}", bytes.escape_ascii());
                };
                assert_eq!((&words[..count], length), (&value.arguments(0).collect::<Vec<_>>()[..], used));
            }
            let Some(plain) = Plain::read(bytes, &limits) else { continue };
            let Outcome::Done { value, used } = Reader::new(limits).next(bytes) else {
                panic!("the reader rejects a plain request: {:?}", String::from_utf8_lossy(bytes));
            };
            let name: Vec<u8> = value[0].iter().map(|byte| byte | 0x20).collect();
            assert_eq!((used, value.len()), (plain.used, 2 + usize::from(plain.value.is_some())));
            assert_eq!(
                (&name[..], value.get(1), value.get(2)),
                (&plain.name[..], Some(plain.key), plain.value)
            );
        }
        usize::from(Plain::read(bytes, &Limits::default()).is_some())
    }

    #[test]
    fn short_complete_request_takes_the_fast_path() {
        let read = |text: &'static str| Plain::read(text.as_bytes(), &Limits::default());
        let get = Plain { name: *b"get", key: b"ab", value: None, used: 21 };
        assert_eq!(read("*2\r\n$3\r\nGET\r\n$2\r\nab\r\n"), Some(get));
        let set = Plain { name: *b"set", key: b"ab", value: Some(b"x"), used: 28 };
        assert_eq!(read("*3\r\n$3\r\nSET\r\n$2\r\nab\r\n$1\r\nx\r\n"), Some(set));
        assert_eq!(read("*2\r\n$4\r\nPING\r\n$2\r\nab\r\n"), None);
        assert_eq!(read("GET ab\r\n"), None);
    }
}
