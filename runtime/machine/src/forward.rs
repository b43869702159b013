//! Calls that a component, such as the HTTP server, passes to its counterpart on the core that owns a connection.
//!
//! The component cannot use the service's message type, and a service passes on only the events that it knows. So a call
//! travels with the messages between cores, in order with them, and arrives as the component's timer.

use crate::id::{ConnId, TimerId};
use core::any::Any;

/// A call on its way to the core that owns `conn`. It is dropped if that connection has ended.
#[derive(Debug)]
pub struct ForwardedCall {
    /// The connection that the call is for.
    pub conn: ConnId,
    /// The timer with which `on_timer` is called on arrival.
    pub timer: TimerId,
    /// The memory that the call holds, in bytes. It counts for back-pressure between cores.
    pub bytes: usize,
    /// The call, in a type that is private to the component.
    pub call: Box<dyn Any + Send>,
}
