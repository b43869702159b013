//! Mock servers for services that make outgoing connections. One [`Server`] value handles all connections to its address. The server is
//! called when bytes arrive, and can reply immediately or after a delay.

use core::time::Duration;

/// A handle for a connection end that the test controls, either as a client or as a mock server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client(pub(crate) usize);

/// A mock server to which a simulated service can connect.
#[allow(unused_variables, reason = "the parameter names document the methods for implementors")]
pub trait Server: 'static {
    /// Called when a service has connected.
    fn on_open(&mut self, client: Client, reply: &mut Say) {}

    /// Called when bytes arrive. `input` holds all unconsumed bytes, and the server removes those that it has handled.
    fn on_bytes(&mut self, client: Client, input: &mut Vec<u8>, reply: &mut Say);

    /// Called when the peer has shut down its write side. By default, the server then shuts down its own write side.
    fn on_end(&mut self, client: Client, reply: &mut Say) {
        reply.finish();
    }
}

impl<F: FnMut(Client, &mut Vec<u8>, &mut Say) + 'static> Server for F {
    fn on_bytes(&mut self, client: Client, input: &mut Vec<u8>, reply: &mut Say) {
        self(client, input, reply);
    }
}

/// One action of a server on a connection.
#[derive(Clone, Debug)]
pub(crate) enum ServerAction {
    Bytes(Vec<u8>),
    Finish,
    Reset,
}

/// Collects a [`Server`]'s actions on a connection, which are carried out in order.
#[derive(Debug, Default)]
pub struct Say {
    pub(crate) actions: Vec<(Duration, ServerAction)>,
    after: Duration,
}

impl Say {
    /// Sends these bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.actions.push((self.after, ServerAction::Bytes(bytes.to_vec())));
    }

    /// Delays all following actions by `span`.
    pub fn wait(&mut self, span: Duration) {
        self.after += span;
    }

    /// Shuts down the write side. The connection can still receive.
    pub fn finish(&mut self) {
        self.actions.push((self.after, ServerAction::Finish));
    }

    /// Resets the connection.
    pub fn reset(&mut self) {
        self.actions.push((self.after, ServerAction::Reset));
    }
}
