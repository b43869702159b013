//! The encoders of the three formats behind one interface, and their reuse.
//!
//! Allocating and clearing an encoder's tables costs more than compressing a short response. A core therefore keeps a few encoders whose
//! responses have ended. A reset encoder refers to nothing that it has seen before.

use flate2::{Compress, Compression, FlushCompress, Status};
use std::io::{self, Write as _};
use web::encoding::Encoding;
use zstd::stream::raw::{self, CParameter, InBuffer, Operation as _, OutBuffer};

/// Higher levels take twice the time to save a few percent.
const ZSTD_LEVEL: i32 = 3;
const BROTLI_QUALITY: u32 = 4;
const GZIP_LEVEL: u32 = 4;
/// zstd and Brotli look 128 KiB back, and gzip 32 KiB.
const WINDOW_LOG: u32 = 17;
const GZIP_WINDOW_LOG: u8 = 15;
const BROTLI_BUFFER_BYTES: usize = 4096;
/// The output has at least this much free space for each call of an encoder.
const OUTPUT_SPACE_MIN: usize = 512;
/// A core keeps this many unused encoders of each format, and frees further ones. All short responses together need only one.
const SPARE_ENCODERS_MAX: usize = 2;

/// How much of its input an encoder must have written when a call returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flush {
    /// The encoder may keep input for later.
    None,
    /// The client can decode all input so far.
    All,
    /// The body ends.
    End,
}

pub(super) enum Encoder {
    Zstd(raw::Encoder<'static>),
    Brotli(Box<brotli::CompressorWriter<Vec<u8>>>),
    Gzip(Compress),
}

/// A core's unused encoders. The Brotli library cannot reset an encoder, so none of those is kept.
#[derive(Default)]
pub(crate) struct SpareEncoders {
    zstd: Vec<raw::Encoder<'static>>,
    gzip: Vec<Compress>,
}

impl SpareEncoders {
    /// Returns an encoder for a new body. With a known `length`, zstd uses tables that are no larger than necessary.
    pub(super) fn take(&mut self, encoding: Encoding, length: Option<u64>) -> io::Result<Encoder> {
        Ok(match encoding {
            Encoding::Zstd => {
                let mut encoder = self.zstd.pop().map_or_else(|| raw::Encoder::new(ZSTD_LEVEL), Ok)?;
                encoder.reinit()?;
                encoder.set_parameter(CParameter::WindowLog(WINDOW_LOG))?;
                encoder.set_pledged_src_size(length)?;
                Encoder::Zstd(encoder)
            }
            Encoding::Brotli => Encoder::Brotli(
                brotli::CompressorWriter::new(Vec::new(), BROTLI_BUFFER_BYTES, BROTLI_QUALITY, WINDOW_LOG)
                    .into(),
            ),
            Encoding::Gzip => Encoder::Gzip(match self.gzip.pop() {
                Some(mut encoder) => {
                    encoder.reset();
                    encoder
                }
                None => Compress::new_gzip(Compression::new(GZIP_LEVEL), GZIP_WINDOW_LOG),
            }),
        })
    }

    /// Compresses the last `input` of a body, and keeps the encoder if there is room.
    pub(super) fn finish(&mut self, mut encoder: Encoder, input: &[u8]) -> io::Result<Vec<u8>> {
        let mut output = encoder.encode(input, Flush::End)?;
        match encoder {
            Encoder::Zstd(encoder) if self.zstd.len() < SPARE_ENCODERS_MAX => self.zstd.push(encoder),
            Encoder::Gzip(encoder) if self.gzip.len() < SPARE_ENCODERS_MAX => self.gzip.push(encoder),
            Encoder::Brotli(encoder) => output.append(&mut encoder.finish()?),
            Encoder::Zstd(_) | Encoder::Gzip(_) => {}
        }
        Ok(output)
    }
}

impl std::fmt::Debug for SpareEncoders {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SpareEncoders").finish_non_exhaustive()
    }
}

impl Encoder {
    /// Consumes all of `input`, and returns the new output.
    pub(super) fn encode(&mut self, input: &[u8], flush: Flush) -> io::Result<Vec<u8>> {
        match self {
            Self::Zstd(encoder) => encode_zstd(encoder, input, flush),
            Self::Gzip(encoder) => encode_gzip(encoder, input, flush),
            Self::Brotli(encoder) => {
                encoder.write_all(input)?;
                if flush == Flush::All {
                    encoder.flush()?;
                }
                Ok(core::mem::take(encoder.get_mut()))
            }
        }
    }
}

