//! The client's parser, which finds the end of a possibly nested reply in fragmented input.
//!
//! For an incomplete list, the parser remembers its position and the number of missing elements at each nesting level.
//! Each element is therefore scanned once, and no memory is allocated for elements that are only announced. Attributes (`|`, the optional
//! metadata of RESP3) are parsed and dropped. Streamed strings and lists (`$?`, `*?`), which Redis never sends, are errors.

use super::{Many, Reply, ReplyFault, ReplyLimits, UNLIMITED};
use crate::Outcome;
use crate::resp::number::{self, ReadError, number_line};
use smallvec::SmallVec;

/// Parses replies from a connection's input. Each connection needs its own reader.
///
/// After `Partial`, the next call must pass the same bytes followed by new ones. After `Done`, the next call must pass
/// the input that follows the first `used` bytes.
#[derive(Debug)]
pub struct Replies {
    limits: ReplyLimits,
    scan: Scan,
}

/// The progress of the search for the end of a reply.
#[derive(Debug, Default)]
struct Scan {
    /// The offset up to which the input has been parsed.
    at: usize,
    /// The offset up to which the input has been searched without finding a line ending.
    seen: usize,
    /// The offset of the reply itself, after any attributes.
    head: usize,
    /// The number of missing elements at each nesting level, innermost last.
    levels: SmallVec<Level, 4>,
}

#[derive(Debug, Clone, Copy)]
struct Level {
    left: usize,
    /// Whether this level is an attribute, which precedes an element of the enclosing list but is not itself counted as
    /// an element.
    attribute: bool,
}

/// A scalar or the header of a list.
enum Piece<'a> {
    Leaf(Reply<'a>),
    List { kind: u8, elements: usize },
}

type Read<T> = number::Read<T, ReplyFault>;

impl Replies {
    /// Creates a reader for a new connection.
    pub fn new(limits: ReplyLimits) -> Self {
        Replies { limits, scan: Scan::default() }
    }

    /// Parses the first reply in `bytes`, which must hold all unconsumed input.
    #[inline]
    pub fn next<'a>(&mut self, bytes: &'a [u8]) -> Outcome<Reply<'a>, ReplyFault> {
        match self.read(bytes) {
            Ok((value, used)) => Outcome::Done { value, used },
            Err(ReadError::Partial { need }) => Outcome::Partial { need },
            Err(ReadError::Fault(fault)) => Outcome::Fault(fault),
        }
    }

    #[inline]
    fn read<'a>(&mut self, bytes: &'a [u8]) -> Read<Reply<'a>> {
        if self.scan.at == 0 {
            let mut source = Source { bytes, seen: &mut self.scan.seen, limits: &self.limits };
            if let (Piece::Leaf(value), used) = source.piece(0)? {
                self.scan.seen = 0;
                return Ok((value, used));
            }
        }
        self.scan.run(bytes, &self.limits)?;
        let scan = std::mem::take(&mut self.scan);
        self.scan.levels = scan.levels;
        Ok((decode_complete(&bytes[scan.head..scan.at]), scan.at))
    }
}

impl Scan {
    /// Continues scanning until the end of the reply.
    fn run(&mut self, bytes: &[u8], limits: &ReplyLimits) -> Result<(), ReadError<ReplyFault>> {
        loop {
            let (piece, next) = Source { bytes, seen: &mut self.seen, limits }.piece(self.at)?;
            let (elements, attribute) = match piece {
                Piece::Leaf(_) => (0, false),
                Piece::List { kind, elements } => (elements, kind == b'|'),
            };
            if !attribute {
                match self.levels.last_mut() {
                    Some(level) => level.left -= 1,
                    None => self.head = self.at,
                }
            }
            self.at = next;
            if elements > 0 {
                if self.levels.len() >= limits.depth_max {
                    return Err(ReadError::Fault(ReplyFault::TooDeep));
                }
                self.levels.push(Level { left: elements, attribute });
            }
            if self.close_levels(attribute) {
                return Ok(());
            }
        }
    }

    /// Pops the completed levels and returns whether the reply is complete. `attribute` is true if the piece that was
    /// just parsed is an attribute. When a top-level attribute ends, no level is left, but the reply is not complete,
    /// because the actual reply follows the attribute.
    fn close_levels(&mut self, mut attribute: bool) -> bool {
        while let Some(level) = self.levels.last()
            && level.left == 0
        {
            attribute = level.attribute;
            self.levels.pop();
        }
        self.levels.is_empty() && !attribute
    }
}

/// Decodes a complete reply that has already been validated.
fn decode_complete(bytes: &[u8]) -> Reply<'_> {
    match (Source { bytes, seen: &mut 0, limits: &UNLIMITED }).piece(0) {
        Ok((Piece::Leaf(reply), _)) => reply,
        Ok((Piece::List { kind, elements }, next)) => {
            let many = Many { count: elements, bytes: &bytes[next..] };
            match kind {
                b'~' => Reply::Set(many),
                b'%' => Reply::Map(many),
                b'>' => Reply::Push(many),
                _ => Reply::Array(many),
            }
        }
        // Unreachable, because these bytes were just validated.
        Err(_) => Reply::Null,
    }
}

