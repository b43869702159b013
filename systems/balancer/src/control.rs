//! The control interface: `/rep` lists the replicas, `/add` adds replicas and `/rm` removes replicas.
//!
//! External programs compare the responses with fixed text, so the responses must not change by a single byte.

mod add_remove;
pub(crate) mod after_upgrade;
pub(crate) mod replica_names;
mod static_addresses;

pub(crate) use add_remove::{BODY_MAX, check_room};
pub use add_remove::{
    ControlError, REPLICAS_MAX, ReplicaSelection, is_json_type, names_to_add, names_to_remove,
    parse_selection,
};
pub(crate) use static_addresses::add_addresses;

use crate::message::{Context, ControlAction, Message};
use machine::{ConnId, CoreId};

/// The content type of responses, which have one line of JSON each.
pub(crate) const JSON: &str = "application/json";

/// Returns the body of a successful response: `{"message":{"N":3,"replicas":[…]},"status":"successful"}` and a newline.
#[must_use]
pub fn list_body(names: &[&str]) -> String {
    let list = serde_json::to_string(names).unwrap_or_default();
    format!("{{\"message\":{{\"N\":{},\"replicas\":{list}}},\"status\":\"successful\"}}\n", names.len())
}

/// Returns the body of an error response: `{"message":"<Error> …","status":"failure"}` and a newline.
#[must_use]
pub fn error_body(message: &str) -> String {
    let message = serde_json::to_string(&format!("<Error> {message}")).unwrap_or_default();
    format!("{{\"message\":{message},\"status\":\"failure\"}}\n")
}

/// Identifies the client that is waiting for a control response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Requester {
    /// The core that owns the client's connection.
    pub core: CoreId,
    /// The client's connection.
    pub conn: ConnId,
}

impl Requester {
    pub(crate) fn respond(self, status: u16, body: String, cx: &mut impl Context) {
        let conn = self.conn.to_bits();
        cx.send_to_core(self.core, Message::ControlResponse { conn, status, body });
    }
}

/// A request of the control interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ControlRequest {
    /// The client that gets the response.
    pub requester: Requester,
    /// The requested operation.
    pub action: ControlAction,
    /// Whether the body is declared as JSON.
    pub is_json: bool,
    /// The body.
    pub body: Vec<u8>,
}
