//! Replays the commands that treat a string as bits. dht does not have these commands, but their results are ordinary
//! strings. Bit 0 is the most significant bit of the first byte.

use super::keyspace::{Failure, Keyspace, check_length, empty, integer, unsigned};
use crate::dht::exchange::import::command::Word;
use crate::dht::exchange::import::extent::Extent;
use crate::dht::exchange::import::record::{Entry, Value};
use crate::dht::exchange::import::text::parse_integer;
use std::io::{self, Read as _, Write as _};

/// The number of bytes per source that BITOP combines in one step.
const CHUNK: u64 = 64 * 1024;

/// Executes a command, or returns `None` if it is not of this family.
pub(super) fn execute(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: &[Word],
) -> Option<Result<(), Failure>> {
    Some(match (name, arguments) {
        ("SETBIT", [key, offset, bit]) => setbit(keyspace, key, offset, bit),
        ("BITFIELD", [key, operations @ ..]) => {
            parse_bitfield(operations).and_then(|writes| write_fields(keyspace, key, &writes))
        }
        ("BITOP", [operator, destination, sources @ ..]) if !sources.is_empty() => {
            bitop(keyspace, operator, destination, sources)
        }
        _ => return None,
    })
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// An integer within a string. Its offset and width are in bits.
#[derive(Clone, Copy)]
struct Field {
    offset: u64,
    width: u64,
    is_signed: bool,
}

struct FieldWrite {
    field: Field,
    operand: i64,
    is_increment: bool,
    overflow: Overflow,
}

impl Field {
    /// Parses a type such as `u8`, and an offset in bits or, after `#`, in multiples of the width.
    fn parse(encoding: &Word, offset: &Word) -> Option<Self> {
        let number = |digits| u64::try_from(parse_integer(digits)?).ok();
        let (sign, width) = encoding.short().split_first()?;
        let (is_signed, width) = match (sign.to_ascii_lowercase(), number(width)?) {
            (b'i', width @ 1..=64) => (true, width),
            (b'u', width @ 1..=63) => (false, width),
            _ => return None,
        };
        let offset = match offset.short() {
            [b'#', index @ ..] => number(index)?.checked_mul(width)?,
            digits => number(digits)?,
        };
        Some(Self { offset, width, is_signed })
    }

    /// The length in bytes of the shortest string that contains the field.
    fn end(self) -> u64 {
        self.offset.saturating_add(self.width).div_ceil(8)
    }
}

impl FieldWrite {
    fn apply(&self, string: &Extent) -> io::Result<()> {
        let Field { offset, width, is_signed } = self.field;
        let mut place = string.slice(offset / 8, self.field.end() - offset / 8);
        let start = 16 - place.len() as usize;
        let mut bytes = [0; 16];
        place.clone().read_exact(&mut bytes[start..])?;
        let bits = i128::from_be_bytes(bytes);

        let shift = self.field.end() * 8 - offset - width;
        let mask = (1 << width) - 1;
        let max = if is_signed { mask >> 1 } else { mask };
        let min = max - mask;
        let old = (bits >> shift) & mask;
        let old = if old > max { old - mask - 1 } else { old };
        let operand = i128::from(self.operand);
        // Redis treats a negative value as too large if the field is unsigned, or if its own range check overflows.
        let counts_as_unsigned = !is_signed || (width < 64 && max - operand > i64::MAX.into());
        let wanted = match (self.is_increment, counts_as_unsigned) {
            (true, _) => old + operand,
            (false, true) => self.operand.cast_unsigned().into(),
            (false, false) => operand,
        };
        let new = match self.overflow {
            Overflow::Saturate => wanted.clamp(min, max),
            Overflow::Fail if !(min..=max).contains(&wanted) => old,
            Overflow::Wrap | Overflow::Fail => wanted,
        };
        let bits = (bits & !(mask << shift)) | ((new & mask) << shift);
        place.write_all(&bits.to_be_bytes()[start..])
    }
}

fn setbit(keyspace: &mut Keyspace, key: &Word, offset: &Word, bit: &Word) -> Result<(), Failure> {
    let operand @ (0 | 1) = integer(bit)? else { return Err(Failure::Rejected("the bit is not 0 or 1")) };
    let field = Field { offset: unsigned(offset)?, width: 1, is_signed: false };
    write_fields(
        keyspace,
        key,
        &[FieldWrite { field, operand, is_increment: false, overflow: Overflow::Wrap }],
    )
}

fn parse_bitfield(mut words: &[Word]) -> Result<Vec<FieldWrite>, Failure> {
    let mut writes = Vec::new();
    let mut overflow = Overflow::Wrap;
    while let Some((operation, rest)) = words.split_first() {
        words = match (&*operation.keyword(), rest) {
            ("GET", [_, _, rest @ ..]) => rest,
            ("OVERFLOW", [mode, rest @ ..]) => {
                overflow = match &*mode.keyword() {
                    "WRAP" => Overflow::Wrap,
                    "SAT" => Overflow::Saturate,
                    "FAIL" => Overflow::Fail,
                    _ => return Err(Failure::Unsupported),
                };
                rest
            }
            (name @ ("SET" | "INCRBY"), [encoding, offset, operand, rest @ ..]) => {
                let field = Field::parse(encoding, offset).ok_or(Failure::Unsupported)?;
                writes.push(FieldWrite {
                    field,
                    operand: integer(operand)?,
                    is_increment: name == "INCRBY",
                    overflow,
                });
                rest
            }
            _ => return Err(Failure::Unsupported),
        };
    }
    Ok(writes)
}

/// The string grows to hold every field, even one whose write fails.
fn write_fields(keyspace: &mut Keyspace, key: &Word, writes: &[FieldWrite]) -> Result<(), Failure> {
    let Some(end) = writes.iter().map(|write| write.field.end()).max() else { return Ok(()) };
    keyspace.modify(key, empty(key), |text, scratch| {
        let string = scratch.edit(text, check_length(end)?)?;
        Ok(writes.iter().try_for_each(|write| write.apply(&string))?)
    })
}

/// One byte of each source of a BITOP, reduced to what the operators need.
#[derive(Clone, Copy, Default)]
struct Column {
    first: u8,
    /// The bits that are set in all, in any, in an odd number, and in several of the other sources.
    all: u8,
    any: u8,
    odd: u8,
    several: u8,
}

impl Column {
    fn add(&mut self, byte: u8) {
        self.several |= self.any & byte;
        self.all &= byte;
        self.any |= byte;
        self.odd ^= byte;
    }
}

fn bitop(keyspace: &mut Keyspace, operator: &Word, destination: &Word, keys: &[Word]) -> Result<(), Failure> {
    let combine: fn(Column) -> u8 = match &*operator.keyword() {
        "AND" => |column| column.first & column.all,
        "OR" => |column| column.first | column.any,
        "XOR" => |column| column.first ^ column.odd,
        "NOT" => |column| !column.first,
        "DIFF" => |column| column.first & !column.any,
        "DIFF1" => |column| !column.first & column.any,
        "ANDOR" => |column| column.first & column.any,
        "ONE" => |column| (column.first ^ column.any) & !column.several,
        _ => return Err(Failure::Unsupported),
    };
    let destination = destination.to_vec()?;
    let mut sources = Vec::new();
    for key in keys {
        sources.push(match keyspace.string(&key.to_vec()?)? {
            (Some(Entry { value: Value::String(text), .. }), scratch) => scratch.view(text)?,
            (None, _) => key.extent.slice(0, 0),
            (Some(_), _) => {
                let value = Value::Unknown("strings computed from ones that were left out");
                keyspace.insert(destination, Entry { value, expiry: None });
                return Ok(());
            }
        });
    }
    match sources.iter().map(Extent::len).max().unwrap_or(0) {
        0 => drop(keyspace.current().remove(&destination)),
        length => {
            let mut result = keyspace.scratch.allocate(length)?;
            write_combined(&mut sources, combine, keyspace.scratch.edit(&mut result, 0)?)?;
            keyspace.insert(destination, Entry { value: Value::String(result), expiry: None });
        }
    }
    Ok(())
}

/// Fills `output`. A source that is shorter counts as padded with zeros.
fn write_combined(sources: &mut [Extent], combine: fn(Column) -> u8, mut output: Extent) -> io::Result<()> {
    while output.len() > 0 {
        let mut chunk = vec![0; output.len().min(CHUNK) as usize];
        let mut columns = vec![Column { all: 0xff, ..Column::default() }; chunk.len()];
        for (index, source) in sources.iter_mut().enumerate() {
            source.chain(io::repeat(0)).read_exact(&mut chunk)?;
            for (column, byte) in columns.iter_mut().zip(&chunk) {
                if index == 0 { column.first = *byte } else { column.add(*byte) }
            }
        }
        output.write_all(&columns.into_iter().map(combine).collect::<Vec<_>>())?;
    }
    Ok(())
}
