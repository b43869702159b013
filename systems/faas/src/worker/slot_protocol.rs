//! The records that the worker and a slot exchange over a Unix socket. `python/records.py` describes their layout. In this file, *data*
//! means large values that are passed as files. A record contains only their hashes.

use super::slot::AssignedTask;
use crate::data::DataId;
use crate::dispatch::PAYLOAD_MAX;
use crate::dispatch::protocol::{FailureKind, PRINTED_MAX, TEXT_MAX};
use crate::encoding::{BodyReader, InvalidBody};
use crate::tasks::TaskInput;
use crate::uuid::Uuid;
use core::time::Duration;
use wire::Outcome;

/// The size of a slot's first record, in bytes.
const HELLO: usize = 24;

/// The size of a report's fields before its hashes, in bytes.
const REPORT: usize = 43;

/// The maximum number of data hashes in a result. A report with more is invalid.
const DATA_MAX: usize = 4096;

/// The maximum size of a report, including its hashes, message, output, traceback and value.
const REPORT_MAX: usize = REPORT + 32 * DATA_MAX + TEXT_MAX + 4 * PRINTED_MAX + PAYLOAD_MAX;

/// The flags of a task. `HAS_CODE` means that the function's code is included, and `FORGET_OTHERS` that the slot must
/// first clear its function cache. `HAS_DATA` means that data hashes are included, and `READS_DATA` that the result may
/// refer to data.
const HAS_CODE: u8 = 1;
const FORGET_OTHERS: u8 = 2;
const HAS_DATA: u8 = 4;
const READS_DATA: u8 = 8;
const HAS_ENV: u8 = 16;
const HAS_INPUTS: u8 = 32;
const HAS_RETRIED: u8 = 64;

/// The flag of a report. See `SlotReport::retires`.
const RETIRES: u8 = 1;

/// The value of the outcome field in a report that carries only output, from a task that has not ended yet.
const PRINTED: u8 = 2;

/// The value of the outcome field in a report that carries only a time limit. See `SlotReport::timeout`.
const LIMITED: u8 = 3;

/// A malformed record, which means that a function has written to the slot's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InvalidRecord;

/// The first record of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    /// The number that the worker assigned to the slot's process when it started the process.
    pub launch: u64,
    /// The secret that only this slot was given.
    pub secret: [u8; 16],
}

/// The first bytes that a task sends on the worker's relay socket, through which tasks reach the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RelayHello {
    pub slot: Hello,
    pub task: Uuid,
    /// Whether the slot exits after this task. A child process of the task never sets this flag, because it cannot make
    /// the slot exit.
    pub retires: bool,
    /// Whether the connection carries the IDs of submitted tasks instead of requests.
    pub lists_children: bool,
}

/// A slot's report of a task's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotReport<'a> {
    pub task: Uuid,
    pub attempt: u32,
    /// If set, the task has not ended, and `value` is its output from this position on.
    pub output_position: Option<u64>,
    /// If set, the task has not ended, and its definition has this time limit, which its caller did not know.
    pub timeout: Option<Duration>,
    /// None when the task succeeded.
    pub failure: Option<FailureKind>,
    /// The slot is exiting, because the function left it in a state that is unfit for other tasks.
    pub retires: bool,
    /// How long the function ran, in microseconds.
    pub run_us: u64,
    /// A human-readable error message.
    pub message: &'a str,
    /// The beginning and end of the printed output.
    pub output: &'a [u8],
    /// The traceback of the exception.
    pub traceback: &'a [u8],
    /// The hashes of the data that the value refers to. The slot has written a file for each.
    pub data: &'a [[u8; 32]],
    /// The pickled value or exception.
    pub value: &'a [u8],
}

