//! HTTP/1.1 and HTTP/1.0 parsing and serialization, for both clients and servers.
//!
//! Servers use [`RequestReader`], and clients such as the balancer use [`ResponseReader`]. Both parse the *head* of a
//! message, which is its start line and headers, and [`Body`] parses what follows. [`HeadWriter`] writes heads, and
//! [`chunk`] writes chunked framing. The module follows RFC 9110 (semantics) and RFC 9112 (syntax), and every
//! [`ParseError`] cites the relevant section.
//!
//! Two programs that read the same bytes must agree on where a message ends, or an attacker can smuggle a request into
//! another client's connection. The parser is therefore strict. It rejects malformed input even where the RFCs would
//! allow a recipient to repair it. Examples are a bare line feed, a folded line or a repeated Content-Length in a
//! request. A connection must not be read again after a parse error.
//!
//! A minimal server loop:
//!
//! ```
//! use wire::Outcome;
//! use wire::http::{Body, Framing, HeadWriter, Limits, RequestReader, Version};
//!
//! let (limits, mut out) = (Limits::default(), Vec::new());
//! let mut reader = RequestReader::new(limits);
//! let bytes = b"POST /a?b HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nhi";
//! match reader.next(bytes) {
//!     Outcome::Done { value: head, used } => {
//!         assert_eq!((head.path(), head.query()), ("/a", Some("b")));
//!         let mut body = Body::new(head.framing, limits);
//!         while !body.is_done() {
//!             let piece = body.next(&bytes[used..]).expect("well framed");
//!             assert_eq!(&bytes[used..][piece.payload], b"hi");
//!         }
//!         let mut answer = HeadWriter::response(&mut out, Version::Http11, 204, "");
//!         answer.framing(Framing::None);
//!         answer.end();
//!         assert_eq!(out, b"HTTP/1.1 204 No Content\r\n\r\n");
//!     }
//!     Outcome::Partial { need } => assert!(need > bytes.len(), "wait for more"),
//!     Outcome::Fault(fault) => println!("answer {}, then close", fault.status()),
//! }
//! ```

mod body;
mod byte;
pub mod chunk;
mod date;
mod error;
mod fast_path;
mod fields;
mod framing;
mod limits;
mod lines;
mod method;
pub mod multipart;
pub mod path;
mod progress;
mod request;
mod response;
pub mod sloppy;
mod status;
mod target;
mod text;
pub mod trailers;
mod writer;

pub use body::{Body, Piece};
pub use date::{DATE_BYTES, date, timestamp};
pub use error::ParseError;
pub use fields::{EndToEnd, Field, Fields, Iter};
pub use framing::{Connection, Framing};
pub use limits::{FIELDS_CEILING, HEAD_CEILING, Limits, METHOD_MAX};
pub use method::{Asked, Method};
pub use request::{RequestHead, RequestReader};
pub use response::{ResponseHead, ResponseReader};
pub use status::reason;
pub use target::{Target, is_host};
pub use text::{BadEscape, decode, escape_all_except, has_token, pairs, tokens};
pub use writer::{HeadWriter, Unsayable, check_field};

/// A supported HTTP version. Any other version causes [`ParseError::VersionUnknown`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// HTTP/1.0, which has no chunked encoding and closes the connection after each message unless both sides agree on
    /// keep-alive.
    Http10,
    /// HTTP/1.1
    Http11,
}

impl Version {
    /// Returns the version as it appears in a start line.
    #[inline]
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Version::Http10 => "HTTP/1.0",
            Version::Http11 => "HTTP/1.1",
        }
    }
}
