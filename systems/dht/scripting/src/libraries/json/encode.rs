//! Encodes Lua values as JSON. Metamethods are ignored, and the keys of an object are in the order of Lua's `next`.
//!
//! The encoder is recursive. Its helper functions are not inlined, so that each level of nesting needs only a small stack frame.

use super::numbers;
use super::settings::{ARRAY_MARKER, InvalidNumbers, Settings};
use crate::call::error;
use crate::libraries::limits::{NESTING_MAX, Output, charge_values};
use crate::libraries::tables::{Keys, as_integer, has_metafield, keys};
use crate::stack::{Built, Item, Stack, TableItem};
use core::fmt::NumBuffer;
use mlua::{Error, Lua, Result};

/// Encodes the argument of the native function.
pub(super) fn encode(stack: &Stack<'_>, settings: Settings) -> Result<Built> {
    let lua = stack.lua;
    let mut encoder = Encoder { lua, settings, output: Output::new(lua) };
    stack.arguments().try_for_each(|value| encoder.write_value(value, 0))?;
    encoder.output.finish(stack)
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    output: Output<'a>,
}

impl Encoder<'_> {
    #[inline(always)]
    fn write_value(&mut self, value: Item<'_>, depth: usize) -> Result<()> {
        let Item::Table(table) = value else { return self.write_scalar(value) };
        match self.array_len(table, depth + 1)? {
            Some(len) => self.write_array(table, len, depth + 1),
            None => self.write_object(table, depth + 1),
        }
    }

    #[inline(never)]
    fn write_scalar(&mut self, value: Item<'_>) -> Result<()> {
        charge_values(self.lua, 1)?;
        match value {
            Item::String(string) => self.write_string(string),
            Item::Number(number) if let Some(integer) = as_integer(number) => self.write_integer(integer),
            Item::Number(number) => self.write_number(number),
            Item::Boolean(boolean) => self.output.write(if boolean { b"true" } else { b"false" }),
            Item::Nil | Item::Null => self.output.write(b"null"),
            _ => Err(self.refuse(value.type_name(), "type not supported")),
        }
    }

    /// Checks that a table can be encoded, and returns its length if it is an array. Returns `None` if the table must be encoded as an
    /// object, which is also the case for an empty table.
    #[inline(never)]
    fn array_len(&self, table: TableItem<'_>, depth: usize) -> Result<Option<usize>> {
        if depth > self.settings.encode_depth_max.min(NESTING_MAX) {
            return Err(error(self.lua, format_args!("Cannot serialise, excessive nesting ({depth})")));
        }
        if has_metafield(self.lua, table, ARRAY_MARKER)? {
            return Ok(Some(table.len()));
        }
        let Keys { count: count @ 1.., highest_index: Some(highest) } = keys(self.lua, table)? else {
            return Ok(None);
        };
        let Settings { sparse_ratio, sparse_safe, converts_sparse, .. } = self.settings;
        if sparse_ratio == 0 || highest <= sparse_safe.max(count * sparse_ratio) {
            Ok(Some(highest))
        } else if converts_sparse {
            Ok(None)
        } else {
            Err(self.refuse("table", "excessively sparse array"))
        }
    }

    #[inline(never)]
    fn write_array(&mut self, table: TableItem<'_>, len: usize, depth: usize) -> Result<()> {
        self.output.write(b"[")?;
        for index in 1..=len {
            if index > 1 {
                self.output.write(b",")?;
            }
            table.with_element(index as i32, |value| self.write_value(value, depth))?;
        }
        self.output.write(b"]")
    }

    #[inline(never)]
    fn write_object(&mut self, table: TableItem<'_>, depth: usize) -> Result<()> {
        self.output.write(b"{")?;
        let start = self.output.len();
        table.for_each(|key, value| {
            if self.output.len() > start {
                self.output.write(b",")?;
            }
            self.write_key(key)?;
            self.write_value(value, depth)
        })?;
        self.output.write(b"}")
    }

    #[inline(never)]
    fn write_key(&mut self, key: Item<'_>) -> Result<()> {
        match key {
            Item::String(string) => {
                self.write_string(string)?;
                self.output.write(b":")
            }
            Item::Number(_) => {
                self.output.write(b"\"")?;
                self.write_scalar(key)?;
                self.output.write(b"\":")
            }
            _ => Err(self.refuse(key.type_name(), "table key must be a number or string")),
        }
    }

    fn write_string(&mut self, mut rest: &[u8]) -> Result<()> {
        self.output.write(b"\"")?;
        while let Some(plain_len) =
            rest.iter().position(|byte| matches!(byte, ..0x20 | b'"' | b'/' | b'\\' | 0x7f))
        {
            self.output.write(&rest[..plain_len])?;
            self.write_escaped(rest[plain_len])?;
            rest = &rest[plain_len + 1..];
        }
        self.output.write(rest)?;
        self.output.write(b"\"")
    }

    fn write_escaped(&mut self, byte: u8) -> Result<()> {
        let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
        let letter = match byte {
            b'"' | b'/' | b'\\' => byte,
            0x08 => b'b',
            b'\t' => b't',
            b'\n' => b'n',
            0x0c => b'f',
            b'\r' => b'r',
            _ => return self.output.write(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 0xf)]),
        };
        self.output.write(&[b'\\', letter])
    }

    fn write_integer(&mut self, integer: i64) -> Result<()> {
        let mut buffer = NumBuffer::new();
        let text = integer.format_into(&mut buffer);
        if text.len() <= self.settings.precision {
            self.output.write(text.as_bytes())
        } else {
            self.write_number(integer as f64)
        }
    }

    fn write_number(&mut self, number: f64) -> Result<()> {
        if number.is_finite() {
            return self.output.write(numbers::format(number, self.settings.precision).as_bytes());
        }
        self.output.write(match self.settings.encode_invalid_numbers {
            InvalidNumbers::Refuse => return Err(self.refuse("number", "must not be NaN or Inf")),
            InvalidNumbers::Null => b"null",
            InvalidNumbers::Allow if number.is_nan() => b"nan",
            InvalidNumbers::Allow if number < 0.0 => b"-inf",
            InvalidNumbers::Allow => b"inf",
        })
    }

    #[cold]
    fn refuse(&self, type_name: &str, reason: &str) -> Error {
        error(self.lua, format_args!("Cannot serialise {type_name}: {reason}"))
    }
}
