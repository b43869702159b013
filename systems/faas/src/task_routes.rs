//! The HTTP routes that a running task may use. Both the task's worker and the service enforce this list.
//!
//! A task can submit tasks, and can use the tasks, groups and large data whose IDs or names it knows. It cannot list anything,
//! and it must never reach the routes under `/app`, whose tasks have no sandbox.

/// The sender of the HTTP requests on a connection to the dispatch port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    Task,
    /// The worker of an application, which submits periodic tasks. It may use only `/status` and the routes under `/app`.
    Worker,
}

/// Checks that a task may use this route. The error is a message for the task.
pub(crate) fn check(method: &str, path: &str) -> Result<(), String> {
    if is_allowed(method, path) {
        Ok(())
    } else {
        Err(format!("{method} {path} is not available within a task"))
    }
}

fn is_allowed(method: &str, path: &str) -> bool {
    match (method, &path.split('/').skip(1).collect::<Vec<_>>()[..]) {
        ("GET", [""])
        | ("POST", ["register_function" | "execute_function" | "execute_functions" | "results"])
        | ("POST", ["cancel"] | ["cancel", "queued"]) => true,
        ("GET", ["status" | "result" | "output" | "data" | "groups", name])
        | ("PUT" | "HEAD", ["data", name])
        | ("DELETE", ["task" | "groups", name]) => !name.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_cannot_list_anything() {
        for path in ["/", "/status/1", "/groups/a%2Fb"] {
            assert!(is_allowed("GET", path), "{path}");
        }
        for path in
            ["/tasks", "/functions", "/workers", "/groups", "/groups/", "/groups//", "/metrics", "*", ""]
        {
            assert!(!is_allowed("GET", path), "{path}");
        }
    }
}
