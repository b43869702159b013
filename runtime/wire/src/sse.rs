//! Writes Server-Sent Events (HTML standard, section 9.2) for a `text/event-stream` body. In this format, a field
//! cannot contain a line ending, so each line of an event's data is written as a separate `data` field.

use core::fmt::NumBuffer;

/// The media type of a stream of events.
pub const MEDIA_TYPE: &str = "text/event-stream";

/// A comment line, which keeps proxies from closing an idle stream.
pub const SILENCE: &[u8] = b":\n\n";

/// Appends one event. `kind` is the event type, from which line endings are removed. An empty `kind` means the default
/// type `message`. The data may contain line endings of any style, and the client receives each line ending as `\n`.
pub fn event(kind: &str, data: &str, into: &mut Vec<u8>) {
    if !kind.is_empty() {
        into.extend_from_slice(b"event: ");
        into.extend(kind.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')));
        into.push(b'\n');
    }
    for line in data.replace("\r\n", "\n").split(['\r', '\n']) {
        into.extend_from_slice(b"data: ");
        into.extend_from_slice(line.as_bytes());
        into.push(b'\n');
    }
    into.push(b'\n');
}

/// Appends a `retry` field, which sets the client's reconnection delay in milliseconds.
pub fn retry(after_ms: u64, into: &mut Vec<u8>) {
    into.extend_from_slice(b"retry: ");
    into.extend_from_slice(after_ms.format_into(&mut NumBuffer::new()).as_bytes());
    into.extend_from_slice(b"\n\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_data_line_is_written_as_its_own_field() {
        #[track_caller]
        fn check(kind: &str, data: &str, expected: &str) {
            let mut bytes = Vec::new();
            event(kind, data, &mut bytes);
            assert_eq!(String::from_utf8(bytes).as_deref(), Ok(expected));
        }
        check("", "1", "data: 1\n\n");
        check("", "", "data: \n\n");
        check("core", "{}", "event: core\ndata: {}\n\n");
        check("a\nb\r", "1\n2\r\n3\r4\n", "event: ab\ndata: 1\ndata: 2\ndata: 3\ndata: 4\ndata: \n\n");
    }

    #[test]
    fn retry_writes_the_reconnection_delay() {
        let mut bytes = Vec::new();
        retry(2000, &mut bytes);
        assert_eq!(bytes, b"retry: 2000\n\n");
    }
}
