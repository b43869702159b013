//! Restricts the routes by the port on which a request arrives. The HTTP server checks tokens, users and host names
//! in the same way on every port. This module also removes from responses the text that a read-only token must not see.

use super::Api;
use super::responses::refusal;
use super::routes::Endpoint;
use crate::apps::{self, FunctionKind};
use crate::message::Response;
use crate::task_routes::{self, Sender};
use machine::{Address, ConnId, Context};
use serde_json::Value;
use web::{Request, ResponseBody};

impl Api {
    /// Takes over a connection that a worker has opened to the workers' port, for its own API requests or those of a task.
    pub(crate) fn on_relay_open(
        &mut self,
        conn: ConnId,
        from: &Address,
        sender: Sender,
        cx: &mut impl Context,
    ) {
        self.http.on_open_from(conn, from, cx);
        self.relays.insert(conn, sender);
        // The HTTP server does not report the connections that it closes, so remove them from `relays` periodically.
        if self.relays.len() > 2 * self.http.len() {
            self.relays.retain(|conn, _| self.http.owns(*conn));
        }
    }

    /// Refuses a request that its port does not serve, and records whether the response must be redacted.
    pub(super) fn admit(&mut self, request: &Request<'_, Endpoint>) -> Result<(), Response> {
        if matches!(request.to, Endpoint::TaskStatus | Endpoint::Tasks)
            && !self.config.access.tokens.allow(request.head.fields.get("authorization"))
        {
            self.redacted.insert(request.id);
        }
        let sender = self.relays.get(&request.id.conn()).copied();
        let is_app = request.to.function_kind() == FunctionKind::App
            || matches!(request.to, Endpoint::Schedules | Endpoint::Schedule);
        if sender == Some(Sender::Task) {
            task_routes::check(request.head.method.as_str(), request.head.path())
                .map_err(|why| refusal(405, &why))
        } else if sender == Some(Sender::Worker) && !is_app && request.to != Endpoint::TaskStatus {
            Err(refusal(405, "a worker may only submit the tasks of an application"))
        } else if is_app && self.config.access.tokens.is_empty() {
            Err(refusal(403, apps::NEEDS_TOKENS))
        } else if self.config.role.has_api() || sender.is_some() || request.to == Endpoint::Readiness {
            Ok(())
        } else {
            Err(refusal(404, "a dispatcher serves only /metrics, /healthz and /readyz: use `faas serve`"))
        }
    }
}

/// Cuts the errors of each task in a response of `/status` or `/tasks` at their first colon, which leaves the type of an exception.
/// The exception's message is part of the task's result, and often quotes arguments or environment variables.
pub(super) fn without_error_details(body: &ResponseBody<'_>) -> Vec<u8> {
    let body: &[u8] = match body {
        ResponseBody::Bytes(bytes) => bytes,
        ResponseBody::Blob(blob) => blob,
    };
    let shorten = |task: &mut Value| {
        for field in ["error", "last_error"] {
            if let Some(Value::String(error)) = task.get_mut(field) {
                error.truncate(error.find(':').unwrap_or(error.len()));
            }
        }
    };
    let mut response: Value = serde_json::from_slice(body).unwrap_or_default();
    shorten(&mut response);
    response.get_mut("tasks").and_then(Value::as_array_mut).into_iter().flatten().for_each(shorten);
    response.to_string().into_bytes()
}
