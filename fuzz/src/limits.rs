//! The parser limits shared by the HTTP request and response targets.

use wire::http::Limits;

/// Narrow limits, so that short inputs reach them.
pub const LIMITS: Limits = Limits {
    head_max: 512,
    fields_max: 12,
    target_max: 100,
    chunk_line_max: 24,
    extensions_max: 40,
    trailers_max: 64,
    body_max: 1_000,
};
