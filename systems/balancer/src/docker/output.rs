//! The output of containers, copied to the balancer's log line by line.
//!
//! The Docker Engine sends a container's standard output and standard error as one stream of frames. A frame can end within a line,
//! and the bytes of one socket read can end within a frame.

use super::api_call::{Call, FRAME_HEADER_LEN};
use super::{Engine, Step};
use crate::access_log::LogSink;
use crate::message::Context;

/// The maximum line length in bytes. Longer lines are split, which bounds the buffer even if a container prints no newline.
const LINE_MAX: usize = 16 * 1024;

/// Splits the output of one container into lines, and prefixes each line with the container's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OutputLines {
    name: Box<str>,
    /// The number of bytes of the current frame that have not arrived yet.
    frame_left: usize,
    /// The start of a line whose end has not arrived yet.
    partial: Vec<u8>,
}

impl OutputLines {
    fn new(name: &str) -> Self {
        Self { name: name.into(), frame_left: 0, partial: Vec::new() }
    }

    /// Consumes `stream`, except for an incomplete frame header, and returns the complete lines.
    fn take(&mut self, stream: &mut Vec<u8>) -> Vec<u8> {
        let mut lines = Vec::new();
        let mut rest = &stream[..];
        loop {
            let (payload, after) = rest.split_at(self.frame_left.min(rest.len()));
            self.frame_left -= payload.len();
            for &byte in payload {
                if byte == b'\n' || self.partial.len() == LINE_MAX {
                    self.write_partial(&mut lines);
                    self.partial.clear();
                }
                self.partial.extend((byte != b'\n').then_some(byte));
            }
            rest = after;
            let Some((head, after)) = rest.split_first_chunk::<FRAME_HEADER_LEN>() else { break };
            self.frame_left = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
            rest = after;
        }
        let used = stream.len() - rest.len();
        stream.drain(..used);
        lines
    }

    fn write_partial(&self, lines: &mut Vec<u8>) {
        for part in [self.name.as_bytes(), b": ", &self.partial, b"\n"] {
            lines.extend_from_slice(part);
        }
    }

    /// Handles the end of the stream by logging the last line if it had no newline.
    pub(super) fn finish(&self, sink: Option<&LogSink>) {
        if let Some(sink) = sink.filter(|_| !self.partial.is_empty()) {
            let mut line = Vec::new();
            self.write_partial(&mut line);
            (sink.0)(&line);
        }
    }
}

/// Logs the lines that have arrived, if `call` follows the output of a container.
pub(super) fn forward(call: &mut Call<Step>, sink: Option<&LogSink>) {
    let is_success = call.is_success();
    if let (Step::FollowOutput(lines), Some(sink), true) = (&mut call.step, sink, is_success) {
        (sink.0)(&lines.take(&mut call.decoder.response.body));
    }
}

impl Engine {
    /// Sends the output of all containers to `sink`.
    pub(crate) fn with_output(self, sink: Option<LogSink>) -> Self {
        Self { output: sink, ..self }
    }

    /// Requests the last `tail` lines of a container's output, and all later ones.
    pub(super) fn follow_output(&mut self, name: &str, id: &str, tail: &str, cx: &mut impl Context) {
        if self.output.is_some() {
            let path = format!("/containers/{id}/logs?follow=true&stdout=true&stderr=true&tail={tail}");
            self.call(Step::FollowOutput(OutputLines::new(name)), "GET", &path, None, cx);
        }
    }

    /// Closes the output streams, because after a hot upgrade the new process logs the containers' output.
    pub(crate) fn stop_following_output(&mut self, cx: &mut impl Context) {
        self.calls.retain(|conn, call| {
            let is_output = matches!(call.step, Step::FollowOutput(_));
            if is_output {
                cx.abort(*conn);
            }
            !is_output
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(text: &str) -> Vec<u8> {
        [&[1, 0, 0, 0], &(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat()
    }

    #[test]
    fn lines_are_reassembled_across_reads() {
        let stream = [frame("one\ntw"), frame(""), frame("o\n\nthree")].concat();
        for size in 1..=stream.len() {
            let (mut output, mut received, mut lines) = (OutputLines::new("S"), Vec::new(), Vec::new());
            for read in stream.chunks(size) {
                received.extend_from_slice(read);
                lines.extend(output.take(&mut received));
            }
            assert_eq!(lines, b"S: one\nS: two\nS: \n");
            assert_eq!(output.partial, b"three");
        }
    }

    #[test]
    fn overlong_line_is_split() {
        let mut output = OutputLines::new("S");
        let lines = output.take(&mut frame(&"x".repeat(2 * LINE_MAX + 1)));
        assert_eq!((lines.len(), output.partial.len()), (2 * (LINE_MAX + 4), 1));
    }
}
