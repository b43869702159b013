//! Recognizes *feeds*: responses that consist of separate messages and may never end.
//!
//! A missing length is no such sign, because a page or an export may be silent while the replica computes its next part.

use wire::http::{Framing, ResponseHead};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feed {
    /// Server-sent events, whose clients reconnect by themselves.
    Events,
    /// A sequence of JSON values, which may also be a finite export.
    Records,
}

const MEDIA_TYPES: [(&[u8], Feed); 6] = [
    (b"text/event-stream", Feed::Events),
    (b"application/x-ndjson", Feed::Records),
    (b"application/ndjson", Feed::Records),
    (b"application/jsonl", Feed::Records),
    (b"application/json-seq", Feed::Records),
    (b"application/stream+json", Feed::Records),
];

impl Feed {
    #[inline]
    pub(super) fn of(head: &ResponseHead<'_>) -> Option<Self> {
        if !matches!(head.framing, Framing::Chunked | Framing::UntilClose) {
            return None;
        }
        let media = head.fields.get("content-type")?;
        MEDIA_TYPES
            .iter()
            .find_map(|(name, feed)| media.get(..name.len())?.eq_ignore_ascii_case(name).then_some(*feed))
    }
}

/// Whether a part of a feed has no data. An unknown line counts as data, because it may continue a line of the previous part.
pub(super) fn is_heartbeat(payload: &[u8]) -> bool {
    const PREFIXES: [&[u8]; 4] = [b":", b"event:", b"id:", b"retry:"];
    payload
        .split(|byte| matches!(byte, b'\r' | b'\n'))
        .all(|line| line.is_empty() || PREFIXES.iter().any(|prefix| line.starts_with(prefix)))
}
