//! Compresses the body of a response in steps of bounded size, so that a large response cannot hold up a core.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use web::encoding::Encoding;

/// One step compresses at most this many bytes, which takes about a millisecond.
const STEP_BYTES: usize = 64 * 1024;
/// The source of the body pauses while this many bytes wait.
const BACKLOG_MAX: usize = 2 * STEP_BYTES;
/// An encoder takes up to 1.5 MB. While a core has this many responses that need one for more than a step, it compresses no others of
/// that kind.
const LONG_RESPONSES_MAX: usize = 64;

/// Higher levels take twice the time to save a few percent.
const ZSTD_LEVEL: i32 = 3;
const BROTLI_QUALITY: u32 = 4;
const GZIP_LEVEL: u32 = 4;
/// zstd and Brotli look 128 KiB back.
const WINDOW_LOG: u32 = 17;
const BROTLI_BUFFER_BYTES: usize = 16 * 1024;

enum Encoder {
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
    Brotli(Box<brotli::CompressorWriter<Vec<u8>>>),
    Gzip(flate2::write::GzEncoder<Vec<u8>>),
}

impl Encoder {
    /// With a known `length`, zstd makes its tables no larger than necessary.
    fn new(encoding: Encoding, length: Option<u64>) -> io::Result<Self> {
        Ok(match encoding {
            Encoding::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.window_log(WINDOW_LOG)?;
                encoder.set_pledged_src_size(length)?;
                Self::Zstd(encoder)
            }
            Encoding::Brotli => Self::Brotli(
                brotli::CompressorWriter::new(Vec::new(), BROTLI_BUFFER_BYTES, BROTLI_QUALITY, WINDOW_LOG)
                    .into(),
            ),
            Encoding::Gzip => {
                Self::Gzip(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(GZIP_LEVEL)))
            }
        })
    }

    fn input(&mut self) -> &mut dyn Write {
        match self {
            Self::Zstd(encoder) => encoder,
            Self::Brotli(encoder) => encoder,
            Self::Gzip(encoder) => encoder,
        }
    }

    fn take_output(&mut self) -> Vec<u8> {
        core::mem::take(match self {
            Self::Zstd(encoder) => encoder.get_mut(),
            Self::Brotli(encoder) => encoder.get_mut(),
            Self::Gzip(encoder) => encoder.get_mut(),
        })
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Zstd(encoder) => encoder.finish(),
            Self::Brotli(encoder) => encoder.finish(),
            Self::Gzip(encoder) => encoder.finish(),
        }
    }
}

/// Counts a core's long responses. Each holds a clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct LongResponses(Arc<()>);

/// The compression of one response.
pub(crate) struct Compressor {
    encoding: Encoding,
    encoder: Option<Encoder>,
    backlog: VecDeque<u8>,
    is_input_complete: bool,
    /// A short response has none. It is compressed in one step, once it is complete.
    permit: Option<LongResponses>,
}

/// The result of a step.
pub(crate) struct Step {
    pub(crate) consumed: usize,
    pub(crate) output: Vec<u8>,
    pub(crate) is_last: bool,
}

impl Compressor {
    /// Returns `None` if the core has too many long responses.
    pub(crate) fn new(encoding: Encoding, length: Option<u64>, long: &LongResponses) -> Option<Self> {
        let is_long = length.is_none_or(|length| length > STEP_BYTES as u64);
        if is_long && Arc::strong_count(&long.0) > LONG_RESPONSES_MAX {
            return None;
        }
        let permit = is_long.then(|| long.clone());
        Some(Self { encoding, encoder: None, backlog: VecDeque::new(), is_input_complete: false, permit })
    }

    pub(crate) fn push(&mut self, bytes: &[u8], is_last: bool) {
        self.backlog.extend(bytes);
        self.is_input_complete |= is_last;
    }

    pub(crate) fn wants_input(&self) -> bool {
        self.backlog.len() < BACKLOG_MAX
    }

    pub(crate) fn has_work(&self) -> bool {
        self.is_input_complete || (self.permit.is_some() && !self.backlog.is_empty())
    }

    /// Compresses the next part of the backlog. Once the backlog is empty, the output is flushed, so the client gets everything that the
    /// replica has sent. It fails only for lack of memory.
    pub(crate) fn step(&mut self) -> io::Result<Step> {
        let mut encoder = match self.encoder.take() {
            Some(encoder) => encoder,
            None => Encoder::new(self.encoding, self.is_input_complete.then_some(self.backlog.len() as u64))?,
        };
        let consumed = self.backlog.as_slices().0.len().min(STEP_BYTES);
        encoder.input().write_all(&self.backlog.as_slices().0[..consumed])?;
        self.backlog.drain(..consumed);
        if self.backlog.is_empty() && self.is_input_complete {
            return Ok(Step { consumed, output: encoder.finish()?, is_last: true });
        }
        if self.backlog.is_empty() {
            encoder.input().flush()?;
        }
        Ok(Step { consumed, output: self.encoder.insert(encoder).take_output(), is_last: false })
    }
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compressor").field("encoding", &self.encoding).finish_non_exhaustive()
    }
}
