//! Reads a [packed block](super::packed) in chunks. Redis's settings limit the size of a block, but they may allow any size.

use super::input::{DAMAGED_COMPRESSION, Input, Result, TOO_LARGE, ensure};
use super::packed::{Element, Packing, Unpacker};
use crate::rdb::format::COMPRESSED;
use crate::rdb::lzf;

/// One step reads at most this many bytes of input. Decompressed, they are less than a megabyte.
const CHUNK_BYTES: u64 = 8 * 1024;

/// The most elements that belong together, which are the name, the value and the expiry of a field.
const WIDTH_MAX: usize = 3;

#[derive(Debug)]
pub(super) struct BlockReader {
    packing: Packing,
    /// `None` until the first chunk, which has the block's header, has been read.
    unpacker: Option<Unpacker>,
    is_compressed: bool,
    /// The number of bytes that the block still occupies in the input.
    stored_left: u64,
    /// The size of the decompressed block, and how much of it has been read.
    size: u64,
    received: u64,
    /// The bytes from `start` on have not been unpacked yet. Compressed input may refer to the bytes before them.
    buffer: Vec<u8>,
    start: usize,
}

impl BlockReader {
    /// Reads the header of the string that holds a block.
    pub(super) fn begin(input: &mut Input<'_>, packing: Packing) -> Result<Self> {
        let is_compressed = input.bytes.first() == Some(&COMPRESSED);
        input.take(is_compressed.into())?;
        let stored_left = input.length()?;
        let size = if is_compressed { input.length()? } else { stored_left };
        ensure(!is_compressed || size <= input.expansion_max as u64, TOO_LARGE)?;
        Ok(Self {
            packing,
            unpacker: None,
            is_compressed,
            stored_left,
            size,
            received: 0,
            buffer: Vec::new(),
            start: 0,
        })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.stored_left == 0
    }

    /// Reads a chunk, and passes its elements to `visit` in groups of `width`. Only the block's last group can be shorter. Nothing
    /// changes if the input is truncated.
    pub(super) fn step(
        &mut self,
        input: &mut Input<'_>,
        width: usize,
        mut visit: impl FnMut(&[Element<'_>]) -> Result,
    ) -> Result {
        self.receive(input)?;
        let mut rest = &self.buffer[self.start..];
        let mut unpacker = self.unpacker.map_or_else(|| self.packing.begin(&mut rest, self.size), Ok)?;
        let mut group = [Element::Integer(0); WIDTH_MAX];
        loop {
            // If the chunk ends within this group, the next step unpacks the group again.
            self.start = self.buffer.len() - rest.len();
            self.unpacker = Some(unpacker);
            let mut count = 0;
            while count < width
                && let Some(element) = unpacker.element(&mut rest)
            {
                group[count] = element;
                count += 1;
            }
            if count == width {
                visit(&group[..count])?;
            } else if self.is_complete() {
                unpacker.end(rest)?;
                return if count == 0 { Ok(()) } else { visit(&group[..count]) };
            } else {
                return Ok(());
            }
        }
    }

    /// Appends a chunk to the buffer.
    fn receive(&mut self, input: &mut Input<'_>) -> Result {
        let chunk = Input::new(input.bytes).take(self.stored_left.min(CHUNK_BYTES))?;
        self.start -= self.buffer.drain(..self.start.saturating_sub(lzf::DISTANCE_MAX)).len();
        let before = self.buffer.len();
        let mut used = chunk.len();
        if self.is_compressed {
            // A token that may continue in the next chunk stays in the input.
            let kept = if self.stored_left > CHUNK_BYTES { lzf::TOKEN_MAX } else { 0 };
            let mut tokens = chunk;
            self.buffer.reserve(self.size.min(CHUNK_BYTES) as usize);
            while tokens.len() > kept {
                ensure(lzf::expand_token(&mut tokens, &mut self.buffer).is_some(), DAMAGED_COMPRESSION)?;
            }
            used -= tokens.len();
            input.expand(self.buffer.len() - before)?;
        } else {
            self.buffer.extend_from_slice(chunk);
        }
        input.take(used as u64)?;
        self.stored_left -= used as u64;
        self.received += (self.buffer.len() - before) as u64;
        let fits = if self.is_complete() { self.received == self.size } else { self.received < self.size };
        ensure(fits, DAMAGED_COMPRESSION)
    }
}
