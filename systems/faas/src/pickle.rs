//! Validates pickles without unpickling them, and builds the few pickles that the service itself sends.
//!
//! A pickle is a program. Inspection reads each opcode and skips its operand, without executing anything. Protocols 2
//! to 5 are supported, and their pickles always begin with the PROTO opcode. Python's `Lib/pickletools.py` lists the
//! opcodes.

/// The result of inspecting a pickle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PickleInfo {
    /// The pickle protocol version.
    pub protocol: u8,
    /// Whether the pickle refers to a name in a module, which every pickled function does.
    pub has_global: bool,
}

/// Why bytes are not a valid pickle, or not a pickled function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PickleError {
    /// The input is empty.
    Empty,
    /// The input does not begin with PROTO.
    NoProtocol,
    /// The protocol is not between 2 and 5.
    UnknownProtocol(u8),
    /// An unknown opcode, and its position.
    UnknownOpcode(u8, usize),
    /// The input ends before STOP.
    Truncated,
    /// There is data after STOP, starting at this position.
    TrailingBytes(usize),
    /// The input is a valid pickle, but its value is not callable.
    NotCallable,
}

impl core::fmt::Display for PickleError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Empty => f.write_str("it is empty"),
            Self::NoProtocol => f.write_str("it is not a pickle: it does not begin with a protocol version"),
            Self::UnknownProtocol(number) => {
                write!(f, "it is a pickle of protocol {number}; only 2 to 5 are supported")
            }
            Self::UnknownOpcode(code, at) => {
                write!(f, "it is not a pickle: byte {at} ({code:#04x}) is not an opcode")
            }
            Self::Truncated => f.write_str("it is a truncated pickle: it ends before STOP"),
            Self::TrailingBytes(at) => {
                write!(f, "it is a pickle with trailing data, at byte {at}")
            }
            Self::NotCallable => f.write_str("it is a pickle of something that cannot be called"),
        }
    }
}

/// The shape of an opcode's operand.
enum Operand {
    Bytes(usize),
    /// The operand starts with a length field of this many bytes. That field gives the length of the data that follows.
    Counted(usize),
    Lines(u8),
}

const STOP: u8 = b'.';
const PROTO: u8 = 0x80;

fn operand(opcode: u8) -> Option<Operand> {
    Some(match opcode {
        STOP | b'(' | b'0' | b'1' | b'2' | b'N' | b'R' | b'a' | b'b' | b'd' | b'}' | b'e' | b'l' | b']'
        | b'o' | b's' | b't' | b')' | b'u' | b'Q' => Operand::Bytes(0),
        0x81 | 0x85..=0x89 | 0x8f..=0x94 | 0x97 | 0x98 => Operand::Bytes(0),
        b'F' | b'I' | b'L' | b'P' | b'S' | b'V' | b'g' | b'p' => Operand::Lines(1),
        b'c' | b'i' => Operand::Lines(2),
        b'K' | b'h' | b'q' | PROTO | 0x82 => Operand::Bytes(1),
        b'M' | 0x83 => Operand::Bytes(2),
        b'J' | b'j' | b'r' | 0x84 => Operand::Bytes(4),
        b'G' | 0x95 => Operand::Bytes(8),
        b'U' | b'C' | 0x8a | 0x8c => Operand::Counted(1),
        b'T' | b'X' | b'B' | 0x8b => Operand::Counted(4),
        0x8d | 0x8e | 0x96 => Operand::Counted(8),
        _ => return None,
    })
}

/// Whether an opcode refers to something in a module: GLOBAL, INST, EXT1 to EXT4, STACK_GLOBAL.
fn is_global(opcode: u8) -> bool {
    matches!(opcode, b'c' | b'i' | 0x82..=0x84 | 0x93)
}

/// Reads the opcodes of a pickle.
pub fn inspect(bytes: &[u8]) -> Result<PickleInfo, PickleError> {
    let protocol = match bytes {
        [] => return Err(PickleError::Empty),
        [PROTO, protocol @ 2..=5, ..] => *protocol,
        [PROTO, protocol, ..] => return Err(PickleError::UnknownProtocol(*protocol)),
        [PROTO] => return Err(PickleError::Truncated),
        [_, ..] => return Err(PickleError::NoProtocol),
    };
    let (mut at, mut has_global) = (2, false);
    loop {
        let opcode = *bytes.get(at).ok_or(PickleError::Truncated)?;
        let operand = operand(opcode).ok_or(PickleError::UnknownOpcode(opcode, at))?;
        at += 1;
        has_global |= is_global(opcode);
        let rest = &bytes[at..];
        at += match operand {
            Operand::Bytes(count) => count,
            Operand::Lines(count) => lines(rest, count).ok_or(PickleError::Truncated)?,
            Operand::Counted(width) => counted(rest, width).ok_or(PickleError::Truncated)?,
        };
        match opcode {
            _ if at > bytes.len() => return Err(PickleError::Truncated),
            STOP if at < bytes.len() => return Err(PickleError::TrailingBytes(at)),
            STOP => return Ok(PickleInfo { protocol, has_global }),
            _ => {}
        }
    }
}

/// Like [`inspect`], but also rejects a pickle that refers to no name in a module, because such a pickle cannot hold a function.
pub fn inspect_function(bytes: &[u8]) -> Result<PickleInfo, PickleError> {
    let pickle = inspect(bytes)?;
    if pickle.has_global { Ok(pickle) } else { Err(PickleError::NotCallable) }
}

