//! Size limits for HTTP messages.

/// The hard limit on the size of a head, in bytes. It ensures that every offset within a head fits in 16 bits.
pub const HEAD_CEILING: usize = 65_535;
/// The hard limit on the number of fields in a head. Each field needs eight bytes of bookkeeping.
pub const FIELDS_CEILING: usize = 1_024;
/// The maximum length of a method in bytes. A longer method gets a 501 response (RFC 9112 section 3).
pub const METHOD_MAX: usize = 32;

/// The size limits for one message. Higher limits let an incomplete head hold more memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of a head in bytes, including any leading empty lines and the final empty line. The limit is
    /// capped at [`HEAD_CEILING`].
    pub head_max: usize,
    /// The maximum number of fields in a head. It is capped at [`FIELDS_CEILING`].
    pub fields_max: usize,
    /// The maximum length of a request target in bytes.
    pub target_max: usize,
    /// The maximum length of a chunk's size line in bytes, excluding the line ending.
    pub chunk_line_max: usize,
    /// The maximum total size of the chunk extensions in one body, in bytes. Extensions are ignored, but must still be scanned.
    pub extensions_max: usize,
    /// The maximum size of the trailer section in bytes, including its final empty line.
    pub trailers_max: usize,
    /// The maximum payload size of a body in bytes. A larger Content-Length is rejected when the head is parsed, and a
    /// chunked body is rejected when it exceeds the limit.
    pub body_max: u64,
}

impl Default for Limits {
    /// Allows heads of 16 KiB with 100 fields, targets of 8 KiB, chunk lines of 256 bytes, 16 KiB of extensions and 4
    /// KiB of trailers. Bodies are streamed and have no limit.
    fn default() -> Self {
        Limits {
            head_max: 16 * 1024,
            fields_max: 100,
            target_max: 8 * 1024,
            chunk_line_max: 256,
            extensions_max: 16 * 1024,
            trailers_max: 4 * 1024,
            body_max: u64::MAX,
        }
    }
}

impl Limits {
    /// Caps the limits at the hard ceilings.
    pub(super) fn cut(self) -> Self {
        Limits {
            head_max: self.head_max.min(HEAD_CEILING),
            fields_max: self.fields_max.min(FIELDS_CEILING),
            ..self
        }
    }
}
