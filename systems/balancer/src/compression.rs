//! Compresses the body of a response in steps of bounded size, so that a large response cannot hold up a core.

mod encoder;

pub(crate) use encoder::SpareEncoders;

use encoder::{Encoder, Flush};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use web::encoding::Encoding;

/// One step compresses at most this many bytes, which takes about a millisecond.
const STEP_BYTES: usize = 64 * 1024;
/// The source of the body pauses while this many bytes wait.
const BACKLOG_MAX: usize = 2 * STEP_BYTES;
/// An encoder takes up to 1.5 MB. While a core has this many responses that need one for more than a step, it compresses no others of
/// that kind.
const LONG_RESPONSES_MAX: usize = 64;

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
    pub(crate) fn step(&mut self, spare: &mut SpareEncoders) -> io::Result<Step> {
        let encoder = match self.encoder.take() {
            Some(encoder) => encoder,
            None => spare.take(self.encoding, self.is_input_complete.then_some(self.backlog.len() as u64))?,
        };
        let consumed = self.backlog.as_slices().0.len().min(STEP_BYTES);
        let input = &self.backlog.as_slices().0[..consumed];
        let is_all = consumed == self.backlog.len();
        let is_last = is_all && self.is_input_complete;
        let output = if is_last {
            spare.finish(encoder, input)?
        } else {
            self.encoder.insert(encoder).encode(input, if is_all { Flush::All } else { Flush::None })?
        };
        self.backlog.drain(..consumed);
        Ok(Step { consumed, output, is_last })
    }
}

/// Compresses a whole file of `size` bytes. This call blocks.
pub(crate) fn compress_file(encoding: Encoding, file: &mut dyn io::Read, size: u64) -> io::Result<Vec<u8>> {
    let mut spare = SpareEncoders::default();
    let mut encoder = spare.take(encoding, Some(size))?;
    let mut input = vec![0; STEP_BYTES.min(size as usize)];
    let mut output = Vec::new();
    while let length @ 1.. = file.read(&mut input)? {
        output.extend(encoder.encode(&input[..length], Flush::None)?);
    }
    output.extend(spare.finish(encoder, &[])?);
    Ok(output)
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compressor").field("encoding", &self.encoding).finish_non_exhaustive()
    }
}
