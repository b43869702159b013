//! Decodes MessagePack into Lua values.
//!
//! Tables grow one entry at a time, as in Redis. Allocating them at their final size would change the order of their keys
//! and the length of arrays that contain nil. It would also let a short input cause a huge allocation, just by announcing a
//! large count.

use crate::call::{Call, error};
use crate::libraries::limits::{NESTING_MAX, RESULTS_MAX, USUAL_DEPTH, charge_bytes, charge_values};
use crate::stack::{Builder, Built, Stack, Step};
use mlua::{Lua, Result};
use smallvec::SmallVec;

/// Decodes up to `limit` values from the first argument, starting at `offset`. The first result is the offset of the next
/// value, or -1 if the input has ended. The decoded values follow. If `limit` and `offset` are both zero, all values are
/// returned without an offset.
pub(super) fn unpack(call: &Call<'_>, stack: &Stack<'_>, limit: i64, offset: i64) -> Result<Built> {
    let lua = call.lua;
    let input = call.bytes(1)?;
    let (len, shown_offset) = (input.len(), offset as i32);
    if offset < 0 || limit < 0 {
        // Redis's error message shows the length of the input where the limit should be, so this message does too.
        return Err(error(
            lua,
            format_args!("Invalid request to unpack with offset of {shown_offset} and limit of {len}."),
        ));
    }
    let Some(rest) = input.get(offset as usize..) else {
        return Err(error(lua, format_args!("Start offset {shown_offset} greater than input length {len}.")));
    };

    let mut decoder = Decoder { lua, rest };
    stack.build(|builder| {
        if limit == 0 && offset == 0 {
            return decoder.read_values(builder, usize::MAX);
        }
        decoder.read_values(builder, limit as usize)?;
        let next_offset = if decoder.rest.is_empty() { -1.0 } else { (len - decoder.rest.len()) as f64 };
        builder.add(Step::Number(next_offset))?;
        builder.add(Step::MoveToFront)
    })
}

/// A table that has not received all its values yet.
struct OpenTable {
    is_map: bool,
    /// The number of values that the header announces. The keys of a map count as values.
    count: usize,
    received: usize,
}

impl OpenTable {
    /// Stores the builder's last value in this table. A map key stays on the stack until its value has been decoded too.
    fn receive(&mut self, builder: &mut Builder<'_, '_>) -> Result<()> {
        self.received += 1;
        match (self.is_map, self.received % 2) {
            (false, _) => builder.add(Step::SetElement(self.received)),
            (true, 0) => builder.add(Step::SetEntry),
            (true, _) => Ok(()),
        }
    }
}

struct Decoder<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    fn read_values(&mut self, builder: &mut Builder<'_, 'a>, limit: usize) -> Result<()> {
        let mut count = 0;
        while !self.rest.is_empty() && count < limit {
            if count == RESULTS_MAX {
                let message = "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)";
                return Err(error(self.lua, message));
            }
            self.read_value(builder)?;
            count += 1;
        }
        Ok(())
    }

    fn read_value(&mut self, builder: &mut Builder<'_, 'a>) -> Result<()> {
        let mut open = SmallVec::<OpenTable, USUAL_DEPTH>::new();
        loop {
            charge_values(self.lua, 1)?;
            if open.last().is_some_and(|last| last.received == last.count) {
                open.pop();
            } else {
                match self.read_bytes(1)?[0] {
                    tag @ (0x80..=0x9f | 0xdc..=0xdf) => {
                        open.push(self.open_table(tag, open.len() + 1)?);
                        builder.add(Step::Table(0, 0))?;
                        continue;
                    }
                    tag => builder.add(self.read_scalar(tag)?)?,
                }
            }
            match open.last_mut() {
                Some(parent) => parent.receive(builder)?,
                None => return Ok(()),
            }
        }
    }

    fn open_table(&mut self, tag: u8, depth: usize) -> Result<OpenTable> {
        if depth > NESTING_MAX {
            return Err(error(self.lua, "stack overflow (too many nested tables)"));
        }
        let entries = if tag < 0xa0 { u64::from(tag & 0xf) } else { self.read_unsigned(2 << (tag & 1))? };
        let is_map = matches!(tag, 0x80..=0x8f | 0xde | 0xdf);
        let count = entries as usize * if is_map { 2 } else { 1 };
        Ok(OpenTable { is_map, count, received: 0 })
    }

    fn read_scalar(&mut self, tag: u8) -> Result<Step<'a>> {
        Ok(match tag {
            0x00..=0x7f | 0xe0..=0xff => Step::Number(f64::from(tag as i8)),
            0xa0..=0xbf => self.read_string(u64::from(tag & 0x1f))?,
            0xc0 => Step::Nil,
            0xc2 | 0xc3 => Step::Boolean(tag == 0xc3),
            0xca => Step::Number(f64::from(f32::from_bits(self.read_unsigned(4)? as u32))),
            0xcb => Step::Number(f64::from_bits(self.read_unsigned(8)?)),
            // As in Redis, an unsigned integer of 2^63 or more becomes negative.
            0xcc..=0xcf => Step::Number(self.read_unsigned(1 << (tag - 0xcc))? as i64 as f64),
            0xd0..=0xd3 => {
                let size = 1 << (tag - 0xd0);
                let unused_bits = 64 - 8 * size;
                Step::Number(((self.read_unsigned(size)? << unused_bits) as i64 >> unused_bits) as f64)
            }
            0xd9..=0xdb => {
                let len = self.read_unsigned(1 << (tag - 0xd9))?;
                self.read_string(len)?
            }
            _ => return Err(error(self.lua, "Bad data format in input.")),
        })
    }

    fn read_string(&mut self, len: u64) -> Result<Step<'a>> {
        let bytes = self.read_bytes(len as usize)?;
        charge_bytes(self.lua, bytes.len())?;
        Ok(Step::String(bytes))
    }

    fn read_unsigned(&mut self, size: usize) -> Result<u64> {
        Ok(self.read_bytes(size)?.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte)))
    }

    fn read_bytes(&mut self, len: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..len).ok_or_else(|| error(self.lua, "Missing bytes in input."))
    }
}
