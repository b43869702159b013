//! Delays the responses to `/add`, `/rm` and `/rep` until every core has applied the changes that preceded them.
//!
//! Only the messages between one pair of cores arrive in order. Without this delay, a client could receive its response from one core,
//! and send its next request to another core that still has the old replicas.

use crate::control::Requester;
use crate::message::{Context, Message};
use std::collections::BTreeMap;

#[derive(Debug)]
struct HeldResponse {
    requester: Requester,
    status: u16,
    body: String,
    /// The number of cores that have not confirmed yet.
    waiting: u16,
}

/// The responses that wait for confirmations, by their tickets. Each client has at most one, because it waits for the response.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    held: BTreeMap<u64, HeldResponse>,
    last_ticket: u64,
}

impl Confirmations {
    /// Sends a response once every core has handled the messages that this core has sent so far.
    pub(super) fn respond(&mut self, requester: Requester, status: u16, body: String, cx: &mut impl Context) {
        self.last_ticket += 1;
        let response = HeldResponse { requester, status, body, waiting: cx.shard().cores };
        self.held.insert(self.last_ticket, response);
        cx.send_to_all_cores(Message::ConfirmChanges { ticket: self.last_ticket });
    }

    /// Counts one core's confirmation, and sends the response after the last one.
    pub(super) fn on_confirmed(&mut self, ticket: u64, cx: &mut impl Context) {
        let response = self.held.get_mut(&ticket).expect("each core confirms a ticket once");
        response.waiting -= 1;
        if response.waiting == 0
            && let Some(HeldResponse { requester, status, body, .. }) = self.held.remove(&ticket)
        {
            requester.respond(status, body, cx);
        }
    }
}
