//! Converts the result of a script into its reply. No metamethod is called.
//!
//! A small table can describe an enormous reply by containing itself, so the conversion is bounded and can be interrupted.

use super::truncate;
use crate::current_run;
use crate::errors::{text_of, until_zero};
use mlua::{Error, Lua, LuaString, Result, Table, Value};
use wire::resp::{Version, Writer};

/// A table that is nested more deeply is replaced by an error, as in Redis. Each level takes up to 2 KiB of the stack.
const DEPTH_MAX: usize = 256;

/// The approximate cost of a conversion, in Lua instructions. It is charged once for each table and once for each element.
const TABLE_INSTRUCTIONS: usize = 20;

/// Writes one reply.
pub(crate) struct Encoder<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) out: &'a mut Vec<u8>,
    /// The length that `out` must not exceed.
    pub(crate) end_max: usize,
    /// The protocol of the client.
    pub(crate) version: Version,
    /// The protocol that the script has selected, which determines the meaning of booleans.
    pub(crate) script_version: Version,
}

/// Returns the text of the error reply that `value` stands for, if it is a table `{err=...}`.
pub(crate) fn error_text(value: &Value) -> Result<Option<String>> {
    let Value::Table(table) = value else { return Ok(None) };
    let text = string_field(table, "err")?.map(|text| text_of(&text.as_bytes()));
    Ok(text.map(|text| text.trim_end_matches(['\r', '\n']).into()))
}

impl Encoder<'_> {
    /// Appends the reply for `value`, which is nested in `depth` tables.
    pub(crate) fn write(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::String(text) => self.writer().bulk(&text.as_bytes()),
            Value::Integer(number) => self.writer().integer(*number),
            Value::Number(number) => self.writer().integer(truncate(*number)),
            Value::Boolean(value) if self.script_version == Version::Three => self.writer().boolean(*value),
            Value::Boolean(true) => self.writer().integer(1),
            Value::Table(_) if depth == DEPTH_MAX => self.writer().error("ERR reached lua stack limit"),
            Value::Table(table) => match error_text(value)? {
                Some(text) => self.writer().error(text),
                None if self.write_scalar(table)? => {}
                None => self.write_collection(table, depth + 1)?,
            },
            _ => self.writer().null(),
        }
        if self.out.len() > self.end_max {
            return Err(Error::runtime("the reply is too long"));
        }
        Ok(())
    }

    /// Writes `table` if it represents a scalar reply, such as `{ok=...}` or `{double=...}`. Returns whether it wrote a reply.
    #[inline(never)] // Keeps the frames of the recursion small.
    fn write_scalar(&mut self, table: &Table) -> Result<bool> {
        let line = |text: &[u8]| String::from_utf8_lossy(text).replace(['\r', '\n'], " ");
        if let Some(text) = string_field(table, "ok")? {
            self.writer().simple(&String::from_utf8_lossy(until_zero(&text.as_bytes())));
        } else if let Some(number) = number_field(table, "double")? {
            self.writer().double(number);
        } else if let Some(digits) = string_field(table, "big_number")? {
            self.writer().big_number(&line(&digits.as_bytes()));
        } else if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Some(name) = string_field(&verbatim, "format")?
            && let Some(text) = string_field(&verbatim, "string")?
        {
            let mut format = [b' '; 3];
            format.iter_mut().zip(until_zero(&name.as_bytes())).for_each(|(place, letter)| *place = *letter);
            self.writer().verbatim(format, &text.as_bytes());
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Writes `{map=...}`, `{set=...}` or an array, which ends at its first `nil`.
    fn write_collection(&mut self, table: &Table, depth: usize) -> Result<()> {
        if let Value::Table(map) = table.raw_get("map")? {
            self.start(map.pairs::<bool, bool>().count(), Writer::map)?;
            map.pairs::<Value, Value>().try_for_each(|pair| {
                let (key, value) = pair?;
                self.write(&key, depth)?;
                self.write(&value, depth)
            })
        } else if let Value::Table(set) = table.raw_get("set")? {
            self.start(set.pairs::<bool, bool>().count(), Writer::set)?;
            set.pairs::<Value, bool>().try_for_each(|pair| self.write(&pair?.0, depth))
        } else {
            let mut count = 0;
            table.for_each_value(|_: bool| {
                count += 1;
                Ok(())
            })?;
            self.start(count, Writer::array)?;
            table.for_each_value(|element| self.write(&element, depth))
        }
    }

    /// Writes the header of a collection, and accounts for the work on its elements.
    fn start<'w>(&'w mut self, count: usize, header: fn(&mut Writer<'w>, usize)) -> Result<()> {
        current_run::charge(self.lua, TABLE_INSTRUCTIONS * (1 + count))?;
        header(&mut self.writer(), count);
        Ok(())
    }

    fn writer(&mut self) -> Writer<'_> {
        Writer::new(self.out, self.version)
    }
}

fn string_field(table: &Table, name: &str) -> Result<Option<LuaString>> {
    Ok(match table.raw_get(name)? {
        Value::String(text) => Some(text),
        _ => None,
    })
}

fn number_field(table: &Table, name: &str) -> Result<Option<f64>> {
    Ok(match table.raw_get(name)? {
        Value::Integer(number) => Some(number as f64),
        Value::Number(number) => Some(number),
        _ => None,
    })
}
