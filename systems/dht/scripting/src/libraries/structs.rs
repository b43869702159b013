//! The `struct` library, which converts between values and binary records.
//!
//! | option | meaning |
//! |---|---|
//! | `<`, `>` | little-endian (the default) or big-endian |
//! | `!n` | align each number to its size, but to at most `n` bytes |
//! | `b`, `h`, `in`, `l` | a signed integer of 1, 2, `n` (default 4) or 8 bytes |
//! | `B`, `H`, `In`, `L`, `T` | an unsigned integer of 1, 2, `n`, 8 or 8 bytes |
//! | `f`, `d` | a floating-point number of 4 or 8 bytes |
//! | `cn` | a string of `n` bytes; `c0` packs a whole string, and unpacks as many bytes as the previous value specifies |
//! | `s` | a string that ends with a zero byte |
//! | `x` | a byte of padding |

use super::limits::{Output, RESULTS_MAX, charge_bytes, charge_values};
use crate::call::{Call, error, register, register_on_stack};
use crate::conversion::truncate;
use crate::errors::until_zero;
use crate::stack::{Built, Stack};
use mlua::{Lua, MultiValue, Result, Table, Value};

/// The largest size of an integer. Only its low 8 bytes are significant.
const INTEGER_BYTES_MAX: usize = 32;

pub(super) fn create(lua: &Lua) -> Result<Table> {
    let library = lua.create_table()?;
    register_on_stack(lua, &library, "pack", pack)?;
    register(lua, &library, "unpack", unpack)?;
    register(lua, &library, "size", size)?;
    Ok(library)
}

#[derive(Clone, Copy)]
enum Number {
    Signed,
    Unsigned,
    Single,
    Double,
}

#[derive(Clone, Copy, PartialEq)]
enum Text {
    Fixed,
    Terminated,
}

#[derive(Clone, Copy)]
enum Item {
    Number(Number),
    Text(Text),
    Padding,
    /// Any other option. The caller passes it to [`Format::configure`].
    Setting(u8),
}

/// The unread part of a format string, and the settings that are in effect at that point.
struct Format<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
}

impl<'a> Format<'a> {
    fn new(call: &'a Call<'a>, text: &'a [u8]) -> Result<Self> {
        charge_values(call.lua, text.len())?;
        Ok(Self { call, rest: until_zero(text), is_big_endian: false, alignment_max: 1 })
    }

    /// Returns the next item with its size, which is zero if it depends on the data.
    fn next_item(&mut self) -> Result<Option<(Item, usize)>> {
        let Some(&option) = self.rest.split_off_first() else { return Ok(None) };
        let integer =
            Item::Number(if option.is_ascii_lowercase() { Number::Signed } else { Number::Unsigned });
        Ok(Some(match option {
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'l' | b'L' | b'T' => (integer, 8),
            b'i' | b'I' => match self.read_count(4)? {
                size @ ..=INTEGER_BYTES_MAX => (integer, size),
                size => {
                    let message = format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}");
                    return Err(error(self.call.lua, message));
                }
            },
            b'f' => (Item::Number(Number::Single), 4),
            b'd' => (Item::Number(Number::Double), 8),
            b'c' => (Item::Text(Text::Fixed), self.read_count(1)?),
            b's' => (Item::Text(Text::Terminated), 0),
            b'x' => (Item::Padding, 1),
            _ => (Item::Setting(option), 0),
        }))
    }

    fn read_count(&mut self, default: usize) -> Result<usize> {
        let (digits, rest) =
            self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let count = digits
            .iter()
            .try_fold(0_i32, |count, digit| count.checked_mul(10)?.checked_add(i32::from(digit - b'0')));
        count.map(|count| count as usize).ok_or_else(|| error(self.call.lua, "integral size overflow"))
    }

    fn configure(&mut self, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => {
                self.alignment_max = self.read_count(8)?;
                if !self.alignment_max.is_power_of_two() {
                    return Err(error(
                        self.call.lua,
                        format_args!("alignment {} is not a power of 2", self.alignment_max),
                    ));
                }
            }
            _ => {
                return Err(self
                    .call
                    .bad_argument(1, format_args!("invalid format option '{}'", char::from(option))));
            }
        }
        Ok(())
    }

    /// Returns the number of bytes that are skipped before an item at `offset`. It is less than [`INTEGER_BYTES_MAX`].
    fn gap(&self, item: Item, size: usize, offset: usize) -> usize {
        if size == 0 || !matches!(item, Item::Number(_)) {
            return 0;
        }
        let alignment = size.min(self.alignment_max);
        (alignment - (offset & (alignment - 1))) & (alignment - 1)
    }

    fn write_number(&self, output: &mut Output<'_>, kind: Number, size: usize, number: f64) -> Result<()> {
        let bits = match kind {
            Number::Signed | Number::Unsigned => to_unsigned(number),
            Number::Single => u64::from((number as f32).to_bits()),
            Number::Double => number.to_bits(),
        };
        let mut bytes = [0; INTEGER_BYTES_MAX];
        bytes[..8].copy_from_slice(&bits.to_le_bytes());
        if self.is_big_endian {
            bytes[..size].reverse();
        }
        output.write(&bytes[..size])
    }

    fn read_number(&self, kind: Number, bytes: &[u8]) -> f64 {
        let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits =
            if self.is_big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) };
        match kind {
            Number::Signed => {
                let unused_bits = 64 - 8 * bytes.len().clamp(1, 8);
                ((bits << unused_bits) as i64 >> unused_bits) as f64
            }
            Number::Unsigned => bits as f64,
            Number::Single => f64::from(f32::from_bits(bits as u32)),
            Number::Double => f64::from_bits(bits),
        }
    }
}