/// Decodes the text of a single-line reply.
fn scalar(kind: u8, text: &[u8]) -> Option<Reply<'_>> {
    match (kind, text) {
        (b'+', _) => Some(Reply::Simple(text)),
        (b'-', _) => Some(Reply::Error(text)),
        (b'_', []) => Some(Reply::Null),
        (b'#', b"t") => Some(Reply::Boolean(true)),
        (b'#', b"f") => Some(Reply::Boolean(false)),
        (b',', _) => std::str::from_utf8(text).ok()?.parse().ok().map(Reply::Double),
        (b'(', _) => {
            let digits = text.strip_prefix(b"-").unwrap_or(text);
            let plain = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
            plain.then_some(Reply::BigNumber(text))
        }
        _ => None,
    }
}

/// The input and limits for parsing pieces.
struct Source<'a, 's> {
    bytes: &'a [u8],
    seen: &'s mut usize,
    limits: &'s ReplyLimits,
}

impl<'a> Source<'a, '_> {
    /// Parses the scalar or list header at `at`, and returns it with the offset of the next piece.
    #[inline]
    fn piece(&mut self, at: usize) -> Read<Piece<'a>> {
        let Some(&kind) = self.bytes.get(at) else {
            return Err(ReadError::Partial { need: at + 1 });
        };
        match kind {
            b'$' | b'!' | b'=' => self.bulk(kind, at + 1),
            b'*' | b'~' | b'%' | b'>' | b'|' => self.list(kind, at + 1),
            b':' => {
                let (value, next) = self.number(kind, at + 1)?;
                Ok((Piece::Leaf(Reply::Integer(value)), next))
            }
            b'+' | b'-' | b'_' | b'#' | b',' | b'(' => {
                let (text, next) = self.line(at + 1)?;
                let reply = scalar(kind, text).ok_or(ReplyFault::Line(kind))?;
                Ok((Piece::Leaf(reply), next))
            }
            other => Err(ReadError::Fault(ReplyFault::Kind(other))),
        }
    }

    fn bulk(&mut self, kind: u8, at: usize) -> Read<Piece<'a>> {
        let (length, start) = self.number(kind, at)?;
        if length == -1 && kind == b'$' {
            return Ok((Piece::Leaf(Reply::Null), start));
        }
        let length = usize::try_from(length).ok().filter(|length| *length <= self.limits.bulk_max);
        let next = start + length.ok_or(ReplyFault::BulkLength)? + 2;
        if next > self.limits.reply_max {
            return Err(ReadError::Fault(ReplyFault::TooBig));
        }
        let text = match self.bytes.get(start..next) {
            Some([text @ .., b'\r', b'\n']) => text,
            Some(_) => return Err(ReadError::Fault(ReplyFault::End)),
            None => return Err(ReadError::Partial { need: next }),
        };
        let reply = match (kind, text.split_at_checked(3)) {
            (b'$', _) => Reply::Bulk(text),
            (b'!', _) => Reply::Error(text),
            (_, Some((format, [b':', text @ ..]))) => Reply::Verbatim { format, text },
            _ => return Err(ReadError::Fault(ReplyFault::Line(kind))),
        };
        Ok((Piece::Leaf(reply), next))
    }

    fn list(&mut self, kind: u8, at: usize) -> Read<Piece<'a>> {
        let (count, next) = self.number(kind, at)?;
        if count == -1 && kind == b'*' {
            return Ok((Piece::Leaf(Reply::Null), next));
        }
        let each = if matches!(kind, b'%' | b'|') { 2 } else { 1 };
        let elements = usize::try_from(count).ok().and_then(|count| count.checked_mul(each));
        let elements = elements.filter(|elements| *elements <= self.limits.elements_max);
        Ok((Piece::List { kind, elements: elements.ok_or(ReplyFault::Count)? }, next))
    }

    #[inline]
    fn number(&mut self, kind: u8, at: usize) -> Read<i64> {
        let faults = [ReplyFault::Line(kind), ReplyFault::LineTooLong];
        let (value, next) = number_line(self.bytes, at, self.seen, self.limits.line_max, faults)?;
        self.check_end(next)?;
        Ok((value, next))
    }

    #[inline]
    fn line(&mut self, at: usize) -> Read<&'a [u8]> {
        let too_long = ReplyFault::LineTooLong;
        let (text, next) = number::line(self.bytes, at, self.seen, self.limits.line_max, too_long)?;
        self.check_end(next)?;
        Ok((text, next))
    }

    /// Checks that the line before `next` ends with `\n`, and that the reply so far does not exceed `reply_max`.
    #[inline]
    fn check_end(&self, next: usize) -> Result<(), ReplyFault> {
        match self.bytes[next - 1] {
            b'\n' if next <= self.limits.reply_max => Ok(()),
            b'\n' => Err(ReplyFault::TooBig),
            _ => Err(ReplyFault::End),
        }
    }
}
