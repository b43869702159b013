//! Handles WebSocket messages: JSON requests for waves, and messages from the network's other processes.

use super::echo_requests::{EchoRequest, Requester};
use super::{Api, Interface};
use crate::message::{Cx, Message, ReplyTo, send_to_unit};
use crate::topology::{NAME_MAX, NetworkState, UnitId};
use crate::wave::json::is_wave_message;
use crate::wave::{Algorithm, Purpose};
use machine::ConnId;
use serde_json::Value;

/// A message from another process of the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MemberMessage {
    /// A wave message to a unit of this process.
    Wave(UnitId, Value),
    /// Any other message.
    Binary(Vec<u8>),
}

impl Api {
    pub(super) fn on_text(&mut self, conn: ConnId, text: &str, network: &NetworkState, cx: &mut impl Cx) {
        let value: Value = serde_json::from_str(text).unwrap_or_default();
        let unit = match self.interface_of(conn, network) {
            Interface::Unit(Some(unit))
                if self.is_multiprocess && is_wave_message(&value, unit, &network.graph) =>
            {
                return self.member_messages.push(MemberMessage::Wave(unit, value));
            }
            Interface::Unit(unit) => unit.filter(|unit| network.is_alive(*unit)),
            Interface::Balancer => network.alive().next(),
        };
        match (value.get("route").and_then(Value::as_str), unit) {
            (Some("echo"), Some(unit)) => {
                let word = |key: &str| value.get(key).and_then(Value::as_str);
                let destination = self.destination(word("sender").unwrap_or_default(), conn);
                let purpose = word("purpose").filter(|purpose| purpose.len() <= NAME_MAX);
                let purpose = purpose.unwrap_or(Purpose::Status.name()).to_owned();
                let request = EchoRequest { requester: Requester::Socket(conn), destination, purpose };
                self.start_echo(unit, request, network, cx);
            }
            (Some("finn"), Some(unit)) => {
                let (algorithm, purpose, reply_to) = (Algorithm::Finn, Purpose::Tasks, ReplyTo::NOBODY);
                let message = Message::StartWave { algorithm, purpose, unit: unit.0, reply_to };
                send_to_unit(unit, message, network, cx);
            }
            (Some("echo" | "finn"), None) => self.refuse_socket(conn, "the unit is dead", cx),
            (Some(_) | None, _) => {
                self.refuse_socket(conn, r#"send {"route":"echo"} or {"route":"finn"}"#, cx);
            }
        }
    }

    /// Queues a binary message. Binary messages are used only when each unit is a separate process, and are ignored otherwise.
    pub(super) fn on_binary(&mut self, data: &[u8]) {
        if self.is_multiprocess {
            self.member_messages.push(MemberMessage::Binary(data.to_vec()));
        }
    }
}
