//! The stored form of functions, calls and results, which the shared store's Lua script mostly treats as opaque bytes. If you change
//! this encoding, you must also change `FORMAT` in `lua/main.lua`.

use super::script::{Operation, Reply};
use crate::config::Config;
use crate::data::{self, DataId};
use crate::encoding::{BodyReader, InvalidBody};
use crate::functions::{Function, FunctionSettings};
use crate::pickle::ErrorClass;
use crate::tasks::{AttemptResult, Call, CallOptions, Links, Outcome, TaskOutput, TaskResult, failure};
use machine::{Blob, Instant};
use std::sync::Arc;

fn write_bytes(bytes: &[u8], into: &mut Vec<u8>) {
    into.extend((bytes.len() as u32).to_le_bytes());
    into.extend_from_slice(bytes);
}

fn read_text(rest: &mut BodyReader<'_>) -> Result<Box<str>, InvalidBody> {
    Ok(String::from_utf8_lossy(rest.bytes()?).into())
}

fn read_data(rest: &mut BodyReader<'_>) -> Result<Arc<[DataId]>, InvalidBody> {
    Ok(data::ids(rest.bytes()?.as_chunks().0))
}

/// Returns the unread end of `record` without copying it.
fn tail(record: &Blob, rest: BodyReader<'_>) -> Blob {
    record.slice(record.len() - rest.0.len()..record.len())
}

pub(super) fn write_function(function: &Function, into: &mut Vec<u8>) {
    into.reserve(function.bytes());
    write_bytes(function.name.as_bytes(), into);
    write_bytes(function.python.as_deref().unwrap_or_default().as_bytes(), into);
    write_bytes(&function.settings.to_bytes(), into);
    into.extend_from_slice(&function.code);
}

pub(super) fn read_function(record: &Blob, now: Instant) -> Result<Function, InvalidBody> {
    let mut rest = BodyReader(record);
    let name = read_text(&mut rest)?;
    let python = read_text(&mut rest)?;
    let settings = FunctionSettings::from_bytes(rest.bytes()?)?;
    Ok(Function::new(&name, &python, tail(record, rest), settings, now))
}

/// Writes the parts of a call that are needed to run it. The scheduling options and the group are not included, because the script stores
/// them separately.
pub(super) fn write_call(call: &Call, into: &mut Vec<u8>) {
    into.extend(call.function.0.to_be_bytes());
    into.extend(call.timeout_ms.to_le_bytes());
    into.push(call.options.reads_data.into());
    write_bytes(data::hashes(&call.data).as_flattened(), into);
    into.extend((call.inputs().len() as u32).to_le_bytes());
    into.extend(call.inputs().iter().flat_map(|id| id.0.to_be_bytes()));
    into.extend_from_slice(&call.payload);
}

pub(super) fn read_call(record: &Blob) -> Result<Call, InvalidBody> {
    let mut rest = BodyReader(record);
    Ok(Call {
        function: rest.uuid()?,
        timeout_ms: rest.u32()?,
        options: CallOptions { reads_data: rest.flag()?, ..CallOptions::default() },
        data: read_data(&mut rest)?,
        links: Links::new((0..rest.u32()?).map(|_| rest.uuid()).collect::<Result<_, _>>()?, None),
        payload: tail(record, rest),
    })
}

impl Reply {
    pub(crate) fn call(&mut self) -> Option<Call> {
        read_call(&self.bytes().into()).ok()
    }
}

impl Operation {
    /// Adds the arguments that the script's `next_result` reads.
    pub(super) fn result(self, result: &AttemptResult) -> Self {
        self.result_parts([result.queued_us, result.run_us], &result.output, &result.data, &result.value)
    }

    /// Like `result`, for a task that the service ends with an exception of `class`.
    pub(super) fn failure(self, class: ErrorClass, message: &str, config: &Config) -> Self {
        let output = TaskOutput { error: message.into(), ..TaskOutput::default() };
        self.result_parts([0, 0], &output, &[], &failure(config.compatibility.failure_format, class, message))
    }

    fn result_parts(self, times: [u64; 2], output: &TaskOutput, data: &[DataId], value: &[u8]) -> Self {
        let write = |into: &mut Vec<u8>| {
            into.extend_from_slice(times.map(u64::to_le_bytes).as_flattened());
            for text in [&output.error, &output.traceback, &output.output] {
                write_bytes(text.as_bytes(), into);
            }
            write_bytes(data::hashes(data).as_flattened(), into);
            into.extend_from_slice(value);
        };
        self.with(write).text(value.len()).joined(data)
    }
}

/// Reads a result. Also returns how long its task waited on the worker and how long it ran, both in microseconds. A listing fetches only
/// the beginning of the record, so the fields after the times may be truncated or missing.
pub(super) fn read_result(record: &Blob, outcome: Outcome) -> Result<(TaskResult, [u64; 2]), InvalidBody> {
    let mut rest = BodyReader(record);
    let times = [rest.u64()?, rest.u64()?];
    let [error, traceback, output] = [(); 3].map(|()| {
        let length = rest.u32().unwrap_or(0) as usize;
        String::from_utf8_lossy(rest.take(length.min(rest.0.len())).unwrap_or_default()).into()
    });
    let output = TaskOutput { output, traceback, error };
    let data = read_data(&mut rest).unwrap_or_default();
    Ok((TaskResult { outcome, value: tail(record, rest), at: 0, output, data, cause: None }, times))
}
