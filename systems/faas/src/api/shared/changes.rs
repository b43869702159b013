//! The requests that change the shared store. Each request becomes one `Operation` on the store, and the reply determines the response.

use crate::api::execute::{batch_prefix, check_key, key_scope};
use crate::api::routes::Endpoint;
use crate::api::submissions::digest_of_ids;
use crate::api::task_requests::CANCEL_MAX;
use crate::api::{requests, responses, validation};
use crate::config::Config;
use crate::message::{Cancellation, Response};
use crate::shared_store::{Operation, Receipt, Reply, Submitted};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Instant, Rng};
use web::Request;

/// The phrase that error messages use for the scope of a limit.
const LIMIT_SCOPE: &str = "for the whole store";

/// The maximum number of inputs, summed over all calls in a request. An input is another task whose result a call needs. The limit exists
/// because the store serves no other request while it records these dependencies.
const INPUTS_MAX: usize = 200_000;

/// The maximum total size of a request's calls after decoding, in bytes. The calls go to the store in one operation, and by default `dht`
/// disconnects a client that sends 48 MiB at once.
const CALLS_BYTES_MAX: usize = 46 * 1024 * 1024;

/// The maximum length of a function's name, in bytes. A long name is expensive, because the store's Lua script reads it for every batch of
/// the function's tasks.
const NAME_BYTES_MAX: usize = 64 * 1024;

/// A change that has been sent to the store.
#[derive(Debug)]
pub(super) enum Change {
    Register,
    /// `chosen` has the ID that the client chose for each call. `wait_ms` is `None` for a batch.
    Submit {
        chosen: Vec<Option<Uuid>>,
        wait_ms: Option<u64>,
    },
    CancelOne(Uuid),
    CancelMany(Cancellation),
    Retry(Uuid),
    ForgetGroup(String),
}

pub(super) enum Finished {
    Respond(Response),
    AwaitResult(Uuid, Duration),
}

pub(super) fn register(
    request: &Request<'_, Endpoint>,
    config: &Config,
    ids: &mut Rng,
    now: Instant,
) -> Result<(Operation, Change), Response> {
    let function = requests::registration(request, config, now)?;
    check_limit(function.name.len(), NAME_BYTES_MAX, "bytes in its function's name")?;
    let may_reuse = request.head.fields.get("idempotency-key").is_some();
    let description = responses::function_fields(&function);
    let id = request.to.function_kind().id(Uuid::random(ids));
    Ok((Operation::register(id, &function, may_reuse, &description), Change::Register))
}

pub(super) fn submit(
    request: &Request<'_, Endpoint>,
    config: &Config,
    ids: &mut Rng,
) -> Result<(Operation, Change), Response> {
    let (calls, wait_ms, key_prefix) = if let Endpoint::ExecuteBatch(kind) = request.to {
        (requests::batch(&request.body, kind, config)?, None, batch_prefix(kind).to_vec())
    } else {
        let single = requests::call(request, config)?;
        let scope = key_scope(&single).text().to_vec();
        (vec![single], Some(requests::wait_ms(request, config)?), scope)
    };
    check_limit(calls.iter().map(|it| it.call.inputs().len()).sum(), INPUTS_MAX, "inputs")?;
    let chosen: Vec<Option<Uuid>> = calls.iter().map(|call| call.id).collect();
    let key = match request.head.fields.get("idempotency-key") {
        Some(key) => {
            check_key(key)?;
            let digest = digest_of_ids(&calls).map(|digest| digest.0.to_be_bytes().to_vec());
            [&key_prefix, key, &digest.unwrap_or_default()].concat()
        }
        None => Vec::new(),
    };
    let receipt = Receipt::new(ids);
    let operation = Operation::submit(&calls, &receipt.ids(&chosen), &key, receipt);
    check_limit(operation.size(), CALLS_BYTES_MAX, "bytes of calls")?;
    Ok((operation, Change::Submit { chosen, wait_ms }))
}

