//! The Lua script that implements the store, the arguments of its operations, and their replies.

use crate::config::Limits;
use crate::live_output::{HEAD_BYTES, WINDOW_BYTES};
use crate::redis::Value;
use crate::tasks::{LAST_ERROR_BYTES_MAX, RESUME_GRACE, REVOKED_IDS_MAX, REVOKED_IDS_TTL};
use crate::uuid::Uuid;
use core::fmt::Display;
use core::time::Duration;
use std::io::Write as _;

/// Encloses a file, so that later files see only the listed names of its locals. Lua allows only 200 local names in one scope.
macro_rules! block {
    ($file:literal) => {
        concat!("do\n", include_str!($file), "end\n")
    };
    ($file:literal, $($names:literal),+) => {
        concat!(
            "do\n", include_str!($file), "exported = { ", $($names),+, " }\nend\n",
            "local ", $($names),+, " = unpack(exported)\n",
        )
    };
}

/// Each file can use the local functions of the files before it.
pub(super) const SOURCE: &str = concat!(
    include_str!("lua/access.lua"),
    "local exported\n",
    block!(
        "lua/functions.lua",
        "FUNCTION_BYTES_MIN, function_name, function_uses, load_function, name_scope, qualifier, shed_functions"
    ),
    include_str!("lua/data.lua"),
    include_str!("lua/tasks.lua"),
    block!(
        "lua/queue.lua",
        "TURNS, block_lane, close_empty_lanes, close_lane, concurrency_left, dequeue, end_delays, enqueue, hold, ",
        "is_app_label, is_leased, next_turn, open_oldest_first, parse_lane, parse_route, route_of, sweep_routes"
    ),
    include_str!("lua/rates.lua"),
    block!("lua/groups.lua", "describe_group, join_group, leave_group"),
    block!(
        "lua/results.lua",
        "OUTPUT_TTL_S, add_incident, char_boundary, count_event, delete_call, ended_bytes, error_of, finish, ",
        "function_events, incidents, make_evictable, next_result, protect, release_call, release_result, ",
        "result_without_value, with_output"
    ),
    block!("lua/retention.lua"),
    block!("lua/audit.lua"),
    block!(
        "lua/inputs.lua",
        "LISTED_INPUTS_MAX, link_inputs, settle_dependents, settle_new_tasks, unpin, unpin_inputs"
    ),
    block!("lua/submit.lua"),
    include_str!("lua/dispatchers.lua"),
    // Lua allocates every function in every run, so the requests of clients skip these files.
    "if operation == 'exchange' or operation == 'refuse' then\n",
    "local apply_reports, cancel_if_unwanted, unwanted_results\n",
    block!("lua/attempts.lua"),
    block!("lua/claims.lua", "KIND_TTL, claim_for, find_hopeless_route, is_app, load_routes, record_kinds"),
    include_str!("lua/summary.lua"),
    block!("lua/exchange.lua"),
    "elseif operation == 'retry' then\n",
    include_str!("lua/retry.lua"),
    "elseif string.find(operation, '^schedule') then\n",
    include_str!("lua/schedules.lua"),
    "end\n",
    block!("lua/queries.lua"),
    include_str!("lua/probe.lua"),
    include_str!("lua/clock.lua"),
    include_str!("lua/main.lua"),
);

/// One operation reports on at most this many task attempts, or fetches at most this many inputs of a task.
pub(super) const STEP: usize = 1000;

/// Longer arguments are sent and stored in parts, because `dht` limits a value to 16 MiB by default.
const PART_BYTES: usize = 8 * 1024 * 1024;

const ID_LENGTH: usize = 36;

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the table `limits` of the script, as JSON.
pub(super) fn limits(limits: &Limits) -> String {
    let limits = serde_json::json!({
        "tasks_max": limits.tasks_max,
        "bytes_max": limits.bytes_max,
        "results_max": limits.results_max,
        "result_ttl": micros(limits.result_ttl),
        "functions_max": limits.functions_max,
        "data_max": limits.data_length_max(),
        "data_bytes_max": limits.data_bytes_max,
        "attempts_max": limits.retries.attempts_max,
        "pause": micros(limits.retries.pause),
        "pause_max": micros(limits.retries.pause_max),
        "resume_grace": micros(RESUME_GRACE),
        "revoked_ids_ttl": micros(REVOKED_IDS_TTL),
        "revoked_ids_max": REVOKED_IDS_MAX,
        "output_max": WINDOW_BYTES,
        "output_head": HEAD_BYTES,
        "last_error_max": LAST_ERROR_BYTES_MAX,
    });
    limits.to_string()
}

