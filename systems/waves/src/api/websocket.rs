//! Handles WebSocket messages: JSON requests for waves, and messages from the network's other processes.

use super::echo_requests::{EchoRequest, Requester};
use super::{Api, Interface, reply_here};
use crate::message::{Cx, Message, Recipient, send_to_unit};
use crate::topology::{NAME_MAX, NetworkState, UnitId};
use crate::wave::json::is_wave_message;
use crate::wave::{Algorithm, Purpose};
use machine::ConnId;
use serde_json::Value;

/// The maximum number of Finn waves that WebSockets have requested, and whose start is still pending. At this limit, the oldest request is
/// forgotten, so it gets no error if its wave cannot be started.
const FINN_REQUESTS_MAX: usize = 4096;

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
            (Some("finn"), Some(unit)) => self.start_finn(unit, conn, network, cx),
            (Some("echo" | "finn"), None) => self.refuse_socket(conn, "the unit is dead", cx),
            (Some(_) | None, _) => {
                self.refuse_socket(conn, r#"send {"route":"echo"} or {"route":"finn"}"#, cx);
            }
        }
    }

    /// Starts a Finn wave at a unit. The WebSocket gets a reply only if the wave cannot be started.
    fn start_finn(&mut self, unit: UnitId, conn: ConnId, network: &NetworkState, cx: &mut impl Cx) {
        if self.finn_requests.len() >= FINN_REQUESTS_MAX {
            self.finn_requests.pop_first();
        }
        self.last_asker += 1;
        self.finn_requests.insert(self.last_asker, conn);
        let reply_to = reply_here(Recipient::Asker(self.last_asker), cx);
        let (algorithm, purpose) = (Algorithm::Finn, Purpose::Tasks);
        send_to_unit(unit, Message::StartWave { algorithm, purpose, unit: unit.0, reply_to }, network, cx);
    }

    /// Queues a binary message. Binary messages are used only when each unit is a separate process, and are ignored otherwise.
    pub(super) fn on_binary(&mut self, data: &[u8]) {
        if self.is_multiprocess {
            self.member_messages.push(MemberMessage::Binary(data.to_vec()));
        }
    }
}
