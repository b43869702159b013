//! The log records, one for each change. Later versions of the service must be able to read them, so their encoding must not change.
//!
//! Optional details of a task or its result go in a separate record that precedes the main one.

use crate::data::{DataId, hashes};
use crate::encoding::{BodyReader, InvalidBody};
use crate::functions::{Function, FunctionSettings};
use crate::tasks::{Call, CallOptions, Outcome, Task, TaskOutput, TaskResult, Times};
use crate::uuid::Uuid;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Record<'a> {
    /// A function was registered.
    Function { id: Uuid, name: &'a str, code: &'a [u8] },
    /// A task was accepted.
    Task { id: Uuid, function: Uuid, timeout_ms: u32, accepted: u64, key: &'a [u8], payload: &'a [u8] },
    /// A task ended.
    Ended { id: Uuid, outcome: Outcome, at: u64, times: Times, attempts: u32, value: &'a [u8] },
    /// An attempt was sent to a worker, so the next attempt gets a new number.
    Sent { id: Uuid, attempt: u32 },
    /// The task's first attempt may be sent before its `Sent` record is durable. See the module `attempt_numbers`.
    Reserved { id: Uuid },
    /// Undoes `Reserved`.
    Unreserved { id: Uuid },
    /// An attempt was returned to the queue before it started, so the next attempt has the same number.
    Returned { id: Uuid, attempt: u32 },
    /// An attempt's worker or slot was lost, and the task will run again. `attempts` is the number of attempts used so far, out of
    /// `attempts_max`.
    Lost { id: Uuid, attempts: u32 },
    /// A client has retried a failed or dead task.
    Retried { id: Uuid },
    /// A task or a function was removed.
    Removed { id: Uuid },
    /// An idempotency key was assigned to the task at time `at`.
    Key { id: Uuid, at: u64, key: &'a [u8] },
    /// A task's output, traceback and error, and the large data of its result. It precedes the `Ended` record.
    Output { id: Uuid, output: &'a str, traceback: &'a str, error: &'a str, data: &'a [[u8; 32]] },
    /// A task's options and the large data of its arguments. It precedes the `Task` record.
    Options { id: Uuid, options: CallOptions, data: &'a [[u8; 32]] },
    /// A delay that does not fit into the 32 bits of the preceding `Options` record, which then holds the highest value that fits.
    LongDelay { id: Uuid, delay_ms: u64 },
    /// The `CallOptions` for which the preceding `Options` record has no fields.
    MoreOptions { id: Uuid, expires_ms: Option<u64>, ignores_result: bool },
    /// A client has revoked a task that was on a worker, or was not submitted yet.
    Revoked { id: Uuid },
    /// At time `at`, a client has revoked an ID that no task had.
    RevokedEarly { id: Uuid, at: u64 },
    /// The error of the attempt after which a task is retried.
    LastError { id: Uuid, error: &'a str },
    /// A function's `qualified_name`. It follows the `Function` record.
    QualifiedName { id: Uuid, name: &'a str },
    /// A task has raised an exception `retried` times, and runs again at or after `not_before`.
    RetryLater { id: Uuid, retried: u16, not_before: u64 },
    /// A task has requested a retry with other arguments. This record precedes `RetryLater`.
    Payload { id: Uuid, payload: &'a [u8] },
    /// The Python version that pickled a function. It follows the `Function` record.
    Python { id: Uuid, python: &'a str },
    /// A function's encoded `FunctionSettings`. It follows the `Function` record.
    Settings { id: Uuid, settings: &'a [u8] },
    /// A task's group and its inputs (the tasks whose results it needs), as encoded `Links`. This record precedes the `Task` record that
    /// has the same `accepted` time.
    Links { id: Uuid, accepted: u64, links: &'a [u8] },
    /// Task `id` failed because of an input, and the failure began in task `cause`. This record precedes the `Ended` record that has the
    /// same `at` time.
    Cause { id: Uuid, at: u64, cause: Uuid },
    /// A task has left its group.
    LeftGroup { id: Uuid },
    /// A task with a rate limit has started. `name` is its function's `limit_key`. Nothing waits for this record to become durable.
    LimitedStart { name: u64, at: u64 },
    /// A schedule was written, or deleted if `text` is empty.
    Schedule { app: &'a str, name: &'a str, revision: u64, text: &'a str },
    /// One piece of a large argument or result. `length` is the size of the complete data, and `offset` is the position of `bytes` in it.
    Data { id: DataId, length: u64, offset: u64, bytes: &'a [u8] },
    /// Data was removed.
    DataRemoved { id: DataId },
    /// The data has moved to the blob store.
    DataInFile { id: DataId, length: u64 },
}

/// Passes the records of a registration to `write`.
pub(super) fn of_function(id: Uuid, function: &Function, mut write: impl FnMut(&Record<'_>)) {
    write(&Record::Function { id, name: &function.name, code: &function.code });
    if let Some(python) = &function.python {
        write(&Record::Python { id, python });
    }
    if !function.qualified_name.is_empty() {
        write(&Record::QualifiedName { id, name: &function.qualified_name });
    }
    if function.settings != FunctionSettings::default() {
        write(&Record::Settings { id, settings: &function.settings.to_bytes() });
    }
}

/// Passes the records of an accepted call to `write`.
pub(super) fn of_call(id: Uuid, call: &Call, accepted: u64, key: &[u8], mut write: impl FnMut(&Record<'_>)) {
    let Call { function, timeout_ms, ref payload, options, ref data, ref links } = *call;
    if options != CallOptions::default() || !data.is_empty() {
        write(&Record::Options { id, options, data: &hashes(data) });
    }
    if options.delay_ms > u32::MAX.into() {
        write(&Record::LongDelay { id, delay_ms: options.delay_ms });
    }
    let CallOptions { expires_ms, ignores_result, .. } = options;
    if expires_ms.is_some() || ignores_result {
        write(&Record::MoreOptions { id, expires_ms, ignores_result });
    }
    if let Some(links) = links {
        write(&Record::Links { id, accepted, links: &links.to_bytes() });
    }
    write(&Record::Task { id, function, timeout_ms, accepted, key, payload });
}

/// Passes the records of a task's end to `write`.
pub(super) fn of_result(task: &Task, result: &TaskResult, mut write: impl FnMut(&Record<'_>)) {
    let Task { id, times, attempts, .. } = *task;
    let TaskResult { outcome, ref value, at, ref data, .. } = *result;
    let TaskOutput { output, traceback, error } = &result.output;
    if !(output.is_empty() && traceback.is_empty() && error.is_empty() && data.is_empty()) {
        write(&Record::Output { id, output, traceback, error, data: &hashes(data) });
    }
    if let Some(&cause) = result.cause.as_deref() {
        write(&Record::Cause { id, at, cause });
    }
    write(&Record::Ended { id, outcome, at, times, attempts, value });
}

impl Record<'_> {
    pub(crate) fn write(&self, into: &mut Vec<u8>) {
        let mut put = |kind: u8, id: &[u8], parts: &[&[u8]]| {
            into.push(kind);
            into.extend_from_slice(id);
            parts.iter().for_each(|part| into.extend_from_slice(part));
        };
        let uuid = |id: Uuid| id.0.to_le_bytes();
        let length = |bytes: &[u8]| (bytes.len() as u32).to_le_bytes();
        match *self {
            Self::Function { id, name, code } => {
                put(1, &uuid(id), &[&length(name.as_bytes()), name.as_bytes(), code]);
            }
            Self::Task { id, function, timeout_ms, accepted, key, payload } => {
                let (timeout_ms, accepted) = (timeout_ms.to_le_bytes(), accepted.to_le_bytes());
                let parts: [&[u8]; 6] = [&uuid(function), &timeout_ms, &accepted, &length(key), key, payload];
                put(2, &uuid(id), &parts);
            }
            Self::Ended { id, outcome, at, times, attempts, value } => {
                let times = [at, times.sent, times.queued_us, times.run_us].map(u64::to_le_bytes);
                let (outcome, attempts) = ([outcome.to_byte()], attempts.to_le_bytes());
                put(3, &uuid(id), &[&outcome, times.as_flattened(), &attempts, value]);
            }
            Self::Lost { id, attempts } => put(4, &uuid(id), &[&attempts.to_le_bytes()]),
            Self::Sent { id, attempt } => put(8, &uuid(id), &[&attempt.to_le_bytes()]),
            Self::Returned { id, attempt } => put(16, &uuid(id), &[&attempt.to_le_bytes()]),
            Self::Reserved { id } => put(24, &uuid(id), &[]),
            Self::Unreserved { id } => put(25, &uuid(id), &[]),
            Self::Retried { id } => put(5, &uuid(id), &[]),
            Self::Removed { id } => put(6, &uuid(id), &[]),
            Self::Key { id, at, key } => put(7, &uuid(id), &[&at.to_le_bytes(), key]),
            Self::Output { id, output, traceback, error, data } => {
                let [output, traceback, error] = [output, traceback, error].map(str::as_bytes);
                let lengths = [output, traceback, error].map(length);
                let texts: [&[u8]; 6] = [&lengths[0], output, &lengths[1], traceback, &lengths[2], error];
                put(9, &uuid(id), &texts);
                into.extend_from_slice(data.as_flattened());
            }
            Self::Options { id, options, data } => {
                let CallOptions { retries, retry_delay_ms, delay_ms, priority, reads_data, .. } = options;
                let delays = [retry_delay_ms, delay_ms.try_into().unwrap_or(u32::MAX)].map(u32::to_le_bytes);
                let (retries, last) = (retries.to_le_bytes(), [priority as u8, u8::from(reads_data)]);
                put(10, &uuid(id), &[&retries, delays.as_flattened(), &last, data.as_flattened()]);
            }
            Self::LongDelay { id, delay_ms } => put(30, &uuid(id), &[&delay_ms.to_le_bytes()]),
            Self::MoreOptions { id, expires_ms, ignores_result } => {
                let flags = [ignores_result, expires_ms.is_some()].map(u8::from);
                put(40, &uuid(id), &[&flags, &expires_ms.unwrap_or(0).to_le_bytes()]);
            }
            Self::Revoked { id } => put(41, &uuid(id), &[]),
            Self::RevokedEarly { id, at } => put(44, &uuid(id), &[&at.to_le_bytes()]),
            Self::LastError { id, error } => put(42, &uuid(id), &[error.as_bytes()]),
            Self::QualifiedName { id, name } => put(43, &uuid(id), &[name.as_bytes()]),
            Self::RetryLater { id, retried, not_before } => {
                put(11, &uuid(id), &[&retried.to_le_bytes(), &not_before.to_le_bytes()]);
            }
            Self::Payload { id, payload } => put(29, &uuid(id), &[payload]),
            Self::Python { id, python } => put(12, &uuid(id), &[python.as_bytes()]),
            Self::Settings { id, settings } => put(17, &uuid(id), &[settings]),
            Self::Links { id, accepted, links } => put(18, &uuid(id), &[&accepted.to_le_bytes(), links]),
            Self::Cause { id, at, cause } => put(19, &uuid(id), &[&at.to_le_bytes(), &uuid(cause)]),
            Self::LeftGroup { id } => put(20, &uuid(id), &[]),
            Self::LimitedStart { name, at } => put(21, &name.to_le_bytes(), &[&at.to_le_bytes()]),
            Self::Schedule { app, name, revision, text } => {
                let [app, name, text] = [app, name, text].map(str::as_bytes);
                put(50, &revision.to_le_bytes(), &[&length(app), app, &length(name), name, text]);
            }
            Self::Data { id, length, offset, bytes } => {
                put(13, &id.0, &[&length.to_le_bytes(), &offset.to_le_bytes(), bytes]);
            }
            Self::DataRemoved { id } => put(14, &id.0, &[]),
            Self::DataInFile { id, length } => put(15, &id.0, &[&length.to_le_bytes()]),
        }
    }
}

fn read_id(rest: &mut BodyReader<'_>) -> Result<Uuid, InvalidBody> {
    rest.array().map(|bytes| Uuid(u128::from_le_bytes(bytes)))
}

fn read_text<'a>(rest: &mut BodyReader<'a>) -> Result<&'a str, InvalidBody> {
    rest.bytes().and_then(text)
}

fn text(bytes: &[u8]) -> Result<&str, InvalidBody> {
    core::str::from_utf8(bytes).map_err(|_| "text is not UTF-8")
}

fn read_hashes(rest: BodyReader<'_>) -> Result<&[[u8; 32]], InvalidBody> {
    let (hashes, rest) = rest.0.as_chunks();
    if rest.is_empty() { Ok(hashes) } else { Err("a hash is truncated") }
}

/// Reads a record.
pub(super) fn read(bytes: &[u8]) -> Result<Record<'_>, InvalidBody> {
    let mut rest = BodyReader(bytes);
    let kind = rest.byte()?;
    if matches!(kind, 13..=15) {
        let id = DataId(rest.array()?);
        return Ok(match kind {
            13 => Record::Data { id, length: rest.u64()?, offset: rest.u64()?, bytes: rest.0 },
            14 => Record::DataRemoved { id },
            _ => Record::DataInFile { id, length: rest.u64()? },
        });
    }
    if kind == 21 {
        return Ok(Record::LimitedStart { name: rest.u64()?, at: rest.u64()? });
    }
    if kind == 50 {
        let (revision, app, name) = (rest.u64()?, read_text(&mut rest)?, read_text(&mut rest)?);
        return Ok(Record::Schedule { app, name, revision, text: text(rest.0)? });
    }
    let id = read_id(&mut rest)?;
    Ok(match kind {
        1 => {
            let name = read_text(&mut rest)?;
            Record::Function { id, name, code: rest.0 }
        }
        2 => {
            let function = read_id(&mut rest)?;
            let (timeout_ms, accepted) = (rest.u32()?, rest.u64()?);
            let key = rest.bytes()?;
            Record::Task { id, function, timeout_ms, accepted, key, payload: rest.0 }
        }
        3 => {
            let outcome = Outcome::from_byte(rest.byte()?).ok_or("unknown task outcome")?;
            let (at, sent, queued_us, run_us) = (rest.u64()?, rest.u64()?, rest.u64()?, rest.u64()?);
            let times = Times { sent, queued_us, run_us, returned: at, ..Times::default() };
            Record::Ended { id, outcome, at, times, attempts: rest.u32()?, value: rest.0 }
        }
        4 => Record::Lost { id, attempts: rest.u32()? },
        5 => Record::Retried { id },
        6 => Record::Removed { id },
        7 => Record::Key { id, at: rest.u64()?, key: rest.0 },
        8 => Record::Sent { id, attempt: rest.u32()? },
        9 => {
            let (output, traceback) = (read_text(&mut rest)?, read_text(&mut rest)?);
            Record::Output { id, output, traceback, error: read_text(&mut rest)?, data: read_hashes(rest)? }
        }
        10 => {
            let options = CallOptions {
                retries: rest.u16()?,
                retry_delay_ms: rest.u32()?,
                delay_ms: rest.u32()?.into(),
                priority: rest.byte()? as i8,
                reads_data: rest.flag()?,
                ..CallOptions::default()
            };
            Record::Options { id, options, data: read_hashes(rest)? }
        }
        11 => Record::RetryLater { id, retried: rest.u16()?, not_before: rest.u64()? },
        12 => Record::Python { id, python: text(rest.0)? },
        16 => Record::Returned { id, attempt: rest.u32()? },
        17 => Record::Settings { id, settings: rest.0 },
        18 => Record::Links { id, accepted: rest.u64()?, links: rest.0 },
        19 => Record::Cause { id, at: rest.u64()?, cause: read_id(&mut rest)? },
        20 => Record::LeftGroup { id },
        24 => Record::Reserved { id },
        25 => Record::Unreserved { id },
        29 => Record::Payload { id, payload: rest.0 },
        30 => Record::LongDelay { id, delay_ms: rest.u64()? },
        40 => {
            let ignores_result = rest.flag()?;
            Record::MoreOptions { id, ignores_result, expires_ms: rest.flag()?.then_some(rest.u64()?) }
        }
        41 => Record::Revoked { id },
        44 => Record::RevokedEarly { id, at: rest.u64()? },
        42 => Record::LastError { id, error: text(rest.0)? },
        43 => Record::QualifiedName { id, name: text(rest.0)? },
        _ => return Err("unknown record kind"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<Vec<u8>> {
        let (id, function) = (Uuid(7 << 70), Uuid(9 << 70));
        let times = Times { sent: 5, queued_us: 6, run_us: 7, returned: 8, ..Times::default() };
        let options = CallOptions {
            retries: 2,
            retry_delay_ms: 500,
            delay_ms: 7,
            priority: -10,
            reads_data: true,
            ..CallOptions::default()
        };
        let records = [
            Record::Function { id: function, name: "f", code: b"code" },
            Record::Task { id, function, timeout_ms: 3, accepted: 4, key: b"key", payload: b"payload" },
            Record::Ended { id, outcome: Outcome::Dead, at: 8, times, attempts: 2, value: b"result" },
            Record::Sent { id, attempt: 2 },
            Record::Returned { id, attempt: 2 },
            Record::Lost { id, attempts: 1 },
            Record::Reserved { id },
            Record::Unreserved { id },
            Record::Retried { id },
            Record::Removed { id },
            Record::Key { id, at: 3, key: b"key" },
            Record::Output { id, output: "1\n", traceback: "", error: "Å", data: &[[7; 32], [8; 32]] },
            Record::Options { id, options, data: &[[9; 32]] },
            Record::LongDelay { id, delay_ms: 1 << 40 },
            Record::MoreOptions { id, expires_ms: Some(0), ignores_result: false },
            Record::MoreOptions { id, expires_ms: None, ignores_result: true },
            Record::Revoked { id },
            Record::RevokedEarly { id, at: 5 },
            Record::LastError { id, error: "OSError: busy" },
            Record::QualifiedName { id: function, name: "shop.f" },
            Record::RetryLater { id, retried: 3, not_before: 1 << 50 },
            Record::Payload { id, payload: b"payload" },
            Record::Python { id: function, python: "3.11" },
            Record::Settings { id: function, settings: b"settings" },
            Record::Links { id, accepted: 4, links: b"links" },
            Record::Cause { id, at: 8, cause: function },
            Record::LeftGroup { id },
            Record::LimitedStart { name: 7, at: 8 },
            Record::Schedule { app: "shop", name: "report", revision: 9, text: "{}" },
            Record::Data { id: DataId([7; 32]), length: 9, offset: 4, bytes: b"bytes" },
            Record::DataRemoved { id: DataId([7; 32]) },
            Record::DataInFile { id: DataId([7; 32]), length: 9 },
        ];
        records
            .iter()
            .map(|record| {
                let mut bytes = Vec::new();
                record.write(&mut bytes);
                bytes
            })
            .collect()
    }

    #[test]
    fn records_round_trip() {
        for bytes in records() {
            let mut again = Vec::new();
            read(&bytes).expect("the record should be valid").write(&mut again);
            assert_eq!(again, bytes);
        }
    }

    #[test]
    fn truncated_record_never_panics() {
        for bytes in records() {
            for end in 0..bytes.len() {
                let _ = read(&bytes[..end]);
            }
        }
    }
}
