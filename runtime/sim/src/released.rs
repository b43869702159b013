//! Aliases for names from earlier releases, so that existing programs still compile. Do not add new API here.

use crate::Simulation;
use crate::simulation::client;
use machine::{End, Service};

#[doc(hidden)]
pub use crate::BrokenGuarantees as Lies;
#[doc(hidden)]
pub use crate::Simulation as World;
#[doc(hidden)]
pub use crate::simulation::Listener as Door;

impl<S: Service> Simulation<S> {
    #[doc(hidden)]
    /// The former name of [`send`](Self::send).
    pub fn say(&mut self, client: crate::Client, bytes: &[u8]) {
        self.send(client, bytes);
    }

    #[doc(hidden)]
    /// The former name of [`received`](Self::received).
    #[must_use]
    pub fn heard(&self, client: crate::Client) -> &[u8] {
        self.received(client)
    }

    #[doc(hidden)]
    /// The former name of [`take_received`](Self::take_received).
    pub fn take_heard(&mut self, client: crate::Client) -> Vec<u8> {
        self.take_received(client)
    }

    #[doc(hidden)]
    /// The former name of [`stop_faults`](Self::stop_faults).
    pub fn calm(&mut self) {
        self.stop_faults();
    }

    #[doc(hidden)]
    /// The former name of [`metrics`](Self::metrics).
    #[must_use]
    pub fn gauges(&self, node: machine::NodeId) -> machine::Metrics {
        self.metrics(node)
    }

    #[doc(hidden)]
    /// Replaced by [`is_closed`](Self::is_closed) and [`disconnected`](Self::disconnected).
    #[must_use]
    pub fn ended(&self, client: crate::Client) -> Option<End> {
        self.clients[client.0].end.map(|end| match end {
            client::End::ReadClosed => End::Half,
            client::End::Disconnected(reason) => End::Gone(reason.into()),
        })
    }
}
