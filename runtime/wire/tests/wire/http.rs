//! Tests which HTTP messages are accepted and refused, and that fragmentation does not change the result.

mod accepted;
mod body;
mod heads;
mod loops;
mod refused;
mod rows;
mod session;
mod trailers;
mod writer;

pub(crate) use session::{request_session, response_session};
