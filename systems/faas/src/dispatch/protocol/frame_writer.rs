//! Encodes the numbers, IDs, bytes and text of one frame, in the format that `protocol.rs` describes.

use super::{FrameKind, HEADER, TEXT_MAX};
use crate::uuid::Uuid;

/// Writes a frame. The length in its header is filled in when `end` or `end_before` is called.
#[derive(Debug)]
pub(super) struct FrameWriter<'v> {
    into: &'v mut Vec<u8>,
    start: usize,
}

impl<'v> FrameWriter<'v> {
    pub(super) fn begin(into: &'v mut Vec<u8>, kind: FrameKind) -> Self {
        Self::with_kind(into, kind as u8)
    }

    pub(super) fn with_kind(into: &'v mut Vec<u8>, kind: u8) -> Self {
        let start = into.len();
        into.extend_from_slice(&[0, 0, 0, 0, kind, 0, 0, 0]);
        Self { into, start }
    }

    /// Returns the current length of the body, in bytes.
    pub(super) fn length(&self) -> usize {
        self.into.len() - self.start - HEADER
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> &mut Self {
        self.into.extend_from_slice(bytes);
        self
    }

    pub(super) fn uuid(&mut self, id: Uuid) -> &mut Self {
        self.put(&id.0.to_be_bytes())
    }

    pub(super) fn byte(&mut self, byte: u8) -> &mut Self {
        self.put(&[byte])
    }

    pub(super) fn u16(&mut self, number: u16) -> &mut Self {
        self.put(&number.to_le_bytes())
    }

    pub(super) fn u32(&mut self, number: u32) -> &mut Self {
        self.put(&number.to_le_bytes())
    }

    pub(super) fn u64(&mut self, number: u64) -> &mut Self {
        self.put(&number.to_le_bytes())
    }

    /// Appends a byte string. The caller must have limited it to [`BODY_MAX`](super::BODY_MAX) bytes.
    pub(super) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.u32(u32::try_from(bytes.len()).expect("the size of a frame's contents is bounded")).put(bytes)
    }

    /// Appends a list of hashes. The caller must have limited it to 65,535 entries.
    pub(super) fn hashes(&mut self, hashes: &[[u8; 32]]) -> &mut Self {
        self.u16(u16::try_from(hashes.len()).expect("a task's data is bounded")).put(hashes.as_flattened())
    }

    /// Appends text, truncated to [`TEXT_MAX`] bytes.
    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        let text = &text[..text.floor_char_boundary(TEXT_MAX)];
        self.u16(text.len() as u16).put(text.as_bytes())
    }

    pub(super) fn end(&mut self) {
        self.end_before(0);
    }

    /// Ends a frame, and counts `more` additional bytes in its length. The caller must send those bytes next.
    pub(super) fn end_before(&mut self, more: usize) {
        let length = u32::try_from(self.length() + more).expect("the size of a frame's contents is bounded");
        self.into[self.start..self.start + 4].copy_from_slice(&length.to_le_bytes());
    }
}
