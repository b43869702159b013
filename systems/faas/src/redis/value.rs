//! Replies that own their bytes.

use wire::resp::Reply;

/// A RESP2 reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Null,
    Integer(i64),
    /// A simple string or a bulk string.
    Bytes(Vec<u8>),
    Array(Vec<Value>),
    Error(String),
}

impl Value {
    /// Returns the text of a UTF-8 string, or an empty text for any other reply.
    pub(super) fn as_str(&self) -> &str {
        let Self::Bytes(bytes) = self else { return "" };
        str::from_utf8(bytes).unwrap_or_default()
    }
}

impl From<Reply<'_>> for Value {
    fn from(reply: Reply<'_>) -> Self {
        match reply {
            Reply::Null => Self::Null,
            Reply::Integer(number) => Self::Integer(number),
            Reply::Simple(bytes) | Reply::Bulk(bytes) => Self::Bytes(bytes.to_vec()),
            Reply::Array(items) => Self::Array(items.iter().map(Self::from).collect()),
            Reply::Error(text) => Self::Error(String::from_utf8_lossy(text).into_owned()),
            _ => Self::Error("the server sent a RESP3 reply on a RESP2 connection".into()),
        }
    }
}