fn encode_zstd(encoder: &mut raw::Encoder<'_>, input: &[u8], flush: Flush) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    let mut unread = InBuffer::around(input);
    loop {
        output.reserve(input.len() / 2 + OUTPUT_SPACE_MIN);
        let written = output.len();
        let mut space = OutBuffer::around_pos(&mut output, written);
        let is_done = match flush {
            _ if unread.pos() < input.len() => encoder.run(&mut unread, &mut space).map(|_| false)?,
            Flush::None => true,
            Flush::All => encoder.flush(&mut space)? == 0,
            Flush::End => encoder.finish(&mut space, false)? == 0,
        };
        if is_done {
            return Ok(output);
        }
    }
}

fn encode_gzip(encoder: &mut Compress, mut input: &[u8], flush: Flush) -> io::Result<Vec<u8>> {
    let mode = match flush {
        Flush::None => FlushCompress::None,
        Flush::All => FlushCompress::Sync,
        Flush::End => FlushCompress::Finish,
    };
    let mut output = Vec::new();
    loop {
        output.reserve(input.len() / 2 + OUTPUT_SPACE_MIN);
        let before = encoder.total_in();
        let status = encoder.compress_vec(input, &mut output, mode)?;
        input = &input[(encoder.total_in() - before) as usize..];
        // zlib has more to write only if it has filled the output.
        let is_drained = input.is_empty() && output.len() < output.capacity();
        if status == Status::StreamEnd || (is_drained && flush != Flush::End) {
            return Ok(output);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;
    use std::io::Read;

    /// Returns the bytes that can be decoded, and whether the body is complete.
    fn decode(encoding: Encoding, body: &[u8]) -> (Vec<u8>, bool) {
        let mut decoder: Box<dyn Read> = match encoding {
            Encoding::Zstd => Box::new(zstd::Decoder::new(body).unwrap()),
            Encoding::Brotli => Box::new(brotli::Decompressor::new(body, 4096)),
            Encoding::Gzip => Box::new(flate2::read::GzDecoder::new(body)),
        };
        let mut decoded = Vec::new();
        let is_complete =
            io::BufReader::with_capacity(1 << 16, &mut decoder).read_to_end(&mut decoded).is_ok();
        (decoded, is_complete)
    }

    #[test]
    fn reused_encoders_produce_independent_bodies() {
        let mut rng = Seed::new(1).stream("bodies");
        let mut spare = SpareEncoders::default();
        for encoding in [Encoding::Zstd, Encoding::Brotli, Encoding::Gzip].repeat(12) {
            let symbols = [2, 256][rng.below(2) as usize];
            let text: Vec<u8> = (0..rng.below(4) * 3000).map(|_| rng.below(symbols) as u8).collect();
            let (start, end) = text.split_at(text.len() * rng.below(3) as usize / 2);
            let mut encoder = spare.take(encoding, start.is_empty().then_some(end.len() as u64)).unwrap();
            let mut body = Vec::new();
            if !start.is_empty() {
                body.extend(encoder.encode(&start[..100], Flush::None).unwrap());
                body.extend(encoder.encode(&start[100..], Flush::All).unwrap());
                assert!(decode(encoding, &body) == (start.to_vec(), false), "{encoding:?}");
            }
            body.extend(spare.finish(encoder, end).unwrap());
            assert!(decode(encoding, &body) == (text, true), "{encoding:?}");
        }
        assert_eq!((spare.zstd.len(), spare.gzip.len()), (1, 1));
    }

    #[test]
    fn spare_encoders_are_bounded() {
        let mut spare = SpareEncoders::default();
        let encodings = [Encoding::Zstd, Encoding::Gzip].repeat(SPARE_ENCODERS_MAX + 1);
        let busy: Vec<_> =
            encodings.into_iter().map(|encoding| spare.take(encoding, None).unwrap()).collect();
        for encoder in busy {
            spare.finish(encoder, b"text").unwrap();
        }
        assert_eq!([spare.zstd.len(), spare.gzip.len()], [SPARE_ENCODERS_MAX; 2]);
    }
}
