//! A core's child processes. The service's requests are forwarded to the supervisor, and the children's pipes become
//! connections.

use super::SupervisorClient;
use machine::{ChildId, Command, Instant, Signal};

pub(crate) struct Children {
    pub(super) client: Option<SupervisorClient>,
    /// The number of spawns that were refused because there is no supervisor. It is used to give each refused child a
    /// distinct ID.
    refused: u64,
    /// Whether a request has been queued since the last flush.
    pub(super) has_requests: bool,
    /// Whether a writability poll of the supervisor's socket is in flight.
    pub(super) is_room_polled: bool,
}

const NO_SUPERVISOR: &str = "child processes are not enabled: call `Runtime::child_processes`";

impl Children {
    pub(crate) fn new(client: Option<SupervisorClient>) -> Self {
        Self { client, refused: 0, has_requests: false, is_room_polled: false }
    }

    /// Requests a child. Returns its ID, and an error message if there is no supervisor.
    pub(crate) fn spawn(&mut self, command: &Command) -> (ChildId, Option<Box<str>>) {
        let Some(client) = &mut self.client else {
            self.refused += 1;
            return (ChildId(u64::MAX - self.refused), Some(NO_SUPERVISOR.into()));
        };
        let child = client.next_child();
        client.spawn(child, command);
        self.has_requests = true;
        (child, None)
    }

    /// Adopts a child of the previous process. Returns an error message if there is no supervisor.
    pub(crate) fn adopt(&mut self, child: ChildId) -> Option<Box<str>> {
        let Some(client) = &mut self.client else { return Some(NO_SUPERVISOR.into()) };
        client.adopt(child);
        self.has_requests = true;
        None
    }

    pub(crate) fn signal(&mut self, child: ChildId, signal: Signal) {
        if let Some(client) = &mut self.client {
            client.signal(child, signal);
            self.has_requests = true;
        }
    }

    pub(crate) fn lease(&mut self, until: Instant) {
        if let Some(client) = &mut self.client {
            client.lease(until);
            self.has_requests = true;
        }
    }

    /// Whether the supervisor has died, which also kills all children.
    pub(crate) fn are_lost(&self) -> bool {
        self.client.as_ref().is_some_and(SupervisorClient::is_supervisor_gone)
    }

    pub(crate) fn is_adopting(&self) -> bool {
        self.client.as_ref().is_some_and(SupervisorClient::is_adopting)
    }

    pub(crate) fn count(&self) -> usize {
        self.client.as_ref().map_or(0, SupervisorClient::children)
    }
}
