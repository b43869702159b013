//! A request as the service receives it, and the id with which any core can answer it later.

use crate::query::Query;
use crate::route::Parameters;
use machine::id::Key;
use machine::{ConnId, NodeId, Ticket};
use serde::Deserialize;
use std::borrow::Cow;
use wire::http::RequestHead;

/// Identifies a request that is to be answered. Any core of the process that received the request can answer it. If
/// another node computes the result, that node must send the result back to this process. A response issued on another
/// node is dropped, and an error is logged.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RequestId {
    pub(crate) conn: ConnId,
    pub(crate) ticket: Ticket,
    pub(crate) node: NodeId,
    pub(crate) form: ResponseForm,
}

/// The properties of a request that determine how its response is framed.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ResponseForm {
    /// Whether the connection stays open after the response.
    pub(crate) keep_alive: bool,
    /// Whether the method was HEAD, so that the response has no body.
    pub(crate) head_only: bool,
    /// Whether the client uses HTTP/1.0, which has no chunked encoding.
    pub(crate) is_http10: bool,
    /// The 1-based index of the request's origin in `HttpConfig::origins`, or 0 if it is not listed.
    pub(crate) origin: u8,
}

impl ResponseForm {
    /// The form of a response that closes the connection, such as the response to a malformed request.
    pub(crate) const LAST: Self = Self { keep_alive: false, head_only: false, is_http10: false, origin: 0 };
}

const KEEP_ALIVE: u64 = 1 << 63;
const HEAD_ONLY: u64 = 1 << 62;
const IS_HTTP10: u64 = 1 << 61;
const ORIGIN_SHIFT: u32 = 53;
const NODE_SHIFT: u32 = 37;

/// A connection is closed after this many requests, so that a request's `ticket` (its number on the connection) fits into the bits below
/// [`NODE_SHIFT`] in a packed id.
pub(crate) const REQUESTS_MAX: u64 = 1 << (NODE_SHIFT - 1);

impl ArchivedRequestId {
    /// Converts an id that was received in a message from its archived form back into a `RequestId`.
    #[must_use]
    pub fn to_native(&self) -> RequestId {
        machine::FromArchived::from_archived(self)
    }
}

impl RequestId {
    /// Returns the connection on which the request arrived.
    #[must_use]
    pub const fn conn(self) -> ConnId {
        self.conn
    }

    /// Returns this id, changed so that the response closes the connection.
    pub(crate) fn last(self) -> Self {
        Self { form: ResponseForm { origin: self.form.origin, ..ResponseForm::LAST }, ..self }
    }

    /// Packs the id into two integers.
    #[must_use]
    pub const fn to_bits(self) -> (u64, u64) {
        let ResponseForm { keep_alive, head_only, is_http10, origin } = self.form;
        let flags =
            keep_alive as u64 * KEEP_ALIVE + head_only as u64 * HEAD_ONLY + is_http10 as u64 * IS_HTTP10;
        let form_bits = flags | (origin as u64) << ORIGIN_SHIFT;
        (self.conn.0.to_bits(), self.ticket.0 | (self.node.0 as u64) << NODE_SHIFT | form_bits)
    }

    /// Unpacks a result of [`to_bits`](Self::to_bits).
    #[must_use]
    pub const fn from_bits((conn, ticket): (u64, u64)) -> Self {
        let form = ResponseForm {
            keep_alive: ticket & KEEP_ALIVE != 0,
            head_only: ticket & HEAD_ONLY != 0,
            is_http10: ticket & IS_HTTP10 != 0,
            origin: (ticket >> ORIGIN_SHIFT) as u8,
        };
        let node = NodeId((ticket >> NODE_SHIFT) as u16);
        let ticket = Ticket(ticket & ((1 << NODE_SHIFT) - 1));
        Self { conn: ConnId(Key::from_bits(conn)), ticket, node, form }
    }
}

/// An HTTP request, which borrows from the connection's input.
#[derive(Debug)]
pub struct Request<'i, R> {
    /// The id to respond with. The service must answer every request. Otherwise, the request's connection waits
    /// forever.
    pub id: RequestId,
    /// The value that the service assigned to the matching route.
    pub to: R,
    /// The method, target and headers.
    pub head: RequestHead<'i>,
    /// The path parameters of the matching route.
    pub parameters: Parameters<'i>,
    /// The complete body. It is empty if the route streams its body in parts.
    pub body: Cow<'i, [u8]>,
}

impl<'i, R> Request<'i, R> {
    /// Returns the query string.
    #[must_use]
    pub fn query(&self) -> Query<'i> {
        Query::new(self.head.query().unwrap_or(""))
    }

    /// Returns whether the `Content-Type` is `application/json` or ends in `+json`.
    #[must_use]
    pub fn is_json(&self) -> bool {
        let media = self.head.fields.get("content-type").unwrap_or_default();
        let media = media.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
        media.eq_ignore_ascii_case(b"application/json") || media.to_ascii_lowercase().ends_with(b"+json")
    }

    /// Deserializes the body from JSON.
    ///
    /// # Errors
    /// Returns a message for the client that describes the error, with its line and column.
    pub fn json<'b, T: Deserialize<'b>>(&'b self) -> Result<T, String> {
        serde_json::from_slice(&self.body).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_round_trips_through_bits() {
        for flags in 0..8 {
            let id = RequestId {
                conn: ConnId(Key { index: 7, generation: u32::MAX }),
                ticket: Ticket(2 * REQUESTS_MAX - 1),
                node: NodeId(u16::MAX - u16::from(flags)),
                form: ResponseForm {
                    keep_alive: flags & 1 > 0,
                    head_only: flags & 2 > 0,
                    is_http10: flags & 4 > 0,
                    origin: 36 * flags,
                },
            };
            assert_eq!(RequestId::from_bits(id.to_bits()), id);
        }
    }
}
