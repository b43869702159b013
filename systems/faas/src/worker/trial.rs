//! A trial task, which `faas doctor` sends to a real slot without a worker or a service.

use super::config::Config;
use super::slot::AssignedTask;
use super::{slot_protocol, zygote};
use crate::dispatch::protocol::Session;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Blob, Instant};
use wire::Outcome;

/// The function is Python's `eval`, pickled by name so that every version loads it.
const FUNCTION: &[u8] = b"cbuiltins\neval\n.";

/// The pickled pair of positional and keyword arguments. The only argument is an expression for `eval`, which writes a
/// hidden file, which causes no warning, prints whether `cloudpickle` is installed, and returns 42.
const ARGUMENTS: &[u8] = b"(V(__import__('pathlib').Path('.trial').write_text('x'), \
                           print('cloudpickle' in __import__('sys').modules), 6 * 7)[-1]\nt}\x86.";

/// The bytes with which a pickle of the number 42 ends.
const RESULT: &[u8] = b"K\x2a.";

/// The findings of a successful trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passed {
    /// Whether `cloudpickle` is installed. A worker needs it to load functions from the Python client.
    pub has_cloudpickle: bool,
}

/// Returns the path of the socket to which the slot connects, and the line that makes the zygote start the slot. The *zygote* is the Python
/// process from which slots are forked, and it must be ready before it receives the line.
#[must_use]
pub fn launch(config: &Config) -> (String, String) {
    (zygote::socket(config), zygote::start_line(1, &[0; 16]))
}

/// Returns the bytes to send to the slot.
#[must_use]
pub fn request() -> Vec<u8> {
    let task = AssignedTask {
        id: Uuid(1),
        attempt: 1,
        session: Session(0),
        function: Uuid(1),
        code: Blob::from(FUNCTION.to_vec()),
        payload: Blob::from(ARGUMENTS.to_vec()),
        data: Default::default(),
        inputs: Default::default(),
        env: Default::default(),
        reads_data: false,
        retried: None,
        timeout: Duration::ZERO,
        received: Instant::ZERO,
        sequence: 1,
        is_cancelled: false,
    };
    let mut bytes = Vec::new();
    slot_protocol::write_task(&mut bytes, &task, (true, false));
    bytes.extend_from_slice(ARGUMENTS);
    bytes
}

/// Checks everything that the slot sent before it closed its connection.
///
/// # Errors
/// Returns the reason if the task failed, returned a wrong value, or was not reported.
pub fn check(received: &[u8]) -> Result<Passed, String> {
    let Outcome::Done { used, .. } = slot_protocol::read_hello(received) else {
        return Err("the slot ended while it was starting".into());
    };
    let Outcome::Done { value: report, .. } = slot_protocol::read_report(&received[used..]) else {
        return Err("the slot ended while it ran the task".into());
    };
    match report.failure {
        Some(_) => Err(report.message.into()),
        None if report.value.ends_with(RESULT) => Ok(Passed { has_cloudpickle: report.output == b"True\n" }),
        None => Err("the task returned a wrong value".into()),
    }
}
