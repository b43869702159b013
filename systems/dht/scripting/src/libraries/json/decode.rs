//! Decodes JSON into Lua values. Tables grow one entry at a time, so that their keys have the same order as in Redis.

use super::settings::{ARRAY_MARKER, Settings};
use super::tokens::{Token, Tokens};
use crate::libraries::call::error;
use crate::libraries::limits::{NESTING_MAX, USUAL_DEPTH, charge_bytes, charge_values, run_decoder};
use mlua::{Error, Lua, Result, Table, Value};
use smallvec::SmallVec;

pub(super) fn decode(lua: &Lua, settings: Settings, text: &[u8]) -> Result<Value> {
    if let [0, _, ..] | [_, 0, ..] = text {
        return Err(error(lua, "JSON parser does not support UTF-16 or UTF-32"));
    }
    charge_bytes(lua, text.len())?;
    let mut decoder = Decoder {
        lua,
        tokens: Tokens::new(lua, text, settings.decodes_invalid_numbers),
        depth_max: settings.decode_depth_max.min(NESTING_MAX),
        // Scripts can modify the metatable, so each call creates its own.
        array_metatable: settings
            .marks_arrays
            .then(|| lua.create_table_from([(ARRAY_MARKER, true)]))
            .transpose()?,
    };
    run_decoder(lua, text.len(), || decoder.read_document())
}

/// The place of the next value in a table that is still open.
enum Slot {
    Index(usize),
    Key(Value),
}

struct Decoder<'a> {
    lua: &'a Lua,
    tokens: Tokens<'a>,
    depth_max: usize,
    array_metatable: Option<Table>,
}

impl Decoder<'_> {
    fn read_document(&mut self) -> Result<Value> {
        let mut open = SmallVec::<[(Table, Slot); USUAL_DEPTH]>::new();
        let mut token = self.tokens.read()?;
        'values: loop {
            charge_values(self.lua, 1)?;
            let mut value = match token {
                Token::Scalar(value) => value,
                Token::ArrayBegin | Token::ObjectBegin => {
                    let is_array = matches!(token, Token::ArrayBegin);
                    let table = self.create_table(is_array, open.len() + 1)?;
                    token = self.tokens.read()?;
                    if !token.closes(is_array) {
                        open.push((
                            table,
                            if is_array { Slot::Index(1) } else { self.read_key(&mut token)? },
                        ));
                        continue;
                    }
                    Value::Table(table)
                }
                _ => return Err(self.unexpected("value", &token)),
            };
            // Store the value, and then each table that ends after it.
            while let Some((table, slot)) = open.last_mut() {
                match slot {
                    Slot::Index(index) => table.raw_seti(*index, value)?,
                    Slot::Key(key) => table.raw_set(&*key, value)?,
                }
                if let Some(first) = self.read_next_entry(slot)? {
                    token = first;
                    continue 'values;
                }
                value = Value::Table(open.pop().expect("a table is open").0);
            }
            return match self.tokens.read()? {
                Token::End => Ok(value),
                token => Err(self.unexpected("the end", &token)),
            };
        }
    }

    /// Advances `slot` to the next entry, and returns the first token of its value. Returns `None` at the end of the table.
    fn read_next_entry(&mut self, slot: &mut Slot) -> Result<Option<Token>> {
        let is_array = matches!(slot, Slot::Index(_));
        let mut token = match self.tokens.read()? {
            Token::Comma => self.tokens.read()?,
            token if token.closes(is_array) => return Ok(None),
            token if is_array => return Err(self.unexpected("comma or array end", &token)),
            token => return Err(self.unexpected("comma or object end", &token)),
        };
        *slot = match slot {
            Slot::Index(index) => Slot::Index(*index + 1),
            Slot::Key(_) => self.read_key(&mut token)?,
        };
        Ok(Some(token))
    }

    /// Takes the key from `token`, skips the colon, and leaves the first token of the value in `token`.
    fn read_key(&mut self, token: &mut Token) -> Result<Slot> {
        let key = match token {
            Token::Scalar(key @ Value::String(_)) => std::mem::take(key),
            _ => return Err(self.unexpected("object key string", token)),
        };
        *token = match self.tokens.read()? {
            Token::Colon => self.tokens.read()?,
            token => return Err(self.unexpected("colon", &token)),
        };
        Ok(Slot::Key(key))
    }

    fn create_table(&self, is_array: bool, depth: usize) -> Result<Table> {
        if depth > self.depth_max {
            let position = self.tokens.position();
            return Err(error(
                self.lua,
                format_args!("Found too many nested data structures ({depth}) at character {position}"),
            ));
        }
        let table = self.lua.create_table()?;
        if is_array && self.array_metatable.is_some() {
            table.set_metatable(self.array_metatable.clone())?;
        }
        Ok(table)
    }

    #[cold]
    fn unexpected(&self, expected: &str, found: &Token) -> Error {
        error(
            self.lua,
            format_args!(
                "Expected {expected} but found {} at character {}",
                found.name(),
                self.tokens.position()
            ),
        )
    }
}
