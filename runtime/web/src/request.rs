//! A request as the service receives it, and the id by which it is answered, now or later, from this core or another.

use crate::query::Query;
use crate::route::Parameters;
use machine::id::Key;
use machine::{ConnId, NodeId, Ticket};
use serde::Deserialize;
use std::borrow::Cow;
use wire::http::RequestHead;

/// Identifies a request that is to be answered. Any core of the process that received the request can answer it. Another node must
/// send its result back to that process: a response given elsewhere is dropped, and an error is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RequestId {
    pub(crate) conn: ConnId,
    pub(crate) ticket: Ticket,
    pub(crate) node: NodeId,
    pub(crate) form: ResponseForm,
}

/// What the form of a response depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ResponseForm {
    /// The connection goes on after it.
    pub(crate) keeps: bool,
    /// It was HEAD: the answer has a head alone.
    pub(crate) head_only: bool,
    /// They speak HTTP/1.0: no chunks.
    pub(crate) is_old: bool,
    /// Which of the server's origins asked, from 1; 0 for none of them.
    pub(crate) origin: u8,
}

impl ResponseForm {
    /// Of a response to bytes that are no request: it ends the connection.
    pub(crate) const LAST: Self = Self { keeps: false, head_only: false, is_old: false, origin: 0 };
}

const KEEPS: u64 = 1 << 63;
const HEAD_ONLY: u64 = 1 << 62;
const IS_OLD: u64 = 1 << 61;
const ORIGIN_SHIFT: u32 = 53;
const NODE_SHIFT: u32 = 37;

/// A connection is closed after this many requests, so that its tickets fit into the bits below [`NODE_SHIFT`].
pub(crate) const REQUESTS_MAX: u64 = 1 << (NODE_SHIFT - 1);

impl RequestId {
    /// The connection it came by.
    #[must_use]
    pub const fn conn(self) -> ConnId {
        self.conn
    }

    /// The same for a response that ends the connection.
    pub(crate) fn last(self) -> Self {
        Self { form: ResponseForm::LAST, ..self }
    }

    /// In two words, for a message to another core.
    #[must_use]
    pub const fn to_bits(self) -> (u64, u64) {
        let ResponseForm { keeps, head_only, is_old, origin } = self.form;
        let flags = keeps as u64 * KEEPS + head_only as u64 * HEAD_ONLY + is_old as u64 * IS_OLD;
        let manner = flags | (origin as u64) << ORIGIN_SHIFT;
        (self.conn.0.to_bits(), self.ticket.0 | (self.node.0 as u64) << NODE_SHIFT | manner)
    }

    /// The id that [`to_bits`](Self::to_bits) gave.
    #[must_use]
    pub const fn from_bits((conn, ticket): (u64, u64)) -> Self {
        let manner = ResponseForm {
            keeps: ticket & KEEPS != 0,
            head_only: ticket & HEAD_ONLY != 0,
            is_old: ticket & IS_OLD != 0,
            origin: (ticket >> ORIGIN_SHIFT) as u8,
        };
        let node = NodeId((ticket >> NODE_SHIFT) as u16);
        let ticket = Ticket(ticket & ((1 << NODE_SHIFT) - 1));
        Self { conn: ConnId(Key::from_bits(conn)), ticket, node, form: manner }
    }
}

/// A request. Its texts lie in the bytes that brought it.
#[derive(Debug)]
pub struct Request<'i, R> {
    /// By which it is answered. Every request is to be answered, or its connection waits for ever.
    pub id: RequestId,
    /// What its route stands for.
    pub to: R,
    /// Its method, target and fields.
    pub head: RequestHead<'i>,
    /// What the route names of the path.
    pub parameters: Parameters<'i>,
    /// All of its body; empty for a route whose body comes in parts.
    pub body: Cow<'i, [u8]>,
}

impl<'i, R> Request<'i, R> {
    /// What stands behind the question mark.
    #[must_use]
    pub fn query(&self) -> Query<'i> {
        Query::new(self.head.query().unwrap_or(""))
    }

    /// Whether the body says that it is JSON: `application/json`, or any `+json`.
    #[must_use]
    pub fn is_json(&self) -> bool {
        let media = self.head.fields.get("content-type").unwrap_or_default();
        let media = media.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
        media.eq_ignore_ascii_case(b"application/json") || media.to_ascii_lowercase().ends_with(b"+json")
    }

    /// The body as JSON.
    ///
    /// # Errors
    /// A sentence for who sent it: what is wrong, and at which line and column.
    pub fn json<'b, T: Deserialize<'b>>(&'b self) -> Result<T, String> {
        serde_json::from_slice(&self.body).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_survives_another_core() {
        for manner in 0..8 {
            let id = RequestId {
                conn: ConnId(Key { index: 7, generation: u32::MAX }),
                ticket: Ticket(2 * REQUESTS_MAX - 1),
                node: NodeId(u16::MAX - u16::from(manner)),
                form: ResponseForm {
                    keeps: manner & 1 > 0,
                    head_only: manner & 2 > 0,
                    is_old: manner & 4 > 0,
                    origin: 36 * manner,
                },
            };
            assert_eq!(RequestId::from_bits(id.to_bits()), id);
        }
    }
}