/// The name of a function in the script's table `operations`, and the arguments that the function reads.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(super) name: &'static str,
    buffer: Vec<u8>,
    /// The end of each argument in `buffer`.
    ends: Vec<usize>,
}

impl Operation {
    pub(super) fn new(name: &'static str) -> Self {
        Self { name, buffer: Vec::new(), ends: Vec::new() }
    }

    /// Adds an argument that consists of the bytes that `write` appends.
    pub(super) fn with(mut self, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let start = self.buffer.len();
        write(&mut self.buffer);
        self.ends.extend((start + PART_BYTES..=self.buffer.len()).step_by(PART_BYTES));
        self.ends.push(self.buffer.len());
        self
    }

    pub(super) fn bytes(self, bytes: impl AsRef<[u8]>) -> Self {
        self.with(|into| into.extend_from_slice(bytes.as_ref()))
    }

    pub(super) fn text(self, value: impl Display) -> Self {
        self.joined([value])
    }

    pub(super) fn flag(self, flag: bool) -> Self {
        self.text(u8::from(flag))
    }

    /// Adds one argument that concatenates the values.
    pub(super) fn joined(self, values: impl IntoIterator<Item = impl Display>) -> Self {
        self.with(|into| values.into_iter().for_each(|value| drop(write!(into, "{value}"))))
    }

    pub(crate) fn size(&self) -> usize {
        self.buffer.len()
    }

    pub(super) fn arguments(&self) -> impl Iterator<Item = &[u8]> {
        let starts = core::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| &self.buffer[*start..*end])
    }
}

/// The unread fields of a reply. A reply may have fewer fields than expected, because a Lua table ends at its first `nil`. A missing field
/// reads as empty or zero.
#[derive(Debug, Default)]
pub(crate) struct Reply(std::vec::IntoIter<Value>);

impl From<Value> for Reply {
    fn from(value: Value) -> Self {
        match value {
            Value::Array(fields) => Self(fields.into_iter()),
            Value::Null => Self::default(),
            field => Self(vec![field].into_iter()),
        }
    }
}

impl Reply {
    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    pub(crate) fn optional_number(&mut self) -> Option<u64> {
        let Value::Integer(number) = self.0.next()? else { return None };
        number.try_into().ok()
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.optional_number().unwrap_or(0)
    }

    pub(crate) fn numbers<const N: usize>(&mut self) -> [u64; N] {
        let mut list = self.list();
        core::array::from_fn(|_| list.number())
    }

    pub(crate) fn bytes(&mut self) -> Vec<u8> {
        if let Some(Value::Bytes(bytes)) = self.0.next() { bytes } else { Vec::new() }
    }

    pub(crate) fn text(&mut self) -> String {
        String::from_utf8(self.bytes()).unwrap_or_default()
    }

    pub(crate) fn id(&mut self) -> Uuid {
        Uuid::parse(&self.text()).unwrap_or(Uuid(0))
    }

    pub(crate) fn ids(&mut self) -> Vec<Uuid> {
        split_ids(&self.bytes())
    }

    pub(crate) fn list(&mut self) -> Self {
        self.0.next().map(Self::from).unwrap_or_default()
    }

    /// Reads all remaining fields with `read`.
    pub(crate) fn each<T>(mut self, mut read: impl FnMut(&mut Self) -> T) -> impl Iterator<Item = T> {
        core::iter::from_fn(move || (!self.is_empty()).then(|| read(&mut self)))
    }
}

pub(super) fn split_ids(text: &[u8]) -> Vec<Uuid> {
    text.chunks(ID_LENGTH).filter_map(|id| Uuid::parse(str::from_utf8(id).ok()?)).collect()
}
