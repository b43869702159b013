//! Counts the replies that a follower relays from the leader to a client. It finds the end of each reply without buffering the reply.

use wire::frame;
use wire::resp::integer;

/// A header line such as `$5` or `*3` may have at most this many bytes. A longer one is malformed.
const HEADER_MAX: usize = 32;

/// The byte with which the leader ends a pipe, the connection over which a follower forwards one client's requests. No reply in RESP or
/// in framed text begins with one of these bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Farewell {
    /// The leader has not executed any of the unanswered requests, and never will. A [continuation](Self::continuation) follows.
    Retry = 0xff,
    /// The client's connection must be closed too, for example after CLIENT KILL.
    Close = 0xfe,
    /// The follower has asked to end the pipe, and all earlier requests have been answered.
    Ended = 0xfd,
}

impl Farewell {
    /// Returns the bytes that end a pipe. Only `Retry` carries the continuation, which is preceded by its length.
    pub fn encode(self, continuation: &[u8]) -> Vec<u8> {
        match self {
            Self::Retry => {
                [&[self as u8][..], &(continuation.len() as u32).to_le_bytes(), continuation].concat()
            }
            Self::Close | Self::Ended => vec![self as u8],
        }
    }

    /// Returns the continuation of the `Retry` at the start of `bytes`, or `None` if it is incomplete. If the first unanswered request had
    /// blocked, the continuation is the request that continues its wait on another leader. Otherwise it is empty.
    ///
    /// Release 0.1.6 neither sends nor reads a continuation.
    pub fn continuation(bytes: &[u8]) -> Option<&[u8]> {
        let (length, rest) = bytes.get(1..)?.split_first_chunk()?;
        rest.get(..u32::from_le_bytes(*length) as usize)
    }
}

/// The result of [`ReplyCounter::scan`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// The number of bytes that were consumed and can be relayed to the client. The next call must pass the remaining bytes again.
    pub used: usize,
    /// The number of replies that ended in these bytes. RESP3 push messages do not count.
    pub replies: u64,
    /// The farewell that follows the consumed bytes, if there is one. Malformed input counts as [`Farewell::Close`].
    pub farewell: Option<Farewell>,
}

#[derive(Debug, Default)]
pub struct ReplyCounter {
    is_framed: bool,
    position: Position,
    /// The number of values that the current reply has announced but not yet begun, summed over all levels of nesting.
    missing: u64,
    is_push: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    #[default]
    BeforeValue,
    /// Inside a value that ends at the next line break.
    InLine,
    /// Inside a value that ends after this many more bytes.
    InBytes(usize),
}

impl ReplyCounter {
    pub fn new(is_framed: bool) -> Self {
        Self { is_framed, ..Self::default() }
    }

    pub fn is_between_replies(&self) -> bool {
        self.position == Position::BeforeValue && self.missing == 0
    }

    pub fn scan(&mut self, bytes: &[u8]) -> Scanned {
        self.scan_up_to(u64::MAX, bytes)
    }

    /// Like [`scan`](Self::scan), but stops after `replies_max` replies.
    pub fn scan_up_to(&mut self, replies_max: u64, bytes: &[u8]) -> Scanned {
        let mut scanned = Scanned::default();
        while scanned.replies < replies_max
            && let rest @ [_, ..] = &bytes[scanned.used..]
        {
            let (used, position) = match self.position {
                Position::BeforeValue => match self.begin_value(rest) {
                    Ok(step) => step,
                    Err(farewell) => return Scanned { farewell, ..scanned },
                },
                Position::InLine => line_length(rest)
                    .map_or((rest.len(), Position::InLine), |used| (used, Position::BeforeValue)),
                Position::InBytes(left) if left > rest.len() => {
                    (rest.len(), Position::InBytes(left - rest.len()))
                }
                Position::InBytes(left) => (left, Position::BeforeValue),
            };
            self.position = position;
            scanned.used += used;
            scanned.replies += u64::from(self.is_between_replies() && !self.is_push);
        }
        scanned
    }