/// Appends a task record without its payload, which the caller must send next. The code is included if `is_new` is set.
/// If `forgets` is set, the slot first clears its function cache.
pub(super) fn write_task(into: &mut Vec<u8>, assigned: &AssignedTask, (is_new, forgets): (bool, bool)) {
    let AssignedTask { id: task, attempt, function, code, payload, data, inputs, env, .. } = assigned;
    let code: &[u8] = if is_new { code } else { &[] };
    let start = into.len();
    into.extend_from_slice(&[0; 4]);
    into.extend_from_slice(&task.0.to_be_bytes());
    into.extend_from_slice(&attempt.to_le_bytes());
    into.extend_from_slice(&function.0.to_be_bytes());
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let of_code = flag(is_new, HAS_CODE) | flag(forgets, FORGET_OTHERS);
    let of_parts = flag(!data.is_empty(), HAS_DATA)
        | flag(!env.is_empty(), HAS_ENV)
        | flag(!inputs.is_empty(), HAS_INPUTS)
        | flag(assigned.retried.is_some(), HAS_RETRIED);
    into.push(of_code | of_parts | flag(assigned.reads_data, READS_DATA));
    into.extend_from_slice(&(code.len() as u32).to_le_bytes());
    into.extend_from_slice(code);
    if let Some(retried) = assigned.retried {
        into.extend_from_slice(&retried.to_le_bytes());
    }
    if !data.is_empty() {
        write_hashes(into, data);
    }
    if !env.is_empty() {
        let variables: String = env.iter().flat_map(|(name, value)| [&**name, "=", value, "\0"]).collect();
        into.extend_from_slice(&(variables.len() as u32).to_le_bytes());
        into.extend_from_slice(variables.as_bytes());
    }
    if !inputs.is_empty() {
        into.extend_from_slice(&(inputs.len() as u32).to_le_bytes());
    }
    let length = into.len() - start - 4 + payload.len();
    into[start..start + 4].copy_from_slice(&(length as u32).to_le_bytes());
}

/// Appends the record of an input, which is another task's result that is used as an argument. The caller must send the value next.
pub(super) fn write_input(into: &mut Vec<u8>, input: &TaskInput) {
    let length = 2 + 32 * input.data.len() + input.value.len();
    into.extend_from_slice(&(length as u32).to_le_bytes());
    write_hashes(into, &input.data);
}

fn write_hashes(into: &mut Vec<u8>, data: &[DataId]) {
    into.extend_from_slice(&(data.len() as u16).to_le_bytes());
    data.iter().for_each(|id| into.extend_from_slice(&id.0));
}

/// Reads a record, which consists of a 4-byte length and a body.
fn read_record<'a, T>(
    bytes: &'a [u8],
    length_max: usize,
    read: impl FnOnce(&'a [u8]) -> Option<T>,
) -> Outcome<T, InvalidRecord> {
    let Some((length, rest)) = bytes.split_first_chunk::<4>() else { return Outcome::Partial { need: 4 } };
    let length = u32::from_le_bytes(*length) as usize;
    if length > length_max {
        return Outcome::Fault(InvalidRecord);
    }
    match rest.get(..length).map(read) {
        Some(Some(value)) => Outcome::Done { value, used: 4 + length },
        Some(None) => Outcome::Fault(InvalidRecord),
        None => Outcome::Partial { need: 4 + length },
    }
}

pub(super) fn read_hello(bytes: &[u8]) -> Outcome<Hello, InvalidRecord> {
    read_record(bytes, HELLO, |body| {
        let (launch, secret) = body.split_first_chunk::<8>()?;
        Some(Hello { launch: u64::from_le_bytes(*launch), secret: secret.try_into().ok()? })
    })
}

pub(super) fn read_relay_hello(bytes: &[u8]) -> Outcome<RelayHello, InvalidRecord> {
    const LENGTH: usize = 4 + HELLO + 18;
    let Some(&[task @ .., retires, purpose]) = bytes.get(..LENGTH).and_then(<[u8]>::last_chunk::<18>) else {
        return Outcome::Partial { need: LENGTH };
    };
    let Outcome::Done { value: slot, .. } = read_hello(bytes) else { return Outcome::Fault(InvalidRecord) };
    let task = Uuid(u128::from_be_bytes(task));
    let value = RelayHello { slot, task, retires: retires != 0, lists_children: purpose != 0 };
    Outcome::Done { value, used: LENGTH }
}

