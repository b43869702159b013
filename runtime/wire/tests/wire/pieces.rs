//! A common interface for all readers, and helpers that feed them fragmented input.
//!
//! This file is self-contained, so that fuzzers can include it with `#[path]`.
#![allow(dead_code, reason = "fuzzers use some of it")]

use std::fmt::Debug;
use wire::Outcome;

/// The reader for one connection. It takes all unconsumed bytes and returns its results as debug text.
pub(crate) type Reader = Box<dyn FnMut(&[u8]) -> Outcome<String, String>>;

/// Converts a reader's outcome to debug text.
pub(crate) fn text<T: Debug, F: Debug>(outcome: Outcome<T, F>) -> Outcome<String, String> {
    match outcome {
        Outcome::Done { value, used } => Outcome::Done { value: format!("{value:?}"), used },
        Outcome::Partial { need } => Outcome::Partial { need },
        Outcome::Fault(fault) => Outcome::Fault(format!("{fault:?}")),
    }
}

/// The messages that a reader returned, followed by its error if there was one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReadOutcome {
    pub(crate) messages: Vec<String>,
    pub(crate) fault: Option<String>,
    /// The number of trailing bytes that do not form a complete message.
    pub(crate) rest: usize,
}

/// Feeds `bytes` to a new reader in pieces that end at the offsets in `ends`, followed by the rest. If `patient` is
/// true and the reader returns `Partial { need }`, the reader is not called again until `need` bytes are available.
pub(crate) fn drive(reader: &mut Reader, bytes: &[u8], ends: &[usize], patient: bool) -> ReadOutcome {
    let mut result = ReadOutcome { messages: Vec::new(), fault: None, rest: 0 };
    let (mut consumed, mut needed) = (0, 0);
    for end in ends.iter().copied().chain([bytes.len()]) {
        // Copy the input, so that a memory checker would catch reads past its end.
        let arrived = bytes[..end].to_vec();
        while consumed < end && (!patient || end - consumed >= needed) {
            match reader(&arrived[consumed..]) {
                Outcome::Done { value, used } => {
                    assert!(used > 0 && used <= end - consumed, "used {used} of {}", end - consumed);
                    result.messages.push(value);
                    (consumed, needed) = (consumed + used, 0);
                }
                Outcome::Partial { need } => {
                    assert!(need > end - consumed, "needs {need} and has {}", end - consumed);
                    needed = need;
                    break;
                }
                Outcome::Fault(fault) => {
                    result.fault = Some(fault);
                    return result;
                }
            }
        }
    }
    result.rest = bytes.len() - consumed;
    result
}

/// Inputs shorter than this are split at every position, and longer ones at a sample of positions.
const CUT_EVERYWHERE: usize = 400;

/// Checks that splitting the input does not change the result, and returns that result. The input is split into two
/// pieces at many positions, and into single bytes. Short input is also split into three pieces. `read` takes the `ends` and `patient`
/// arguments of `drive`, and each split is tested with both values of `patient`.
pub(crate) fn check_cuts(
    name: &str,
    length: usize,
    read: impl Fn(&[usize], bool) -> ReadOutcome,
) -> ReadOutcome {
    let whole = read(&[], false);
    let check = |ends: &[usize]| {
        for patient in [false, true] {
            assert_eq!(read(ends, patient), whole, "{name} cut at {ends:?}, patient {patient}");
        }
    };
    for first in (0..=length).step_by(length / CUT_EVERYWHERE + 1) {
        check(&[first]);
        let seconds = if length <= 64 { first..length + 1 } else { 0..0 };
        seconds.for_each(|second| check(&[first, second]));
    }
    check(&(0..=length).collect::<Vec<_>>());
    whole
}

/// Checks that splitting the input in two does not change the result, and returns that result. The split position is
/// derived from the bytes, so that a fuzzer's corpus needs no extra data.
pub(crate) fn check_cut(open: impl Fn() -> Reader, bytes: &[u8]) -> ReadOutcome {
    let cut = bytes.iter().map(|&byte| usize::from(byte)).sum::<usize>() % (bytes.len() + 1);
    let whole = drive(&mut open(), bytes, &[], false);
    for patient in [false, true] {
        let pieces = drive(&mut open(), bytes, &[cut], patient);
        assert_eq!(pieces, whole, "{} cut at {cut}, patient {patient}", bytes.escape_ascii());
    }
    whole
}