    /// Reads the header of a value, and returns the header's length and the parser's state after the header. Returns `Err(None)` if the
    /// header is incomplete.
    fn begin_value(&mut self, bytes: &[u8]) -> Result<(usize, Position), Option<Farewell>> {
        let kind = bytes[0];
        if let Some(farewell) =
            [Farewell::Retry, Farewell::Close, Farewell::Ended].into_iter().find(|end| *end as u8 == kind)
        {
            return Err(Some(farewell));
        }
        if self.is_framed {
            let length = u32::from_be_bytes(*bytes.first_chunk().ok_or(None::<Farewell>)?) as usize;
            return Ok((0, Position::InBytes(frame::HEADER + length)));
        }
        let (used, position, children) = match kind {
            b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => (1, Position::InLine, 0),
            _ => match (kind, read_length(bytes)?) {
                (b'$' | b'*', (used, None)) => (used, Position::BeforeValue, 0),
                (b'$' | b'=' | b'!', (used, Some(length))) => {
                    (used, Position::InBytes(length as usize + 2), 0)
                }
                (b'*' | b'~' | b'>', (used, Some(count))) => (used, Position::BeforeValue, count),
                (b'%', (used, Some(count))) => (used, Position::BeforeValue, 2 * count),
                // An attribute precedes the value that it describes.
                (b'|', (used, Some(count))) => (used, Position::BeforeValue, 2 * count + 1),
                _ => return Err(Some(Farewell::Close)),
            },
        };
        if self.missing == 0 {
            self.is_push = kind == b'>';
        }
        self.missing = self.missing.saturating_sub(1).saturating_add(children);
        Ok((used, position))
    }
}

fn line_length(bytes: &[u8]) -> Option<usize> {
    bytes.iter().position(|byte| *byte == b'\n').map(|end| end + 1)
}

/// Reads a line such as `*3`. Returns the length of the line and the number in it. A negative number is returned as `None`.
fn read_length(bytes: &[u8]) -> Result<(usize, Option<u64>), Option<Farewell>> {
    let start = &bytes[..bytes.len().min(HEADER_MAX)];
    let used = line_length(start).ok_or((start.len() == HEADER_MAX).then_some(Farewell::Close))?;
    let number = integer(start[1..used].trim_ascii_end()).ok_or(Some(Farewell::Close))?;
    Ok((used, number.try_into().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans the messages in pieces of every size. Each message is paired with the number of replies that it must count as.
    fn check(is_framed: bool, messages: &[(&[u8], u64)]) {
        let mut stream: Vec<u8> = messages.iter().flat_map(|(bytes, _)| bytes.iter().copied()).collect();
        stream.push(Farewell::Retry as u8);
        for size in 1..=stream.len() {
            let mut counter = ReplyCounter::new(is_framed);
            let (mut arrived, mut used, mut replies) = (0, 0, 0);
            while arrived < stream.len() {
                arrived = stream.len().min(arrived + size);
                let scanned = counter.scan(&stream[used..arrived]);
                used += scanned.used;
                replies += scanned.replies;
                let (mut end, mut expected) = (0, 0);
                for (bytes, count) in messages {
                    if end + bytes.len() > arrived {
                        break;
                    }
                    end += bytes.len();
                    expected += count;
                }
                assert_eq!(replies, expected, "after {arrived} bytes in pieces of {size}");
                assert_eq!(counter.is_between_replies(), used == end);
                assert_eq!(scanned.farewell, (arrived == stream.len()).then_some(Farewell::Retry));
            }
            assert_eq!(used, stream.len() - 1);
        }
    }

    #[test]
    fn resp_replies_are_counted_however_they_are_split() {
        check(
            false,
            &[
                (b"+OK\r\n", 1),
                (b"$-1\r\n", 1),
                (b"$0\r\n\r\n", 1),
                (b"$7\r\n\xff\r\n+x\r\n\r\n", 1),
                (b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n", 0),
                (b"*0\r\n", 1),
                (b"*-1\r\n", 1),
                (b"*3\r\n*2\r\n:1\r\n*0\r\n-ERR no\r\n>1\r\n_\r\n", 1),
                (b"%2\r\n+a\r\n~1\r\n#t\r\n,1.5\r\n(12345678901234567890\r\n", 1),
                (b"|1\r\n+ttl\r\n:3\r\n=6\r\ntxt:ab\r\n", 1),
            ],
        );
    }

    #[test]
    fn frames_are_counted_however_they_are_split() {
        check(true, &[(b"\0\0\0\x02OK", 1), (b"\0\0\0\0", 1), (b"\0\0\0\x03\xff\xfe\n", 1)]);
    }

    #[test]
    fn a_continuation_is_decoded_only_when_it_is_complete() {
        let bytes = Farewell::Retry.encode(b"request");
        assert!((0..bytes.len()).all(|length| Farewell::continuation(&bytes[..length]).is_none()));
        assert_eq!(Farewell::continuation(&bytes), Some(&b"request"[..]));
    }

    #[test]
    fn malformed_input_closes_the_client() {
        for bytes in [&b"?1\r\n"[..], b"$x\r\n", b"\n", b"%-1\r\n", &[b'*'; HEADER_MAX]] {
            let expected = Scanned { farewell: Some(Farewell::Close), ..Scanned::default() };
            assert_eq!(ReplyCounter::new(false).scan(bytes), expected);
        }
    }
}
