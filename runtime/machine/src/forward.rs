//! Forwards calls between cores for a library component, such as the HTTP server. If the component is called for a
//! connection of another core, it forwards the call to its own instance on that core.
//!
//! The call cannot be sent as a message, because the message type belongs to the service and not to the component. A
//! new kind of event would not work either, because every service would have to pass it on to the component. Services
//! already pass on timer events, so a call is delivered as an `on_timer` event with the component's timer id. The call
//! travels through the same queue as the messages between cores, so it stays in order with them.

use crate::id::{ConnId, TimerId};
use core::any::Any;

/// A call on its way to the core that owns `conn`. It is dropped if that connection has ended.
#[derive(Debug)]
pub struct ForwardedCall {
    /// The connection that the call is for.
    pub conn: ConnId,
    /// The timer id that is passed to `on_timer` when the call arrives.
    pub timer: TimerId,
    /// The memory that the call holds, in bytes. It counts towards back-pressure between cores.
    pub bytes: usize,
    /// The call, in a type that is private to the component.
    pub call: Box<dyn Any + Send>,
}