pub(super) fn read_report(bytes: &[u8]) -> Outcome<SlotReport<'_>, InvalidRecord> {
    read_record(bytes, REPORT_MAX, |body| report(body).ok())
}

fn report(bytes: &[u8]) -> Result<SlotReport<'_>, InvalidBody> {
    let mut body = BodyReader(bytes);
    let (task, attempt) = (body.uuid()?, body.u32()?);
    let outcome = body.byte()?;
    let failure = match (outcome, body.byte()?) {
        (0 | PRINTED | LIMITED, _) => None,
        (1, kind) => Some(FailureKind::from_byte(kind)?),
        _ => return Err("unknown attempt outcome"),
    };
    let (flags, run_us) = (body.byte()?, body.u64()?);
    let (message, output, traceback) = (body.u16()?, body.u32()?, body.u32()?);
    let data = body.hashes()?;
    let message =
        std::str::from_utf8(body.take(message.into())?).unwrap_or("(the message is not valid UTF-8)");
    let (output, traceback) = (body.take(output as usize)?, body.take(traceback as usize)?);
    if body.0.len() > PAYLOAD_MAX || data.len() > DATA_MAX {
        return Err("the result is too large");
    }
    Ok(SlotReport {
        task,
        attempt,
        output_position: (outcome == PRINTED).then_some(run_us),
        timeout: (outcome == LIMITED).then(|| Duration::from_micros(run_us)),
        failure,
        retires: flags & RETIRES != 0,
        run_us,
        message,
        output,
        traceback,
        data,
        value: body.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn written_report() -> Vec<u8> {
        let mut body = vec![7; 16];
        body.extend_from_slice(&3_u32.to_le_bytes());
        body.extend_from_slice(&[1, 5, 1]);
        body.extend_from_slice(&(1_u64 << 40).to_le_bytes());
        body.extend_from_slice(&2_u16.to_le_bytes());
        body.extend_from_slice(&4_u32.to_le_bytes());
        body.extend_from_slice(&5_u32.to_le_bytes());
        body.extend_from_slice(&1_u16.to_le_bytes());
        assert_eq!(body.len(), REPORT);
        body.extend_from_slice(&[9; 32]);
        body.extend_from_slice(b"nosaidwherevalue");
        let mut bytes = (body.len() as u32).to_le_bytes().to_vec();
        bytes.extend_from_slice(&body);
        bytes
    }

    #[test]
    fn report_is_parsed_only_when_complete() {
        let bytes = written_report();
        let Outcome::Done { value, used } = read_report(&bytes) else { panic!("it is whole") };
        assert_eq!(used, bytes.len());
        assert_eq!(
            (value.task, value.attempt, value.run_us),
            (Uuid(u128::from_be_bytes([7; 16])), 3, 1 << 40)
        );
        assert_eq!((value.failure, value.retires), (Some(FailureKind::TimedOut), true));
        assert_eq!((value.message, value.output, value.value), ("no", &b"said"[..], &b"value"[..]));
        assert_eq!((value.traceback, value.data), (&b"where"[..], &[[9; 32]][..]));
        for cut in 0..bytes.len() {
            assert_matches!(read_report(&bytes[..cut]), Outcome::Partial { need } if need > cut, "{cut}");
        }
    }

    #[test]
    fn invalid_records_are_refused() {
        let bytes = written_report();
        for length in 0..bytes.len() - 4 {
            let mut shorter = bytes[..4 + length].to_vec();
            shorter[..4].copy_from_slice(&(length as u32).to_le_bytes());
            let read = read_report(&shorter);
            // The value is the rest of the record, so a record with a truncated value is still valid.
            let is_whole = length >= bytes.len() - 4 - b"value".len();
            assert_eq!(matches!(read, Outcome::Done { .. }), is_whole, "{length}: {read:?}");
        }
        assert_matches!(read_report(&[255; 4]), Outcome::Fault(_));
        assert_matches!(read_hello(&[23, 0, 0, 0]), Outcome::Partial { .. });
        assert_matches!(read_hello(&[25, 0, 0, 0]), Outcome::Fault(_));
        assert_matches!(read_hello(&[0, 0, 0, 0]), Outcome::Fault(_));
    }
}
