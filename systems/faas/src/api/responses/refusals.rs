//! The responses to requests that exceed a limit, or that are not allowed in the task's current state.

use super::refusal;
use crate::config::Limits;
use crate::message::Response;
use crate::tasks::Full;
use crate::uuid::Uuid;

/// `scope` states what the limit applies to, such as "for each core".
pub(crate) fn too_large(bytes: usize, limits: &Limits, scope: &str) -> Response {
    let limit = limits.bytes_max;
    refusal(413, &format!("the request needs {bytes} bytes, but --bytes-max allows only {limit} {scope}"))
}

pub(crate) fn queue_full(full: Full, limits: &Limits, scope: &str) -> Response {
    let (what, option, limit) = match full {
        Full::Tasks => ("too many tasks are waiting", "--tasks-max", limits.tasks_max),
        Full::Bytes => {
            ("the arguments of waiting tasks take too much memory", "--bytes-max", limits.bytes_max)
        }
    };
    let sentence = format!(
        "{what}: try again when some have ended, add workers, or start the service with a larger {option} \
         (now {limit} {scope})"
    );
    refusal(429, &sentence)
}

pub(crate) fn too_many_functions(limits: &Limits) -> Response {
    let sentence = format!(
        "too many functions are in use: try again, or start the service with a larger --functions-max (now {})",
        limits.functions_max
    );
    refusal(429, &sentence)
}

pub(crate) fn id_of_function(id: Uuid) -> Response {
    refusal(400, &format!("the task_id {id} is the ID of a function"))
}

pub(crate) fn id_of_other_task(id: Uuid) -> Response {
    refusal(400, &format!("the task_id {id} belongs to a task with another name: choose a new ID"))
}

pub(crate) fn already_ended() -> Response {
    refusal(409, "the task has already ended")
}

pub(crate) fn not_retriable() -> Response {
    refusal(
        409,
        "a task can be retried only if it has itself failed, and its function, arguments and inputs are still stored",
    )
}