/// Converts like a cast in C on x86-64: a negative number wraps around, and 2^64 or more becomes zero.
fn to_unsigned(number: f64) -> u64 {
    const HIGH_BIT: u64 = 1 << 63;
    if number >= HIGH_BIT as f64 {
        truncate(number - HIGH_BIT as f64) as u64 ^ HIGH_BIT
    } else {
        truncate(number) as u64
    }
}

/// `struct.pack(format, ...)`
fn pack(mut call: Call<'_>, stack: &Stack<'_>) -> Result<Built> {
    let text = call.bytes(1)?;
    // If an argument is missing, Redis's error says "got nil" instead of "got no value". Append a nil to get the same message.
    call.arguments.push_back(Value::Nil);
    let mut format = Format::new(&call, &text)?;
    let mut output = Output::new(call.lua);
    let mut position = 2;
    while let Some((item, size)) = format.next_item()? {
        output.write(&[0; INTEGER_BYTES_MAX][..format.gap(item, size, output.len())])?;
        match item {
            Item::Number(kind) => {
                format.write_number(&mut output, kind, size, call.number(position)?)?;
                position += 1;
            }
            Item::Text(kind) => {
                let bytes = call.bytes(position)?;
                position += 1;
                // As in Redis, the error reports the position of the next argument instead of the position of the string.
                let field = if size == 0 { Some(&*bytes) } else { bytes.get(..size) };
                output.write(field.ok_or_else(|| call.bad_argument(position, "string too short"))?)?;
                if kind == Text::Terminated {
                    output.write(&[0])?;
                }
            }
            Item::Padding => output.write(&[0])?,
            Item::Setting(option) => format.configure(option)?,
        }
    }
    output.finish(stack)
}

/// `struct.unpack(format, data, start = 1)` returns the values, and then the position of the first unread byte.
fn unpack(call: Call<'_>) -> Result<MultiValue> {
    let lua = call.lua;
    let text = call.bytes(1)?;
    let data = call.bytes(2)?;
    // A negative start wraps around, and so lies beyond the end of the data.
    let start = call.integer_or(3, 1)? as usize;
    let mut offset =
        start.checked_sub(1).ok_or_else(|| call.bad_argument(3, "offset must be 1 or greater"))?;
    let field = |offset: usize, size: usize| {
        let bytes = data.get(offset..).and_then(|rest| rest.get(..size));
        let bytes = bytes.ok_or_else(|| call.bad_argument(2, "data string too short"))?;
        charge_bytes(lua, size).map(|()| bytes)
    };

    let mut format = Format::new(&call, &text)?;
    let mut values = MultiValue::new();
    while let Some((item, mut size)) = format.next_item()? {
        offset = offset.saturating_add(format.gap(item, size, offset));
        let bytes = field(offset, size)?;
        if values.len() >= RESULTS_MAX {
            return Err(error(lua, "stack overflow (too many results)"));
        }
        match item {
            Item::Number(kind) => values.push_back(Value::Number(format.read_number(kind, bytes))),
            Item::Text(Text::Fixed) if size == 0 => {
                let previous = lua.coerce_number(values.pop_back().unwrap_or_default())?;
                size = to_unsigned(previous.ok_or_else(|| error(lua, "format 'c0' needs a previous size"))?)
                    as usize;
                values.push_back(Value::String(lua.create_string(field(offset, size)?)?));
            }
            Item::Text(Text::Fixed) => values.push_back(Value::String(lua.create_string(bytes)?)),
            Item::Text(Text::Terminated) => {
                let string = field(offset, until_zero(&data[offset..]).len())?;
                size = string.len() + 1;
                if offset + size > data.len() {
                    return Err(error(lua, "unfinished string in data"));
                }
                values.push_back(Value::String(lua.create_string(string)?));
            }
            Item::Padding => {}
            Item::Setting(option) => format.configure(option)?,
        }
        offset += size;
    }
    values.push_back(Value::Integer((offset + 1) as i64));
    Ok(values)
}

/// `struct.size(format)`
fn size(call: Call<'_>) -> Result<usize> {
    let text = call.bytes(1)?;
    let mut format = Format::new(&call, &text)?;
    let mut total = 0;
    while let Some((item, size)) = format.next_item()? {
        match item {
            Item::Text(Text::Terminated) => return Err(call.bad_argument(1, "option 's' has no fixed size")),
            Item::Text(Text::Fixed) if size == 0 => {
                return Err(call.bad_argument(1, "option 'c0' has no fixed size"));
            }
            // Redis ignores unknown letters and digits here.
            Item::Setting(option) if option.is_ascii_alphanumeric() => {}
            Item::Setting(option) => format.configure(option)?,
            Item::Number(_) | Item::Text(Text::Fixed) | Item::Padding => {
                total += format.gap(item, size, total) + size
            }
        }
    }
    Ok(total)
}
