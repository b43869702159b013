//! Encodes Lua values as MessagePack, each in its shortest form.

use crate::call::Call;
use crate::libraries::limits::{Output, charge_values};
use crate::libraries::tables::{Keys, as_integer, keys};
use crate::stack::{Built, Item, Stack, TableItem};
use mlua::{Lua, Result};

/// As in Redis, a table that is nested more than this many levels deep is encoded as nil, so that cyclic tables can be packed.
const TABLE_DEPTH_MAX: usize = 16;

/// `cmsgpack.pack(...)` returns the concatenated encodings of its arguments.
pub(super) fn pack(call: Call<'_>, stack: &Stack<'_>) -> Result<Built> {
    if call.arguments.is_empty() {
        return Err(call.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut encoder = Encoder { lua: call.lua, output: Output::new(call.lua) };
    stack.arguments().try_for_each(|value| encoder.write_value(value, 0))?;
    encoder.output.finish(stack)
}

struct Encoder<'a> {
    lua: &'a Lua,
    output: Output<'a>,
}

impl Encoder<'_> {
    fn write_value(&mut self, value: Item<'_>, depth: usize) -> Result<()> {
        charge_values(self.lua, 1)?;
        match value {
            Item::Boolean(boolean) => self.output.write(&[0xc2 + u8::from(boolean)]),
            Item::Number(0.0) => self.write_integer(0),
            Item::Number(number) if let Some(integer) = as_integer(number) => self.write_integer(integer),
            Item::Number(number) if f64::from(number as f32) == number => {
                self.write_tagged(0xca, u64::from((number as f32).to_bits()), 4)
            }
            Item::Number(number) => self.write_tagged(0xcb, number.to_bits(), 8),
            Item::String(string) => self.write_string(string),
            Item::Table(table) if depth < TABLE_DEPTH_MAX => self.write_table(table, depth + 1),
            _ => self.output.write(&[0xc0]),
        }
    }

    fn write_integer(&mut self, integer: i64) -> Result<()> {
        let (tag, size) = match integer {
            -0x20..0x80 => (integer as u8, 0),
            0x80..0x100 => (0xcc, 1),
            0x100..0x1_0000 => (0xcd, 2),
            0x1_0000..0x1_0000_0000 => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..-0x20 => (0xd0, 1),
            -0x8000..-0x80 => (0xd1, 2),
            -0x8000_0000..-0x8000 => (0xd2, 4),
            ..-0x8000_0000 => (0xd3, 8),
        };
        self.write_tagged(tag, integer as u64, size)
    }

    fn write_string(&mut self, bytes: &[u8]) -> Result<()> {
        let (tag, size) = match bytes.len() {
            len @ ..0x20 => (0xa0 | len as u8, 0),
            0x20..0x100 => (0xd9, 1),
            0x100..0x1_0000 => (0xda, 2),
            _ => (0xdb, 4),
        };
        self.write_tagged(tag, bytes.len() as u64, size)?;
        self.output.write(bytes)
    }

    /// Writes a table as an array if it is empty or its keys are exactly 1 to n. Any other table is written as a map.
    fn write_table(&mut self, table: TableItem<'_>, depth: usize) -> Result<()> {
        let Keys { count, highest_index } = keys(self.lua, table)?;
        if highest_index == Some(count) {
            self.write_count(0x90, 0xdc, count)?;
            return (1..=count as i32)
                .try_for_each(|index| table.with_element(index, |value| self.write_value(value, depth)));
        }
        self.write_count(0x80, 0xde, count)?;
        let entries = table.for_each(|key, value| {
            self.write_value(key, depth)?;
            self.write_value(value, depth)
        });
        entries.map(drop)
    }

    /// Writes the header of an array or a map. `tag_4` is the type's tag for a count that fits in 4 bits, and `tag_16` is
    /// its tag for a 16-bit count. The tag for a 32-bit count is `tag_16 + 1`.
    fn write_count(&mut self, tag_4: u8, tag_16: u8, count: usize) -> Result<()> {
        let (tag, size) = match count {
            ..0x10 => (tag_4 | count as u8, 0),
            0x10..0x1_0000 => (tag_16, 2),
            _ => (tag_16 + 1, 4),
        };
        self.write_tagged(tag, count as u64, size)
    }

    /// Writes a tag, and then the low `size` bytes of `bits` in big-endian order.
    fn write_tagged(&mut self, tag: u8, bits: u64, size: usize) -> Result<()> {
        self.output.write(&[tag])?;
        self.output.write(&bits.to_be_bytes()[8 - size..])
    }
}
