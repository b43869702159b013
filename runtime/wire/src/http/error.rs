//! HTTP parse errors, each with a status code, an RFC reference and a message.
//!
//! Every error is fatal for the connection, because after an error the parser cannot tell where the next message
//! starts.

use std::fmt;

/// Declares [`ParseError`] from a table of variant, status code, RFC, section and message.
macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident => $status:literal, $rfc:literal, $section:literal, $sentence:literal;)*) => {
        /// An invalid HTTP message. Respond with [`ParseError::status`] and close the connection without reading
        /// further.
        ///
        /// If the error is in a response from an upstream server, answer the client with 502 (RFC 9110 section 15.6.3)
        /// instead.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum ParseError {
            $($(#[$doc])* $name,)*
        }

        impl ParseError {
            /// All errors, for tables in documentation and tests.
            pub const ALL: [ParseError; 41] = [$(ParseError::$name),*];

            const fn row(self) -> (u16, u16, &'static str, &'static str) {
                match self {
                    $(ParseError::$name => ($status, $rfc, $section, $sentence),)*
                }
            }
        }
    };
}

faults! {
    /// The method is empty or is not a token.
    Method => 400, 9112, "3.1", "the method is not a token";
    /// The method is longer than [`METHOD_MAX`](super::METHOD_MAX).
    MethodTooLong => 501, 9112, "3", "the method is too long";
    /// The target is empty or contains an invalid byte.
    TargetByte => 400, 9112, "3.2", "the request target is empty or contains an invalid byte";
    /// The target is longer than `target_max`.
    TargetTooLong => 414, 9112, "3", "the request target is too long";
    /// The target is not in origin, absolute, authority or asterisk form, or its form is not allowed for the request's
    /// method.
    TargetForm => 400, 9112, "3.2", "the form of the request target is invalid for this method";
    /// The version is missing or malformed, or is followed by other text.
    VersionForm => 400, 9112, "2.3", "the start line has no valid HTTP version";
    /// A version that is neither 1.0 nor 1.1.
    VersionUnknown => 505, 9110, "15.6.6", "only HTTP/1.0 and HTTP/1.1 are supported";
    /// The status is not three digits, or starts with 0.
    Status => 400, 9112, "4", "the status is not three digits";
    /// A control byte in the reason.
    Reason => 400, 9112, "4", "the reason contains a control byte";
    /// A carriage return without a line feed.
    BareCarriageReturn => 400, 9112, "2.2", "a carriage return is not followed by a line feed";
    /// A line feed without a carriage return.
    BareLineFeed => 400, 9112, "2.2", "a line feed is not preceded by a carriage return";
    /// White space between the start line and the first field.
    SpaceBeforeFields => 400, 9112, "2.2", "white space follows the start line";
    /// A header line is continued on the next line (obsolete line folding).
    Folded => 400, 9112, "5.2", "a header line is folded";
    /// A field without a name.
    NameMissing => 400, 9112, "5", "a header has no name";
    /// A field name is not a token.
    NameByte => 400, 9110, "5.1", "a header name is not a token";
    /// White space between a field's name and its colon.
    SpaceBeforeColon => 400, 9112, "5.1", "a header has white space before its colon";
    /// A header line has no colon.
    ColonMissing => 400, 9112, "5", "a header line has no colon";
    /// NUL or another control byte in a field's value.
    ValueByte => 400, 9110, "5.5", "a header value contains a control byte";
    /// The head is longer than `head_max`.
    HeadTooLong => 431, 6585, "5", "the headers are too long";
    /// More fields than `fields_max`.
    TooManyFields => 431, 6585, "5", "there are too many headers";
    /// An HTTP/1.1 request has no Host header.
    HostMissing => 400, 9112, "3.2", "the Host header is missing";
    /// More than one Host.
    HostRepeated => 400, 9112, "3.2", "there is more than one Host header";
    /// The Host header, or the authority in the target, is not a host with an optional port.
    HostInvalid => 400, 9112, "3.2", "the host or port is invalid";
    /// Both Content-Length and Transfer-Encoding.
    LengthAndCoding => 400, 9112, "6.1", "both Content-Length and Transfer-Encoding are present";
    /// There is more than one Content-Length header, or the header holds a list. In a response, this is not an error if
    /// all values are equal.
    LengthRepeated => 400, 9112, "6.3", "Content-Length appears more than once";
    /// The Content-Length is not a decimal number.
    LengthInvalid => 400, 9110, "8.6", "Content-Length is not a number";
    /// A Content-Length over 2^63 - 1.
    LengthOverflow => 400, 9110, "8.6", "Content-Length is too large";
    /// An HTTP/1.0 message has a Transfer-Encoding header.
    CodingInOldVersion => 400, 9112, "6.1", "HTTP/1.0 has no Transfer-Encoding";
    /// The last transfer coding is not `chunked`.
    CodingNotChunked => 400, 9112, "6.3", "the last transfer coding is not chunked";
    /// The `chunked` coding appears more than once.
    CodingRepeated => 400, 9112, "6.1", "chunked appears more than once";
    /// Another transfer coding precedes `chunked`, which is the only one supported.
    CodingUnknown => 501, 9112, "6.1", "the only supported transfer coding is chunked";
    /// An expectation other than `100-continue`.
    Expectation => 417, 9110, "10.1.1", "the only supported expectation is 100-continue";
    /// A 101 response arrived although the request did not ask for an upgrade, or the 101 response has no Upgrade
    /// header that gives the new protocol.
    SwitchUnasked => 400, 9110, "7.8", "the 101 response does not match an upgrade request";
    /// A body longer than `body_max`.
    BodyTooLong => 413, 9110, "15.5.14", "the body is too long";
    /// A chunk size is not a hexadecimal number.
    ChunkSize => 400, 9112, "7.1", "a chunk size is not hexadecimal digits";
    /// A chunk size is 2^60 or more.
    ChunkOverflow => 400, 9112, "7.1", "a chunk size is too large";
    /// A chunk line longer than `chunk_line_max`, or chunk extensions whose total size exceeds `extensions_max`.
    ChunkLineTooLong => 400, 9112, "7.1.1", "chunk extensions are too long";
    /// A control byte in a chunk extension.
    ChunkExtension => 400, 9112, "7.1.1", "a chunk extension contains an invalid byte";
    /// A chunk's payload is not followed by a line ending.
    ChunkEnd => 400, 9112, "7.1", "a chunk does not match its declared size";
    /// Trailers longer than `trailers_max`.
    TrailersTooLong => 431, 6585, "5", "the trailers are too long";
    /// The connection ended within a message.
    Truncated => 400, 9112, "8", "the connection ended within a message";
}

impl ParseError {
    /// Returns the status code for the response: 400, 413, 414, 417, 431, 501 or 505.
    #[must_use]
    pub const fn status(self) -> u16 {
        self.row().0
    }

    /// Returns the RFC number and section that define the violated rule, such as `(9112, "5.1")`.
    #[must_use]
    pub const fn section(self) -> (u16, &'static str) {
        (self.row().1, self.row().2)
    }

    /// Returns a one-sentence message for the sender, without a full stop.
    #[must_use]
    pub const fn sentence(self) -> &'static str {
        self.row().3
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (rfc, section) = self.section();
        write!(f, "{} (RFC {rfc} section {section})", self.sentence())
    }
}

impl std::error::Error for ParseError {}