fn lines(rest: &[u8], count: u8) -> Option<usize> {
    let mut used = 0;
    for _ in 0..count {
        used += rest[used..].iter().position(|byte| *byte == b'\n')? + 1;
    }
    Some(used)
}

fn counted(rest: &[u8], width: usize) -> Option<usize> {
    let mut length = [0; 8];
    length[..width].copy_from_slice(rest.get(..width)?);
    let length = usize::try_from(u64::from_le_bytes(length)).ok()?;
    let used = width.checked_add(length)?;
    (used <= rest.len()).then_some(used)
}

/// The exception of a failure that the service or the worker reports in place of the function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorClass {
    Runtime,
    Value,
    Timeout,
    Cancelled,
    /// The function's process has ended without a result. This is a `RuntimeError` with a mark, by which the client's `pool_errors.py`
    /// raises it as `BrokenProcessPool`.
    ProcessEnded,
}

impl ErrorClass {
    fn module(self) -> &'static str {
        match self {
            Self::Runtime | Self::Value | Self::Timeout | Self::ProcessEnded => "builtins",
            Self::Cancelled => "concurrent.futures",
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Runtime | Self::ProcessEnded => "RuntimeError",
            Self::Value => "ValueError",
            Self::Timeout => "TimeoutError",
            Self::Cancelled => "CancelledError",
        }
    }
}

/// Pickles an exception with protocol 4.
pub(crate) fn exception(class: ErrorClass, message: &str) -> Vec<u8> {
    let mut bytes = vec![PROTO, 4];
    for name in [class.module(), class.name()] {
        bytes.extend_from_slice(&[0x8c, name.len() as u8]);
        bytes.extend_from_slice(name.as_bytes());
    }
    bytes.push(0x93);
    unicode(message, &mut bytes);
    bytes.extend_from_slice(b"\x85R");
    if class == ErrorClass::ProcessEnded {
        // The opcodes EMPTY_DICT, SETITEM and BUILD set an attribute.
        bytes.push(b'}');
        unicode("_ringwise_failure", &mut bytes);
        unicode("broken", &mut bytes);
        bytes.extend_from_slice(b"sb");
    }
    bytes.push(STOP);
    bytes
}

/// Pickles a string with protocol 3.
#[must_use]
pub(crate) fn text(text: &str) -> Vec<u8> {
    let mut bytes = vec![PROTO, 3];
    unicode(text, &mut bytes);
    bytes.push(STOP);
    bytes
}

fn unicode(text: &str, into: &mut Vec<u8>) {
    into.push(b'X');
    into.extend_from_slice(&(text.len() as u32).to_le_bytes());
    into.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pickles made by CPython 3.11: `os.path.join` with protocol 4, the same function with protocol 2, and the number 5.
    const FUNCTION: &[u8] =
        b"\x80\x04\x95\x16\x00\x00\x00\x00\x00\x00\x00\x8c\x09posixpath\x94\x8c\x04join\x94\x93\x94.";
    const OLD: &[u8] = b"\x80\x02cposixpath\njoin\nq\x00.";
    const FIVE: &[u8] = b"\x80\x04K\x05.";

    #[test]
    fn a_function_is_distinguished_from_other_values() {
        assert_eq!(inspect_function(FUNCTION), Ok(PickleInfo { protocol: 4, has_global: true }));
        assert_eq!(inspect_function(OLD), Ok(PickleInfo { protocol: 2, has_global: true }));
        assert_eq!(inspect_function(FIVE), Err(PickleError::NotCallable));
        assert_eq!(inspect(FIVE), Ok(PickleInfo { protocol: 4, has_global: false }));
    }

    #[test]
    fn every_prefix_of_a_pickle_is_reported_as_truncated() {
        for whole in [FUNCTION, OLD, FIVE] {
            for end in 1..whole.len() {
                assert_eq!(inspect(&whole[..end]), Err(PickleError::Truncated), "{end} of {whole:?}");
            }
        }
    }

    #[test]
    fn invalid_pickles_are_rejected_with_a_reason() {
        #[track_caller]
        fn check(bytes: &[u8], expected: PickleError) {
            assert_eq!(inspect(bytes), Err(expected));
        }
        check(b"", PickleError::Empty);
        check(b"payload", PickleError::NoProtocol);
        check(b"\x80\x09.", PickleError::UnknownProtocol(9));
        check(b"\x80\x04\xff.", PickleError::UnknownOpcode(0xff, 2));
        check(b"\x80\x04K\x05..", PickleError::TrailingBytes(5));
        check(b"\x80\x04\x8e\xff\xff\xff\xff\xff\xff\xff\xff.", PickleError::Truncated);
        check(b"\x80\x04X\xff\xff\xff\x7f.", PickleError::Truncated);
    }

    #[test]
    fn exceptions_and_strings_are_encoded_as_valid_pickles() {
        let expected = b"\x80\x04\x8c\x08builtins\x8c\x0cRuntimeError\x93X\x02\x00\x00\x00no\x85R.";
        assert_eq!(exception(ErrorClass::Runtime, "no"), expected);
        let cancelled = exception(ErrorClass::Cancelled, "über Nacht");
        assert!(cancelled.starts_with(b"\x80\x04\x8c\x12concurrent.futures\x8c\x0eCancelledError\x93"));
        assert_eq!(inspect(&cancelled), Ok(PickleInfo { protocol: 4, has_global: true }));
        assert_eq!(inspect(&text("a sentence")), Ok(PickleInfo { protocol: 3, has_global: false }));
    }
}
