//! The operations by which clients change the store.

use super::records::{write_call, write_function};
use super::script::{Operation, Reply};
use crate::config::Config;
use crate::data::DataId;
use crate::dispatch::protocol::VERSION;
use crate::functions::Function;
use crate::message::Cancellation;
use crate::pickle::ErrorClass;
use crate::tasks::{Call, CallOptions, Full, REVOKED, Submission};
use crate::uuid::Uuid;
use machine::{Rng, Seed};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// A random value from which the task IDs of a request are derived. The store keeps the receipt under the request's idempotency key, so
/// that a repeated request gets the same IDs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receipt(Uuid);

impl Receipt {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        Self(Uuid::random(rng))
    }

    /// Returns an ID for each call: the ID that the client chose if there is one, and otherwise an ID derived from the receipt.
    pub(crate) fn ids(self, chosen: &[Option<Uuid>]) -> Vec<Uuid> {
        let Uuid(bits) = self.0;
        let mut rng = Seed::new((bits >> 64) as u64).stream("batch");
        // The seed, which is the upper half of the receipt, has only 60 random bits, because four bits hold the UUID version. Mix the lower
        // half into each ID too, except for the two bits that hold the UUID variant.
        let mut draw = || Uuid(Uuid::random(&mut rng).0 ^ (bits & ((1 << 62) - 1)));
        chosen.iter().map(|id| id.unwrap_or_else(&mut draw)).collect()
    }
}

/// The reply to [`Operation::submit`].
#[derive(Debug)]
pub(crate) enum Submitted {
    Accepted(Receipt),
    UnknownFunction(Uuid),
    /// The client has chosen a function's ID for a task.
    IdOfFunction(Uuid),
    /// The client has chosen the ID of a task with another name.
    IdOfOtherTask(Uuid),
    UnknownInputs(BTreeSet<Uuid>),
    /// An input of an application's task is unknown or sandboxed.
    ForeignInput,
    MissingData(BTreeSet<DataId>),
    /// The request alone has this many bytes, which exceeds `bytes_max`.
    TooLarge(u64),
    Full(Full),
}

impl From<Reply> for Submitted {
    fn from(mut reply: Reply) -> Self {
        match &*reply.text() {
            "ok" => Self::Accepted(Receipt(reply.id())),
            "unknown_function" => Self::UnknownFunction(reply.id()),
            "id_of_function" => Self::IdOfFunction(reply.id()),
            "id_of_other_task" => Self::IdOfOtherTask(reply.id()),
            "unknown_inputs" => Self::UnknownInputs(reply.ids().into_iter().collect()),
            "foreign_input" => Self::ForeignInput,
            "missing_data" => {
                Self::MissingData(reply.each(Reply::text).filter_map(|id| DataId::parse(&id)).collect())
            }
            "too_large" => Self::TooLarge(reply.number()),
            "tasks_max" => Self::Full(Full::Tasks),
            _ => Self::Full(Full::Bytes),
        }
    }
}

impl Operation {
    /// Registers a function as `id`. If `may_reuse` is set and an identical function exists, that function is reused instead. The
    /// `description` is stored for listings of functions. The reply is `ok` followed by the function's ID, or `functions_max` if the limit
    /// on functions has been reached.
    pub(crate) fn register(id: Uuid, function: &Function, may_reuse: bool, description: &str) -> Self {
        let mut record = Vec::new();
        write_function(function, &mut record);
        let settings = &function.settings;
        Self::new("register")
            .text(id)
            .flag(may_reuse)
            .bytes(&record)
            .bytes(Sha256::new().chain_update(&record).chain_update(&*function.qualified_name).finalize())
            .text(&function.name)
            .joined(&function.python)
            .joined(&settings.queue)
            .text(VERSION)
            .text(settings.concurrency.unwrap_or(0))
            .text(description)
            .joined(settings.rate_limit.as_ref().map(|limit| limit.interval_us))
            .joined(settings.rate_limit.as_ref().map(|limit| &limit.text))
            .text(&settings.retry_filter.retry_on)
            .text(&settings.retry_filter.dont_retry_on)
            .text(&function.qualified_name)
    }

    /// Submits calls as the tasks `ids`. An empty `key` means that the request has no idempotency key.
    pub(crate) fn submit(calls: &[Submission], ids: &[Uuid], key: &[u8], receipt: Receipt) -> Self {
        let operation = Self::new("submit").bytes(key).text(receipt.0).joined(ids);
        calls.iter().fold(operation, |operation, Submission { call, .. }| {
            operation.text(call.function).with(|into| write_call(call, into)).joined(options(call))
        })
    }

    /// Cancels tasks. The reply contains the number of `ids` that exist, followed by the IDs of the tasks that were cancelled.
    pub(crate) fn cancel(ids: &[Uuid], cancellation: Cancellation, config: &Config) -> Self {
        let (kind, message) = match cancellation {
            Cancellation::All => ("all", "the task was cancelled"),
            Cancellation::Queued => ("queued", "the task was cancelled"),
            Cancellation::Revoke => ("revoke", REVOKED),
        };
        Self::new("cancel").joined(ids).text(kind).failure(ErrorClass::Cancelled, message, config)
    }

    /// Retries a failed or dead task. The reply is `ok`, `not_retriable` or `unknown`.
    pub(crate) fn retry(id: Uuid) -> Self {
        Self::new("retry").text(id)
    }

    /// The reply is the number of tasks that the group had.
    pub(crate) fn delete_group(name: &str) -> Self {
        Self::new("delete_group").text(name)
    }
}

/// Returns the properties of a call that the store's Lua script needs, or `None` if they all have their defaults.
fn options(call: &Call) -> Option<Value> {
    let CallOptions { retries, retry_delay_ms, delay_ms, priority, expires_ms, ignores_result, .. } =
        call.options;
    let numbers = [
        ("priority", i64::from(priority)),
        ("retries", retries.into()),
        ("retry_delay", i64::from(retry_delay_ms) * 1000),
        ("delay", delay_ms.cast_signed() * 1000),
        ("ignores_result", ignores_result.into()),
    ];
    let mut options = object(numbers.map(|(name, number)| (name, (number != 0).then_some(number))));
    options.extend(expires_ms.map(|millis| ("expires".into(), (millis * 1000).into())));
    if !call.data.is_empty() {
        options.insert("data".into(), call.data.iter().map(DataId::to_string).collect::<String>().into());
    }
    if !call.inputs().is_empty() {
        options.insert("inputs".into(), call.inputs().iter().map(Uuid::to_string).collect());
    }
    if let Some(group) = call.group() {
        let mut fields =
            object([("index", group.index), ("size", group.size), ("chunksize", group.chunksize)]);
        fields.insert("name".into(), (*group.name).into());
        options.insert("group".into(), fields.into());
    }
    (!options.is_empty()).then(|| options.into())
}

/// Builds a JSON object and omits the fields that are `None`, because Lua decodes a JSON `null` to a value that counts as true.
fn object<const N: usize>(fields: [(&str, Option<impl Into<Value>>); N]) -> Map<String, Value> {
    fields
        .into_iter()
        .filter_map(|(name, value)| value.map(|value| (name.to_owned(), value.into())))
        .collect()
}
