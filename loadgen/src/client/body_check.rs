//! Checks the status and the body of one HTTP response. A plain body is searched as it arrives and is not stored. A compressed body is
//! stored, and is decompressed when it is complete.

use super::request::Reply;
use crate::plan::HttpRequest;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use std::io::{self, Read};

/// Only this many bytes of a compressed body are stored and checked.
const COMPRESSED_BYTES_MAX: usize = 16 << 20;
/// Only this many decompressed bytes are checked, so that a small response cannot occupy a core for long.
const DECOMPRESSED_BYTES_MAX: u64 = 64 << 20;
const BUFFER_BYTES: usize = 16 << 10;
/// The status of a response that has only a part of the compressed bytes, which cannot be decompressed alone.
const PARTIAL_CONTENT: u16 = 206;

#[derive(Debug)]
pub(super) struct BodyCheck {
    status: u16,
    search: Search,
    compressed: Option<(Coding, Vec<u8>)>,
}

impl BodyCheck {
    /// `encoding` returns the value of the `Content-Encoding` header. It is called only if bodies are checked.
    #[inline]
    pub(super) fn new<'a>(
        request: &HttpRequest,
        status: u16,
        encoding: impl FnOnce() -> Option<&'a [u8]>,
    ) -> Self {
        let coding = (request.decompresses && status != PARTIAL_CONTENT)
            .then(encoding)
            .flatten()
            .and_then(Coding::parse);
        let search = Search { found: request.body_contains.is_empty(), tail: Vec::new() };
        Self { status, search, compressed: coding.map(|coding| (coding, Vec::new())) }
    }

    #[inline]
    pub(super) fn add(&mut self, piece: &[u8], request: &HttpRequest) {
        match &mut self.compressed {
            None => self.search.add(piece, &request.body_contains),
            Some((_, body)) => {
                body.extend_from_slice(&piece[..piece.len().min(COMPRESSED_BYTES_MAX - body.len())])
            }
        }
    }

    #[inline]
    pub(super) fn finish(mut self, request: &HttpRequest) -> Reply<'static> {
        let (first, last) = request.statuses;
        if !(first..=last).contains(&self.status) {
            return Reply::UnexpectedStatus(self.status);
        }
        let is_intact = match &self.compressed {
            // The response to HEAD names a coding, but has no body.
            Some((coding, body)) if !body.is_empty() => {
                let searched =
                    coding.decompress(body, |piece| self.search.add(piece, &request.body_contains));
                searched.is_ok() || body.len() == COMPRESSED_BYTES_MAX
            }
            _ => true,
        };
        if is_intact && self.search.found {
            Reply::Expected(self.status)
        } else {
            Reply::UnexpectedBody(self.status)
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Coding {
    Gzip,
    Deflate,
    Brotli,
    Zstd,
}

impl Coding {
    fn parse(name: &[u8]) -> Option<Self> {
        match &name.trim_ascii().to_ascii_lowercase()[..] {
            b"gzip" | b"x-gzip" => Some(Self::Gzip),
            b"deflate" => Some(Self::Deflate),
            b"br" => Some(Self::Brotli),
            b"zstd" => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Passes the decompressed bytes to `consume`. Fails if `body` is damaged or incomplete.
    fn decompress(self, body: &[u8], mut consume: impl FnMut(&[u8])) -> io::Result<()> {
        let decoder: Box<dyn Read + '_> = match self {
            Self::Gzip => Box::new(MultiGzDecoder::new(body)),
            Self::Deflate if has_zlib_header(body) => Box::new(ZlibDecoder::new(body)),
            // Some servers omit the zlib header, and browsers accept that.
            Self::Deflate => Box::new(DeflateDecoder::new(body)),
            Self::Brotli => Box::new(brotli::Decompressor::new(body, BUFFER_BYTES)),
            Self::Zstd => Box::new(zstd::Decoder::with_buffer(body)?),
        };
        let mut decoder = decoder.take(DECOMPRESSED_BYTES_MAX);
        let mut buffer = [0; BUFFER_BYTES];
        loop {
            match decoder.read(&mut buffer)? {
                0 => return Ok(()),
                count => consume(&buffer[..count]),
            }
        }
    }
}

/// See RFC 1950, section 2.2.
fn has_zlib_header(body: &[u8]) -> bool {
    matches!(*body, [method, flags, ..] if method & 0x0f == 8 && u16::from_be_bytes([method, flags]).is_multiple_of(31))
}

/// A substring search over a body that arrives in pieces.
#[derive(Debug)]
struct Search {
    found: bool,
    /// The last bytes seen. They are kept because a match may span two pieces.
    tail: Vec<u8>,
}

impl Search {
    fn add(&mut self, piece: &[u8], wanted: &[u8]) {
        if self.found {
            return;
        }
        self.tail.extend_from_slice(piece);
        self.found = self.tail.windows(wanted.len()).any(|window| window == wanted);
        let kept = self.tail.len().min(wanted.len() - 1);
        self.tail.drain(..self.tail.len() - kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Protocol, RunPlan};
    use flate2::{Compression, read};

    fn is_accepted(options: &str, coding: &str, body: &[u8]) -> bool {
        let plan = RunPlan::from_command_line(&format!("http://127.0.0.1:1/ {options}")).unwrap();
        let Protocol::Http(request) = plan.load.protocol else { panic!("expected an HTTP plan") };
        let mut check = BodyCheck::new(&request, 200, || Some(coding.as_bytes()));
        body.chunks(7).for_each(|piece| check.add(piece, &request));
        check.finish(&request) == Reply::Expected(200)
    }

    #[test]
    fn compressed_bodies_are_searched_and_must_be_complete() {
        let text = "x".repeat(BUFFER_BYTES - 2) + "needle";
        let (text, level) = (text.as_bytes(), Compression::default());
        let encoders: [(&str, Box<dyn Read>); 5] = [
            ("GZIP", Box::new(read::GzEncoder::new(text, level))),
            ("deflate", Box::new(read::ZlibEncoder::new(text, level))),
            ("deflate", Box::new(read::DeflateEncoder::new(text, level))),
            ("br", Box::new(brotli::CompressorReader::new(text, 4096, 4, 20))),
            ("zstd", Box::new(zstd::stream::read::Encoder::new(text, 3).unwrap())),
        ];
        for (coding, mut encoder) in encoders {
            let mut body = Vec::new();
            encoder.read_to_end(&mut body).unwrap();
            let cut = &body[..body.len() - 2];
            assert!(is_accepted("--expect-body xneedle", coding, &body), "{coding}");
            assert!(!is_accepted("--expect-body other", coding, &body), "{coding}");
            assert!(is_accepted("--compressed", coding, &body) && is_accepted("--compressed", coding, b""));
            assert!(!is_accepted("--compressed", coding, cut), "{coding}");
            assert!(is_accepted("", coding, cut), "{coding}");
        }
    }
}