fn check_limit(count: usize, limit: usize, unit: &str) -> Result<(), Response> {
    if count <= limit {
        return Ok(());
    }
    Err(responses::refusal(413, &format!("with a shared store, a request may have at most {limit} {unit}")))
}

pub(super) fn cancel_one(id: Uuid, config: &Config) -> (Operation, Change) {
    (Operation::cancel(&[id], Cancellation::All, config), Change::CancelOne(id))
}

pub(super) fn cancel_many(
    request: &Request<'_, Endpoint>,
    cancellation: Cancellation,
    config: &Config,
) -> Result<(Operation, Change), Response> {
    let (tasks, _) = validation::task_ids(&request.body, CANCEL_MAX)?;
    Ok((Operation::cancel(&tasks, cancellation, config), Change::CancelMany(cancellation)))
}

pub(super) fn retry(id: Uuid) -> (Operation, Change) {
    (Operation::retry(id), Change::Retry(id))
}

pub(super) fn forget_group(name: String) -> (Operation, Change) {
    (Operation::delete_group(&name), Change::ForgetGroup(name))
}

impl Change {
    pub(super) fn finish(self, mut reply: Reply, config: &Config) -> Finished {
        let compatibility = &config.compatibility;
        Finished::Respond(match self {
            Self::Register => match &*reply.text() {
                "ok" => responses::created(compatibility, "function_id", reply.id()),
                _ => responses::too_many_functions(&config.limits),
            },
            Self::Submit { chosen, wait_ms } => match (accepted(reply.into(), &chosen, config), wait_ms) {
                (Err(refusal), _) => refusal,
                (Ok(ids), None) => responses::created_batch(compatibility, &ids),
                (Ok(ids), Some(0)) => responses::created(compatibility, "task_id", ids[0]),
                (Ok(ids), Some(wait_ms)) => {
                    return Finished::AwaitResult(ids[0], Duration::from_millis(wait_ms));
                }
            },
            Self::CancelOne(id) => match (reply.number(), reply.ids().len()) {
                (0, _) => responses::unknown_task(compatibility, id),
                (_, 0) => responses::already_ended(),
                _ => responses::changed(id, "FAILED"),
            },
            Self::CancelMany(cancellation) => {
                let _known = reply.number();
                let ids: Vec<String> = reply.ids().iter().map(|id| format!("\"{id}\"")).collect();
                responses::ok(responses::cancelled(
                    ids.len() as u64,
                    (cancellation != Cancellation::All).then_some(&ids),
                ))
            }
            Self::Retry(id) => match &*reply.text() {
                "ok" => responses::changed(id, "QUEUED"),
                "not_retriable" => responses::not_retriable(),
                _ => responses::unknown_task(compatibility, id),
            },
            Self::ForgetGroup(name) => responses::ok(responses::group_forgotten(&name, reply.number())),
        })
    }
}

/// Returns the IDs of the submitted tasks, or the response that refuses them.
fn accepted(submitted: Submitted, chosen: &[Option<Uuid>], config: &Config) -> Result<Vec<Uuid>, Response> {
    Err(match submitted {
        Submitted::Accepted(receipt) => return Ok(receipt.ids(chosen)),
        Submitted::UnknownFunction(id) => responses::unknown_function(&config.compatibility, id),
        Submitted::IdOfFunction(id) => responses::id_of_function(id),
        Submitted::IdOfOtherTask(id) => responses::id_of_other_task(id),
        Submitted::UnknownInputs(ids) => {
            responses::unknown_input(&config.compatibility, &Vec::from_iter(ids))
        }
        Submitted::ForeignInput => responses::refusal(400, crate::apps::FOREIGN_INPUT),
        Submitted::MissingData(ids) => responses::missing_data(&ids),
        Submitted::TooLarge(bytes) => responses::too_large(bytes as usize, &config.limits, LIMIT_SCOPE),
        Submitted::Full(full) => responses::queue_full(full, &config.limits, LIMIT_SCOPE),
    })
}
