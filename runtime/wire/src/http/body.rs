//! A streaming parser for message bodies. It locates the payload in each piece of input and finds the body's end.
//!
//! It copies nothing and keeps only counters, so a body of any length can pass through a buffer of any size. Chunk
//! lines are parsed strictly, because parsers that disagree on a chunk's size allow request smuggling. A size consists
//! only of hexadecimal digits, and a line ends only with CR LF. A proxy may [relax this](Body::tolerant) for responses.

use super::error::ParseError;
use super::framing::Framing;
use super::limits::Limits;
use super::lines::Lines;
use std::ops::Range;

/// The result of parsing one piece of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// The range of the input that holds payload. It is empty if the input held only framing.
    pub payload: Range<usize>,
    /// The range of the input that holds trailer lines, including their line endings but not the final empty line.
    /// Trailers must not be treated as headers. Drop them, or forward them with
    /// [`trailers::pass`](super::trailers::pass).
    pub trailers: Range<usize>,
    /// The number of bytes consumed. It is less than the input's length only if the body has ended or another chunk's
    /// payload follows. In the latter case, call [`Body::next`] again with the rest.
    pub used: usize,
}

/// The parser's position within a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// In a body with a known length, with this many bytes left.
    Length(u64),
    /// In a body that ends when the connection closes.
    UntilClose,
    /// At the first digit of a chunk's size.
    SizeStart,
    /// After a digit, with the size so far.
    Size(u64),
    /// In whitespace after the size. A `;` must follow the whitespace.
    SizeSpace(u64),
    Extension(u64),
    /// After the carriage return of a chunk line.
    SizeFeed(u64),
    /// In a chunk's payload, with this many bytes left.
    Chunk(u64),
    /// After a chunk's payload.
    ChunkReturn,
    ChunkFeed,
    Trailers(Lines),
    /// In trailers that need a repair. The flag is `true` while the current line is empty.
    SloppyTrailers(bool),
    Done,
}

/// The parser for the body of one message, created from the framing in its head.
#[derive(Debug, Clone)]
pub struct Body {
    state: State,
    limits: Limits,
    /// The payload length so far, including the announced size of the current chunk.
    total: u64,
    /// The length so far of the current chunk line or of the trailer section.
    line: usize,
    extensions: usize,
    is_tolerant: bool,
    is_sloppy: bool,
    /// Whether the last byte of the latest chunk's payload was a carriage return.
    ends_in_return: bool,
}

impl Body {
    /// Creates the parser for a body with this framing. A tunnel is read until the connection closes, without a size
    /// limit.
    #[must_use]
    pub fn new(framing: Framing, limits: Limits) -> Self {
        let body_max = if framing == Framing::Tunnel { u64::MAX } else { limits.body_max };
        let state = match framing {
            Framing::None | Framing::Length(0) => State::Done,
            Framing::Length(length) => State::Length(length),
            Framing::Chunked => State::SizeStart,
            Framing::UntilClose | Framing::Tunnel => State::UntilClose,
        };
        Body {
            state,
            limits: Limits { body_max, ..limits.cut() },
            total: 0,
            line: 0,
            extensions: 0,
            is_tolerant: false,
            is_sloppy: false,
            ends_in_return: false,
        }
    }

    /// Like [`new`](Self::new), but also accepts bare line feeds, white space after a chunk's size, and malformed trailer lines. Use it
    /// only for responses.
    #[inline]
    #[must_use]
    pub fn tolerant(framing: Framing, limits: Limits) -> Self {
        Body { is_tolerant: true, ..Self::new(framing, limits) }
    }

    /// Returns whether a rule was broken. The trailers then need [a repair](super::sloppy::repair_trailers), and the connection must not be
    /// reused.
    #[inline]
    #[must_use]
    pub fn is_sloppy(&self) -> bool {
        self.is_sloppy
    }

