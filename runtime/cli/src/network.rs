//! Listening ports and outgoing connections.

pub mod connect;
pub mod free_ports;
pub mod ports;
