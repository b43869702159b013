//! `GET /arguments/{id}`: the short form of a failed task's arguments. `GET /app/payload/{id}`: the pickled arguments of
//! an application's unfinished task.
//!
//! The service never unpickles arguments. The client of an application appends their short form to the pickle, where Python ignores it:
//! UTF-8 text, the length of that text (2 bytes, little-endian), and `MARKER`. A failed task keeps its payload for a retry, so the text
//! is available even after a timeout or a crash. See `argument_text.py` in the client.

use super::responses::ok;
use crate::apps::FunctionKind;
use crate::base64;
use crate::message::Response;
use crate::tasks::{Call, StateName};

/// A payload without a short form cannot end like this, because a pickle ends with a full stop.
const MARKER: &[u8] = b"args";

/// A longer text is ignored.
const TEXT_BYTES_MAX: usize = 4096;

/// The response depends only on this many bytes at the end of the payload.
pub(super) const TAIL_BYTES: usize = TEXT_BYTES_MAX + size_of::<u16>() + MARKER.len();

pub(super) fn response(state: StateName, payload: &[u8]) -> Response {
    let text = matches!(state, StateName::Failed | StateName::Dead).then(|| short_form(payload)).flatten();
    ok(serde_json::json!({ "arguments": text }).to_string())
}

/// `call` is `None` if the task has ended. The arguments of a sandboxed task are withheld, because the client would unpickle them.
pub(super) fn payload(call: Option<&Call>) -> Response {
    let Some(call) = call.filter(|call| FunctionKind::of(call.function) == FunctionKind::App) else {
        return ok(r#"{"payload":null}"#);
    };
    let mut body = br#"{"payload":""#.to_vec();
    base64::encode(&call.payload, &mut body);
    body.extend_from_slice(br#""}"#);
    ok(body)
}

fn short_form(payload: &[u8]) -> Option<&str> {
    let tail = &payload[payload.len().saturating_sub(TAIL_BYTES)..];
    let (rest, length) = tail.strip_suffix(MARKER)?.split_last_chunk()?;
    let start = rest.len().checked_sub(u16::from_le_bytes(*length).into())?;
    str::from_utf8(&rest[start..]).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_trailer_is_a_short_form() {
        assert_eq!(short_form(b"pickle.(1)\x03\0args"), Some("(1)"));
        let too_long = [&[b'x'; 5000][..], &5000_u16.to_le_bytes(), MARKER].concat();
        for payload in [&b""[..], b"pickle.", b"args", b"(1)\x04\0args", b"\xff\x01\0args", &too_long] {
            assert_eq!(short_form(payload), None);
        }
    }
}
