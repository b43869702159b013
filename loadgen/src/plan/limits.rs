//! The limits of each option, checked before anything is sent.

use super::keys::key_size_min;
use super::values::KEYS_MAX;
use crate::options::{Arrival, RunArgs};
use reactor::ExitError;
use std::time::Duration;

/// The maximum number of connections. It is above the default file descriptor limit of any machine.
const CONNECTIONS_MAX: u64 = 10_000_000;
const PIPELINE_MAX: u64 = 65_536;
/// The maximum number of bytes in flight on a connection. It is half of the runtime's limit on buffered output.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
const VALUE_SIZE_MAX: usize = 16 << 20;
const KEY_SIZE_MAX: usize = 64 << 10;
const AGENTS_MAX: u64 = 256;

/// Returns the deepest pipeline that requests of this size may fill. One request is always allowed.
pub(super) fn pipeline_max(request_bytes: usize) -> u32 {
    (IN_FLIGHT_BYTES_MAX / request_bytes.max(1)).max(1) as u32
}

pub(super) fn check_limits(args: &RunArgs) -> Result<(), ExitError> {
    let limits = [
        ("--connections", args.connections, 1, CONNECTIONS_MAX),
        ("--pipeline", args.pipeline, 1, PIPELINE_MAX),
        ("--keys", args.keys, 1, KEYS_MAX),
        ("--key-size", args.key_size as u64, key_size_min(args.keys) as u64, KEY_SIZE_MAX as u64),
        ("--value-size", args.value_size.min() as u64, 1, VALUE_SIZE_MAX as u64),
        ("--value-size", args.value_size.max() as u64, 1, VALUE_SIZE_MAX as u64),
        ("--requests", args.requests.unwrap_or(1), 1, u64::MAX),
        ("--timeout in ms", args.timeout.as_millis() as u64, 1, 24 * 3600 * 1000),
        ("the number of --agents", args.agents.len() as u64, 0, AGENTS_MAX),
    ];
    for (name, value, min, max) in limits {
        if value < min || value > max {
            return Err(ExitError::misuse(format!("{name} must be between {min} and {max}, but is {value}")));
        }
    }
    let in_flight = (args.value_size.max() + args.key_size).saturating_mul(args.pipeline as usize);
    if in_flight > IN_FLIGHT_BYTES_MAX {
        return Err(ExitError::misuse(format!(
            "--pipeline times --value-size is {in_flight} bytes on each connection, above the limit of \
             {IN_FLIGHT_BYTES_MAX}"
        )));
    }
    Err(ExitError::misuse(if args.rate.is_none() && args.arrival == Arrival::Poisson {
        "--arrival poisson requires --rate"
    } else if args.duration == Some(Duration::ZERO) {
        "--duration must be greater than 0s"
    } else if !args.think_time.is_zero() && args.pipeline > 1 {
        "--think-time cannot be combined with a --pipeline above 1"
    } else if !args.agents.is_empty() && (args.events.is_some() || args.history.is_some()) {
        "--history and --events cannot be combined with --agents, because agents do not share a clock"
    } else {
        return Ok(());
    }))
}
