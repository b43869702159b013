//! Frames the parts of a body.

use crate::message::Context;
use machine::ConnId;
use wire::http::{chunk, trailers};

/// Writes part of a body to a client or replica, as a chunk if `is_chunked`. `trailers` is `Some` only for the last
/// part. In a chunked body, the terminating chunk and the trailers are written after that part.
pub(super) fn write_body_piece(
    to: ConnId,
    payload: &[u8],
    is_chunked: bool,
    trailers: Option<&[u8]>,
    cx: &mut impl Context,
) {
    if !payload.is_empty() {
        if is_chunked {
            cx.write(to, chunk::head(payload.len()).as_bytes());
        }
        cx.write_through(to, payload);
        if is_chunked {
            cx.write(to, chunk::TAIL);
        }
    }
    match trailers.filter(|_| is_chunked) {
        Some([]) => cx.write(to, chunk::LAST),
        Some(lines) => {
            let mut last = b"0\r\n".to_vec();
            trailers::pass(&mut last, lines);
            last.extend_from_slice(b"\r\n");
            cx.write(to, &last);
        }
        None => {}
    }
}