    /// Returns whether the body is complete. Any further bytes belong to the next message.
    #[inline]
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.state == State::Done
    }

    /// Returns how many payload bytes are known to follow without framing in between, or `None` if that is unknown. The
    /// caller can use this to receive them into one buffer.
    #[must_use]
    pub fn ahead(&self) -> Option<u64> {
        match self.state {
            State::Length(left) | State::Chunk(left) => Some(left),
            State::Done => Some(0),
            State::UntilClose
            | State::SizeStart
            | State::Size(_)
            | State::SizeSpace(_)
            | State::Extension(_)
            | State::SizeFeed(_)
            | State::ChunkReturn
            | State::ChunkFeed
            | State::Trailers(_)
            | State::SloppyTrailers(_) => None,
        }
    }

    /// Returns the number of bytes that a body of a known length still lacks.
    #[must_use]
    pub fn missing_length(&self) -> Option<u64> {
        if let State::Length(left) = self.state { Some(left) } else { None }
    }

    /// Accounts for bytes that have bypassed the parser.
    ///
    /// # Panics
    /// Panics if they exceed [`missing_length`](Self::missing_length).
    pub fn skip(&mut self, count: u64) {
        let left = self.missing_length().and_then(|left| left.checked_sub(count));
        let left = left.expect("only the payload of a body with a length can be skipped");
        self.state = if left == 0 { State::Done } else { State::Length(left) };
    }

    /// Notifies the parser that the connection has closed.
    ///
    /// # Errors
    /// Returns [`ParseError::Truncated`] if the body is incomplete (RFC 9112 section 8).
    pub fn end(&mut self) -> Result<(), ParseError> {
        match self.state {
            State::Done | State::UntilClose => {
                self.state = State::Done;
                Ok(())
            }
            _ => Err(ParseError::Truncated),
        }
    }

    /// Parses `bytes`, which must start right after the bytes consumed so far. Consumes at least one byte unless the
    /// input is empty or the body is complete.
    ///
    /// # Errors
    /// Fails if the framing is invalid or a limit is exceeded. The caller must discard `bytes` and close the
    /// connection.
    #[inline]
    pub fn next(&mut self, bytes: &[u8]) -> Result<Piece, ParseError> {
        match self.state {
            State::Length(left) => {
                let (now, left) = take(left, bytes.len());
                self.state = if left == 0 { State::Done } else { State::Length(left) };
                Ok(Piece { payload: 0..now, trailers: 0..0, used: now })
            }
            State::UntilClose => {
                self.admit(bytes.len() as u64)?;
                Ok(Piece { payload: 0..bytes.len(), trailers: 0..0, used: bytes.len() })
            }
            State::Done => Ok(Piece { payload: 0..0, trailers: 0..0, used: 0 }),
            _ => self.chunks(bytes),
        }
    }

    /// Parses at most one chunk payload, with the framing before and after it.
    fn chunks(&mut self, bytes: &[u8]) -> Result<Piece, ParseError> {
        let mut piece = Piece { payload: 0..0, trailers: 0..0, used: 0 };
        while let Some(&byte) = bytes.get(piece.used) {
            match self.state {
                State::Done => break,
                State::Chunk(_) if !piece.payload.is_empty() => break,
                State::Chunk(left) => {
                    let (now, left) = take(left, bytes.len() - piece.used);
                    piece.payload = piece.used..piece.used + now;
                    piece.used += now;
                    self.ends_in_return = bytes[piece.used - 1] == b'\r';
                    self.state = if left == 0 { State::ChunkReturn } else { State::Chunk(left) };
                }
                State::Trailers(_) | State::SloppyTrailers(_) => self.trailer(byte, &mut piece)?,
                _ => {
                    self.state =
                        self.chunk_line(byte).or_else(|fault| self.tolerate_line_end(byte, fault))?;
                    piece.used += 1;
                }
            }
        }
        Ok(piece)
    }

    /// Parses one byte of the framing between payloads.
    fn chunk_line(&mut self, byte: u8) -> Result<State, ParseError> {
        match (self.state, byte) {
            (State::ChunkReturn, b'\r') => return Ok(State::ChunkFeed),
            (State::ChunkFeed, b'\n') => return Ok(State::SizeStart),
            (State::ChunkReturn | State::ChunkFeed, _) => return Err(ParseError::ChunkEnd),
            (State::SizeFeed(0), b'\n') => {
                self.line = 0;
                return Ok(State::Trailers(Lines::START));
            }
            (State::SizeFeed(size), b'\n') => {
                self.line = 0;
                self.admit(size)?;
                return Ok(State::Chunk(size));
            }
            (State::SizeFeed(_), _) => return Err(ParseError::BareCarriageReturn),
            (State::Size(size) | State::Extension(size), b'\r') => return Ok(State::SizeFeed(size)),
            _ => {}
        }
        self.line += 1;
        if self.line > self.limits.chunk_line_max {
            return Err(ParseError::ChunkLineTooLong);
        }
        match (self.state, byte) {
            (State::SizeStart, byte) => digit(0, byte),
            (State::Size(size) | State::SizeSpace(size), b';') => Ok(State::Extension(size)),
            (State::Size(size) | State::SizeSpace(size), b' ' | b'\t') => Ok(State::SizeSpace(size)),
            (State::Size(size), byte) => digit(size, byte),
            (State::Extension(size), byte) => self.extension(size, byte),
            (_, _) => Err(ParseError::ChunkSize),
        }
    }

    /// Accepts a byte that [`chunk_line`](Self::chunk_line) has refused, if it is a sloppy line ending and the parser is tolerant.
    #[cold]
    fn tolerate_line_end(&mut self, byte: u8, fault: ParseError) -> Result<State, ParseError> {
        if !self.is_tolerant || fault == ParseError::ChunkLineTooLong {
            return Err(fault);
        }
        let was_sloppy = std::mem::replace(&mut self.is_sloppy, true);
        match (self.state, byte) {
            (State::SizeSpace(size), b'\r') => Ok(State::SizeFeed(size)),
            (State::Size(size) | State::SizeSpace(size) | State::Extension(size), b'\n') => {
                self.state = State::SizeFeed(size);
                self.chunk_line(byte)
            }
            // If a careful server seems to end a payload with a carriage return and its line with a bare line feed, the size is wrong.
            (State::ChunkReturn, b'\n') if was_sloppy || !self.ends_in_return => Ok(State::SizeStart),
            _ => Err(fault),
        }
    }

    fn extension(&mut self, size: u64, byte: u8) -> Result<State, ParseError> {
        self.extensions += 1;
        match byte {
            b'\n' => Err(ParseError::BareLineFeed),
            byte if !super::byte::is_value(byte) => Err(ParseError::ChunkExtension),
            _ if self.extensions > self.limits.extensions_max => Err(ParseError::ChunkLineTooLong),
            _ => Ok(State::Extension(size)),
        }
    }

    fn trailer(&mut self, byte: u8, piece: &mut Piece) -> Result<(), ParseError> {
        self.line += 1;
        if self.line > self.limits.trailers_max {
            return Err(ParseError::TrailersTooLong);
        }
        self.state = match self.state {
            State::Trailers(mut lines) => match lines.step(byte, self.limits.fields_max) {
                Ok(true) => State::Done,
                Ok(false) => State::Trailers(lines),
                Err(fault @ (ParseError::TooManyFields | ParseError::BareCarriageReturn)) => {
                    return Err(fault);
                }
                Err(fault) if !self.is_tolerant => return Err(fault),
                Err(_) => {
                    self.is_sloppy = true;
                    sloppy_trailer(lines.is_at_start(), byte)
                }
            },
            state => sloppy_trailer(state == State::SloppyTrailers(true), byte),
        };
        if !self.is_done() && !matches!(self.state, State::Trailers(lines) if lines.is_ending()) {
            if piece.trailers.is_empty() {
                piece.trailers = piece.used..piece.used;
            }
            piece.trailers.end = piece.used + 1;
        }
        piece.used += 1;
        Ok(())
    }

    /// Counts payload bytes against `body_max`.
    fn admit(&mut self, payload: u64) -> Result<(), ParseError> {
        self.total = self.total.saturating_add(payload);
        if self.total > self.limits.body_max { Err(ParseError::BodyTooLong) } else { Ok(()) }
    }
}

/// Given that `left` bytes are still expected and `available` bytes have arrived, returns how many bytes can be taken
/// now and how many are still expected after that.
#[inline]
fn take(left: u64, available: usize) -> (usize, u64) {
    let now = usize::try_from(left).unwrap_or(usize::MAX).min(available);
    (now, left - now as u64)
}

/// Finds the empty line that ends malformed trailers.
fn sloppy_trailer(is_line_empty: bool, byte: u8) -> State {
    match byte {
        b'\n' if is_line_empty => State::Done,
        b'\n' => State::SloppyTrailers(true),
        _ => State::SloppyTrailers(is_line_empty && byte == b'\r'),
    }
}

fn digit(size: u64, byte: u8) -> Result<State, ParseError> {
    match char::from(byte).to_digit(16) {
        None if byte == b'\n' => Err(ParseError::BareLineFeed),
        None => Err(ParseError::ChunkSize),
        Some(_) if size >= 1 << 56 => Err(ParseError::ChunkOverflow),
        Some(digit) => Ok(State::Size(size << 4 | u64::from(digit))),
    }
}
